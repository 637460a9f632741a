//! The configuration, health and content of storage pools. Credentials are in files on the nodes, so no secret is read.

use config::keys;
use config::pools::LOCAL;
use driver::pool::{PoolReport, PoolSpace, display_name, protocol};
use names::{Directory, Status};
use pki::Role;
use placement::provider::{DISK_GB, used_key};
use placement::{Node, Provider};
use proto::operator::v1 as wire;
use store::Reader;
use volumes::{ResourceKind, pool_content};

/// The most faults that are listed for one pool.
const FAULTS_MAX: usize = 20;
const GIB: u64 = 1 << 30;

/// The state of a pool, as the live nodes report it.
struct PoolHealth {
    protocol: &'static str,
    space: Option<PoolSpace>,
    /// The number of nodes that can use it.
    nodes: usize,
    faults: Vec<wire::PoolFault>,
}

impl PoolHealth {
    fn status(&self) -> &'static str {
        if self.nodes == 0 {
            "unavailable"
        } else if self.space.is_some_and(PoolSpace::is_full) {
            "full"
        } else if self.space.is_some_and(PoolSpace::is_nearly_full) {
            "nearly-full"
        } else if self.faults.is_empty() {
            "healthy"
        } else {
            "degraded"
        }
    }
}

pub(super) fn all(directory: &Directory, reader: &Reader<'_>) -> wire::ListPoolsResponse {
    let is_alive = |node: &Node| directory.get(Role::Agent, &node.name).is_some_and(|it| it.status == Status::Alive);
    let nodes: Vec<Node> = reader.all::<Node>().flatten().map(|(node, _)| node).filter(is_alive).collect();
    let mut pools = vec![describe(reader, LOCAL, local_health(reader, &nodes))];
    for pool in config::pools::known(reader) {
        pools.push(describe(reader, &pool, shared_health(reader, &nodes, &pool)));
    }
    wire::ListPoolsResponse { pools, settings: settings(reader) }
}

fn local_health(reader: &Reader<'_>, nodes: &[Node]) -> PoolHealth {
    let mut space = PoolSpace { total_bytes: 0, free_bytes: 0 };
    for node in nodes {
        let Ok(Some((provider, _))) = reader.get::<Provider>(&node.provider) else { continue };
        let capacity = provider.inventories.get(DISK_GB).map_or(0, |inventory| inventory.capacity());
        let free = capacity.saturating_sub(reader.counter(&used_key(provider.id, DISK_GB)));
        space.total_bytes = space.total_bytes.saturating_add(capacity.saturating_mul(GIB));
        space.free_bytes = space.free_bytes.saturating_add(free.saturating_mul(GIB));
    }
    PoolHealth { protocol: LOCAL, space: Some(space), nodes: nodes.len(), faults: Vec::new() }
}

fn shared_health(reader: &Reader<'_>, nodes: &[Node], pool: &str) -> PoolHealth {
    let marker = volumes::pool::marker(reader, pool);
    let (mut usable, mut faults) = (0, Vec::new());
    for node in nodes {
        match PoolReport::of(&node.facts, pool).and_then(|report| volumes::pool::fault(report, marker.as_deref())) {
            Some(reason) => faults.push(wire::PoolFault { node: node.name.clone(), reason }),
            None => usable += usize::from(volumes::reach::pool_obstacle(reader, node, pool).is_none()),
        }
    }
    PoolHealth { protocol: protocol(pool), space: volumes::pool::space(reader, pool), nodes: usable, faults }
}

fn describe(reader: &Reader<'_>, pool: &str, health: PoolHealth) -> wire::StoragePool {
    let is_selected = |selected: Option<String>| selected.as_deref().unwrap_or(LOCAL) == pool;
    let (volume_count, volume_gib) = pool_content::total(reader, pool, ResourceKind::Volumes);
    let (snapshots, snapshot_gib) = pool_content::total(reader, pool, ResourceKind::Snapshots);
    wire::StoragePool {
        id: pool.to_owned(),
        name: display_name(pool).to_owned(),
        protocol: health.protocol.to_owned(),
        status: health.status().to_owned(),
        is_default: is_selected(config::pools::default_pool(reader)),
        has_root_disks: is_selected(config::pools::root_disk_pool(reader)),
        total_bytes: health.space.map_or(0, |space| space.total_bytes),
        free_bytes: health.space.map_or(0, |space| space.free_bytes),
        nodes: health.nodes as u64,
        fault_count: health.faults.len() as u64,
        faults: health.faults.into_iter().take(FAULTS_MAX).collect(),
        volumes: volume_count,
        volume_gib,
        snapshots,
        snapshot_gib,
    }
}

fn settings(reader: &Reader<'_>) -> Vec<wire::ConfigValue> {
    let names = [
        keys::POOLS.spec().name,
        keys::NFS_POOLS.spec().name,
        keys::OPENSTACK_POOLS.spec().name,
        keys::DEFAULT_POOL.spec().name,
        keys::ROOT_DISK_POOL.spec().name,
    ];
    let values = config::source::document(reader).values.into_iter();
    let of_pools = values.filter(|(slot, _)| names.contains(&slot.key.as_str()));
    let described = of_pools.map(|(slot, value)| wire::ConfigValue {
        scope: slot.scope.to_string(),
        key: slot.key,
        value: value.text,
        schema: value.schema,
        ..wire::ConfigValue::default()
    });
    described.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_names_the_most_severe_condition() {
        let status = |nodes, free_bytes, faults| {
            let space = Some(PoolSpace { total_bytes: 1000, free_bytes });
            PoolHealth { protocol: "nfs", space, nodes, faults: vec![wire::PoolFault::default(); faults] }.status()
        };
        assert_eq!(
            [status(0, 10, 1), status(1, 10, 1), status(1, 100, 1), status(1, 900, 1), status(1, 900, 0)],
            ["unavailable", "full", "nearly-full", "degraded", "healthy"]
        );
    }
}
