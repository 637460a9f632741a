//! Errors of trunks and their ports.

use crate::name::{PortId, TrunkId};

/// A refusal that concerns a trunk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TrunkError {
    /// The trunk is locked.
    #[error("The trunk {0} is disabled. Set its admin_state_up first.")]
    Disabled(TrunkId),
    /// The port cannot become a parent, or is one and cannot become a subport.
    #[error("The port {0} is in use: {1}.")]
    ParentInUse(PortId, String),
    /// The port is a subport already.
    #[error("The port {0} is a subport of the trunk {1}. Remove it there first.")]
    SubportInUse(PortId, TrunkId),
    /// The VLAN id is in use.
    #[error("Another subport of the trunk has the segmentation_id {0}. Choose a different one.")]
    DuplicateVlan(u16),
    /// The subport's frames would not fit through the parent's NIC.
    #[error(
        "The MTU {mtu} of the subport {port} exceeds the MTU {parent_mtu} of the parent port. Lower its network's."
    )]
    Mtu {
        /// The subport.
        port: PortId,
        /// The MTU of its network.
        mtu: u16,
        /// The MTU of the parent's network.
        parent_mtu: u16,
    },
    /// The parent's node has no VLAN devices.
    #[error("The host of the port {0} cannot connect subports. An operator must migrate its server or enable 802.1Q.")]
    UnsupportedHost(PortId),
    /// The port to remove is not in the trunk.
    #[error("The trunk {1} has no subport {0}.")]
    NoSubport(PortId, TrunkId),
    /// A parent port was to be deleted or given to a router or load balancer.
    #[error("The port {0} is the parent port of the trunk {1}. Delete the trunk first.")]
    IsParent(PortId, TrunkId),
    /// A subport was to be deleted.
    #[error("The port {0} is a subport of the trunk {1}. Remove it from the trunk first.")]
    IsSubport(PortId, TrunkId),
}
