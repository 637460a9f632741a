//! The operations over servers: names, versions and budgets. Requests start them, workflows run them, audits read them.

use std::time::Duration;

use store::{DecodeError, Reader};
use world::Wall;

use crate::group::ServerGroup;
use crate::server::{Content, Hints, Server};

/// Builds a server.
pub const BOOT: &str = "server.boot";
/// Deletes a server.
pub const DELETE: &str = "server.delete";
/// Starts, stops, reboots, pauses or unpauses a server.
pub const POWER: &str = "server.power";
/// Uploads a server's disk as an image.
pub const SNAPSHOT: &str = "server.snapshot";

/// Rebuilds, rescues, suspends or resumes a server, or confirms its resize.
pub const CHANGE: &str = "server.change";
/// Keeps a server's disk as an image, and takes it off its host.
pub const SHELVE: &str = "server.shelve";
/// Brings a server to another host, or gives it another size.
pub const MOVE: &str = "server.move";
/// Removes the copy of a server that a move has left behind.
pub const CLEAR: &str = "server.clear";

/// Moves the servers of a node to others, or back.
pub const NODE_DRAIN: &str = "node.drain";
/// Sees to it that a node is off, and starts its servers elsewhere.
pub const NODE_FENCE: &str = "node.fence";

/// The subject of an operation of this kind about a node: one of each kind can be under way.
pub fn on_node(kind: &str, node: &str) -> String {
    format!("{kind}:{node}")
}

/// Brings a volume to a server.
pub const VOLUME_ATTACH: &str = "volume.attach";
/// Has a server let go of a volume.
pub const VOLUME_DETACH: &str = "volume.detach";
/// Makes a volume larger.
pub const VOLUME_EXTEND: &str = "volume.extend";
/// Makes a volume or a snapshot as a copy of another.
pub const VOLUME_COPY: &str = "volume.copy";
/// Uploads a volume as an image.
pub const VOLUME_UPLOAD: &str = "volume.upload";
/// Makes a backup of a volume or a snapshot.
pub const VOLUME_BACKUP: &str = "volume.backup";
/// Gives a volume the data of a backup in place of its own.
pub const VOLUME_RESTORE: &str = "volume.restore";
/// Gives a volume the data of one of its snapshots back.
pub const VOLUME_REVERT: &str = "volume.revert";
/// Brings a volume to other storage.
pub const VOLUME_MOVE: &str = "volume.move";
/// Migrates a detached volume or a snapshot from the disk of one node to that of another.
pub const VOLUME_MIGRATE: &str = "volume.migrate";
/// Tells nodes that an attachment has ended.
pub const VOLUME_FORGET: &str = "volume.forget";
/// Deletes a volume or a snapshot with its data.
pub const VOLUME_DELETE: &str = "volume.delete";

/// Brings a network card to a server.
pub const PORT_ATTACH: &str = "port.attach";
/// Has a server let go of a network card.
pub const PORT_DETACH: &str = "port.detach";

/// The version of all of them, but for some boots; raised when the meaning of a step or of the state changes.
pub const VERSION: u32 = 1;
/// The version of boots that claim in parts. Coordinators of a release that knows only [`VERSION`] would begin anew what
/// another has claimed in part, and leave these alone.
pub(crate) const BOOT_IN_PARTS: u32 = 2;
/// The version of boots that keep to hints and to rules of groups, and tell guests of files and tags. Coordinators of earlier
/// releases would leave all that out.
pub(crate) const BOOT_BOUND: u32 = 3;
/// The version of boots of servers that come with volumes.
pub(crate) const BOOT_WITH_VOLUMES: u32 = 4;
/// The version of restores that verify the backup before they erase the volume.
pub(crate) const RESTORE_VERIFIED: u32 = 2;
/// Cards that always fit into one transaction, whatever subnets and groups they have.
const CARDS_AT_ONCE: usize = 2;

/// The budget of an operation that is never given up.
pub(crate) const FOR_EVER: Duration = Duration::from_secs(u32::MAX as u64);
/// How long a boot may take before it is given up: so long, and a second for each so many bytes of its image, which its node
/// may have to fetch and to convert first.
const BOOT_BUDGET: Duration = Duration::from_secs(600);
const IMAGE_BYTES_PER_SECOND: u64 = 16 << 20;

/// The version of the operation `kind` on `server`, which is in `group`.
pub(crate) fn version(kind: &str, server: &Server, group: Option<&ServerGroup>) -> u32 {
    let has_tags = server.disk_tag.is_some() || server.cards.iter().any(|card| card.tag.is_some());
    let has_rules = group.is_some_and(|group| group.max_per_host.is_some());
    match kind {
        BOOT if has_tags || has_rules || server.has_files || server.hints != Hints::default() => BOOT_BOUND,
        BOOT if server.cards.len() > CARDS_AT_ONCE => BOOT_IN_PARTS,
        _ => VERSION,
    }
}

/// How long a node may take to make the server.
pub(crate) fn own_boot_budget(server: &Server) -> Duration {
    let Content { size_bytes, virtual_bytes, packed, .. } = server.content;
    let unpacked = if packed { virtual_bytes } else { 0 };
    BOOT_BUDGET + Duration::from_secs(size_bytes.saturating_add(unpacked) / IMAGE_BYTES_PER_SECOND)
}

/// How long the boot of a server may take that is accepted at `now`. While it waits for servers that its hints name, it uses
/// their time and not its own.
pub(crate) fn boot_budget(reader: &Reader<'_>, server: &Server, now: Wall) -> Result<Duration, DecodeError> {
    let own = own_boot_budget(server);
    if server.hints.awaited(reader)?.is_none() {
        return Ok(own);
    }
    let named = server.hints.apart_from.iter().chain(&server.hints.beside);
    let boots = named.filter_map(|id| coordinator::record::running(reader, &id.to_string()));
    let left = boots.filter(|(work, _)| work.kind == BOOT).map(|(work, _)| {
        let spent = now.as_micros().saturating_sub(work.accepted.as_micros());
        Duration::from_millis(work.budget_ms).saturating_sub(Duration::from_micros(spent))
    });
    Ok(own.saturating_add(left.max().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coordinator::{Accept, WorkId};
    use proto::compute::state::v1 as stored;
    use store::{Record, Txn, View};
    use telemetry::{Cx, Ring};

    use super::*;
    use crate::fields::bytes;
    use crate::server::ServerId;

    #[test]
    fn boot_has_its_own_time_after_those_it_waits_for() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
            let cx = Cx::root(&Ring::new(&world, "test"), None, world.now());
            let mut stored = stored::Server { project: "p".into(), user: "u".into(), ..stored::Server::default() };
            stored.id = bytes(ServerId::random(&world).as_uuid());
            stored.set_state(stored::VmState::Building);
            let mut last = Server::from_stored(stored).unwrap();
            // Each is accepted a minute after the one that it waits for.
            for budget in [600, 600 + 540, 600 + 1080] {
                let now = world.wall();
                let found = view.read(|reader| boot_budget(reader, &last, now)).await.unwrap().unwrap();
                assert_eq!(found, Duration::from_secs(budget));
                let boot = Accept {
                    id: WorkId::random(&world),
                    kind: BOOT,
                    version: BOOT_BOUND,
                    subject: last.id.to_string(),
                    input: bytes::Bytes::new(),
                    budget: found,
                    owner: "c".into(),
                    life: <_>::default(),
                    generation: view.revision().generation(),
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
