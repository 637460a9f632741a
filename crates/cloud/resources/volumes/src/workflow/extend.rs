//! Extends a volume. Its record has had the new size since the request was accepted; undo restores the old one.
//!
//! `ClaimCapacity` (store): claims more of the node's disk. `Extend` (call): extends the data, and notifies the attached
//! guest. `MarkExtended` (store): the new size becomes usable. A volume with `delete_on_termination` may be deleted at
//! any moment, which releases all of its resources.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, UndoableStep, Workflow};
use dispatch::VERSION;
use placement::provider::DISK_GB;
use placement::quota;
use proto::agent::v1::{self as wire, perform_request::Action};
use store::{Record, Txn};

use super::{Context, step};
use crate::attachment::Attachment;
use crate::message::FailedAction;
use crate::operation::VOLUME_EXTEND;
use crate::volume::VolumeRecord;
use store::fields::bytes;

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_EXTEND, VERSION)
        .undoable(ClaimCapacity)
        .step(Extend(context.clone()))
        .step(MarkExtended)
        .build(step::WithMessage(FailedAction::Extend, ExtendConclusion(context.clone())))
}

struct ClaimCapacity;

impl ClaimCapacity {
    async fn resized(cx: &StepCx, volume: &VolumeRecord, gib: u64) -> Result<Advance, StepError> {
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
impl UndoableStep<()> for ClaimCapacity {
    const NAME: &'static str = "claim capacity";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (volume, _) = step::required_volume(cx).await?;
        ClaimCapacity::resized(cx, &volume, volume.gib).await
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        match step::volume(cx).await? {
            Some((volume, _)) => ClaimCapacity::resized(cx, &volume, step::input(cx)?.gib).await,
            None => Ok(Advance::nothing()),
        }
    }
}

/// Nothing to undo: the data is never shrunk, and the extra space stays unused.
struct Extend(Context);

#[async_trait]
impl Step<()> for Extend {
    const NAME: &'static str = "extend volume";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (volume, revision) = step::required_volume(cx).await?;
        if let Some(reassigned) = step::reassign_node(&self.0, cx, (&volume, revision), true).await? {
            return Ok(reassigned);
        }
        let Some(node) = &volume.node else { return Ok(Advance::nothing()) };
        let subject = step::command_subject(&self.0, cx, &volume).await?;
        let command = Action::Grow(wire::Grow {
            volume: bytes(volume.id.as_uuid()),
            gib: volume.gib,
            pool: volume.pool.clone().unwrap_or_default(),
        });
        dispatch::send(&self.0.sessions, cx, node, subject, command.clone()).await?.done_or_fail(cx)?;
        let attachment = cx.view.read(|reader| reader.get::<Attachment>(&volume.id)).await??;
        if let Some((Attachment { export: Some(export), server, .. }, _)) = attachment {
            // The node that uses the export must be notified too.
            dispatch::send(&self.0.sessions, cx, &export.importer, server, command).await?.done_or_fail(cx)?;
        }
        Ok(Advance::nothing())
    }
}

struct MarkExtended;

#[async_trait]
impl Step<()> for MarkExtended {
    const NAME: &'static str = "mark volume extended";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (volume, revision) = step::required_volume(cx).await?;
        Ok(Advance::Done(step::save(&VolumeRecord { fault: None, updated: cx.cx.world().wall(), ..volume }, revision)))
    }
}

/// Finishes the action of the attached server, and restores the old size after a failure.
struct ExtendConclusion(Context);

#[async_trait]
impl Conclusion<()> for ExtendConclusion {
    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError> {
        let id = step::subject(cx)?;
        let mut txn = match cx.view.read(|reader| reader.get::<Attachment>(&id)).await?? {
            Some((attachment, _)) => self.0.servers.finish_action(cx, attachment.server, outcome, times).await?,
            None => Txn::new(),
        };
        let Outcome::Failed(reason) = outcome else { return Ok(txn) };
        let Some((mut volume, revision)) = step::volume(cx).await? else { return Ok(txn) };
        let before = step::input(cx)?.gib;
        for resource in volume.size_quotas() {
            quota::refund(volume.project.as_str(), &resource, volume.gib - before, &mut txn);
        }
        (volume.gib, volume.fault) = (before, Some(reason.clone()));
        txn.replace(volume.key(), revision, volume.encode());
        Ok(txn)
    }
}
