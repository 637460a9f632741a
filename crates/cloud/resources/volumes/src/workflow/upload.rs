//! Uploads a volume as an image, whose record has been queued since the request was accepted.
//!
//! `Upload` (call): the node uploads a point-in-time copy of the data. `ReleaseVolume` (store): the volume is available
//! for other operations again. For a volume without data, any node creates the image from the volume's source. On
//! failure the image stays queued, and the volume records the reason until its next operation.

use async_trait::async_trait;
use coordinator::{Advance, Effect, Step, StepCx, StepError, Workflow, rendezvous};
use dispatch::VERSION;
use images::DiskFormat;
use proto::agent::v1::{self as wire, perform_request::Action};
use proto::volume::state::v1::VolumeOperation;
use store::Txn;

use super::Context;
use super::step::{self, RECORD_FAULT, ReleaseVolume};
use crate::message::FailedAction;
use crate::node::{detached_disk, format_on_node};
use crate::operation::VOLUME_UPLOAD;
use crate::volume::VolumeRecord;
use store::fields::bytes;

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_UPLOAD, VERSION)
        .step(Upload(context.clone()))
        .step(ReleaseVolume)
        .build(step::WithMessage(FailedAction::Upload, RECORD_FAULT))
}

/// Nothing to undo: its owner retains a finished image.
struct Upload(Context);

#[async_trait]
impl Step<VolumeOperation> for Upload {
    const NAME: &'static str = "upload volume";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut VolumeOperation) -> Result<Advance, StepError> {
        let ((volume, revision), input) = (step::required_volume(cx).await?, step::input(cx)?);
        if let Some(reassigned) = step::reassign_node(&self.0, cx, (&volume, revision), false).await? {
            return Ok(reassigned);
        }
        if volume.node.is_some() {
            return send(&self.0, cx, &volume, input).await.map(|()| Advance::nothing());
        }
        if state.node.is_empty() {
            // Journal the choice first: only that node may fetch the volume's source and upload the image.
            let chosen = rendezvous::choice(cx.operation, self.0.sessions.all());
            let none = || StepError::retry("no host is available to create the image");
            state.node = chosen.ok_or_else(none)?;
            return Ok(Advance::Again(Txn::new()));
        }
        let unallocated = Some(detached_disk(&volume, true));
        let command = Action::Upload(wire::Upload { unallocated, ..command(&volume, input)? });
        dispatch::send(&self.0.sessions, cx, &state.node, volume.id, command).await?.done_or_fail(cx)?;
        Ok(Advance::nothing())
    }
}

/// Commands the node with the data of `volume` to upload it to the requested image.
pub async fn send(
    context: &Context,
    cx: &StepCx,
    volume: &VolumeRecord,
    input: VolumeOperation,
) -> Result<(), StepError> {
    let Some(node) = &volume.node else { return Err(StepError::refused("the volume has no data")) };
    let subject = step::read_subject(context, cx, volume).await?;
    dispatch::send(&context.sessions, cx, node, subject, Action::Upload(command(volume, input)?))
        .await?
        .done_or_fail(cx)?;
    Ok(())
}

fn command(volume: &VolumeRecord, input: VolumeOperation) -> Result<wire::Upload, StepError> {
    let format = DiskFormat::from_name(&input.format).ok_or_else(|| StepError::fatal("the disk format is unknown"))?;
    Ok(wire::Upload {
        volume: bytes(volume.id.as_uuid()),
        image: input.image,
        format: format_on_node(format).into(),
        pool: volume.pool.clone().unwrap_or_default(),
        unallocated: None,
    })
}
