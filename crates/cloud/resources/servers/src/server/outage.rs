//! The record of a server that has stopped without its tenant's request.

use node_spec::{Failure, FailureCode};
use proto::compute::state::v1 as stored;
use world::Wall;

/// The longest text of a node that is stored.
pub(crate) const REASON_BYTES_MAX: usize = 512;

/// The stage of an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutageStage {
    /// The guest has stopped.
    Down,
    /// It runs again. The record remains for a while, so that a crash loop is recognized.
    Restarted,
}

/// The power state that a tenant has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DesiredPower {
    /// Running.
    Running,
    /// Paused.
    Paused,
    /// Off.
    Off,
}

/// A server's departure from the state that its tenant asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    /// Its stage.
    pub stage: OutageStage,
    /// When it was recorded. Only displayed.
    pub since: Wall,
    /// The cause.
    pub cause: Failure,
    /// The state to return to.
    pub desired: DesiredPower,
    /// The crashes of the guest in close succession.
    pub crashes: u32,
    /// The automatic starts since it has stopped.
    pub attempts: u32,
    /// The request id of those starts. They share it, so that the tenant's event list has one entry for them.
    pub request: String,
    /// The error of the last one.
    pub last_error: String,
    /// During a shutdown of the cell: the agent incarnation that must end before the server starts.
    pub hold: Option<String>,
}

impl Outage {
    /// An outage that begins at `since`.
    pub fn new(stage: OutageStage, mut cause: Failure, desired: DesiredPower, since: Wall) -> Outage {
        cause.truncate(REASON_BYTES_MAX);
        Outage {
            stage,
            since,
            cause,
            desired,
            crashes: 0,
            attempts: 0,
            request: String::new(),
            last_error: String::new(),
            hold: None,
        }
    }

    /// Whether its cause has this code.
    pub fn is_caused_by(&self, code: FailureCode) -> bool {
        user_error::code_of(&self.cause) == code
    }

    pub(super) fn to_stored(&self) -> stored::Outage {
        let stage = match self.stage {
            OutageStage::Down => stored::OutageStage::Down,
            OutageStage::Restarted => stored::OutageStage::Restarted,
        };
        let desired = match self.desired {
            DesiredPower::Running => stored::VmState::Active,
            DesiredPower::Paused => stored::VmState::Paused,
            DesiredPower::Off => stored::VmState::Stopped,
        };
        stored::Outage {
            stage: stage.into(),
            since_us: self.since.as_micros(),
            reason: self.cause.to_string(),
            cause: self.cause.cause(),
            desired: desired.into(),
            crashes: self.crashes,
            attempts: self.attempts,
            request: self.request.clone(),
            last_error: self.last_error.clone(),
            hold: self.hold.clone().unwrap_or_default(),
            prior_state: stored::VmState::Unspecified.into(),
        }
    }

    pub(super) fn from_stored(stored: stored::Outage) -> Result<Outage, String> {
        let stage = match stored.stage() {
            // A loss is stored in the same message. Its server decodes it further.
            stored::OutageStage::Down | stored::OutageStage::Lost => OutageStage::Down,
            stored::OutageStage::Restarted => OutageStage::Restarted,
            stored::OutageStage::Unspecified => return Err(format!("no such stage of an outage: {}", stored.stage)),
        };
        let desired = if stored.desired() == stored::VmState::Active {
            DesiredPower::Running
        } else if stored.desired() == stored::VmState::Paused {
            DesiredPower::Paused
        } else {
            DesiredPower::Off
        };
        Ok(Outage {
            stage,
            since: Wall::from_micros(stored.since_us),
            cause: Failure::from_fields(stored.reason, stored.cause),
            desired,
            crashes: stored.crashes,
            attempts: stored.attempts,
            request: stored.request,
            last_error: stored.last_error,
            hold: (!stored.hold.is_empty()).then_some(stored.hold),
        })
    }
}
