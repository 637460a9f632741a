//! Errors of trunks and their ports. Each message begins with Neutron's, which clients match.

use crate::name::{PortId, TrunkId};

/// A refusal that concerns a trunk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TrunkError {
    /// The trunk is locked.
    #[error("Trunk {0} is currently disabled. Set its admin_state_up first.")]
    Disabled(TrunkId),
    /// The port cannot become a parent, or is one and cannot become a subport.
    #[error("Port {0} is currently in use and is not eligible for use as a parent port. Reason: {1}.")]
    ParentInUse(PortId, String),
    /// The port is a subport already.
    #[error("Port {0} is in use by another trunk. Remove it from the trunk {1} first.")]
    SubportInUse(PortId, TrunkId),
    /// The VLAN id is in use.
    #[error("segmentation_type vlan and segmentation_id {0} already in use on trunk {1}. Choose a different one.")]
    DuplicateVlan(u16, TrunkId),
    /// The subport's frames would not fit through the parent's NIC.
    #[error(
        "MTU {mtu} of subport {port} cannot be greater than MTU {parent_mtu} of trunk {trunk}. Lower its network's."
    )]
    Mtu {
        /// The subport.
        port: PortId,
        /// The MTU of its network.
        mtu: u16,
        /// The MTU of the parent's network.
        parent_mtu: u16,
        /// The trunk.
        trunk: TrunkId,
    },
    /// The parent's node has no VLAN devices.
    #[error("The host of the port {0} cannot connect subports. An operator must migrate its server or enable 802.1Q.")]
    UnsupportedHost(PortId),
    /// The port to remove is not in the trunk.
    #[error("SubPort {0} on trunk {1} could not be found.")]
    NoSubport(PortId, TrunkId),
    /// A parent port was to be deleted or given to a router or load balancer.
    #[error("Port {0} is currently a parent port for trunk {1}. Delete the trunk first.")]
    IsParent(PortId, TrunkId),
    /// A subport was to be deleted.
    #[error("Port {0} is currently a subport for trunk {1}. Remove it from the trunk first.")]
    IsSubport(PortId, TrunkId),
}
