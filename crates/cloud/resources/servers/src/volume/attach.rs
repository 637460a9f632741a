//! Attaches a volume to a server.
//!
//! `Allocate` (store): a volume without data is allocated on the server's node; one with data on another node is
//! exported from there. `Plug` (call): the node creates the data if needed, and hot-plugs the volume. `MarkAttached`
//! (store). Undo restores the volume, and deallocates it if it was unallocated before.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, UndoableStep, Workflow};
use dispatch::{CommandOutcome, VERSION};
use node_spec::failure;
use placement::Node;
use placement::claim::Manifest;
use proto::agent::v1::perform_request::Action;
use proto::agent::v1::{Attach, Detach};
use store::{DecodeError, Record, Revision, Txn};
use volumes::node::disk;
use volumes::operation::VOLUME_ATTACH;
use volumes::workflow::{forget, step as volume_step};
use volumes::{Attachment, Phase, VolumeRecord, allocation, export, qos};

use crate::server::Server;
use crate::step::{self, Context};
use store::fields::bytes;

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_ATTACH, VERSION)
        .undoable(Allocate(context.clone()))
        .undoable(Plug(context.clone()))
        .step(MarkAttached)
        .build(volume_step::WithMessage(volumes::FailedAction::Attach, AttachConclusion))
}

/// The volume's attachment to the server. It exists until this operation has ended.
async fn own_attachment(cx: &StepCx) -> Result<(Attachment, Revision), StepError> {
    volume_step::attachment(cx)
        .await?
        .ok_or_else(|| StepError::refused(failure!(AttachmentNotFound, "the volume's attachment no longer exists")))
}

struct Allocate(Context);

#[async_trait]
impl UndoableStep<()> for Allocate {
    const NAME: &'static str = "allocate storage";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (server, own_attachment) = (super::server(cx)?, own_attachment(cx).await?);
        let keys = allocation::KeySource { world: cx.cx.world(), vault: &self.0.vault };
        let placed = cx.view.read(|reader| {
            let server = reader.get::<Server>(&server)?.map(|(server, _)| server);
            let node = server.and_then(|server| server.node).map(|node| reader.get::<Node>(&node)).transpose()?;
            let (node, _) = node.flatten().ok_or_else(|| StepError::refused("the server is on no node any more"))?;
            let (mut manifest, mut txn) = (Manifest::new(reader), Txn::new());
            allocation::allocate((&keys, reader), own_attachment.clone(), &node, &mut manifest, &mut txn)
                .map_err(StepError::refused)?;
            txn.merge(manifest.finish());
            Ok::<_, StepError>(txn)
        });
        Ok(Advance::Done(placed.await??))
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let Some(own_attachment) = volume_step::attachment(cx).await? else { return Ok(Advance::nothing()) };
        let back = cx.view.read(|reader| {
            let mut txn = Txn::new();
            allocation::deallocate(reader, own_attachment.clone(), &mut txn).map(|()| txn)
        });
        Ok(Advance::Done(back.await??))
    }
}

struct Plug(Context);

impl Plug {
    /// Sends the command to the server's node.
    async fn send_command(
        &self,
        cx: &StepCx,
        (volume, own_attachment): (&VolumeRecord, &Attachment),
        action: Action,
    ) -> Result<CommandOutcome, StepError> {
        let node = volume.server_node(own_attachment).unwrap_or_default();
        step::send_command_for(&self.0, cx, node, super::server(cx)?, action).await
    }
}

#[async_trait]
impl UndoableStep<()> for Plug {
    const NAME: &'static str = "attach volume";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let ((volume, _), (own_attachment, _)) = (volume_step::required_volume(cx).await?, own_attachment(cx).await?);
        let read = cx.view.read(|reader| {
            Ok::<_, DecodeError>((qos::limits_of(reader, &volume)?, volumes::attachment::epoch(reader, volume.id)))
        });
        let (limits, attachment_epoch) = read.await??;
        let exporter =
            export::export_volume(&self.0.volumes(), cx, (&volume, &own_attachment), attachment_epoch).await?;
        let disk = disk(&volume, limits, own_attachment.is_fresh, (false, attachment_epoch));
        // Only a restored attachment has a boot index.
        let Attachment { bus, is_cdrom, boot_index, .. } = own_attachment;
        let is_read_only = disk.is_read_only || is_cdrom;
        let disk = node_spec::Volume { exporter, bus, is_cdrom, boot_index, is_read_only, ..disk };
        let command = Action::Attach(Attach { volume: Some((&disk).into()) });
        self.send_command(cx, (&volume, &own_attachment), command).await?.done_or_fail(cx)?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let ((volume, _), (own_attachment, _)) = (volume_step::required_volume(cx).await?, own_attachment(cx).await?);
        let command = Detach {
            volume: bytes(volume.id.as_uuid()),
            grace_ms: 0,
            // After a restore of the cell, the guest may have used the volume since the backup.
            erase: own_attachment.is_fresh && !cx.restored,
            attachment_epoch: 0,
        };
        self.send_command(cx, (&volume, &own_attachment), Action::Detach(command)).await?.done_or_retry()?;
        Ok(Advance::nothing())
    }
}

struct MarkAttached;

#[async_trait]
impl Step<()> for MarkAttached {
    const NAME: &'static str = "mark volume attached";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let server = super::server(cx)?;
        let found = cx.view.read(|reader| reader.get::<Server>(&server)).await??;
        // The server's deletion releases its attached volumes; this one would be too late for that.
        let server = found.filter(|(server, _)| server.task != Some(crate::Task::Deleting));
        let (Some((server, server_revision)), Some((mut attachment, revision))) =
            (server, volume_step::attachment(cx).await?)
        else {
            return Err(StepError::fatal(failure!(ServerDeleting, "the server is being deleted")));
        };
        (attachment.phase, attachment.is_fresh) = (Phase::Attached, false);
        let mut txn = Txn::new();
        txn.unchanged(server.key(), server_revision);
        txn.replace(attachment.key(), revision, attachment.encode());
        let (volume, revision) = volume_step::required_volume(cx).await?;
        if volume.fault.is_some() {
            // The volume is in use, so an earlier fault no longer applies.
            txn.replace(volume.key(), revision, VolumeRecord { fault: None, ..volume }.encode());
        }
        Ok(Advance::Done(txn))
    }
}

struct AttachConclusion;

#[async_trait]
impl Conclusion<()> for AttachConclusion {
    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError> {
        let mut txn = step::finish_action_on(cx, super::server(cx)?, outcome, times).await?;
        match outcome {
            Outcome::Succeeded => {}
            // The volume becomes available to other servers.
            Outcome::Failed(_) => {
                if let Some((attachment, revision)) = volume_step::attachment(cx).await? {
                    txn.remove(attachment.key(), revision);
                    txn.merge(cx.view.read(|reader| forget::ended(cx, reader, &attachment)).await??);
                }
            }
        }
        Ok(txn)
    }
}
