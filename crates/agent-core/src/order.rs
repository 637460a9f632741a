//! The words between a coordinator and a node: orders, outcomes, answers.

use std::sync::Arc;
use std::time::Duration;

use driver::{
    Data, GuestId, GuestSpec, ImageFormat, Loan, Move, NetworkId, NetworkSpec, Nic, PortId, PortState, Refit, Run,
    Volume, VolumeId,
};

use node_spec::Revised;

ids::uuid_id! {
    /// A work of the cell's coordinators.
    pub struct WorkId;
}

ids::uuid_id! {
    /// An image that awaits content, as in the API.
    pub struct ImageId;
}

/// The fencing number of a work's owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Epoch(pub u64);

/// How often the cell went on in another store. The upper part of every epoch and revision: bits 40 and up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(pub u64);

const GENERATION_SHIFT: u32 = 40;

impl Generation {
    /// The lowest number that is made in it.
    pub(crate) fn first(self) -> u64 {
        self.0 << GENERATION_SHIFT
    }

    /// The one in which `number`, an epoch or a revision, was made.
    pub fn of(number: u64) -> Generation {
        Generation(number >> GENERATION_SHIFT)
    }
}

/// The number of an order within its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Step(pub u32);

/// One step of a work, to be done on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// The work.
    pub work: WorkId,
    /// Its owner's epoch.
    pub epoch: Epoch,
    /// Which order of the work this is.
    pub step: Step,
    /// Works created below this revision have ended.
    pub floor: u64,
    /// The creation revision of this work.
    pub created: u64,
    /// The guest that it is about; for a volume that no guest has, the volume's own id.
    pub guest: GuestId,
    /// What to do.
    pub act: Act,
    /// Networks as they must be here with it.
    pub networks: Vec<Revised<NetworkSpec>>,
    /// The guest's ports. Those of others stay as they are.
    pub ports: Vec<Revised<PortState>>,
}

/// What to do with a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    /// Make it and start it.
    Build(Arc<GuestSpec>),
    /// Remove everything of it.
    Destroy {
        /// Networks that go too if no other guest here is on them.
        networks: Vec<NetworkId>,
        /// Volumes whose data goes too. That of its other volumes stays.
        volumes: Vec<VolumeId>,
    },
    /// Start it.
    Start,
    /// Stop it; its system may take as long as given, `None`: at once.
    Stop(Option<Duration>),
    /// Stop it (as [`Act::Stop`]) and start it.
    Reboot(Option<Duration>),
    /// Hold its processors.
    Pause,
    /// Release its processors.
    Unpause,
    /// Upload its disk as the content of an image.
    Snapshot(ImageId),
    /// Give it a volume, whether it runs or not.
    Attach(Arc<Volume>),
    /// Take a volume away from it.
    Detach {
        /// The volume.
        volume: VolumeId,
        /// How long its system may take to let go, which is refused if that does not; `None`: it is not asked.
        grace: Option<Duration>,
        /// Whether the volume's data goes too. The guest's system is not asked then.
        erase: bool,
        /// The attachment that ends, by its number: a later one stays. 0: whichever there is.
        turn: u64,
    },
    /// Make a volume larger.
    Grow {
        /// The volume.
        volume: Data,
        /// Its size afterwards.
        gib: u64,
    },
    /// Remove a volume that no guest has, with its data.
    Erase {
        /// The pool that it is in.
        pool: Option<String>,
    },
    /// Give it a network card, whether it runs or not.
    Plug(Arc<Nic>),
    /// Take a network card away from it.
    Unplug {
        /// The port behind it.
        port: PortId,
        /// Its network, which goes too if no other card here is on it.
        network: NetworkId,
        /// How long its system may take to let go, which is refused if that does not; `None`: it is not asked.
        grace: Option<Duration>,
    },
    /// Make a volume as a copy of another, which the guest has or which the order is about. One that moves is a copy of itself in another
    /// place.
    Copy {
        /// The volume that is copied.
        from: Data,
        /// The one that is made. If it is not fresh, the copy replaces its data.
        to: Arc<Volume>,
    },
    /// Upload a volume, which the guest has or which the order is about, as the content of an image.
    Upload {
        /// The volume.
        volume: Data,
        /// The image.
        image: ImageId,
        /// What the image's file is to be.
        format: ImageFormat,
        /// What the volume starts from, if it has no data yet.
        unmade: Option<Arc<Volume>>,
    },
    /// Lend the volume that the order is about to a guest of another node, or do so no more.
    Lend(Loan),
    /// Stop it, make it another, and perhaps start it.
    Refit(Arc<Refit>),
    /// Keep its memory on the disk, and stop it.
    Suspend,
    /// A step of a move.
    Move(Move),
}

impl Act {
    /// Whether the act starts the guest.
    pub(crate) fn starts(&self) -> bool {
        match self {
            Act::Build(_) | Act::Start | Act::Reboot(_) => true,
            Act::Refit(refit) => refit.starts,
            Act::Destroy { .. }
            | Act::Suspend
            | Act::Move(_)
            | Act::Stop(_)
            | Act::Pause
            | Act::Unpause
            | Act::Snapshot(_)
            | Act::Attach(_)
            | Act::Detach { .. }
            | Act::Grow { .. }
            | Act::Plug(_)
            | Act::Unplug { .. }
            | Act::Copy { .. }
            | Act::Upload { .. }
            | Act::Lend(_)
            | Act::Erase { .. } => false,
        }
    }

    /// Whether the act removes what the order is about.
    pub(crate) fn removes(&self) -> bool {
        match self {
            Act::Destroy { .. } | Act::Erase { .. } => true,
            Act::Build(_)
            | Act::Refit(_)
            | Act::Suspend
            | Act::Move(_)
            | Act::Start
            | Act::Reboot(_)
            | Act::Stop(_)
            | Act::Pause
            | Act::Unpause
            | Act::Snapshot(_)
            | Act::Attach(_)
            | Act::Detach { .. }
            | Act::Plug(_)
            | Act::Unplug { .. }
            | Act::Copy { .. }
            | Act::Upload { .. }
            | Act::Lend(_)
            | Act::Grow { .. } => false,
        }
    }

    /// Whether it is tried until it is done, and never refused for good.
    pub(crate) fn insists(&self) -> bool {
        match self {
            Act::Destroy { .. } | Act::Erase { .. } => true,
            Act::Detach { grace, erase, .. } => *erase || grace.is_none(),
            Act::Unplug { grace, .. } => grace.is_none(),
            Act::Lend(loan) => loan.key.is_none(),
            Act::Move(step) => !matches!(step, Move::Send(_)),
            Act::Build(_)
            | Act::Refit(_)
            | Act::Suspend
            | Act::Start
            | Act::Reboot(_)
            | Act::Stop(_)
            | Act::Pause
            | Act::Unpause
            | Act::Snapshot(_)
            | Act::Attach(_)
            | Act::Plug(_)
            | Act::Copy { .. }
            | Act::Upload { .. }
            | Act::Grow { .. } => false,
        }
    }

    /// Whether its work goes on when the guest is gone: who asks again for what gave way to a removal gets an answer behind that.
    pub(crate) fn outlives_guest(&self) -> bool {
        match self {
            Act::Attach(_) | Act::Detach { .. } | Act::Grow { .. } | Act::Plug(_) | Act::Unplug { .. } => true,
            Act::Copy { .. } | Act::Upload { .. } | Act::Lend(_) => true,
            Act::Build(_)
            | Act::Refit(_)
            | Act::Suspend
            | Act::Move(_)
            | Act::Destroy { .. }
            | Act::Start
            | Act::Stop(_)
            | Act::Reboot(_)
            | Act::Pause
            | Act::Unpause
            | Act::Snapshot(_)
            | Act::Erase { .. } => false,
        }
    }
}

/// How a guest stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Life {
    /// Nothing of it is on the node.
    Absent,
    /// It exists, or parts of it do, and it does not run.
    Stopped,
    /// It runs.
    Running,
    /// It is held.
    Paused,
}

impl Life {
    /// Whether it has a run: its processors run or are held.
    pub fn is_up(self) -> bool {
        match self {
            Life::Running | Life::Paused => true,
            Life::Absent | Life::Stopped => false,
        }
    }
}

/// How a step ended, for good.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is so.
    Done(Reached),
    /// It was not done, or undone again: the guest stands as `left` says. A refused build has left nothing.
    Refused {
        /// Why, for the tenant's fault message.
        reason: String,
        /// How the guest stands.
        left: Life,
    },
    /// It was left half way because the guest is to be removed.
    Abandoned {
        /// Why, for people.
        reason: String,
    },
}

/// How a guest stands after an act.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reached {
    /// How it stands.
    pub life: Life,
    /// Its run, if it is up; else 0.
    pub run: Run,
}

/// Why an order was not done, and what its sender may conclude.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It is not so and will not be.
    #[error("{0}")]
    No(String),
    /// Nothing happened; later perhaps.
    #[error("{0}")]
    NotNow(String),
    /// It may be so, or not, or become so.
    #[error("{0}")]
    Unknown(String),
}

/// What the sender of an order is told.
pub type Answer = Result<Reached, Refusal>;

impl Outcome {
    /// The answer that this outcome is.
    pub fn answer(&self) -> Answer {
        match self {
            Outcome::Done(reached) => Ok(*reached),
            Outcome::Refused { reason, .. } => Err(Refusal::No(reason.clone())),
            Outcome::Abandoned { reason } => Err(Refusal::Unknown(reason.clone())),
        }
    }

    /// Whether a removal was let by before it had an end.
    pub(crate) fn gave_way(&self) -> bool {
        match self {
            Outcome::Abandoned { .. } => true,
            Outcome::Done(_) | Outcome::Refused { .. } => false,
        }
    }
}

/// What the node says of one guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The guest.
    pub guest: GuestId,
    /// How it stands.
    pub life: Life,
    /// The run that this is about.
    pub run: Run,
    /// Why the run ended, if it did by itself.
    pub cause: String,
    /// Why it stands still although it is to run; empty: it does not.
    pub stalled: String,
    /// Whether the log knows it; false: found on the node, kept and shown.
    pub known: bool,
    /// Its name, if the log knows it; for people.
    pub name: String,
}
