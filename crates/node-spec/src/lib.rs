//! What a node is to have, and what is found on one: guests, networks, ports, and the members of security groups.
//!
//! The control plane describes it, orders carry the description, the node's log keeps it, and drivers make it so. Each type stands
//! here once, beside its message (`proto/mainstay/agent/v1/description.proto`), which orders and the log share. A new attribute is a
//! field of the message and a field of the type; what an earlier release has sent or stored lacks it and reads as its default.
//!
//! - [`guest`]: a guest, with its image and cards; [`hardware`]: what it is given beyond its size.
//! - [`refit`]: a guest that becomes another; [`moves`]: one that goes to another node.
//! - [`volume`]: a disk that outlives the guests that have it.
//! - [`network`], [`port`], [`rule`], [`group`]: networks in parts, because these change apart. What one more server costs does not
//!   grow with those that are there.
//! - [`across`], [`router`]: what lies between this node and others.
//! - [`found`]: what is found on a node. [`orders`]: what its agent understands.
//!
//! Deliberately absent: making any of it so, and deciding what it should be.

pub mod across;
pub mod found;
pub mod group;
pub mod guest;
pub mod hardware;
mod message;
pub mod moves;
pub mod network;
pub mod orders;
pub mod port;
pub mod refit;
pub mod router;
pub mod rule;
#[cfg(test)]
mod tests;
pub mod volume;

use std::sync::Arc;

pub use across::{Place, Places, Underlay};
pub use found::{Found, Observed, Run, Stock};
pub use group::{GroupId, GroupState};
pub use guest::{CONTENTS_MAX, GuestId, GuestSpec, ImageFormat, ImageRef, NO_HASH, Nic, content_path};
pub use hardware::Hardware;
pub use message::Unreadable;
pub use moves::{Arrival, Departure, Move, Power, Progress, Reception, Stand, Wish};
pub use network::{Beyond, NetworkId, NetworkSpec, NetworkState, RouterBeyond, RouterLeg, Subnet};
pub use port::{AllowedPair, Documents, PortId, PortState};
pub use refit::{DiskChange, Refit};
pub use router::{FloatingAddress, Gateway, RouterState};
pub use rule::{Direction, Protocol, Remote, Rule};
pub use volume::{CEPH, Data, ENCRYPTION, EXPORT_BYTES_MAX, Encryption, Lender, Loan, Volume, VolumeId};

/// A description, and the revision of the cell's state that it was made from: it orders descriptions of one thing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revised<T> {
    /// The revision.
    pub revision: u64,
    /// The description.
    pub what: Arc<T>,
}

impl<T> Revised<T> {
    /// `what` as of `revision`.
    pub fn new(revision: u64, what: T) -> Revised<T> {
        Revised { revision, what: Arc::new(what) }
    }
}
