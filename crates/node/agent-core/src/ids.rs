//! The identifiers and counters that address, order and fence commands.

use driver::{GuestId, VolumeId};

world::uuid_id! {
    /// An operation of the cell's coordinators.
    pub struct OperationId;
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

/// The resource that a command acts on. It has one action at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// A guest, with its volumes and NICs.
    Guest(GuestId),
    /// A volume that no guest of this node has attached, or a backup.
    Volume(VolumeId),
}

world::uuid_id! {
    /// The id of a [`Subject`] of either type, as messages and log records carry it.
    pub struct SubjectId;
}

impl Subject {
    /// Its id.
    pub fn id(self) -> SubjectId {
        match self {
            Subject::Guest(guest) => guest.into(),
            Subject::Volume(volume) => SubjectId::from_uuid(*volume.as_uuid()),
        }
    }

    /// The guest, if it is one.
    pub fn guest(self) -> Option<GuestId> {
        if let Subject::Guest(guest) = self { Some(guest) } else { None }
    }
}

impl From<GuestId> for SubjectId {
    fn from(guest: GuestId) -> SubjectId {
        SubjectId::from_uuid(*guest.as_uuid())
    }
}
