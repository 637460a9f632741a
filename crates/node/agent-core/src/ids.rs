//! The identifiers and counters that address, order and fence commands.

use driver::{BalancerId, BalancerPlacement, GuestId, VolumeId};
use node_spec::GENERATION_SHIFT;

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

/// Orders the placements of a load balancer. A restored cell may assign an epoch again.
pub(crate) fn placement_order(placement: BalancerPlacement) -> (Generation, u64) {
    (Generation::of(placement.revision), placement.epoch)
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
    /// A load balancer, with its ports.
    Balancer(BalancerId),
}

world::uuid_id! {
    /// The id of a [`Subject`] of any type, as messages and log records carry it.
    pub struct SubjectId;
}

impl Subject {
    /// Its id.
    pub fn id(self) -> SubjectId {
        match self {
            Subject::Guest(guest) => guest.into(),
            Subject::Volume(volume) => SubjectId::from_uuid(*volume.as_uuid()),
            Subject::Balancer(balancer) => balancer.into(),
        }
    }

    /// The guest, if it is one.
    pub fn guest(self) -> Option<GuestId> {
        if let Subject::Guest(guest) = self { Some(guest) } else { None }
    }

    /// The word for it in messages. The commands for an unattached volume have no messages of their own.
    pub(crate) fn noun(self) -> &'static str {
        if self.balancer().is_some() { "load balancer" } else { "guest" }
    }

    /// The load balancer, if it is one.
    pub fn balancer(self) -> Option<BalancerId> {
        if let Subject::Balancer(balancer) = self { Some(balancer) } else { None }
    }
}

impl SubjectId {
    /// The key under which it is among the load balancers, if it is one.
    pub(crate) fn as_balancer(self) -> BalancerId {
        BalancerId::from_uuid(*self.as_uuid())
    }
}

impl From<BalancerId> for SubjectId {
    fn from(balancer: BalancerId) -> SubjectId {
        SubjectId::from_uuid(*balancer.as_uuid())
    }
}

impl From<GuestId> for SubjectId {
    fn from(guest: GuestId) -> SubjectId {
        SubjectId::from_uuid(*guest.as_uuid())
    }
}
