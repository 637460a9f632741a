//! Starts, stops, reboots, pauses and unpauses a server: one order to its node, one record of what came of it.
//!
//! If nothing was sent, or the node refused, the server is as it was and the action says why. After an unknown outcome
//! the order is sent until the node has answered: it may yet happen, so nothing else may be concluded.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use proto::agent::v1::{Pause, Reboot, Refit, Start, Stop, Unpause, perform_request::Act};
use proto::compute::state::v1::{ServerWork, ServerWorkState};
use store::{Record, Txn};

use super::{Context, common};
use crate::operation::{POWER, VERSION};

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<ServerWorkState>>> = vec![Box::new(OnNode(context.clone())), Box::new(Note)];
    Workflow::new(POWER, VERSION, 2, steps, ActionConclusion)
}

fn act(asked: &ServerWork) -> Result<Act, StepError> {
    let grace_ms = if asked.hard { 0 } else { common::grace_ms() };
    match asked.action.as_str() {
        "start" => Ok(Act::Start(Start {})),
        "stop" => Ok(Act::Stop(Stop { grace_ms })),
        "reboot" => Ok(Act::Reboot(Reboot { hard: asked.hard, grace_ms })),
        "pause" => Ok(Act::Pause(Pause {})),
        "unpause" => Ok(Act::Unpause(Unpause {})),
        other => Err(StepError::refused(format!("this release does not know the action {other}"))),
    }
}

struct OnNode(Context);

#[async_trait]
impl Step<ServerWorkState> for OnNode {
    fn name(&self) -> &'static str {
        "order to node"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let Some((server, _)) = common::server(cx).await? else {
            return Err(StepError::refused("the server is gone"));
        };
        let Some(node) = &server.node else {
            return Err(StepError::refused("the server is on no node"));
        };
        let volumes = cx.view.read(|reader| common::attached(reader, server.id)).await??;
        // An evacuation that came to nothing has given its volumes other numbers than its node knows.
        let is_renumbered = volumes.iter().any(|(attachment, _)| attachment.turn > 0);
        let act = act(&common::asked(cx)?)?;
        let ordered = if is_renumbered && matches!(act, Act::Start(_)) {
            common::refit(&self.0, cx, node, (&server, ""), Refit { starts: true, ..Refit::default() }).await?
        } else {
            common::order(&self.0, cx, node, act).await?
        };
        let response = ordered.unless_fenced(cx, node).await?.tried(cx)?;
        common::note(state, &response);
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        // Reached only when the server is being deleted: the node serves that order after this one.
        Ok(Advance::nothing())
    }
}

struct Note;

#[async_trait]
impl Step<ServerWorkState> for Note {
    fn name(&self) -> &'static str {
        "note the state"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let Some((mut server, revision)) = common::server(cx).await? else {
            return Err(StepError::fatal("the server is gone"));
        };
        common::stands(&mut server, state.guest_state.cast_signed(), state.run);
        server.task = None;
        server.updated = cx.cx.world().wall();
        let mut txn = Txn::new();
        txn.replace(server.key(), revision, server.encode());
        Ok(Advance::Done(txn))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

pub(super) struct ActionConclusion;

#[async_trait]
impl Conclusion<ServerWorkState> for ActionConclusion {
    async fn failing(&self, cx: &StepCx, _state: &mut ServerWorkState, _reason: &str) -> Result<Txn, StepError> {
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
        _state: &ServerWorkState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        common::finish_action(cx, outcome, times).await
    }
}
