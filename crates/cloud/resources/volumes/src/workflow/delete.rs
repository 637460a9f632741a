//! Deletes a volume that the recycle bin does not retain. It starts past its point of no return and is never undone;
//! the volume stays visible until its data is erased.

use async_trait::async_trait;
use coordinator::{Advance, Effect, NoConclusion, Step, StepCx, StepError, Workflow};
use dispatch::VERSION;
use store::Record;

use super::{Context, step};
use crate::charge::refund;
use crate::operation::VOLUME_DELETE;

pub(super) fn workflow(context: &Context) -> Workflow {
    let erase = Erase { context: context.clone(), is_final: true };
    Workflow::builder(VOLUME_DELETE, VERSION).no_return().step(erase).step(Release).build(NoConclusion)
}

/// The node erases the volume's data, if it has any.
pub(super) struct Erase {
    context: Context,
    /// Whether the volume never has data again, so that a late execution is harmless.
    is_final: bool,
}

impl Erase {
    /// For a volume that gets new data. A command that may have been sent stays with its node, unless that is retired: in a
    /// pool, the returning node would erase the new data.
    pub(super) fn before_refill(context: &Context) -> Erase {
        Erase { context: context.clone(), is_final: false }
    }
}

#[async_trait]
impl<S: Send> Step<S> for Erase {
    const NAME: &'static str = "erase volume data";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut S) -> Result<Advance, StepError> {
        let (volume, revision) = step::required_volume(cx).await?;
        // The next step abandons the operation.
        if cx.restored && !self.is_final {
            return Ok(Advance::nothing());
        }
        // The id of a withdrawn import returns with the next one.
        let is_final = self.is_final && volume.import.is_none();
        let may_move = match &volume.node {
            Some(node) if !is_final && cx.maybe_sent => !dispatch::is_member(cx, node).await?,
            Some(_) | None => true,
        };
        if let Some(reassigned) = step::reassign_node(&self.context, cx, (&volume, revision), may_move).await? {
            return Ok(reassigned);
        }
        step::erase_data(&self.context, cx, volume).await
    }
}

struct Release;

#[async_trait]
impl Step<()> for Release {
    const NAME: &'static str = "release capacity";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (volume, revision) = step::required_volume(cx).await?;
        let mut txn = step::release_claim(cx, &volume).await?;
        refund(&volume, &mut txn);
        txn.remove(volume.key(), revision);
        Ok(Advance::Done(txn))
    }
}
