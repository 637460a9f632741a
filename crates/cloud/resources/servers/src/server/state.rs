//! A server's state, with the data that exists only in that state. Pure.
//!
//! Out of scope: the actions that a state allows, which are in `transition`.

use node_spec::{Failure, FailureCode};
use proto::agent::v1::GuestState;
use world::Wall;

use super::{Content, DesiredPower};

/// A server's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// Being built.
    Building,
    /// Running, unless its node has paused it.
    Active(Option<Stall>),
    /// Paused by a request. A stall continues after the unpause.
    Paused(Option<Stall>),
    /// Powered off.
    Stopped,
    /// Its memory is saved on its host's disk.
    Suspended,
    /// Resized or cold-migrated, and awaiting its owner's confirm or revert.
    Resized {
        /// Whether its guest is powered off.
        is_off: bool,
    },
    /// Booted from a rescue image, with its own disk attached too.
    Rescued {
        /// That image.
        image: Box<Content>,
        /// Whether its guest is powered off.
        is_off: bool,
    },
    /// On no host; its disk is stored as an image.
    Shelved,
    /// Returning from the recycle bin, and on no host yet.
    Restoring {
        /// Whether the new guest has ended before its start was recorded.
        has_ended: bool,
        /// Why it is being deleted again.
        failure: Option<Fault>,
    },
    /// Could not be built, or has failed. An administrator's reset gives no fault.
    Error(Option<Fault>),
    /// Its host lacks its guest or its root disk.
    Lost(Box<Loss>),
}

/// The loss of a server's guest or root disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// Its cause and time.
    pub fault: Fault,
    /// The power state that its tenant has asked for.
    pub desired: DesiredPower,
    /// The state to return to, with its guest off, if that is resized, rescued or suspended.
    pub prior: Option<State>,
    /// Whether an administrator has reset it to active. That changes only its status.
    pub is_reset: bool,
}

impl Loss {
    /// Whether its root disk is lost, and not only its guest.
    pub fn includes_root(&self) -> bool {
        user_error::code_of(&self.fault.message) == FailureCode::RootDiskLost
    }
}

/// The power state that a node has confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GuestPower {
    Running,
    Paused,
    Off,
}

impl GuestPower {
    /// `None`: the node has no such guest, or has not answered.
    pub(crate) const fn of(reported: GuestState) -> Option<GuestPower> {
        match reported {
            GuestState::Running => Some(GuestPower::Running),
            GuestState::Paused => Some(GuestPower::Paused),
            GuestState::Stopped => Some(GuestPower::Off),
            GuestState::Absent | GuestState::Unspecified => None,
        }
    }
}

impl State {
    /// The name that the API and the store have for it.
    pub fn kind(&self) -> VmState {
        match self {
            State::Building => VmState::Building,
            State::Active(_) => VmState::Active,
            State::Paused(_) => VmState::Paused,
            State::Stopped => VmState::Stopped,
            State::Suspended => VmState::Suspended,
            State::Resized { .. } => VmState::Resized,
            State::Rescued { .. } => VmState::Rescued,
            State::Shelved | State::Restoring { .. } => VmState::Shelved,
            State::Lost(loss) if loss.is_reset => VmState::Active,
            State::Error(_) | State::Lost(_) => VmState::Error,
        }
    }

    /// Whether the guest's last run has ended without saving its memory.
    pub const fn is_off(&self) -> bool {
        match self {
            State::Stopped => true,
            State::Resized { is_off } | State::Rescued { is_off, .. } => *is_off,
            State::Restoring { has_ended, .. } => *has_ended,
            State::Building | State::Shelved | State::Error(_) | State::Lost(_) => false,
            State::Active(_) | State::Paused(_) | State::Suspended => false,
        }
    }

    /// Why it is in error, or why its restore has failed.
    pub fn fault(&self) -> Option<&Fault> {
        match self {
            State::Error(fault) | State::Restoring { failure: fault, .. } => fault.as_ref(),
            State::Lost(loss) => (!loss.is_reset).then_some(&loss.fault),
            State::Building | State::Active(_) | State::Paused(_) | State::Stopped | State::Suspended => None,
            State::Resized { .. } | State::Rescued { .. } | State::Shelved => None,
        }
    }

    /// Its loss, if it is lost.
    pub fn loss(&self) -> Option<&Loss> {
        if let State::Lost(loss) = self { Some(loss) } else { None }
    }

    /// The image that a rescued server boots from, also while it is lost.
    pub fn rescue_image(&self) -> Option<&Content> {
        let own = self.loss().and_then(|loss| loss.prior.as_ref()).unwrap_or(self);
        if let State::Rescued { image, .. } = own { Some(image) } else { None }
    }

    /// The last stall of its guest, which may be of an earlier run.
    pub(super) const fn last_stall(&self) -> Option<&Stall> {
        if let State::Active(stall) | State::Paused(stall) = self { stall.as_ref() } else { None }
    }

    /// The state after its node has confirmed `power`. Only a request ends a resize or a rescue.
    pub(crate) fn with_power(&self, power: GuestPower) -> State {
        let is_off = power == GuestPower::Off;
        let stall = self.last_stall().cloned();
        match (self, power) {
            (State::Lost(loss), _) => loss.prior.as_ref().unwrap_or(&State::Stopped).with_power(power),
            (State::Resized { .. }, _) => State::Resized { is_off },
            (State::Rescued { image, .. }, _) => State::Rescued { image: image.clone(), is_off },
            (_, GuestPower::Running) => State::Active(stall),
            // The unpause will resume the guest, and its node reports no end of a stall while it is paused.
            (_, GuestPower::Paused) => State::Paused(stall.filter(|stall| !stall.is_by_watchdog)),
            (_, GuestPower::Off) => State::Stopped,
        }
    }

    /// The state after its node has revealed a rescue or a suspension. `None`: it has one on record, or a resize, or no guest.
    pub(crate) fn with_missed(&self, missed: State) -> Option<State> {
        match self {
            State::Active(_) | State::Paused(_) | State::Stopped | State::Error(_) => Some(missed),
            State::Lost(loss) if loss.prior.is_none() => {
                // A suspended guest does not start again when it is found.
                let desired = if missed == State::Suspended { DesiredPower::Off } else { loss.desired };
                Some(State::Lost(Box::new(Loss { prior: Some(missed), desired, ..Loss::clone(loss) })))
            }
            State::Lost(_) | State::Rescued { .. } | State::Suspended | State::Resized { .. } => None,
            State::Building | State::Shelved | State::Restoring { .. } => None,
        }
    }

    /// The state after the end of its resize or rescue, if it has one.
    pub fn to_ordinary(&self) -> State {
        match self {
            State::Resized { is_off: true } | State::Rescued { is_off: true, .. } => State::Stopped,
            State::Resized { is_off: false } | State::Rescued { is_off: false, .. } => State::Active(None),
            State::Lost(loss) => State::Lost(Box::new(Loss { prior: None, ..Loss::clone(loss) })),
            State::Building | State::Shelved | State::Restoring { .. } | State::Error(_) => self.clone(),
            State::Active(_) | State::Paused(_) | State::Stopped | State::Suspended => self.clone(),
        }
    }

    /// The state after an administrator's reset to active, or else to error. `None`: it holds a disk, saved memory or a
    /// claim, which would never be released.
    pub fn reset(&self, to_active: bool) -> Option<State> {
        match self {
            State::Lost(loss) => Some(State::Lost(Box::new(Loss { is_reset: to_active, ..Loss::clone(loss) }))),
            State::Building | State::Active(_) | State::Paused(_) | State::Stopped | State::Error(_) => {
                Some(if to_active { self.with_power(GuestPower::Running) } else { State::Error(self.fault().cloned()) })
            }
            State::Resized { .. } | State::Rescued { .. } | State::Suspended => None,
            State::Shelved | State::Restoring { .. } => None,
        }
    }
}

/// A [`State`] without its data; Nova's `vm_state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VmState {
    /// Being built.
    Building,
    /// Running.
    Active,
    /// Powered off.
    Stopped,
    /// Paused.
    Paused,
    /// Could not be built, or has failed.
    Error,
    /// Resized or cold-migrated, and awaiting its owner's confirm or revert.
    Resized,
    /// Booted from a rescue image, with its own disk attached too.
    Rescued,
    /// Its memory is saved on its host's disk.
    Suspended,
    /// On no host; its disk is stored as an image.
    Shelved,
}

/// Why a server is in error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// As an HTTP status.
    pub code: u16,
    /// The error message.
    pub message: Failure,
    /// When it occurred.
    pub at: Wall,
}

impl Fault {
    /// A fault of the cell, and not of the request.
    pub const fn internal(message: Failure, at: Wall) -> Fault {
        Fault { code: 500, message, at }
    }
}

/// An unrequested pause of a server, as when its node's disk is full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stall {
    /// The run that stalled; a stall of an earlier run is ignored.
    pub run: u64,
    /// A human-readable reason.
    pub reason: String,
    /// Whether the guest's watchdog has paused it.
    pub is_by_watchdog: bool,
}
