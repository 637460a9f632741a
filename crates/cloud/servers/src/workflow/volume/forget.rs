//! Notifies nodes that an attachment has ended: the node that exports the volume, and the server's node if it was
//! unreachable, since its guest may still have the disk. The volume may be attached to another server meanwhile.
//!
//! `Notify` (call): ends the export and removes the guest's disk, unless there is a later attachment. It has no undo,
//! and retries indefinitely.

use async_trait::async_trait;
use coordinator::record::Operation;
use coordinator::{Advance, Effect, NewOperation, OperationId, Step, StepCx, StepError, Workflow};
use node_spec::VolumeExport;
use placement::Node;
use prost::Message;
use proto::agent::v1::{Detach, perform_request::Action};
use proto::volume::state::v1::VolumeOperation;
use store::{Reader, Txn};
use volumes::{Attachment, Volume};

use super::erase::DeleteConclusion;
use crate::fields::{bytes, uuid};
use crate::guest::attachment_epoch;
use crate::operation::{FOREVER, VERSION, VOLUME_FORGET};
use crate::workflow::Context;
use crate::workflow::common;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> = vec![Box::new(Notify(context.clone())), Box::new(End)];
    Workflow::new(VOLUME_FORGET, VERSION, 0, steps, DeleteConclusion)
}

/// The transaction that accompanies deleting `attachment` after its server released the volume: an exporting node is
/// notified.
pub(in crate::workflow) fn ended(cx: &StepCx, reader: &Reader<'_>, attachment: &Attachment) -> Result<Txn, StepError> {
    let mut txn = Txn::new();
    let volume = reader.get::<Volume>(&attachment.volume)?.filter(|_| attachment.export.is_some());
    if let Some((volume, _)) = volume {
        begin(cx, reader, (&volume, attachment), false, &mut txn)?;
    }
    Ok(txn)
}

/// Adds to `txn` an operation that notifies nodes of the end of `attachment` once they are connected. `was_unreachable`
/// includes the server's node.
pub(in crate::workflow) fn begin(
    cx: &StepCx,
    reader: &Reader<'_>,
    (volume, attachment): (&Volume, &Attachment),
    was_unreachable: bool,
    txn: &mut Txn,
) -> Result<(), StepError> {
    let node = volume.server_node(attachment).filter(|_| was_unreachable);
    let exporter = volume.host().filter(|_| attachment.export.is_some());
    let input = VolumeOperation {
        server: bytes(attachment.server.as_uuid()),
        source: bytes(volume.id.as_uuid()),
        node: node.unwrap_or_default().to_owned(),
        attachment_epoch: attachment_epoch(reader, volume.id),
        exporter: exporter.unwrap_or_default().to_owned(),
        ..VolumeOperation::default()
    };
    begin_follow_up(cx, reader, (VOLUME_FORGET, attachment.id.to_string()), &input, txn)
}

/// Adds an independent operation to `txn`, owned by the coordinator of the current one.
pub(in crate::workflow) fn begin_follow_up(
    cx: &StepCx,
    reader: &Reader<'_>,
    (kind, subject): (&'static str, String),
    input: &impl Message,
    txn: &mut Txn,
) -> Result<(), StepError> {
    let (operation, _) =
        reader.get::<Operation>(&cx.operation)?.ok_or_else(|| StepError::fatal("the operation no longer exists"))?;
    let accept = NewOperation {
        id: OperationId::random(cx.cx.world()),
        kind,
        version: VERSION,
        subject,
        input: input.encode_to_vec().into(),
        budget: FOREVER,
        owner: operation.owner,
        incarnation: operation.incarnation,
        generation: reader.revision().generation(),
    };
    accept.begin(&cx.cx, txn);
    Ok(())
}

struct Notify(Context);

#[async_trait]
impl Step<()> for Notify {
    fn name(&self) -> &'static str {
        "notify nodes"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let input = super::input(cx)?;
        if is_member(cx, &input.exporter).await? {
            let volume = uuid(&input.source).map_err(StepError::fatal)?;
            let end_export = Action::Export(
                (&VolumeExport { attachment_epoch: input.attachment_epoch, key: None, node: String::new() }).into(),
            );
            common::send_command_for(&self.0, cx, &input.exporter, &volume, end_export).await?.done_or_retry()?;
        }
        if is_member(cx, &input.node).await? {
            let command = Action::Detach(Detach {
                volume: input.source,
                grace_ms: 0,
                erase: false,
                attachment_epoch: input.attachment_epoch,
            });
            common::send_command_for(&self.0, cx, &input.node, super::server(cx)?.as_uuid(), command)
                .await?
                .done_or_retry()?;
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

/// Whether `node` names a node that belongs to the cell.
pub(in crate::workflow) async fn is_member(cx: &StepCx, node: &String) -> Result<bool, StepError> {
    let found = cx.view.read(|reader| reader.get::<Node>(node)).await??;
    Ok(found.is_some_and(|(node, _)| !node.is_retired()))
}

struct End;

#[async_trait]
impl Step<()> for End {
    fn name(&self) -> &'static str {
        "end"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}
