//! The desired and observed state of a node: guests, networks, ports and security group members.
//!
//! The control plane produces the desired state, commands carry it, the node's log stores it, and drivers apply it.
//! Each type is defined once here, next to the conversion for its message
//! (`proto/mainstay/agent/v1/description.proto`), which commands and the log share. A new attribute is a field of both
//! message and type; in data from an earlier release it is missing and reads as its default.
//!
//! - [`guest`]: a guest with its image and NICs; [`hardware`]: its virtual hardware; [`assignment`]: its
//!   share of the node.
//! - [`reconfigure`]: rebuild, resize and rescue; [`migration`]: migration to another node;
//!   [`connection`]: the connections that migrate with a guest.
//! - [`volume`]: a disk that outlives the guests it is attached to; [`local_disk`]: ephemeral and swap disks.
//!   [`backup`]: the streamed backup of a volume.
//! - [`network`], [`port`], [`rule`], [`group`]: separate because they change independently. The cost of adding a
//!   server does not grow with the number of servers. [`dhcpv6`]: a port's extra DHCPv6 options.
//! - [`qos`]: the shaping and marking of a port's traffic. [`forwarding`]: forwarded ports of floating IPs.
//!   [`trunk`]: the ports that a NIC carries as VLANs.
//! - [`underlay`], [`router`], [`router_nodes`], [`location`]: connectivity between this node and others. [`packed`]: the
//!   compact form of updates. [`shared_vec`]: the basis of collections whose copies share their unchanged parts.
//! - [`balancer`]: a load balancer's configuration, health and statistics; [`balancer_instance`]: its placement on a node.
//! - [`inventory`]: the resources found on a node. [`commands`]: the commands that its agent supports.
//!   [`health`]: its ability to start guests. [`Failure`]: why an action has failed.
//!
//! Out of scope: deciding the desired state and applying it.

pub mod adoption;
pub mod assignment;
pub mod backup;
pub mod balancer;
pub mod balancer_instance;
pub mod commands;
pub mod connection;
pub mod cpu_layout;
pub mod cpu_model;
pub mod dhcpv6;
mod documents;
mod failure;
pub mod forwarding;
pub mod group;
pub mod guest;
pub mod hardware;
pub mod health;
mod ids;
pub mod inventory;
pub mod known_bugs;
pub mod lease;
pub mod local_disk;
pub mod location;
pub mod message;
pub mod migration;
pub mod network;
pub mod numa;
mod own_disk;
pub mod packed;
pub mod pci;
pub mod pool;
pub mod port;
pub mod qos;
pub mod reconfigure;
pub mod router;
pub mod router_nodes;
pub mod rule;
pub mod security;
pub mod shared_vec;
mod sorted_set;
pub mod summary;
#[cfg(test)]
mod tests;
pub mod trunk;
pub mod underlay;
pub mod volume;

use std::sync::Arc;

pub use assignment::{Assignment, PartClaim};
pub use backup::{BackupJob, CaptureId, PackHash};
pub use balancer::{BalancerHealth, BalancerId, BalancerSpec, BalancerStats};
pub use dhcpv6::Dhcpv6Option;
pub use documents::Documents;
pub use failure::{Cause, Failure, FailureCode};
pub use group::{GroupChange, GroupState, MemberSet};
pub use guest::{CONTENTS_MAX, GuestSpec, ImageFormat, ImageRef, NO_HASH, Nic, content_path};
pub use hardware::Hardware;
pub use ids::{GENERATION_SHIFT, GroupId, GuestId, ImageId, NetworkId, PortId, QuiesceId, VolumeId};
pub use inventory::{FoundGuest, Inventory, ObservedState, Run};
pub use local_disk::LocalDisk;
pub use location::{LocationDiff, LocationTable, LocationUpdate, PortCount, PortLocation, PortTable, UpdateBase};
pub use message::DecodeError;
pub use migration::{
    IncomingMigration, MigrationControl, MigrationPorts, MigrationState, MigrationStep, OutgoingMigration, Power,
    Progress,
};
pub use network::{NetworkSpec, NetworkState, RemoteRouter, RemoteState, RouterInterface, Subnet};
pub use own_disk::OwnDisk;
pub use port::{AllowedPair, PortState};
pub use reconfigure::{DiskChange, Reconfigure};
pub use router::{FloatingAddress, Gateway, RouterState};
pub use router_nodes::{RouterNodeTable, RouterNodeTables, RouterNodeUpdate};
pub use rule::{Direction, Protocol, Remote, Rule};
pub use shared_vec::SharedVec;
pub use underlay::Underlay;
pub use volume::{
    CEPH, ENCRYPTION, Encryption, Exporter, PACK_BYTES_MAX, PACKS_MAX, Volume, VolumeExport, VolumeLocation,
};

/// A description with the cell revision it was derived from. The revision orders descriptions of one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionedState<T> {
    /// The revision.
    pub revision: u64,
    /// The description.
    pub value: Arc<T>,
}

impl<T> VersionedState<T> {
    /// `value` as of `revision`.
    pub fn new(revision: u64, value: T) -> VersionedState<T> {
        VersionedState { revision, value: Arc::new(value) }
    }
}
