//! Uploads a volume as an image, whose record has been queued since the request was accepted.
//!
//! `Upload` (call): the node uploads a point-in-time copy of the data. `ReleaseVolume` (store): the volume is available
//! for other operations again. For a volume without data, any node creates the image from the volume's source. On
//! failure the image stays queued, and the volume records the reason until its next operation.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow, rendezvous};
use images::DiskFormat;
use node_spec::commands::Level;
use proto::agent::v1::{Upload as UploadOrder, perform_request::Action};
use proto::volume::state::v1::VolumeOperation;
use store::{Record, Txn};
use volumes::Volume;

use crate::guest::{disk, format_on_node};
use crate::operation::{VERSION, VOLUME_UPLOAD};
use crate::reach;
use crate::workflow::Context;
use crate::workflow::common;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<VolumeOperation>>> = vec![Box::new(Upload(context.clone())), Box::new(ReleaseVolume)];
    Workflow::new(VOLUME_UPLOAD, VERSION, 2, steps, UploadConclusion)
}

struct Upload(Context);

#[async_trait]
impl Step<VolumeOperation> for Upload {
    fn name(&self) -> &'static str {
        "upload volume"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, state: &mut VolumeOperation) -> Result<Advance, StepError> {
        let ((volume, revision), input) = (super::required_volume(cx).await?, super::input(cx)?);
        if let Some(reassigned) = super::reassign_node(&self.0, cx, (&volume, revision), false).await? {
            return Ok(reassigned);
        }
        if volume.node.is_some() {
            return send(&self.0, cx, &volume, input).await.map(|()| Advance::nothing());
        }
        if state.node.is_empty() {
            // Journal the choice first: only that node may fetch the volume's source and upload the image.
            let chosen = cx.view.read(|reader| {
                let connected = self.0.sessions.all().into_iter();
                rendezvous::choice(
                    cx.operation,
                    connected.filter(|node| reach::require_level(reader, node, Level::Volumes).is_ok()),
                )
            });
            let none =
                || StepError::Retry { reason: "no host is available to create the image".to_owned(), unknown: false };
            state.node = chosen.await?.ok_or_else(none)?;
            return Ok(Advance::Again(Txn::new()));
        }
        let unallocated = Some((&disk(&volume, <_>::default(), true, (false, 0))).into());
        let command = Action::Upload(UploadOrder { unallocated, ..command(&volume, input)? });
        common::send_command_for(&self.0, cx, &state.node, volume.id.as_uuid(), command).await?.done_or_fail(cx)?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut VolumeOperation) -> Result<Advance, StepError> {
        // Its owner retains a finished image.
        Ok(Advance::nothing())
    }
}

/// Commands the node with the data of `volume` to upload it to the requested image.
pub(in crate::workflow) async fn send(
    context: &Context,
    cx: &StepCx,
    volume: &Volume,
    input: VolumeOperation,
) -> Result<(), StepError> {
    let Some(node) = &volume.node else { return Err(StepError::refused("the volume has no data")) };
    let about = super::read_subject(cx, volume).await?;
    common::send_command_for(context, cx, node, &about, Action::Upload(command(volume, input)?))
        .await?
        .done_or_fail(cx)?;
    Ok(())
}

fn command(volume: &Volume, input: VolumeOperation) -> Result<UploadOrder, StepError> {
    let format = DiskFormat::from_name(&input.format).ok_or_else(|| StepError::fatal("no such format"))?;
    Ok(UploadOrder {
        volume: crate::fields::bytes(volume.id.as_uuid()),
        image: input.image,
        format: format_on_node(format).into(),
        pool: volume.pool.clone().unwrap_or_default(),
        unallocated: None,
    })
}

/// Makes the volume available for other operations again.
pub(super) struct ReleaseVolume;

#[async_trait]
impl<S: Send> Step<S> for ReleaseVolume {
    fn name(&self) -> &'static str {
        "release volume"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut S) -> Result<Advance, StepError> {
        let mut txn = Txn::new();
        // The volume may have been deleted with its server.
        if let Some((volume, revision)) = super::volume(cx).await? {
            txn.replace(volume.key(), revision, Volume { fault: None, ..volume }.encode());
        }
        Ok(Advance::Done(txn))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut S) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

/// A failure leaves the volume's data unchanged, and is recorded as its fault.
pub(super) struct UploadConclusion;

#[async_trait]
impl<S: Send + Sync> Conclusion<S> for UploadConclusion {
    async fn failing(&self, _cx: &StepCx, _state: &mut S, _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(&self, cx: &StepCx, _state: &S, outcome: &Outcome, _times: &[StepTime]) -> Result<Txn, StepError> {
        let mut txn = Txn::new();
        if let (Outcome::Failed(reason), Some((volume, revision))) = (outcome, super::volume(cx).await?) {
            txn.replace(volume.key(), revision, Volume { fault: Some(reason.clone()), ..volume }.encode());
        }
        Ok(txn)
    }
}
