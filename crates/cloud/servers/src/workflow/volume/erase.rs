//! Deletes a volume. It starts past its point of no return and is never undone; the volume stays visible until its data
//! is erased.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use proto::agent::v1::{Erase as EraseOrder, perform_request::Action};
use store::{Record, Txn};

use crate::accept::volumes::refund;
use crate::operation::{VERSION, VOLUME_DELETE};
use crate::workflow::Context;
use crate::workflow::common;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> = vec![Box::new(Erase(context.clone())), Box::new(Release)];
    Workflow::new(VOLUME_DELETE, VERSION, 0, steps, DeleteConclusion)
}

/// The node erases the volume's data, if it has any.
pub(super) struct Erase(pub(super) Context);

#[async_trait]
impl Step<()> for Erase {
    fn name(&self) -> &'static str {
        "erase volume data"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (volume, revision) = super::required_volume(cx).await?;
        if let Some(reassigned) = super::reassign_node(&self.0, cx, (&volume, revision), true).await? {
            return Ok(reassigned);
        }
        let Some(node) = volume.node else { return Ok(Advance::nothing()) };
        if volume.pool.is_none() && !super::forget::is_member(cx, &node).await? {
            return Ok(Advance::nothing());
        }
        let command = Action::Erase(EraseOrder { pool: volume.pool.unwrap_or_default() });
        common::send_command_for(&self.0, cx, &node, volume.id.as_uuid(), command).await?.done_or_retry()?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

struct Release;

#[async_trait]
impl Step<()> for Release {
    fn name(&self) -> &'static str {
        "release capacity"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (volume, revision) = super::required_volume(cx).await?;
        let mut txn = Txn::new();
        let freed = cx.view.read(|reader| {
            let mut txn = Txn::new();
            placement::claim::release(reader, volume.consumer(), &mut txn).map(|_| txn)
        });
        txn.merge(freed.await??);
        refund(&volume, &mut txn);
        txn.remove(volume.key(), revision);
        Ok(Advance::Done(txn))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

/// The conclusion of operations that have no undo.
pub(super) struct DeleteConclusion;

#[async_trait]
impl Conclusion<()> for DeleteConclusion {
    async fn failing(&self, _cx: &StepCx, _state: &mut (), _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(
        &self,
        _cx: &StepCx,
        _state: &(),
        _outcome: &Outcome,
        _times: &[StepTime],
    ) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }
}
