//! A running action: its position in its [`Plan`], and its outcome.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use driver::{BalancerInstance, Failure, GuestId, NetworkId, Nic, PortId, Run, StopCause};

use crate::action::rules::{Plan, Stage};
use crate::action::{Action, BalancerAction, GuestAction};
use crate::effect::{Continuation, Ticket};
use crate::entry::{ActionBegun, Entry};
use crate::ids::{Epoch, OperationId, Step, Subject};
use crate::status::{GuestStatus, Outcome, PowerState};

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The backoff after the `tries`-th failure.
pub(crate) fn backoff(tries: u32) -> Duration {
    BACKOFF_MIN.saturating_mul(1 << tries.saturating_sub(1).min(16)).min(BACKOFF_MAX)
}

/// The trigger of an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// A logged command.
    Command { operation: OperationId, created: u64, epoch: Epoch, step: Step },
    /// The host has booted, and this guest must run again.
    Boot(GuestId),
    /// A load balancer must serve its last applied instance.
    Restoration,
}

/// An action in progress.
#[derive(Clone, Debug)]
pub(crate) struct RunningAction {
    pub(crate) trigger: Trigger,
    pub(crate) subject: Subject,
    pub(crate) action: Action,
    pub(crate) plan: Plan,
    /// The run that it starts or keeps.
    pub(crate) run: Run,
    pub(crate) tickets: Vec<Ticket>,
    pub(crate) stage: Stage,
    /// Consecutive failures of this stage.
    pub(crate) tries: u32,
    /// Whether it is in backoff after a failure.
    pub(crate) in_backoff: bool,
    /// Why it is being undone.
    pub(crate) undoing: Option<Failure>,
    /// The end of a run that was reported during the action.
    pub(crate) pending_end: Option<(GuestId, Run, StopCause)>,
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
        let ActionBegun { operation, created, epoch, step, subject, action, run, .. } = begun;
        let trigger = Trigger::Command { operation, created, epoch, step };
        RunningAction { tickets, ..RunningAction::of(trigger, subject, action, run) }
    }

    pub(crate) fn after_boot(guest: GuestId, run: Run) -> RunningAction {
        RunningAction::of(Trigger::Boot(guest), Subject::Guest(guest), Action::Guest(GuestAction::Start), run)
    }

    pub(crate) fn restoration(instance: Arc<BalancerInstance>) -> RunningAction {
        let (subject, action) = (Subject::Balancer(instance.id()), Action::Balancer(BalancerAction::Apply(instance)));
        let plan = Plan::new(&[Stage::Networks, Stage::Apply], &[]);
        RunningAction { plan, ..RunningAction::of(Trigger::Restoration, subject, action, Run(0)) }
    }

    fn of(trigger: Trigger, subject: Subject, action: Action, run: Run) -> RunningAction {
        RunningAction {
            trigger,
            subject,
            plan: action.rules().plan(),
            action,
            run,
            tickets: Vec::new(),
            stage: Stage::Logging,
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

    /// The commanded step; `None`: a restart after a host boot, or a restoration.
    pub(crate) fn step(&self) -> Option<(OperationId, Step)> {
        if let Trigger::Command { operation, step, .. } = self.trigger { Some((operation, step)) } else { None }
    }

    /// The stage after the current one.
    pub(crate) fn next_stage(&self) -> Stage {
        let stages = if self.undoing.is_some() { self.plan.undo } else { self.plan.stages };
        let next = match stages.iter().position(|stage| *stage == self.stage) {
            Some(current) => current + 1,
            None if self.stage == Stage::Recording => stages.len(),
            None if self.stage == Stage::Logging && self.halt_first => return Stage::Halt,
            None => 0,
        };
        stages.get(next).copied().unwrap_or(Stage::Recording)
    }

    /// The first stage of its undo.
    pub(crate) fn undo(&self) -> Stage {
        self.plan.undo.first().copied().unwrap_or(Stage::Recording)
    }

    /// Whether the undo is logged. If not, the next process repeats the action, with the same result.
    pub(crate) fn logs_undo(&self) -> bool {
        self.step().is_some() && !matches!(self.undo(), Stage::Observe | Stage::Recording)
    }

    /// Networks that its end may leave without a guest: those listed by a remove command, or those of an undone build
    /// or NIC attach.
    pub(crate) fn released_networks(&self) -> impl Iterator<Item = NetworkId> {
        let rules = self.action.rules();
        rules.new_nics().iter().map(|nic| nic.network).chain(rules.released_networks().iter().copied())
    }

    /// Whether nothing of its subject is left when it has ended.
    pub(crate) fn leaves(&self) -> bool {
        self.plan.removes || (self.undoing.is_some() && self.action.builds().is_some())
    }

    /// The port whose NIC the guest no longer has when this action has ended.
    pub(crate) fn leaving_nic(&self) -> Option<PortId> {
        self.action.rules().removed_port(self.undoing.is_none())
    }

    /// Whether the guest no longer has `nic` when this action has ended.
    pub(crate) fn releases(&self, nic: &Nic) -> bool {
        self.leaves() || self.leaving_nic() == Some(nic.port)
    }

    /// Whether it adds a NIC on `network`.
    pub(crate) fn joins(&self, network: NetworkId) -> bool {
        self.action.rules().new_nics().iter().any(|nic| nic.network == network)
    }

    /// Its outcome, once no stage is left. `logged`: the guest's state according to the log.
    pub(crate) fn outcome(&self, logged: PowerState) -> Outcome {
        let current = self.observed.unwrap_or(logged);
        let reached = match &self.undoing {
            None => self.action.rules().reached(logged).unwrap_or(current),
            Some(_) if self.observed.is_some() && self.observed == self.plan.evidence => current,
            Some(reason) => {
                return Outcome::Refused { reason: reason.clone(), left: self.plan.undone.unwrap_or(current) };
            }
        };
        Outcome::Done(GuestStatus::new(reached, self.run))
    }
}
