//! The node's answers to commands, and its reports on guests and load balancers.

use driver::{BalancerId, BalancerPlacement, Failure, GuestId, ObservedState, Run};
use world::ids::uuid::Uuid;

/// A guest's power state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PowerState {
    /// It has no resources on the node.
    Absent,
    /// It exists, or parts of it do, and it does not run.
    Stopped,
    /// It runs.
    Running,
    /// It is paused.
    Paused,
}

impl PowerState {
    /// Whether it has a run: its vCPUs are running or paused.
    pub fn is_up(self) -> bool {
        match self {
            PowerState::Running | PowerState::Paused => true,
            PowerState::Absent | PowerState::Stopped => false,
        }
    }
}

/// The final outcome of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It succeeded.
    Done(GuestStatus),
    /// It was not done, or was undone; `left` is the guest's state. A refused build leaves nothing.
    Refused {
        /// Why, for the tenant's fault message.
        reason: Failure,
        /// The guest's power state.
        left: PowerState,
    },
    /// It was abandoned halfway because the guest is to be removed.
    Abandoned {
        /// The human-readable reason.
        reason: Failure,
    },
}

/// A guest's status after an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GuestStatus {
    /// Its power state.
    pub power_state: PowerState,
    /// Its run, if it is up; else 0.
    pub run: Run,
}

impl GuestStatus {
    /// The status of a guest whose newest run is `run`.
    pub(crate) fn new(power_state: PowerState, run: Run) -> GuestStatus {
        GuestStatus { power_state, run: if power_state.is_up() { run } else { Run(0) } }
    }
}

/// Why a command did not succeed, and the conclusion that its sender may draw.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It has not taken effect and never will.
    #[error("{0}")]
    No(Failure),
    /// Nothing happened; a retry may succeed.
    #[error("{0}")]
    NotNow(Failure),
    /// It may or may not have taken effect, or may still do so.
    #[error("{0}")]
    Unknown(Failure),
}

/// The answer to the sender of a command.
pub type Answer = Result<GuestStatus, Refusal>;

impl Outcome {
    /// The answer for this outcome.
    pub fn answer(&self) -> Answer {
        match self {
            Outcome::Done(reached) => Ok(*reached),
            Outcome::Refused { reason, .. } => Err(Refusal::No(reason.clone())),
            Outcome::Abandoned { reason } => Err(Refusal::Unknown(reason.clone())),
        }
    }

    /// Whether it yielded to a removal before it ended.
    pub(crate) fn was_abandoned(&self) -> bool {
        match self {
            Outcome::Abandoned { .. } => true,
            Outcome::Done(_) | Outcome::Refused { .. } => false,
        }
    }
}

/// The node's report on one guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusReport {
    /// The guest.
    pub guest: GuestId,
    /// Its power state.
    pub power_state: PowerState,
    /// The run that the report refers to.
    pub run: Run,
    /// Why the run ended, if it did by itself.
    pub cause: Failure,
    /// Why it is stalled although it should run; empty: it is not.
    pub stalled: Failure,
    /// The id of a reset by its watchdog, in the one report that announces it.
    pub watchdog_reset: Option<Uuid>,
    /// Whether it is in the log. An unknown guest is reported and left alone.
    pub known: bool,
    /// Its display name, if it is in the log.
    pub name: String,
}

/// The state of a load balancer in the node's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BalancerStatus {
    /// The balancer.
    pub balancer: BalancerId,
    /// Its placement.
    pub placement: BalancerPlacement,
    /// The generation that was last applied; 0: none.
    pub generation: u64,
    /// Why it could not be restored.
    pub error: Option<String>,
}

/// The power state and run of an observation.
pub(crate) fn state_and_run(observed: ObservedState) -> (PowerState, Run) {
    match observed {
        ObservedState::Running(run) => (PowerState::Running, run),
        ObservedState::Paused(run) => (PowerState::Paused, run),
        ObservedState::Stopped => (PowerState::Stopped, Run(0)),
    }
}
