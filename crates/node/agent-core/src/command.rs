//! The protocol between a coordinator and a node: commands, outcomes and answers.

use std::sync::Arc;
use std::time::Duration;

use driver::{
    GuestId, GuestSpec, ImageFormat, MigrationStep, NetworkId, NetworkSpec, Nic, PortId, PortState, Reconfigure, Run,
    Volume, VolumeExport, VolumeId, VolumeLocation,
};

use node_spec::Versioned;

world::uuid_id! {
    /// An operation of the cell's coordinators.
    pub struct OperationId;
}

world::uuid_id! {
    /// An image that awaits content, as in the API.
    pub struct ImageId;
}

/// The fencing token of an operation's owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Epoch(pub u64);

/// The number of times the cell has switched to another store. Bits 40 and up of every epoch and revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(pub u64);

const GENERATION_SHIFT: u32 = 40;

impl Generation {
    /// The lowest epoch or revision of this generation.
    pub(crate) fn first(self) -> u64 {
        self.0 << GENERATION_SHIFT
    }

    /// The generation of `number`, an epoch or a revision.
    pub fn of(number: u64) -> Generation {
        Generation(number >> GENERATION_SHIFT)
    }
}

/// The number of a command within its operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Step(pub u32);

/// One step of an operation, to be executed on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The operation.
    pub operation: OperationId,
    /// Its owner's epoch.
    pub epoch: Epoch,
    /// The command's number within the operation.
    pub step: Step,
    /// Low-water mark: operations created below this revision have ended.
    pub floor: u64,
    /// The creation revision of this operation.
    pub created: u64,
    /// The target guest; for an unattached volume, the volume's own id.
    pub guest: GuestId,
    /// The action.
    pub action: Action,
    /// The desired state of the guest's networks.
    pub networks: Vec<Versioned<NetworkSpec>>,
    /// The guest's ports. Those of other guests are unchanged.
    pub ports: Vec<Versioned<PortState>>,
}

/// An action on a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Create it and start it.
    Build(Arc<GuestSpec>),
    /// Remove all its resources.
    Destroy {
        /// Networks to remove as well, unless another local guest uses them.
        networks: Vec<NetworkId>,
        /// Volumes whose data is deleted too. Its other volumes keep their data.
        volumes: Vec<VolumeId>,
    },
    /// Start it.
    Start,
    /// Stop it, with this graceful shutdown timeout; `None`: immediately.
    Stop(Option<Duration>),
    /// Stop it (as [`Action::Stop`]) and start it.
    Reboot(Option<Duration>),
    /// Pause its vCPUs.
    Pause,
    /// Resume its vCPUs.
    Unpause,
    /// Upload its disk as the content of an image.
    Snapshot(ImageId),
    /// Attach a volume, whether the guest runs or not.
    Attach(Arc<Volume>),
    /// Detach a volume.
    Detach {
        /// The volume.
        volume: VolumeId,
        /// How long to wait for the guest OS to release it before refusing; `None`: force detach.
        grace: Option<Duration>,
        /// Whether to delete the volume's data too. Implies a force detach.
        erase: bool,
        /// The epoch of the attachment to end; a later attachment is unaffected. 0: any.
        attachment_epoch: u64,
    },
    /// Extend a volume.
    Grow {
        /// The volume.
        volume: VolumeLocation,
        /// Its new size.
        gib: u64,
    },
    /// Delete an unattached volume with its data.
    Erase {
        /// Its pool.
        pool: Option<String>,
    },
    /// Attach a NIC, whether the guest runs or not.
    Plug(Arc<Nic>),
    /// Detach a NIC.
    Unplug {
        /// Its port.
        port: PortId,
        /// Its network, which is removed too unless another local NIC uses it.
        network: NetworkId,
        /// How long to wait for the guest OS to release it before refusing; `None`: force detach.
        grace: Option<Duration>,
    },
    /// Create a volume as a copy of another, which is attached to the guest or is the command's target. A volume
    /// migrates as a copy of itself in another location.
    Copy {
        /// The source volume.
        from: VolumeLocation,
        /// The volume to create. If it is not fresh, the copy replaces its data.
        to: Arc<Volume>,
    },
    /// Upload a volume, which is attached to the guest or is the command's target, as the content of an image.
    Upload {
        /// The volume.
        volume: VolumeLocation,
        /// The image.
        image: ImageId,
        /// The format of the image file.
        format: ImageFormat,
        /// The volume's source, if it has no data yet.
        unallocated: Option<Arc<Volume>>,
    },
    /// Start or end the export of the target volume to a guest on another node.
    Export(VolumeExport),
    /// Stop it, change its specification, and optionally start it.
    Reconfigure(Arc<Reconfigure>),
    /// Save its memory to disk and stop it.
    Suspend,
    /// A migration step.
    Migrate(MigrationStep),
}

impl Action {
    /// Whether the action starts the guest.
    pub(crate) fn starts(&self) -> bool {
        match self {
            Action::Build(_) | Action::Start | Action::Reboot(_) => true,
            Action::Reconfigure(reconfigure) => reconfigure.starts,
            Action::Destroy { .. }
            | Action::Suspend
            | Action::Migrate(_)
            | Action::Stop(_)
            | Action::Pause
            | Action::Unpause
            | Action::Snapshot(_)
            | Action::Attach(_)
            | Action::Detach { .. }
            | Action::Grow { .. }
            | Action::Plug(_)
            | Action::Unplug { .. }
            | Action::Copy { .. }
            | Action::Upload { .. }
            | Action::Export(_)
            | Action::Erase { .. } => false,
        }
    }

    /// Whether the action removes the command's target.
    pub(crate) fn removes(&self) -> bool {
        match self {
            Action::Destroy { .. } | Action::Erase { .. } => true,
            Action::Build(_)
            | Action::Reconfigure(_)
            | Action::Suspend
            | Action::Migrate(_)
            | Action::Start
            | Action::Reboot(_)
            | Action::Stop(_)
            | Action::Pause
            | Action::Unpause
            | Action::Snapshot(_)
            | Action::Attach(_)
            | Action::Detach { .. }
            | Action::Plug(_)
            | Action::Unplug { .. }
            | Action::Copy { .. }
            | Action::Upload { .. }
            | Action::Export(_)
            | Action::Grow { .. } => false,
        }
    }

    /// Whether it is retried until it succeeds, and never refused permanently.
    pub(crate) fn insists(&self) -> bool {
        match self {
            Action::Destroy { .. } | Action::Erase { .. } => true,
            Action::Detach { grace, erase, .. } => *erase || grace.is_none(),
            Action::Unplug { grace, .. } => grace.is_none(),
            Action::Export(export) => export.key.is_none(),
            Action::Migrate(step) => !matches!(step, MigrationStep::Send(_)),
            Action::Build(_)
            | Action::Reconfigure(_)
            | Action::Suspend
            | Action::Start
            | Action::Reboot(_)
            | Action::Stop(_)
            | Action::Pause
            | Action::Unpause
            | Action::Snapshot(_)
            | Action::Attach(_)
            | Action::Plug(_)
            | Action::Copy { .. }
            | Action::Upload { .. }
            | Action::Grow { .. } => false,
        }
    }

    /// Whether its operation continues after the guest is gone. If such an action yielded to a removal, a retry is
    /// answered after that removal.
    pub(crate) fn outlives_guest(&self) -> bool {
        match self {
            Action::Attach(_)
            | Action::Detach { .. }
            | Action::Grow { .. }
            | Action::Plug(_)
            | Action::Unplug { .. } => true,
            Action::Copy { .. } | Action::Upload { .. } | Action::Export(_) => true,
            Action::Build(_)
            | Action::Reconfigure(_)
            | Action::Suspend
            | Action::Migrate(_)
            | Action::Destroy { .. }
            | Action::Start
            | Action::Stop(_)
            | Action::Reboot(_)
            | Action::Pause
            | Action::Unpause
            | Action::Snapshot(_)
            | Action::Erase { .. } => false,
        }
    }
}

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
        reason: String,
        /// The guest's power state.
        left: PowerState,
    },
    /// It was abandoned halfway because the guest is to be removed.
    Abandoned {
        /// The human-readable reason.
        reason: String,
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

/// Why a command did not succeed, and the conclusion that its sender may draw.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It has not taken effect and never will.
    #[error("{0}")]
    No(String),
    /// Nothing happened; a retry may succeed.
    #[error("{0}")]
    NotNow(String),
    /// It may or may not have taken effect, or may still do so.
    #[error("{0}")]
    Unknown(String),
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
    pub cause: String,
    /// Why it is stalled although it should run; empty: it is not.
    pub stalled: String,
    /// Whether it is in the log. An unknown guest is reported and left alone.
    pub known: bool,
    /// Its display name, if it is in the log.
    pub name: String,
}
