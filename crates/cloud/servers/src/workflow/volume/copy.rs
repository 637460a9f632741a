//! Creates a volume or a snapshot as a copy of another. Its record and its claim have existed since the request was
//! accepted.
//!
//! `Copy` (call): the node takes a point-in-time copy, even while a guest writes to the source. `MarkAvailable`
//! (store): it becomes usable. On failure the record stays with the reason and without a claim; its owner deletes it.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use proto::agent::v1::{Copy as CopyOrder, Erase, perform_request::Action};
use store::{Record, Txn};
use volumes::{Volume, VolumeId};

use crate::fields::uuid;
use crate::guest::disk;
use crate::operation::{VERSION, VOLUME_COPY};
use crate::workflow::Context;
use crate::workflow::common;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> = vec![Box::new(Copy(context.clone())), Box::new(MarkAvailable)];
    Workflow::new(VOLUME_COPY, VERSION, 2, steps, CopyConclusion)
}

struct Copy(Context);

#[async_trait]
impl Step<()> for Copy {
    fn name(&self) -> &'static str {
        "copy the data"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (copy, revision) = super::required_volume(cx).await?;
        if let Some(reassigned) = super::reassign_node(&self.0, cx, (&copy, revision), false).await? {
            return Ok(reassigned);
        }
        let from = VolumeId::from_uuid(uuid(&super::input(cx)?.source).map_err(StepError::fatal)?);
        let found = cx.view.read(|reader| reader.get::<Volume>(&from)).await??;
        let Some((source, _)) = found.filter(|(source, _)| source.host() == copy.host()) else {
            // The node may have copied it before.
            return Err(StepError::fatal("the source of the copy no longer exists"));
        };
        let node = copy.node.as_deref().unwrap_or_default();
        let volume = Some((&disk(&copy, <_>::default(), true, (false, 0))).into());
        let command = Action::Copy(CopyOrder { from: crate::fields::bytes(from.as_uuid()), volume, from_pool: None });
        let about = super::read_subject(cx, &source).await?;
        common::send_command_for(&self.0, cx, node, &about, command).await?.done_or_fail(cx)?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (copy, _) = super::required_volume(cx).await?;
        let Some(node) = &copy.node else { return Ok(Advance::nothing()) };
        let command = Action::Erase(Erase { pool: copy.pool.clone().unwrap_or_default() });
        common::send_command_for(&self.0, cx, node, copy.id.as_uuid(), command).await?.done_or_retry()?;
        Ok(Advance::nothing())
    }
}

struct MarkAvailable;

#[async_trait]
impl Step<()> for MarkAvailable {
    fn name(&self) -> &'static str {
        "mark volume available"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (copy, revision) = super::required_volume(cx).await?;
        let mut txn = Txn::new();
        txn.replace(copy.key(), revision, Volume { updated: cx.cx.world().wall(), ..copy }.encode());
        Ok(Advance::Done(txn))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // This is the last step: its commit ends the operation.
        Ok(Advance::nothing())
    }
}

struct CopyConclusion;

#[async_trait]
impl Conclusion<()> for CopyConclusion {
    async fn failing(&self, _cx: &StepCx, _state: &mut (), _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, _times: &[StepTime]) -> Result<Txn, StepError> {
        match outcome {
            Outcome::Succeeded => Ok(Txn::new()),
            Outcome::Failed(reason) => {
                let Some((copy, revision)) = super::volume(cx).await? else { return Ok(Txn::new()) };
                let freed = cx.view.read(|reader| {
                    let mut txn = Txn::new();
                    placement::claim::release(reader, copy.consumer(), &mut txn).map(|_| txn)
                });
                let mut txn = freed.await??;
                let void = Volume { node: None, is_failed_copy: true, fault: Some(reason.clone()), ..copy };
                txn.replace(void.key(), revision, void.encode());
                Ok(txn)
            }
        }
    }
}
