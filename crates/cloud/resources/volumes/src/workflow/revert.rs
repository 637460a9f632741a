//! Reverts a volume to a snapshot.
//!
//! `Copy` (call): the node copies the snapshot, and replaces the volume's data once the copy is complete. On failure
//! the volume is unchanged, and records the reason. For an attached volume this is an action of its stopped guest, so the
//! node starts that neither meanwhile, nor reverts beneath one that runs.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use dispatch::{Subject, VERSION};
use node_spec::failure;
use proto::agent::v1::{self as wire, perform_request::Action};
use store::Txn;

use super::Context;
use super::step::{self, RECORD_FAULT, ReleaseVolume};
use crate::attachment::Attachment;
use crate::message::FailedAction;
use crate::node::detached_disk;
use crate::operation::VOLUME_REVERT;
use store::fields::bytes;

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_REVERT, VERSION)
        .step(Copy(context.clone()))
        .no_return()
        .step(ReleaseVolume)
        .build(step::WithMessage(FailedAction::Revert, RevertConclusion(context.clone())))
}

/// Nothing to undo: the replacement is atomic, so the data is either old or new.
struct Copy(Context);

#[async_trait]
impl Step<()> for Copy {
    const NAME: &'static str = "copy the snapshot";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // The volume may have newer data, which the request was not meant to discard.
        if cx.restored {
            return Err(StepError::refused(failure!(CloudRestored, "the cell was restored from a backup meanwhile")));
        }
        let (volume, revision) = step::required_volume(cx).await?;
        if let Some(reassigned) = step::reassign_node(&self.0, cx, (&volume, revision), false).await? {
            return Ok(reassigned);
        }
        let node = volume.node.as_deref().unwrap_or_default();
        let snapshot = step::source(cx)?;
        let subject = match step::command_subject(&self.0, cx, &volume).await? {
            guest @ Subject::Guest(_) => guest,
            Subject::Volume(_) | Subject::Balancer(_) => Subject::Volume(snapshot),
        };
        let volume = Some(detached_disk(&volume, false));
        let command = Action::Copy(wire::Copy { from: bytes(snapshot.as_uuid()), volume, from_pool: None });
        dispatch::send(&self.0.sessions, cx, node, subject, command).await?.done_or_fail(cx)?;
        Ok(Advance::nothing())
    }
}

/// Records a failure, and finishes the action of the attached server.
struct RevertConclusion(Context);

#[async_trait]
impl Conclusion<()> for RevertConclusion {
    async fn ended(&self, cx: &StepCx, state: &(), outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError> {
        let mut txn = RECORD_FAULT.ended(cx, state, outcome, times).await?;
        let id = step::subject(cx)?;
        if let Some((attachment, _)) = cx.view.read(|reader| reader.get::<Attachment>(&id)).await?? {
            txn.merge(self.0.servers.finish_action(cx, attachment.server, outcome, times).await?);
        }
        Ok(txn)
    }
}
