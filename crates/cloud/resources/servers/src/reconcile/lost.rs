//! Finds the servers whose host lacks their guest or root disk, or was removed.

use std::time::Duration;

use placement::Node;
use proto::agent::v1::GuestState;
use proto::compute::state::v1::ServerOperation;
use store::{CompleteView, Generation, Reader, Record, Txn};
use telemetry::Cx;
use volumes::VolumeRecord;
use world::{Wall, World};

use super::placed::PlacedServer;
use super::{ANSWER_WAIT_MAX, DeferReason, Inventory, Reconciler};
use crate::operation::DELETE;
use crate::recycle::retention::REPEATED_DELETION;
use crate::server::{Server, Task};
use crate::{outage, step};

/// The least time between two searches for removed nodes.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

impl Reconciler {
    /// `placed` was read before `inventory`.
    pub(super) async fn mark_lost_servers(
        &self,
        placed: &[PlacedServer],
        inventory: &Inventory,
    ) -> Result<(), DeferReason> {
        let now = self.ring.world().wall();
        let mut result = Ok(());
        let is_restored = self.view.revision().generation() > Generation::FIRST;
        for found in placed {
            if is_restored && is_deleted(&found.server, inventory) {
                result = result.and(self.commit(|reader, txn| self.repeat_deletion(reader, found, txn)).await);
            } else if let Some(next) = self.view.peek(|reader| correct(reader, &found.server, inventory, now)) {
                result = result.and(self.commit(|reader, txn| found.replace(reader, &next, txn)).await);
            }
        }
        result
    }

    /// Puts a server into the bin whose deletion is newer than the restored records. As a lost server it would be rebuilt, and
    /// its next deletion would replace the retained disks.
    fn repeat_deletion(&self, reader: &Reader<'_>, found: &PlacedServer, txn: &mut Txn) -> Result<(), DeferReason> {
        found.require_idle(reader)?;
        let mut server = Server { task: Some(Task::Deleting), ..found.server.clone() };
        if server.is_lost() {
            outage::mark_found(&mut server, self.ring.world().wall());
        }
        txn.replace(server.key(), found.revision, server.encode());
        let input = ServerOperation {
            action: REPEATED_DELETION.to_owned(),
            hard: true,
            retention_seconds: recycle_bin::RETENTION_MAX.as_secs(),
            ..ServerOperation::default()
        };
        let cx = Cx::root(&self.ring, None, self.ring.world().now() + ANSWER_WAIT_MAX);
        self.servers.new_operation(&cx, reader, &server, DELETE, &input)?.begin(&cx, txn);
        Ok(())
    }
}

/// Whether the server's node has destroyed its guest, and retains its disks.
fn is_deleted(server: &Server, inventory: &Inventory) -> bool {
    let id = server.id.as_uuid();
    inventory.retained.contains(id) && !inventory.guests.contains_key(id) && !inventory.disks.contains(id)
}

/// The record of `server` that matches its node's inventory, if that differs.
fn correct(reader: &Reader<'_>, server: &Server, inventory: &Inventory, now: Wall) -> Option<Server> {
    let state = inventory.guests.get(server.id.as_uuid()).map(|guest| guest.state());
    let is_up = matches!(state, Some(GuestState::Running | GuestState::Paused));
    let has_lost_root = match crate::own_disks::has_root_file(reader, server).ok()? {
        // A running guest has its file open.
        true => !is_up && !inventory.disks.contains(server.id.as_uuid()),
        false => has_lost_boot_volume(reader, server),
    };
    let is_lost = has_lost_root || state.is_none();
    let mut next = (is_lost != server.is_lost()).then(|| server.clone())?;
    if is_lost {
        let event = format!("it is missing on {}", server.node.as_deref()?);
        outage::mark_lost(&mut next, outage::describe_loss(has_lost_root, &event), now);
    } else if let Some(guest) = inventory.guests.get(server.id.as_uuid()).filter(|_| is_up) {
        step::apply_guest_state(&mut next, guest.state, guest.run);
        next.updated = now;
    } else {
        outage::mark_found(&mut next, now);
    }
    Some(next)
}

fn has_lost_boot_volume(reader: &Reader<'_>, server: &Server) -> bool {
    let root = step::attached(reader, server.id).unwrap_or_default().into_iter().find(|(it, _)| it.is_root);
    let volume = root.and_then(|(root, _)| reader.get::<VolumeRecord>(&root.volume).ok().flatten());
    volume.is_some_and(|(volume, _)| volumes::content::loss(reader, &volume).is_some())
}

/// Marks the servers of removed nodes, for the lifetime of the process.
pub(super) async fn follow_removals(world: World, view: CompleteView) {
    loop {
        let seen = view.revision();
        let removed: Vec<_> =
            view.peek(|reader| reader.all::<Node>().flatten().filter(|(node, _)| node.is_retired()).collect());
        let mut is_complete = true;
        for (node, revision) in removed {
            let event = format!("the host {} was removed from the cell", node.name);
            for found in view
                .peek(|reader| PlacedServer::all_depending_on(reader, &node.name))
                .into_iter()
                .filter(|it| !it.server.is_lost())
            {
                let marked = view.decide(|reader, txn| {
                    if reader.entry(&node.key()).is_none_or(|entry| entry.modified != revision) {
                        return Err(DeferReason(format!("node {} has changed", node.name)));
                    }
                    let mut next = found.server.clone();
                    let has_lost_root = next.has_local_root() || has_lost_boot_volume(reader, &next);
                    outage::mark_lost(&mut next, outage::describe_loss(has_lost_root, &event), world.wall());
                    found.replace(reader, &next, txn.unchanged(node.key(), revision))
                });
                is_complete &= marked.await.is_ok();
            }
        }
        world.sleep(SEARCH_INTERVAL).await;
        if is_complete {
            view.changed(&[Node::TABLE], seen).await;
        }
    }
}
