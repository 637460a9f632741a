//! Deletes a volume. It starts past its point of no return and is never undone; the volume stays visible until its data
//! is erased.

use async_trait::async_trait;
use coordinator::{Advance, Effect, NoConclusion, Step, StepCx, StepError, Workflow};
use dispatch::VERSION;
use proto::agent::v1::{self as wire, perform_request::Action};
use store::Record;

use super::{Context, step};
use crate::charge::refund;
use crate::operation::VOLUME_DELETE;

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_DELETE, VERSION).no_return().step(Erase(context.clone())).step(Release).build(NoConclusion)
}

/// The node erases the volume's data, if it has any.
pub(super) struct Erase(pub(super) Context);

#[async_trait]
impl<S: Send> Step<S> for Erase {
    const NAME: &'static str = "erase volume data";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut S) -> Result<Advance, StepError> {
        let (volume, revision) = step::required_volume(cx).await?;
        if let Some(reassigned) = step::reassign_node(&self.0, cx, (&volume, revision), true).await? {
            return Ok(reassigned);
        }
        let Some(node) = volume.node else { return Ok(Advance::nothing()) };
        if volume.pool.is_none() && !dispatch::is_member(cx, &node).await? {
            return Ok(Advance::nothing());
        }
        let command = Action::Erase(wire::Erase { pool: volume.pool.unwrap_or_default() });
        dispatch::send(&self.0.sessions, cx, &node, volume.id, command).await?.done_or_retry()?;
        Ok(Advance::nothing())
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
