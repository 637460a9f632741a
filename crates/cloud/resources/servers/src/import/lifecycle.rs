//! The commits that change the stage of an imported server, or begin its operations.

use coordinator::STEP_OPS_MAX;
use node_spec::Failure;
use placement::Node;
use proto::compute::state::v1::ServerOperation;
use store::{Reader, Record, Txn};
use telemetry::Cx;
use volumes::{Attachment, VolumeId, VolumeRecord};

use super::request::{ImportedPower, ImportedServer};
use super::stage::FOREIGN_HASH;
use crate::accept::Servers;
use crate::accept::error::AcceptError;
use crate::action::{Action, note_own_action};
use crate::fence::Fence;
use crate::migration::Migration;
use crate::operation::{DELETE, POWER};
use crate::power::PREPARE;
use crate::recovery::is_busy;
use crate::server::{GuestPower, ImportStage, Server, ServerId, State, Task};
use crate::step;

/// The attachments that one commit of a withdrawal changes.
const ATTACHMENTS_PER_COMMIT: usize = STEP_OPS_MAX / 4;

/// A power operation of an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PowerStep {
    /// Completes an activation with a running guest.
    Start,
    /// Completes an activation without one: the node only writes the copied volumes.
    Prepare,
    /// Lets a paused guest shut down.
    Unpause,
    /// Completes a deactivation.
    Stop,
}

/// The transitions of one server. Each does nothing in a stage for which it is not meant, so a late one is harmless.
pub struct ImportLifecycle<'a> {
    /// The service that commits.
    pub servers: &'a Servers,
    /// The request.
    pub cx: &'a Cx,
    /// The server.
    pub imported: &'a ImportedServer,
}

impl ImportLifecycle<'_> {
    /// Ends the staging of a server whose disks have all arrived.
    pub async fn begin_activation(&self) -> Result<(), AcceptError> {
        for attachment in &self.imported.attachments {
            let reattached = self
                .change(ImportStage::Staged, |reader, server, txn| reattach(reader, server, attachment.volume, txn));
            reattached.await?;
        }
        self.change(ImportStage::Staged, |reader, server, txn| {
            require_idle(reader, server)?;
            if server.has_local_root() && server.content.sha256 == FOREIGN_HASH {
                claim_disk_copy(reader, server, txn)?;
            }
            let stays_shelved = self.imported.power == ImportedPower::Shelved && server.node.is_none();
            server.import = Some(if stays_shelved { ImportStage::Reversible } else { ImportStage::Activating });
            Ok(())
        })
        .await
    }

    /// Refuses further requests and automatic starts. A running operation continues.
    pub async fn begin_deactivation(&self) -> Result<(), AcceptError> {
        // In this order, because a running start changes the first stage into the second.
        for stage in [ImportStage::Activating, ImportStage::Reversible] {
            let begun = self.change(stage, |_, server, _| {
                server.import = Some(ImportStage::Deactivating);
                Ok(())
            });
            begun.await?;
        }
        Ok(())
    }

    /// Begins a power operation. Its success, except for an unpause, completes the transition.
    pub async fn request_power(&self, power: PowerStep) -> Result<(), AcceptError> {
        let (stage, task, action) = match power {
            PowerStep::Start => (ImportStage::Activating, Task::PoweringOn, "start"),
            PowerStep::Prepare => (ImportStage::Activating, Task::PoweringOff, "stop"),
            PowerStep::Unpause => (ImportStage::Deactivating, Task::Unpausing, "unpause"),
            PowerStep::Stop => (ImportStage::Deactivating, Task::PoweringOff, "stop"),
        };
        self.change(stage, |reader, server, txn| {
            require_idle(reader, server)?;
            server.outage = None;
            if stage == ImportStage::Deactivating {
                // No migration begins in this stage, so the result still holds when the stop completes.
                require_no_stale_guest(reader, server.id, txn)?;
                if confirm_off(reader, server, txn)? {
                    server.import = Some(ImportStage::Staged);
                    return Ok(());
                }
            }
            server.task = Some(task);
            let own = note_own_action(self.cx, server, action, txn);
            let action = if power == PowerStep::Prepare { PREPARE } else { action };
            let input = ServerOperation { action: action.to_owned(), ..ServerOperation::default() };
            self.servers.new_operation(&own, reader, server, POWER, &input)?.begin(&own, txn);
            Ok(())
        })
        .await
    }

    /// Begins the deletion of a staged server, without that of any volume.
    pub async fn begin_withdrawal(&self) -> Result<(), AcceptError> {
        let mut has_more = true;
        while has_more {
            has_more =
                self.change(ImportStage::Staged, |reader, server, txn| self.withdraw(reader, server, txn)).await?;
        }
        Ok(())
    }

    /// Returns whether another commit is needed.
    fn withdraw(&self, reader: &Reader<'_>, server: &mut Server, txn: &mut Txn) -> Result<bool, AcceptError> {
        if server.task == Some(Task::Deleting) {
            return Ok(false);
        }
        require_idle(reader, server)?;
        let attached = step::attached(reader, server.id)?;
        let endangered = attached.into_iter().filter(|(attachment, _)| attachment.delete_on_termination);
        for (attachment, revision) in endangered.take(ATTACHMENTS_PER_COMMIT) {
            let retained = Attachment { delete_on_termination: false, ..attachment };
            txn.replace(retained.key(), revision, retained.encode());
        }
        if !txn.ops.is_empty() {
            return Ok(true);
        }
        if server.node.is_none() {
            // The deletion would wait for the node of a mere reservation.
            placement::claim::release(reader, server.id.consumer(), txn)?;
        }
        server.task = Some(Task::Deleting);
        let input = ServerOperation { action: "delete".to_owned(), hard: true, ..ServerOperation::default() };
        let own = note_own_action(self.cx, server, &input.action, txn);
        self.servers.new_operation(&own, reader, server, DELETE, &input)?.begin(&own, txn);
        Ok(false)
    }

    /// Turns an activated server into an ordinary one.
    pub async fn commit(&self) -> Result<(), AcceptError> {
        self.change(ImportStage::Reversible, |_, server, _| {
            server.import = None;
            Ok(())
        })
        .await
    }

    /// Applies `change` if the server is in `stage`.
    async fn change<T: Default>(
        &self,
        stage: ImportStage,
        change: impl Fn(&Reader<'_>, &mut Server, &mut Txn) -> Result<T, AcceptError>,
    ) -> Result<T, AcceptError> {
        let changed = self.servers.decide(self.cx, |reader, txn| {
            let found = reader.get::<Server>(&self.imported.id)?;
            let found = found.filter(|(server, _)| server.import == Some(stage) && self.imported.is_stored_as(server));
            let Some((before, revision)) = found else { return Ok(T::default()) };
            let mut server = before.clone();
            let result = change(reader, &mut server, txn)?;
            if server != before || !txn.ops.is_empty() {
                server.updated = self.cx.world().wall();
                txn.replace(server.key(), revision, server.encode());
            }
            Ok(result)
        });
        changed.await
    }
}

/// Whether the server is gone, or is staged and so has no running guest.
pub fn is_released(reader: &Reader<'_>, id: ServerId) -> Result<bool, store::DecodeError> {
    Ok(reader.get::<Server>(&id)?.is_none_or(|(server, _)| server.import == Some(ImportStage::Staged)))
}

/// The error of the server's newest action, if that has failed.
pub fn find_last_failure(reader: &Reader<'_>, id: ServerId) -> Option<Failure> {
    let (_, newest) = reader.range(Action::of(id)).max_by_key(|(_, entry)| entry.modified)?;
    Action::decode_entry(newest).ok()?.0.message
}

fn require_idle(reader: &Reader<'_>, server: &Server) -> Result<(), AcceptError> {
    if is_busy(reader, server) {
        Err(AcceptError::Busy("an operation is in progress on it".to_owned()))
    } else {
        Ok(())
    }
}

/// Fails while a placement or a migration may have left a guest on another node, with the server's disks and ports.
fn require_no_stale_guest(reader: &Reader<'_>, id: ServerId, txn: &mut Txn) -> Result<(), AcceptError> {
    for copy in Migration::of(reader, id)?.into_iter().filter_map(|(migration, _)| migration.stale_copy) {
        let is_member = reader.get::<Node>(copy.node.as_str())?.is_some_and(|(node, _)| !node.is_retired());
        if is_member && !Fence::require(reader, &copy.node, txn)? {
            return Err(AcceptError::Busy(format!(
                "the node {} may still have a copy of its guest. Reconnect or fence that node, and repeat the command",
                copy.node
            )));
        }
    }
    Ok(())
}

/// Whether the guest is known to be off without an answer of its node.
fn confirm_off(reader: &Reader<'_>, server: &mut Server, txn: &mut Txn) -> Result<bool, AcceptError> {
    let Some(node) = &server.node else { return Ok(true) };
    if Fence::require(reader, node, txn)? {
        if matches!(server.state, State::Active(_) | State::Paused(_) | State::Resized { .. } | State::Rescued { .. }) {
            server.state = server.state.with_power(GuestPower::Off);
        }
        return Ok(true);
    }
    // A guest that has lost only its boot volume may still run.
    let root = step::attached(reader, server.id)?.into_iter().find(|(attachment, _)| attachment.is_root);
    Ok(server.is_lost() && root.is_none_or(|(attachment, _)| attachment.export.is_none()))
}

/// Checks that the volume is attached and has its data. If it was adopted again while the server stayed on its node, the
/// attachment needs an epoch above that of the adoption.
fn reattach(reader: &Reader<'_>, server: &Server, id: VolumeId, txn: &mut Txn) -> Result<(), AcceptError> {
    let incomplete = || AcceptError::Conflict(format!("its volume {id} is not ready. Repeat the cutover"));
    let attached = reader.get::<Attachment>(&id)?.filter(|(attachment, _)| attachment.server == server.id.guest());
    let (attachment, revision) = attached.ok_or_else(incomplete)?;
    let activated = reader.get::<VolumeRecord>(&id)?.filter(|(volume, _)| !volume.is_staged());
    let (volume, volume_revision) = activated.ok_or_else(incomplete)?;
    if server.node.is_some() && volume.pool.is_some() && volume.image.is_none() {
        let raised = Attachment { attachment_epoch: reader.revision().as_u64(), ..attachment };
        txn.replace(raised.key(), revision, raised.encode());
        let placed = VolumeRecord { node: server.node.clone(), ..volume };
        txn.replace(placed.key(), volume_revision, placed.encode());
    }
    Ok(())
}

/// Makes the copy of the root disk the server's shelved image, which is deleted once a node has it.
fn claim_disk_copy(reader: &Reader<'_>, server: &mut Server, txn: &mut Txn) -> Result<(), AcceptError> {
    let claimed = images::disk_copy::claim(reader, txn, *server.id.as_uuid());
    let image = claimed.map_err(|error| AcceptError::Conflict(error.to_string()))?;
    let empty = || AcceptError::Conflict("the copy of its root disk has no data. Repeat the cutover".to_owned());
    server.content = server.content.with_data_of(&image).ok_or_else(empty)?;
    server.shelved_image = Some(image.id);
    Ok(())
}
