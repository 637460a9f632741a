//! The first step of a server snapshot or backup: the disks that are still files become volumes.

use async_trait::async_trait;
use coordinator::{Advance, Effect, StepCx, StepError, UndoableStep};
use node_spec::{Failure, FailureCode};
use proto::compute::state::v1::ServerImageState;
use store::Record;
use volumes::Attachment;

use super::step::Input;
use crate::disk_changes::adoption::{self, Round};
use crate::step::Context;

pub(super) struct AdoptDisks(pub(super) Context);

#[async_trait]
impl UndoableStep<ServerImageState> for AdoptDisks {
    const NAME: &'static str = "make disks volumes";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerImageState) -> Result<Advance, StepError> {
        let input = Input::of(cx)?;
        if let Some(reason) = Failure::from_optional_fields(state.failure.clone(), state.cause.clone()) {
            if input.stored.is_server_snapshot || reason.code() == FailureCode::DiskIsVolume {
                return Err(StepError::refused(reason));
            }
            tracing::warn!(server = %input.server, %reason, "a root disk remains a file, and is backed up in full");
            return Ok(Advance::nothing());
        }
        let planned = input.stored.adopted.into_iter().map(Attachment::from_stored);
        let planned = planned.collect::<Result<Vec<_>, _>>().map_err(StepError::fatal)?;
        if planned.is_empty() {
            return Ok(Advance::nothing());
        }
        Ok(match Box::pin(adoption::advance(&self.0, cx, &planned)).await? {
            Round::Complete => Advance::nothing(),
            Round::Advanced(txn) => Advance::Again(txn),
            Round::Refused(txn, reason) => {
                (state.failure, state.cause) = reason.into_fields();
                Advance::Again(txn)
            }
        })
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ServerImageState) -> Result<Advance, StepError> {
        Box::pin(adoption::settle(&self.0, cx)).await
    }
}
