//! Reverts a volume to a snapshot.
//!
//! `Copy` (call): the node copies the snapshot, and replaces the volume's data once the copy is complete. On failure
//! the volume is unchanged, and records the reason.

use async_trait::async_trait;
use coordinator::{Advance, Effect, Step, StepCx, StepError, Workflow};
use dispatch::VERSION;
use node_spec::failure;
use proto::agent::v1::{self as wire, perform_request::Action};

use super::Context;
use super::step::{self, RECORD_FAULT, ReleaseVolume};
use crate::message::FailedAction;
use crate::node::detached_disk;
use crate::operation::VOLUME_REVERT;
use store::fields::bytes;

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_REVERT, VERSION)
        .step(Copy(context.clone()))
        .no_return()
        .step(ReleaseVolume)
        .build(step::WithMessage(FailedAction::Revert, RECORD_FAULT))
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
        let volume = Some(detached_disk(&volume, false));
        let command = Action::Copy(wire::Copy { from: bytes(snapshot.as_uuid()), volume, from_pool: None });
        dispatch::send(&self.0.sessions, cx, node, snapshot, command).await?.done_or_fail(cx)?;
        Ok(Advance::nothing())
    }
}
