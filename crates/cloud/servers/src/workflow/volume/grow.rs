//! Extends a volume. Its record has had the new size since the request was accepted; undo restores the old one.
//!
//! `ClaimCapacity` (store): claims more of the node's disk. `Grow` (call): extends the data, and notifies the attached
//! guest. `MarkExtended` (store): the new size becomes usable. A volume with `delete_on_termination` may be deleted at
//! any moment, which releases all of its resources.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use placement::provider::DISK_GB;
use placement::quota;
use proto::agent::v1::{Grow as GrowOrder, perform_request::Action};
use store::{Record, Txn};
use volumes::{Attachment, Volume};

use crate::fields::bytes;
use crate::operation::{VERSION, VOLUME_EXTEND};
use crate::workflow::Context;
use crate::workflow::common;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> =
        vec![Box::new(ClaimCapacity), Box::new(Grow(context.clone())), Box::new(MarkExtended)];
    Workflow::new(VOLUME_EXTEND, VERSION, 3, steps, GrowConclusion)
}

struct ClaimCapacity;

impl ClaimCapacity {
    async fn resized(cx: &StepCx, volume: &Volume, gib: u64) -> Result<Advance, StepError> {
        if volume.pool.is_some() {
            return Ok(Advance::nothing());
        }
        let resized = cx.view.read(|reader| {
            let mut txn = Txn::new();
            placement::claim::resize(reader, volume.consumer(), DISK_GB, gib, &mut txn).map(|()| txn)
        });
        Ok(Advance::Done(resized.await?.map_err(StepError::refused)?))
    }
}

#[async_trait]
impl Step<()> for ClaimCapacity {
    fn name(&self) -> &'static str {
        "claim capacity"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (volume, _) = super::required_volume(cx).await?;
        ClaimCapacity::resized(cx, &volume, volume.gib).await
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        match super::volume(cx).await? {
            Some((volume, _)) => ClaimCapacity::resized(cx, &volume, super::input(cx)?.gib).await,
            None => Ok(Advance::nothing()),
        }
    }
}

struct Grow(Context);

#[async_trait]
impl Step<()> for Grow {
    fn name(&self) -> &'static str {
        "extend volume"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (volume, revision) = super::required_volume(cx).await?;
        if let Some(reassigned) = super::reassign_node(&self.0, cx, (&volume, revision), true).await? {
            return Ok(reassigned);
        }
        let Some(node) = &volume.node else { return Ok(Advance::nothing()) };
        let holder = super::command_subject(cx, &volume).await?;
        let command = Action::Grow(GrowOrder {
            volume: bytes(volume.id.as_uuid()),
            gib: volume.gib,
            pool: volume.pool.clone().unwrap_or_default(),
        });
        common::send_command_for(&self.0, cx, node, &holder, command.clone()).await?.done_or_fail(cx)?;
        let attachment = cx.view.read(|reader| reader.get::<Attachment>(&volume.id)).await??;
        if let Some((Attachment { export: Some(export), server, .. }, _)) = attachment {
            // The node that uses the export must be notified too.
            common::send_command_for(&self.0, cx, &export.importer, server.as_uuid(), command)
                .await?
                .done_or_fail(cx)?;
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // The data is never shrunk: the extra space stays unused.
        Ok(Advance::nothing())
    }
}

struct MarkExtended;

#[async_trait]
impl Step<()> for MarkExtended {
    fn name(&self) -> &'static str {
        "mark volume extended"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (volume, revision) = super::required_volume(cx).await?;
        let mut txn = Txn::new();
        txn.replace(volume.key(), revision, Volume { fault: None, updated: cx.cx.world().wall(), ..volume }.encode());
        Ok(Advance::Done(txn))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // This is the last step: its commit ends the operation.
        Ok(Advance::nothing())
    }
}

struct GrowConclusion;

#[async_trait]
impl Conclusion<()> for GrowConclusion {
    async fn failing(&self, _cx: &StepCx, _state: &mut (), _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, _times: &[StepTime]) -> Result<Txn, StepError> {
        let mut txn = Txn::new();
        match outcome {
            Outcome::Succeeded => {}
            Outcome::Failed(reason) => {
                let Some((mut volume, revision)) = super::volume(cx).await? else { return Ok(txn) };
                let before = super::input(cx)?.gib;
                for resource in volume.size_quotas() {
                    quota::refund(volume.project.as_str(), &resource, volume.gib - before, &mut txn);
                }
                (volume.gib, volume.fault) = (before, Some(reason.clone()));
                txn.replace(volume.key(), revision, volume.encode());
            }
        }
        Ok(txn)
    }
}
