//! Errors of ports that have their own name in the API. Each message begins with Neutron's, which clients match.

use node_spec::GuestId;

use crate::name::{NetworkId, PortId};

/// A request that a port's device forbids.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PortError {
    /// The port of a router or floating IP was to be deleted.
    #[error("Port {port} cannot be deleted directly via the port API: has device owner {device_owner}. {fix}.")]
    OfService {
        /// The port.
        port: PortId,
        /// Its `device_owner`.
        device_owner: String,
        /// The request that deletes it.
        fix: String,
    },
    /// The MAC address of a server's port was to change.
    #[error(
        "Unable to complete operation on port {0}, port is already bound. Detach it from the server {1} to change its \
         MAC address."
    )]
    Bound(PortId, GuestId),
    /// A port with a device was to become a subport or a router interface.
    #[error(
        "Unable to complete operation on port {port} for network {network}. Port already has an attached device \
         {device}. Detach it first."
    )]
    Attached {
        /// The port.
        port: PortId,
        /// Its network.
        network: NetworkId,
        /// Its `device_id`.
        device: String,
    },
}

/// An attribute that a port without port security cannot have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PortSecurityError {
    /// Security groups.
    #[error("Port has security group associated. Port security must be enabled for a port with security groups.")]
    Groups,
    /// Allowed address pairs.
    #[error("Port Security must be enabled in order to have allowed address pairs on a port.")]
    AllowedPairs,
}
