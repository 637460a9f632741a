//! Uploads a volume as an image, whose record is there and queued since the request was accepted.
//!
//! `Upload` (call): the node exports the data as it is at one moment, and sends it. `Free` (store): the volume can be used otherwise
//! again. Of a volume without data, any node makes the image, from what the volume starts from. If it comes to nothing the image stays queued, and the volume says why until something else is done to it.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow, rendezvous};
use images::DiskFormat;
use node_spec::orders::Level;
use proto::agent::v1::{Upload as UploadOrder, perform_request::Act};
use proto::volume::state::v1::VolumeWork;
use store::{Record, Txn};
use volumes::Volume;

use crate::guest::{disk, format_on_node};
use crate::operation::{VERSION, VOLUME_UPLOAD};
use crate::reach;
use crate::workflow::Context;
use crate::workflow::common;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<VolumeWork>>> = vec![Box::new(Upload(context.clone())), Box::new(Free)];
    Workflow::new(VOLUME_UPLOAD, VERSION, 2, steps, UploadConclusion)
}

struct Upload(Context);

#[async_trait]
impl Step<VolumeWork> for Upload {
    fn name(&self) -> &'static str {
        "upload it"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, state: &mut VolumeWork) -> Result<Advance, StepError> {
        let ((volume, revision), asked) = (super::own(cx).await?, super::asked(cx)?);
        if let Some(moved) = super::moved(&self.0, cx, (&volume, revision), false).await? {
            return Ok(moved);
        }
        if volume.node.is_some() {
            return send(&self.0, cx, &volume, asked).await.map(|()| Advance::nothing());
        }
        if state.node.is_empty() {
            // On record first: only that node may fetch what the volume starts from, and upload the image.
            let able = cx.view.read(|reader| {
                let there = self.0.attendance.all().into_iter();
                rendezvous::choice(
                    cx.work,
                    there.filter(|node| reach::understands(reader, node, Level::Volumes).is_ok()),
                )
            });
            let none = || StepError::Retry { reason: "no host is there to make the image".to_owned(), unknown: false };
            state.node = able.await?.ok_or_else(none)?;
            return Ok(Advance::Again(Txn::new()));
        }
        let unmade = Some((&disk(&volume, <_>::default(), true, (false, 0))).into());
        let order = Act::Upload(UploadOrder { unmade, ..order(&volume, asked)? });
        common::order_about(&self.0, cx, &state.node, volume.id.as_uuid(), order).await?.tried(cx)?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut VolumeWork) -> Result<Advance, StepError> {
        // An image that is finished stays its owner's.
        Ok(Advance::nothing())
    }
}

/// The node that has the data of `volume` sends it to the image that was asked for.
pub(in crate::workflow) async fn send(
    context: &Context,
    cx: &StepCx,
    volume: &Volume,
    asked: VolumeWork,
) -> Result<(), StepError> {
    let Some(node) = &volume.node else { return Err(StepError::refused("the volume has no data")) };
    let about = super::reading(cx, volume).await?;
    common::order_about(context, cx, node, &about, Act::Upload(order(volume, asked)?)).await?.tried(cx)?;
    Ok(())
}

fn order(volume: &Volume, asked: VolumeWork) -> Result<UploadOrder, StepError> {
    let format = DiskFormat::from_name(&asked.format).ok_or_else(|| StepError::fatal("no such format"))?;
    Ok(UploadOrder {
        volume: crate::fields::bytes(volume.id.as_uuid()),
        image: asked.image,
        format: format_on_node(format).into(),
        pool: volume.pool.clone().unwrap_or_default(),
        unmade: None,
    })
}

/// The volume can be used otherwise again.
pub(super) struct Free;

#[async_trait]
impl<S: Send> Step<S> for Free {
    fn name(&self) -> &'static str {
        "free the volume"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut S) -> Result<Advance, StepError> {
        let mut txn = Txn::new();
        // It may have gone with its server.
        if let Some((volume, revision)) = super::volume(cx).await? {
            txn.replace(volume.key(), revision, Volume { fault: None, ..volume }.encode());
        }
        Ok(Advance::Done(txn))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut S) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

/// A failure leaves the volume as it was, and is noted there.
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
