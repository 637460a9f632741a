//! The operations on servers: names, versions and time budgets. Requests start them, workflows run them, audits read
//! them.

use std::time::Duration;

use store::{DecodeError, Reader};

use crate::server::{Content, Server};

/// Builds a server.
pub const BOOT: &str = "server.boot";
/// Deletes a server.
pub const DELETE: &str = "server.delete";
/// Returns a server from the recycle bin to a node.
pub const UNDELETE: &str = "server.undelete";
/// Erases the disks of a server that has left the recycle bin.
pub const ERASE: &str = "server.erase";
/// Starts, stops, reboots, pauses or unpauses a server.
pub const POWER: &str = "server.power";
/// Uploads a server's disk as an image.
pub const SNAPSHOT: &str = "server.snapshot";
/// Captures all disks of a server at one moment, for a backup.
pub const BACKUP: &str = "server.backup";
/// Takes snapshots of all volumes of a server at one moment, for an image.
pub const SNAPSHOT_VOLUMES: &str = "server.snapshot_volumes";
/// The same for all disks, after those that are files have become volumes.
pub const TAKE_SNAPSHOT: &str = "server.take_snapshot";
/// Completes the image that follows any of these, or deletes it. Its subject is the image.
pub const ASSEMBLE_IMAGE: &str = "image.assemble";

/// Makes the file of a root disk a volume, so that it can move.
pub const ADOPT_DISKS: &str = "server.adopt_disks";
/// Rebuilds, rescues, suspends or resumes a server, or confirms its resize.
pub const CHANGE: &str = "server.change";
/// Stores a server's disk as an image, and removes the server from its host.
pub const SHELVE: &str = "server.shelve";
/// Removes a server from its host, and resets its disks to a backup.
pub const RESTORE: &str = "server.restore";
/// Starts the placement of that server. Its subject is the id of the restore, or a random one for a repetition.
pub const PLACE: &str = "server.place";
/// Migrates or resizes a server.
pub const MIGRATE: &str = "server.move";
/// Deletes the stale copy of a server that a migration has left behind.
pub const CLEAR: &str = "server.clear";

/// Attaches a NIC to a server.
pub const PORT_ATTACH: &str = "port.attach";
/// Detaches a NIC from a server.
pub const PORT_DETACH: &str = "port.detach";

/// The version of most boots. Older ones have the same steps, and remain for the interrupted boots of a converted cell.
pub(crate) const BOOT_WITH_VOLUMES: u32 = 4;
/// The version of boots with more volumes than one commit adds, or from a backup with a manifest.
pub(crate) const BOOT_ADDING_VOLUMES: u32 = 5;
/// The version of rebuilds that first put the root volume into the recycle bin.
pub(crate) const CHANGE_RETAINING_ROOT: u32 = 2;

/// The number of the step that claims a server's capacity and ports. Further volumes are added before it.
pub fn claim_step(operation: &coordinator::record::Operation) -> usize {
    usize::from(operation.kind == BOOT && operation.version == BOOT_ADDING_VOLUMES)
}

/// The base timeout of a boot. Time proportional to the image's size is added, because the node may have to fetch and
/// convert it first.
const BOOT_BUDGET: Duration = Duration::from_secs(600);
const IMAGE_BYTES_PER_SECOND: u64 = 16 << 20;

/// How long a node may take to build the server.
pub fn own_boot_budget(server: &Server) -> Duration {
    let Content { size_bytes, virtual_bytes, packed, .. } = server.content;
    let unpacked = if packed { virtual_bytes } else { 0 };
    BOOT_BUDGET + Duration::from_secs(size_bytes.saturating_add(unpacked) / IMAGE_BYTES_PER_SECOND)
}

/// The time budget of a boot. That of the servers which its hints name is added to its own, because it waits for them.
pub(crate) fn boot_budget(reader: &Reader<'_>, server: &Server) -> Result<Duration, DecodeError> {
    let own = own_boot_budget(server);
    if server.hints.pending_server(reader)?.is_none() {
        return Ok(own);
    }
    let named = server.hints.apart_from.iter().chain(&server.hints.beside);
    let boots = named.filter_map(|id| coordinator::record::running(reader, &id.to_string()));
    let left = boots
        .filter(|(operation, _)| operation.kind == BOOT)
        .map(|(operation, _)| Duration::from_millis(operation.budget_ms));
    Ok(own.saturating_add(left.max().unwrap_or_default()))
}

/// How much longer a boot may take if volumes of this total size are restored from backups.
pub fn restore_budget(gib: u64) -> Duration {
    Duration::from_secs(gib.saturating_mul((1 << 30) / IMAGE_BYTES_PER_SECOND))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coordinator::{NewOperation, OperationId};
    use proto::compute::state::v1 as stored;
    use store::{Record, Txn, View};
    use telemetry::{Cx, Ring};

    use super::*;
    use crate::server::{Hints, ServerId};
    use store::fields::bytes;

    #[test]
    fn backlog_paces_boots() {
        assert_eq!(dispatch::backlog::PACED_KIND, BOOT);
    }

    #[test]
    fn boot_budget_includes_the_boots_it_waits_for() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
            let cx = Cx::root(&Ring::new(&world, "test"), None, world.now());
            let mut stored = stored::Server { project: "p".into(), user: "u".into(), ..stored::Server::default() };
            stored.id = bytes(ServerId::random(&world).as_uuid());
            stored.set_state(stored::VmState::Building);
            let mut last = Server::from_stored(stored).unwrap();
            // Each is accepted a minute after the one that it waits for.
            for budget in [600, 1200, 1800] {
                let found = view.read(|reader| boot_budget(reader, &last)).await.unwrap().unwrap();
                assert_eq!(found, Duration::from_secs(budget));
                let boot = NewOperation {
                    id: OperationId::random(&world),
                    kind: BOOT,
                    version: BOOT_WITH_VOLUMES,
                    subject: last.id.to_string(),
                    input: bytes::Bytes::new(),
                    budget: found,
                    owner: "c".into(),
                    incarnation: <_>::default(),
                    generation: view.revision().generation(),
                    signature: None,
                };
                let mut txn = Txn::new();
                txn.create(last.key(), last.encode());
                boot.begin(&cx, &mut txn);
                view.store().commit(txn).await.unwrap();
                let hints = Hints { apart_from: vec![last.id], ..Hints::default() };
                last = Server { id: ServerId::random(&world), hints, ..last };
                world.sleep(Duration::from_secs(60)).await;
            }
        });
    }
}
