//! A running action: its current stage, and the order of stages.
//!
//! ```text
//!   build, start   Logging ▶            Networks ▶ Prepare ▶ Run ▶ Recording
//!   reboot         Logging ▶ Halt     ▶ Networks ▶ Prepare ▶ Run ▶ Recording
//!   stop           Logging ▶ Halt     ▶ Recording        where it failed: Look ▶ Recording
//!   pause, unpause Logging ▶ Hold     ▶ Recording        where it failed: Look ▶ Recording
//!   refit          Logging ▶ Halt ▶ Remake ▶ Networks ▶ Prepare ▶ Run, if it starts ▶ Recording
//!   suspend        Logging ▶ Suspend  ▶ Recording        where it failed: Look ▶ Recording
//!   send           Logging ▶ Move     ▶ Recording        undo: Move ▶ Look ▶ Recording
//!   take           Logging ▶ Networks ▶ Move ▶ Look ▶ Recording          keep, confirm: the same without Networks
//!   snapshot       Logging ▶ Snapshot ▶ Recording
//!   attach         Logging ▶ Attach   ▶ Recording
//!   grow           Logging ▶ Grow     ▶ Recording
//!   copy, upload   Logging ▶ Copy     ▶ Recording        undo of copy             Erase ▶ Recording
//!   lend           Logging ▶ Lend     ▶ Recording
//!   detach         Logging ▶ Detach   ▶ Erase ▶ Recording
//!   erase          Logging ▶            Erase ▶ Recording
//!   plug           Logging ▶ Networks ▶ Plug  ▶ Recording
//!   unplug         Logging ▶ Card     ▶ Unplug ▶ Recording
//!   destroy        Logging ▶ Absent   ▶ Erase ▶ Unplug ▶ Recording
//!   undo of build            Absent   ▶ Erase ▶ Unplug ▶ Recording      undo of start, reboot    Halt ▶ Recording
//!   undo of attach           Detach   ▶ Erase ▶ Recording                undo of plug             Card ▶ Unplug ▶ Recording
//! ```
//!
//! `Erase` deletes the data of volumes one by one. It is skipped if there is nothing to delete, as is `RemoveNetworks`.

use std::collections::BTreeMap;
use std::time::Duration;

use driver::{GuestSpec, MigrationStep, NetworkId, Nic, PortId, Run, StopCause};

use crate::command::{Action, GuestStatus, ImageId, OperationId, Outcome, PowerState, Step};
use crate::core::{Continuation, Ticket};
use crate::entry::{ActionBegun, Entry};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Waiting for the log to record its start, or the run number under which it starts the guest.
    Logging,
    Halt,
    Networks,
    Prepare,
    Run,
    Pause,
    Suspend,
    /// The disk is changed for the guest's new specification.
    Reconfigure,
    /// The guest is sent, activated or rolled back.
    Migrate,
    /// The guest's state is queried, because a failed call may have taken effect anyway.
    Observe,
    Snapshot,
    Attach,
    Detach,
    Grow,
    /// A volume is copied, on this node or into an image.
    Copy,
    /// An export to a guest on another node is started or ended.
    Export,
    /// A NIC is attached.
    Plug,
    /// A NIC is detached.
    DetachNic,
    Absent,
    /// The data of volumes is deleted.
    Erase,
    /// Unused networks are removed.
    RemoveNetworks,
    /// Waiting for the log to record its outcome.
    Recording,
}

/// The trigger of an action.
#[derive(Clone, Debug)]
pub(crate) enum Trigger {
    /// A logged command.
    Command(ActionBegun),
    /// The host has booted, and the guest must run again.
    Boot { run: Run },
}

/// An action in progress.
#[derive(Clone, Debug)]
pub(crate) struct RunningAction {
    pub(crate) cause: Trigger,
    pub(crate) tickets: Vec<Ticket>,
    pub(crate) stage: Stage,
    /// Consecutive failures of this stage.
    pub(crate) tries: u32,
    /// Whether it is in backoff after a failure.
    pub(crate) in_backoff: bool,
    /// Why it is being undone.
    pub(crate) undoing: Option<String>,
    /// The end of a run that was reported during the action.
    pub(crate) pending_end: Option<(Run, StopCause)>,
    /// The network versions that it waits for, fixed when it started waiting so that a stream of newer descriptions
    /// cannot delay it forever.
    pub(crate) needs: BTreeMap<NetworkId, u64>,
    /// Whether an earlier run may still exist and must be stopped first.
    pub(crate) halt_first: bool,
    /// The guest's observed state after the action failed.
    pub(crate) observed: Option<PowerState>,
    /// An append that failed on a full disk, to be retried.
    pub(crate) pending_append: Option<(Vec<Entry>, Continuation)>,
    /// The number of volumes that this action has already deleted.
    pub(crate) erased: usize,
}

impl RunningAction {
    pub(crate) fn new(begun: ActionBegun, tickets: Vec<Ticket>) -> RunningAction {
        RunningAction::of(Trigger::Command(begun), tickets)
    }

    pub(crate) fn after_boot(run: Run) -> RunningAction {
        RunningAction::of(Trigger::Boot { run }, Vec::new())
    }

    fn of(cause: Trigger, tickets: Vec<Ticket>) -> RunningAction {
        let stage = Stage::Logging;
        RunningAction {
            cause,
            tickets,
            stage,
            tries: 0,
            in_backoff: false,
            undoing: None,
            pending_end: None,
            needs: BTreeMap::new(),
            halt_first: false,
            observed: None,
            pending_append: None,
            erased: 0,
        }
    }

    /// The commanded action; `None`: a restart after a host boot.
    pub(crate) fn action(&self) -> Option<&Action> {
        match &self.cause {
            Trigger::Command(begun) => Some(&begun.action),
            Trigger::Boot { .. } => None,
        }
    }

    pub(crate) fn is_step(&self, operation: OperationId, step: Step) -> bool {
        match &self.cause {
            Trigger::Command(begun) => begun.operation == operation && begun.step == step,
            Trigger::Boot { .. } => false,
        }
    }

    pub(crate) fn is_of(&self, operation: OperationId) -> bool {
        match &self.cause {
            Trigger::Command(begun) => begun.operation == operation,
            Trigger::Boot { .. } => false,
        }
    }

    pub(crate) fn run(&self) -> Run {
        match &self.cause {
            Trigger::Command(begun) => begun.run,
            Trigger::Boot { run, .. } => *run,
        }
    }

    pub(crate) fn raise(&mut self, to: Run) {
        match &mut self.cause {
            Trigger::Command(begun) => begun.run = to,
            Trigger::Boot { run, .. } => *run = to,
        }
    }

    pub(crate) fn removes(&self) -> bool {
        self.action().is_some_and(Action::removes)
    }

    pub(crate) fn insists(&self) -> bool {
        self.action().is_some_and(Action::insists)
    }

    fn first(&self) -> Stage {
        match &self.cause {
            Trigger::Boot { .. } | Trigger::Command(_) if self.halt_first => Stage::Halt,
            Trigger::Boot { .. } => Stage::Networks,
            Trigger::Command(begun) => match &begun.action {
                Action::Build(_) | Action::Start => Stage::Networks,
                Action::Reboot(_) | Action::Stop(_) | Action::Reconfigure(_) => Stage::Halt,
                Action::Suspend => Stage::Suspend,
                Action::Migrate(MigrationStep::Activate { .. }) => Stage::Networks,
                Action::Migrate(_) => Stage::Migrate,
                Action::Pause | Action::Unpause => Stage::Pause,
                Action::Snapshot(_) => Stage::Snapshot,
                Action::Attach(_) => Stage::Attach,
                Action::Detach { .. } => Stage::Detach,
                Action::Grow { .. } => Stage::Grow,
                Action::Copy { .. } | Action::Upload { .. } => Stage::Copy,
                Action::Export(_) => Stage::Export,
                Action::Destroy { .. } => Stage::Absent,
                Action::Erase { .. } => Stage::Erase,
                Action::Plug(_) => Stage::Networks,
                Action::Unplug { .. } => Stage::DetachNic,
            },
        }
    }

    /// The stage after the current one.
    pub(crate) fn next_stage(&self) -> Stage {
        let starts = match &self.cause {
            Trigger::Boot { .. } => true,
            Trigger::Command(begun) => begun.action.starts(),
        };
        match self.stage {
            Stage::Logging => self.first(),
            Stage::Halt if matches!(self.action(), Some(Action::Reconfigure(_))) && self.undoing.is_none() => {
                Stage::Reconfigure
            }
            Stage::Halt if starts && self.undoing.is_none() => Stage::Networks,
            Stage::Reconfigure => Stage::Networks,
            Stage::Networks if matches!(self.action(), Some(Action::Migrate(_))) => Stage::Migrate,
            // The guest stays paused until the end is logged, with no stage in between.
            Stage::Migrate
                if matches!(self.action(), Some(Action::Migrate(MigrationStep::Send(_)))) && self.undoing.is_none() =>
            {
                Stage::Recording
            }
            Stage::Migrate => Stage::Observe,
            Stage::Networks if matches!(self.action(), Some(Action::Plug(_))) => Stage::Plug,
            Stage::Networks => Stage::Prepare,
            Stage::Prepare if starts => Stage::Run,
            Stage::Absent | Stage::Detach => Stage::Erase,
            Stage::Erase | Stage::DetachNic => Stage::RemoveNetworks,
            Stage::Halt
            | Stage::Prepare
            | Stage::Suspend
            | Stage::Run
            | Stage::Pause
            | Stage::Observe
            | Stage::Snapshot
            | Stage::Attach
            | Stage::Grow
            | Stage::Copy
            | Stage::Export
            | Stage::Plug
            | Stage::RemoveNetworks
            | Stage::Recording => Stage::Recording,
        }
    }

    /// The first stage of its undo or, if there is nothing to undo, the stage that determines its outcome.
    pub(crate) fn undo(&self) -> Stage {
        match &self.cause {
            Trigger::Boot { .. } => Stage::Halt,
            Trigger::Command(begun) => match &begun.action {
                Action::Build(_) => Stage::Absent,
                Action::Start | Action::Reboot(_) | Action::Reconfigure(_) => Stage::Halt,
                Action::Stop(_) | Action::Pause | Action::Unpause | Action::Suspend => Stage::Observe,
                Action::Migrate(_) => Stage::Migrate,
                Action::Attach(_) => Stage::Detach,
                Action::Plug(_) => Stage::DetachNic,
                Action::Copy { .. } => Stage::Erase,
                // A guest that failed to release a device still has it, and a grown volume is not shrunk.
                Action::Detach { .. }
                | Action::Unplug { .. }
                | Action::Grow { .. }
                | Action::Snapshot(_)
                | Action::Upload { .. }
                | Action::Export(_)
                | Action::Destroy { .. }
                | Action::Erase { .. } => Stage::Recording,
            },
        }
    }

    /// Whether the undo is logged. If not, the next process repeats the action, with the same result.
    pub(crate) fn logs_undo(&self) -> bool {
        match &self.cause {
            Trigger::Command(_) => {
                matches!(
                    self.undo(),
                    Stage::Absent | Stage::Halt | Stage::Detach | Stage::DetachNic | Stage::Erase | Stage::Migrate
                )
            }
            Trigger::Boot { .. } => false,
        }
    }

    /// The power state that shows that the action took effect, if there is one.
    fn target_state(&self) -> Option<PowerState> {
        match &self.cause {
            Trigger::Command(begun) => match &begun.action {
                Action::Stop(_) => Some(PowerState::Stopped),
                Action::Pause => Some(PowerState::Paused),
                Action::Unpause => Some(PowerState::Running),
                Action::Build(_)
                | Action::Reconfigure(_)
                | Action::Suspend
                | Action::Migrate(_)
                | Action::Start
                | Action::Reboot(_)
                | Action::Snapshot(_)
                | Action::Attach(_)
                | Action::Detach { .. }
                | Action::Grow { .. }
                | Action::Plug(_)
                | Action::Unplug { .. }
                | Action::Copy { .. }
                | Action::Upload { .. }
                | Action::Export(_)
                | Action::Destroy { .. }
                | Action::Erase { .. } => None,
            },
            Trigger::Boot { .. } => None,
        }
    }

    /// Networks that its end may leave without a guest: those listed by a remove command, or those of an undone build
    /// or NIC attach.
    pub(crate) fn released_networks(&self) -> Vec<NetworkId> {
        match &self.cause {
            Trigger::Command(ActionBegun { action: Action::Destroy { networks, .. }, .. }) => networks.clone(),
            Trigger::Command(ActionBegun { action: Action::Build(spec), .. }) => {
                spec.nics.iter().map(|nic| nic.network).collect()
            }
            Trigger::Command(ActionBegun { action: Action::Plug(nic), .. }) => vec![nic.network],
            Trigger::Command(ActionBegun { action: Action::Unplug { network, .. }, .. }) => vec![*network],
            Trigger::Command(_) | Trigger::Boot { .. } => Vec::new(),
        }
    }

    /// Whether nothing of the guest is left when this act has ended.
    pub(crate) fn leaves(&self) -> bool {
        self.removes() || (self.undoing.is_some() && self.builds().is_some())
    }

    /// The port whose NIC the guest no longer has when this action has ended.
    pub(crate) fn leaving_nic(&self) -> Option<PortId> {
        match (self.action(), &self.undoing) {
            (Some(Action::Unplug { port, .. }), None) => Some(*port),
            (Some(Action::Plug(nic)), Some(_)) => Some(nic.port),
            (Some(_) | None, _) => None,
        }
    }

    /// Whether the guest no longer has `nic` when this action has ended.
    pub(crate) fn releases(&self, nic: &Nic) -> bool {
        self.leaves() || self.leaving_nic() == Some(nic.port)
    }

    /// Whether it adds a NIC on `network`.
    pub(crate) fn joins(&self, network: NetworkId) -> bool {
        match self.action() {
            Some(Action::Build(spec)) => spec.nics.iter().any(|nic| nic.network == network),
            Some(Action::Plug(nic)) => nic.network == network,
            Some(_) | None => false,
        }
    }

    pub(crate) fn builds(&self) -> Option<&GuestSpec> {
        match &self.cause {
            Trigger::Command(ActionBegun { action: Action::Build(spec), .. }) => Some(spec),
            Trigger::Command(_) | Trigger::Boot { .. } => None,
        }
    }

    pub(crate) fn grace(&self) -> Option<Duration> {
        match &self.cause {
            Trigger::Command(ActionBegun { action: Action::Stop(grace) | Action::Reboot(grace), .. }) => *grace,
            Trigger::Command(ActionBegun { action: Action::Detach { grace, erase: false, .. }, .. }) => *grace,
            Trigger::Command(ActionBegun { action: Action::Unplug { grace, .. }, .. }) => *grace,
            Trigger::Command(ActionBegun { action: Action::Reconfigure(reconfigure), .. }) => reconfigure.grace,
            Trigger::Command(_) | Trigger::Boot { .. } => None,
        }
    }

    /// Whether it pauses the vCPUs; otherwise it resumes them.
    pub(crate) fn pauses(&self) -> bool {
        match &self.cause {
            Trigger::Command(begun) => begun.action == Action::Pause,
            Trigger::Boot { .. } => false,
        }
    }

    pub(crate) fn image(&self) -> Option<ImageId> {
        match &self.cause {
            Trigger::Command(ActionBegun { action: Action::Snapshot(image), .. }) => Some(*image),
            Trigger::Command(_) | Trigger::Boot { .. } => None,
        }
    }

    /// Its outcome, once no stage is left. `logged_state`: the guest's state according to the log.
    pub(crate) fn outcome(&self, logged_state: PowerState) -> Outcome {
        let reached = |power_state: PowerState| {
            Outcome::Done(GuestStatus { power_state, run: if power_state.is_up() { self.run() } else { Run(0) } })
        };
        if let (Some(seen), Some(_)) = (self.observed, &self.undoing)
            && self.target_state() == Some(seen)
        {
            return reached(seen);
        }
        match (&self.cause, &self.undoing) {
            (Trigger::Boot { .. }, None) => reached(PowerState::Running),
            (Trigger::Boot { .. }, Some(reason)) => {
                Outcome::Refused { reason: reason.clone(), left: PowerState::Stopped }
            }
            (Trigger::Command(begun), Some(reason)) => {
                let left = match &begun.action {
                    Action::Build(_) => PowerState::Absent,
                    Action::Start | Action::Reboot(_) | Action::Reconfigure(_) => PowerState::Stopped,
                    Action::Stop(_) | Action::Pause | Action::Unpause | Action::Suspend | Action::Migrate(_) => {
                        self.observed.unwrap_or(logged_state)
                    }
                    Action::Snapshot(_)
                    | Action::Attach(_)
                    | Action::Detach { .. }
                    | Action::Grow { .. }
                    | Action::Plug(_)
                    | Action::Unplug { .. }
                    | Action::Copy { .. }
                    | Action::Upload { .. }
                    | Action::Export(_)
                    | Action::Destroy { .. }
                    | Action::Erase { .. } => logged_state,
                };
                Outcome::Refused { reason: reason.clone(), left }
            }
            (Trigger::Command(begun), None) => reached(match &begun.action {
                Action::Build(spec) if logged_state == PowerState::Paused || spec.incoming_migration().is_some() => {
                    PowerState::Paused
                }
                Action::Reconfigure(reconfigure) if reconfigure.starts => PowerState::Running,
                Action::Migrate(MigrationStep::Send(_)) if logged_state.is_up() => PowerState::Paused,
                Action::Migrate(_) => self.observed.unwrap_or(logged_state),
                Action::Build(_) | Action::Start | Action::Reboot(_) | Action::Unpause => PowerState::Running,
                Action::Stop(_) | Action::Suspend | Action::Reconfigure(_) => PowerState::Stopped,
                Action::Pause => PowerState::Paused,
                Action::Snapshot(_)
                | Action::Attach(_)
                | Action::Detach { .. }
                | Action::Grow { .. }
                | Action::Plug(_)
                | Action::Copy { .. }
                | Action::Upload { .. }
                | Action::Export(_)
                | Action::Unplug { .. } => logged_state,
                Action::Destroy { .. } | Action::Erase { .. } => PowerState::Absent,
            }),
        }
    }
}
