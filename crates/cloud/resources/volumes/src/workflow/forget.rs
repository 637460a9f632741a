//! Notifies nodes that an attachment has ended: the node that exports the volume, and the server's node if it was
//! unreachable, since its guest may still have the disk. The volume may be attached to another server meanwhile.
//!
//! `Notify` (call): ends the export and removes the guest's disk, unless there is a later attachment. It has no undo,
//! and retries indefinitely.

use async_trait::async_trait;
use coordinator::{Advance, Effect, NoConclusion, Step, StepCx, StepError, Workflow};
use dispatch::{OperationRequest, VERSION, is_member};
use node_spec::VolumeExport;
use proto::agent::v1::{Detach, perform_request::Action};
use proto::volume::state::v1::VolumeOperation;
use store::{Reader, Txn};

use super::Context;
use super::step::{self, End};
use crate::attachment::{self, Attachment};
use crate::operation::VOLUME_FORGET;
use crate::volume::VolumeRecord;
use store::fields::bytes;

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_FORGET, VERSION).no_return().step(Notify(context.clone())).step(End).build(NoConclusion)
}

/// The transaction that accompanies deleting `attachment` after its server released the volume: an exporting node is
/// notified.
pub fn ended(cx: &StepCx, reader: &Reader<'_>, attachment: &Attachment) -> Result<Txn, StepError> {
    let mut txn = Txn::new();
    let volume = reader.get::<VolumeRecord>(&attachment.volume)?.filter(|_| attachment.export.is_some());
    if let Some((volume, _)) = volume {
        begin(cx, reader, (&volume, attachment), false, &mut txn)?;
    }
    Ok(txn)
}

/// Adds to `txn` an operation that notifies nodes of the end of `attachment` once they are connected. `was_unreachable`
/// includes the server's node.
pub fn begin(
    cx: &StepCx,
    reader: &Reader<'_>,
    (volume, attachment): (&VolumeRecord, &Attachment),
    was_unreachable: bool,
    txn: &mut Txn,
) -> Result<(), StepError> {
    let node = volume.server_node(attachment).filter(|_| was_unreachable);
    let exporter = volume.host().filter(|_| attachment.export.is_some());
    let input = VolumeOperation {
        server: bytes(attachment.server.as_uuid()),
        source: bytes(volume.id.as_uuid()),
        node: node.unwrap_or_default().to_owned(),
        attachment_epoch: attachment::epoch(reader, volume.id),
        exporter: exporter.unwrap_or_default().to_owned(),
        ..VolumeOperation::default()
    };
    let request = OperationRequest::new(VOLUME_FORGET, attachment.id, &input);
    request.covering(&input.source).covering(&input.server).follow_up(cx, reader)?.begin(&cx.cx, txn);
    Ok(())
}

struct Notify(Context);

#[async_trait]
impl Step<()> for Notify {
    const NAME: &'static str = "notify nodes";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let input = step::input(cx)?;
        if is_member(cx, &input.exporter).await? {
            let volume = step::source(cx)?;
            let end_export = Action::Export(
                (&VolumeExport { attachment_epoch: input.attachment_epoch, key: None, node: String::new() }).into(),
            );
            dispatch::send(&self.0.sessions, cx, &input.exporter, volume, end_export).await?.done_or_retry()?;
        }
        if is_member(cx, &input.node).await? {
            let command = Action::Detach(Detach {
                volume: input.source,
                grace_ms: 0,
                erase: false,
                attachment_epoch: input.attachment_epoch,
            });
            dispatch::send(&self.0.sessions, cx, &input.node, step::server(cx)?, command).await?.done_or_retry()?;
        }
        Ok(Advance::nothing())
    }
}
