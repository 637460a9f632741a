//! Starts, stops, reboots, pauses and unpauses a server: one command to its node, one record of the result.
//!
//! If nothing was sent, or the node rejected the command, the server is unchanged and the action records why. After an
//! unknown outcome the command is resent until the node answers, because it may still take effect.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use proto::agent::v1::{Pause, Reboot, Reconfigure, Start, Stop, Unpause, perform_request::Action};
use proto::compute::state::v1::{ServerOperation, ServerOperationState};
use store::{Record, Txn};

use super::{Context, common};
use crate::operation::{POWER, VERSION};

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<ServerOperationState>>> =
        vec![Box::new(OnNode(context.clone())), Box::new(RecordState)];
    Workflow::new(POWER, VERSION, 2, steps, ActionConclusion)
}

fn action(input: &ServerOperation) -> Result<Action, StepError> {
    let grace_ms = if input.hard { 0 } else { common::grace_ms() };
    match input.action.as_str() {
        "start" => Ok(Action::Start(Start {})),
        "stop" => Ok(Action::Stop(Stop { grace_ms })),
        "reboot" => Ok(Action::Reboot(Reboot { hard: input.hard, grace_ms })),
        "pause" => Ok(Action::Pause(Pause {})),
        "unpause" => Ok(Action::Unpause(Unpause {})),
        other => Err(StepError::refused(format!("this release does not know the action {other}"))),
    }
}

struct OnNode(Context);

#[async_trait]
impl Step<ServerOperationState> for OnNode {
    fn name(&self) -> &'static str {
        "change power state"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let Some((server, _)) = common::server(cx).await? else {
            return Err(StepError::refused("the server no longer exists"));
        };
        let Some(node) = &server.node else {
            return Err(StepError::refused("the server is on no node"));
        };
        let volumes = cx.view.read(|reader| common::attached(reader, server.id)).await??;
        // A failed evacuation has given its volumes attachment epochs that its node does not know.
        let has_new_epochs = volumes.iter().any(|(attachment, _)| attachment.attachment_epoch > 0);
        let action = action(&common::input(cx)?)?;
        let outcome = if has_new_epochs && matches!(action, Action::Start(_)) {
            common::reconfigure(
                &self.0,
                cx,
                node,
                (&server, ""),
                Reconfigure { starts: true, ..Reconfigure::default() },
            )
            .await?
        } else {
            common::send_command(&self.0, cx, node, action).await?
        };
        let response = outcome.unless_fenced(cx, node).await?.done_or_fail(cx)?;
        common::record_response(state, &response);
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        // Reached only when the server is being deleted: the node executes that command after this one.
        Ok(Advance::nothing())
    }
}

struct RecordState;

#[async_trait]
impl Step<ServerOperationState> for RecordState {
    fn name(&self) -> &'static str {
        "record guest state"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let Some((mut server, revision)) = common::server(cx).await? else {
            return Err(StepError::fatal("the server no longer exists"));
        };
        common::apply_guest_state(&mut server, state.guest_state.cast_signed(), state.run);
        server.task = None;
        server.updated = cx.cx.world().wall();
        let mut txn = Txn::new();
        txn.replace(server.key(), revision, server.encode());
        Ok(Advance::Done(txn))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

pub(super) struct ActionConclusion;

#[async_trait]
impl Conclusion<ServerOperationState> for ActionConclusion {
    async fn failing(&self, cx: &StepCx, _state: &mut ServerOperationState, _reason: &str) -> Result<Txn, StepError> {
        let mut txn = Txn::new();
        if let Some((mut server, revision)) = common::server(cx).await? {
            server.task = server.task.filter(|task| *task == crate::Task::Deleting);
            server.updated = cx.cx.world().wall();
            txn.replace(server.key(), revision, server.encode());
        }
        Ok(txn)
    }

    async fn ended(
        &self,
        cx: &StepCx,
        _state: &ServerOperationState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        common::finish_action(cx, outcome, times).await
    }
}
