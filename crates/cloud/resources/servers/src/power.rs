//! Starts, stops, reboots, pauses and unpauses a server, or ejects its image: one command to its node, one record of the result.
//!
//! If nothing was sent, or the node rejected the command, the server is unchanged and the action records why. After an
//! unknown outcome the command is resent until the node answers, because it may still take effect.

pub(crate) mod accept;
pub(crate) mod snapshot;

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use dispatch::VERSION;
use node_spec::{Failure, FailureCode, failure};
use proto::agent::v1::perform_request::Action;
use proto::agent::v1::{EjectImage, Pause, Reboot, Reconfigure, Start, Stop, Unpause};
use proto::compute::state::v1::{ServerOperation, ServerOperationState};
use store::{Record, Txn};

use crate::operation::POWER;
use crate::outage;
use crate::server::outage::REASON_BYTES_MAX;
use crate::server::{ImportStage, OutageStage, Server, VmState};
use crate::step::{self, Context};

/// The action that writes the volumes of a server that stays off.
pub(crate) const PREPARE: &str = "prepare";

pub(crate) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(POWER, VERSION).step(OnNode(context.clone())).step(RecordState).build(ActionConclusion)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PowerAction {
    Prepare,
    Start,
    Stop,
    Reboot { hard: bool },
    Pause,
    Unpause,
    EjectImage,
}

impl PowerAction {
    /// Decodes the action that an operation stores by its Nova name.
    fn from_stored(input: &ServerOperation) -> Result<PowerAction, StepError> {
        Ok(match input.action.as_str() {
            PREPARE => PowerAction::Prepare,
            "start" => PowerAction::Start,
            "stop" => PowerAction::Stop,
            "reboot" => PowerAction::Reboot { hard: input.hard },
            "pause" => PowerAction::Pause,
            "unpause" => PowerAction::Unpause,
            "ejectImage" => PowerAction::EjectImage,
            other => {
                return Err(StepError::refused(failure!(
                    HostNeedsUpgrade,
                    "this release does not know the action {other}"
                )));
            }
        })
    }
}

/// The command for a power action; `None` if the node needs the server's current specification.
fn command(server: &Server, action: PowerAction, has_new_epochs: bool) -> Option<Action> {
    Some(match action {
        PowerAction::Prepare => return None,
        PowerAction::Start if has_new_epochs => return None,
        PowerAction::Start => Action::Start(Start {}),
        PowerAction::Stop => Action::Stop(Stop { grace_ms: step::grace_ms(server) }),
        PowerAction::Reboot { hard } => {
            Action::Reboot(Reboot { hard, grace_ms: if hard { 0 } else { step::grace_ms(server) } })
        }
        PowerAction::Pause => Action::Pause(Pause {}),
        PowerAction::Unpause => Action::Unpause(Unpause {}),
        PowerAction::EjectImage => Action::EjectImage(EjectImage {}),
    })
}

/// Nothing to undo: only a deletion or a hard reboot aborts it, and the node executes that command after this one.
struct OnNode(Context);

#[async_trait]
impl Step<ServerOperationState> for OnNode {
    const NAME: &'static str = "change power state";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let (server, node) = step::placed_server(cx).await?;
        let volumes = cx.view.read(|reader| step::attached(reader, server.id)).await??;
        // A failed evacuation has given its volumes attachment epochs that its node does not know.
        let has_new_epochs = volumes.iter().any(|(attachment, _)| attachment.attachment_epoch > 0);
        let action = PowerAction::from_stored(&step::input(cx)?)?;
        let is_pending = |it: &volumes::Attachment| {
            it.phase != volumes::Phase::Attached && (it.is_cdrom || !it.bus.is_hotpluggable())
        };
        // Scripts start a server as soon as such a request is accepted. The volume's operation would then fail.
        if server.state.kind() == VmState::Stopped && volumes.iter().any(|(attachment, _)| is_pending(attachment)) {
            let reason = "a volume without hot-plug is being attached or detached".into();
            return Err(StepError::Retry { reason, unknown: cx.maybe_sent });
        }
        let outcome = match command(&server, action, has_new_epochs) {
            Some(command) => step::send_command(&self.0, cx, &node, command).await?,
            None => {
                let options = Reconfigure { starts: action == PowerAction::Start, ..Reconfigure::default() };
                step::reconfigure(&self.0, cx, &node, (&server, ""), options).await?
            }
        };
        let response = step::unless_fenced(cx, &node, outcome).await?.done_or_fail(cx)?;
        step::record_response(state, &response);
        Ok(Advance::nothing())
    }
}

struct RecordState;

#[async_trait]
impl Step<ServerOperationState> for RecordState {
    const NAME: &'static str = "record guest state";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let (mut server, revision) = step::server(cx)
            .await?
            .ok_or_else(|| StepError::fatal(failure!(ServerNotFound, "the server no longer exists")))?;
        let action = PowerAction::from_stored(&step::input(cx)?)?;
        // The node's confirmation completes a transition of an import.
        server.import = match (server.import, action) {
            (Some(ImportStage::Activating), PowerAction::Start | PowerAction::Prepare) => Some(ImportStage::Reversible),
            (Some(ImportStage::Deactivating), PowerAction::Stop) => Some(ImportStage::Staged),
            (stage, _) => stage,
        };
        if action == PowerAction::Stop {
            // A crash during the stop is no outage. A shutdown of the cell is one.
            server.outage.take_if(|outage| outage.hold.is_none() && !outage.is_caused_by(FailureCode::CellShutdown));
        }
        step::apply_guest_state(&mut server, state.guest_state.cast_signed(), state.run);
        server.task = None;
        server.updated = cx.cx.world().wall();
        let mut txn = Txn::new();
        txn.replace(server.key(), revision, server.encode());
        Ok(Advance::Done(txn))
    }
}

pub(crate) struct ActionConclusion;

#[async_trait]
impl Conclusion<ServerOperationState> for ActionConclusion {
    async fn failing(
        &self,
        cx: &StepCx,
        _state: &mut ServerOperationState,
        reason: &Failure,
    ) -> Result<Txn, StepError> {
        let mut txn = Txn::new();
        if let Some((mut server, revision)) = step::server(cx).await?
            && !is_replaced(cx).await?
        {
            server.task = server.task.filter(|task| *task == crate::Task::Deleting);
            server.updated = cx.cx.world().wall();
            record_failure(&mut server, reason);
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
        // The hard reboot fulfils the request.
        let is_fulfilled = matches!(outcome, Outcome::Failed(_)) && is_replaced(cx).await?;
        step::finish_action(cx, if is_fulfilled { &Outcome::Succeeded } else { outcome }, times).await
    }
}

/// Whether the operation is a soft reboot, and the server's task is that of the hard one that waits for it.
async fn is_replaced(cx: &StepCx) -> Result<bool, StepError> {
    let is_soft_reboot = step::input(cx).is_ok_and(|input| input.action == "reboot" && !input.hard);
    Ok(is_soft_reboot && step::server(cx).await?.is_some_and(|(it, _)| it.task == Some(crate::Task::RebootingHard)))
}

/// Updates the outage of a server whose action has failed.
fn record_failure(server: &mut Server, reason: &Failure) {
    if reason.code() == FailureCode::RootDiskLost && outage::can_be_lost(server) {
        let now = server.updated;
        outage::mark_lost(server, reason.clone(), now);
    } else if !server.is_down() {
        // A stop for a shutdown has left it running.
        server.outage.take_if(|outage| outage.stage == OutageStage::Down && outage.attempts == 0);
    } else if let Some(outage) = &mut server.outage {
        reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].clone_into(&mut outage.last_error);
    }
}
