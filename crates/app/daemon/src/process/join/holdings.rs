//! The resources that removing a member would lose.

use members::Holdings;
use names::Directory;
use records::audit::content::{describe_deleted, describe_volume, users_of};
use recycle_bin::{BinEntry, Location};
use servers::BY_NODE;
use store::Reader;
use volumes::VolumeRecord;
use volumes::volume::BY_HOST;

/// The servers of a node, and the volumes and snapshots that are on its disk or migrating to it, including deleted ones.
pub(super) fn of_node(reader: &Reader<'_>, node: &str) -> Holdings {
    let keys = reader.keys_by(BY_NODE, node).map(|key| key.to_text().into_owned());
    let hosted = reader.by::<VolumeRecord>(BY_HOST, node).flatten().map(|(volume, _)| volume);
    let arriving =
        migration::volume_plan::in_flight(reader).into_iter().filter(|(it, to)| to == node && it.host() != Some(node));
    let volumes = hosted.chain(arriving.map(|(volume, _)| volume));
    let location = Location::Node(node.to_owned());
    let has_disks_here = |entry: &BinEntry| entry.holdings.iter().any(|it| it.location == location && it.amount > 0);
    let deleted = reader.all::<BinEntry>().flatten().filter(|(entry, _)| entry.is_retained() && has_disks_here(entry));
    Holdings {
        deleted: deleted.map(|(entry, _)| describe_deleted(reader, &entry)).collect(),
        servers: keys.map(|key| key.rsplit('/').next().unwrap_or_default().to_owned()).collect(),
        only_copies: volumes.map(|volume| describe_volume(reader, &volume)).collect(),
    }
}

/// The images and backups whose only reachable replica is on `process`.
pub(super) fn of_image_service(reader: &Reader<'_>, directory: &Directory, process: &str) -> Holdings {
    let membership =
        images::Membership { reachable: images::exchange::reachable(directory), ..images::Membership::default() };
    let users = users_of(reader, &images::replication::only_on(reader, &membership, process));
    let users: std::collections::BTreeSet<String> = users.into_values().flatten().collect();
    Holdings { only_copies: users.into_iter().collect(), ..Holdings::default() }
}
