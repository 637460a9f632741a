//! Settings that cannot work with the cell's nodes, or that turn a protection off.

use std::collections::BTreeSet;

use config::restored::UnconfirmedRestore;
use config::{ConfigLocation, Settings, keys};
use driver::pool::display_name;
use pki::Role;
use placement::Node;
use store::{KeyRange, Reader};
use telemetry::problems::{Problem, ProblemKind};

pub(super) fn all(reader: &Reader<'_>, settings: &Settings, nodes: &[Node]) -> Vec<Problem> {
    let mut problems = Vec::new();
    if !config::source::value_at(reader, &keys::REPLACES_ORIGINAL, &ConfigLocation::default()) {
        let message = format!(
            "cell backups, fencing, audit exports, writes to buckets, the virtual IP and the pools of new \
             nodes are off: {UnconfirmedRestore}"
        );
        problems.push(Problem::new(ProblemKind::RestoreUnconfirmed, "cell", message));
    }
    if !config::source::restarts_servers(reader) {
        let message = "servers stay off after a power loss or a crash. Recommended: `mainstay config set server.auto_restart true`";
        problems.push(Problem::new(ProblemKind::AutoRestartOff, "cell", message));
    }
    let locate = |node: &Node| ConfigLocation {
        zone: Some(node.zone.clone()),
        roles: [Role::Agent].into(),
        node: Some(node.name.clone()),
    };
    let locations = || nodes.iter().filter(|node| !node.is_retired()).map(locate);
    if locations().next().is_none() {
        return problems;
    }
    let named = [
        (keys::ROOT_DISK_POOL.spec().name, config::pools::root_disk_pool(reader)),
        (keys::DEFAULT_POOL.spec().name, config::pools::default_pool(reader)),
    ];
    for (key, pool) in named {
        let is_present = |pool: &String| {
            config::pools::known(reader).contains(pool)
                && locations().any(|location| config::pools::at(reader, &location).contains(pool))
        };
        if let Some(pool) = pool.filter(|pool| !is_present(pool)) {
            let message = format!(
                "{key} names the pool {}, which no node has, so new disks fail. Correct it, add the pool to volume.pools or \
                 volume.nfs_pools, or run `mainstay config unset {key}`",
                display_name(&pool)
            );
            problems.push(Problem::new(ProblemKind::SettingInvalid, key, message));
        }
    }
    for physical in find_physical_networks(reader) {
        if locations().all(|location| settings.get_at(&keys::PHYSNETS, &location).bridge(&physical).is_none()) {
            let message = format!(
                "a provider network is on the physical network {physical}, which no node has. Add it to network.physnets"
            );
            problems.push(Problem::new(ProblemKind::SettingInvalid, format!("physnet/{physical}"), message));
        }
    }
    problems
}

/// The physical networks that have provider networks, from the keys that make their segments unique.
fn find_physical_networks(reader: &Reader<'_>) -> BTreeSet<String> {
    let segments = reader.range(KeyRange::prefix(b"physnet/"));
    segments.filter_map(|(key, _)| Some(key.to_text().split('/').nth(1)?.to_owned())).collect()
}
