//! Builds the guest of a server that has no host on the node that its operation has claimed.

use coordinator::{Advance, StepCx, StepError};
use dispatch::CommandOutcome;
use node_spec::Failure;
use planted::Bug;
use proto::agent::v1 as wire;
use proto::agent::v1::perform_request::Action;
use proto::compute::state::v1::ServerOperationState;
use store::Txn;

use super::{Context, disks};
use crate::guest;

/// The choices of a workflow for its build.
pub(crate) struct GuestBuild<'a> {
    /// The administrator password for the config drive; empty for none.
    pub(crate) admin_password: &'a str,
    /// The step from which another node is tried.
    pub(crate) claim_step: usize,
    /// The error of an operation that a restored cell has resumed, if the node lacks the guest.
    pub(crate) restored: fn() -> Failure,
    /// Completes the command.
    pub(crate) complete: &'a (dyn Fn(&mut wire::Build) + Sync),
}

impl GuestBuild<'_> {
    /// Exports the next batch of remote volumes, or sends the command.
    pub(crate) async fn run(
        &self,
        context: &Context,
        cx: &StepCx,
        state: &mut ServerOperationState,
    ) -> Result<Advance, StepError> {
        let id = super::subject(cx)?;
        // After the backup, the operation may have built the guest on another node.
        if cx.restored && !Box::pin(super::has_guest(context, cx, &state.node)).await? {
            return Err(StepError::refused((self.restored)()));
        }
        let built = cx.read_own_writes(|reader| guest::build(reader, id, &state.node, self.admin_password)).await?;
        let mut command = built.map_err(StepError::fatal)?;
        if command.spec.as_ref().is_some_and(|spec| !spec.volumes.is_empty()) {
            if Box::pin(disks::export_next(context, cx, id, &mut state.exported)).await? {
                return Ok(Advance::Again(Txn::new()));
            }
            Box::pin(disks::add_exports(context, cx, (id, &state.node), &mut command)).await?;
        }
        (self.complete)(&mut command);
        let outcome = match super::send_command(context, cx, &state.node, Action::Build(command)).await {
            Err(StepError::Retry { reason, unknown: true }) if planted::is(Bug::TriesAnotherNode) => {
                CommandOutcome::Refused(reason)
            }
            outcome => outcome?,
        };
        let try_next_node = |reason| StepError::Failed { reason, clean: true, resume: Some(self.claim_step) };
        match outcome {
            CommandOutcome::Done(response) => {
                super::record_response(state, &response);
                Ok(Advance::nothing())
            }
            CommandOutcome::Refused(reason) => Err(try_next_node(reason)),
            CommandOutcome::Unreachable(reason) if cx.maybe_sent => Err(StepError::Retry { reason, unknown: true }),
            CommandOutcome::Unreachable(reason) => Err(dispatch::retry_during_restart(cx, try_next_node(reason))),
        }
    }
}
