//! Errors of routers, gateways and floating IPs. Each has its own name in the API.

use std::net::{IpAddr, Ipv4Addr};

use crate::record::network::Provider;
use crate::record::router::ROUTES_MAX;

/// A routing error. The messages are for tenants.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RoutingError {
    /// Another network already uses the provider segment.
    #[error("{} is in use. Choose another segment.", segment(.0))]
    SegmentInUse(Provider),
    /// The network's MTU is below the minimum of a subnet or a port.
    #[error("MTU of {network} is not valid, subnet requires a minimum of {min}. Give the network a larger MTU.")]
    MtuTooSmall {
        /// The network.
        network: String,
        /// The minimum, in bytes.
        min: u16,
    },
    /// An invalid static route.
    #[error("Invalid format for routes: {route}, {wrong}.")]
    Route {
        /// The route.
        route: String,
        /// The reason.
        wrong: &'static str,
    },
    /// Too many routes.
    #[error("A router may have at most {max} routes, not {0}.", max = ROUTES_MAX)]
    TooManyRoutes(usize),
    /// The port is not an interface of the router.
    #[error("The port {0} is not an interface of the router.")]
    NoInterface(String),
    /// The router has no interface in the subnet.
    #[error("The router has no interface in the subnet {0}.")]
    NoInterfaceInSubnet(String),
    /// The interface has no address in the subnet that the request also names.
    #[error("Subnet on port {port} does not match the requested subnet {subnet}. Name only one of the two.")]
    SubnetMismatch {
        /// The port.
        port: String,
        /// The subnet.
        subnet: String,
    },
    /// A static route uses the interface.
    #[error("The router needs its interface in the subnet {0} for its routes.")]
    InterfaceNeededByRoute(String),
    /// No router connects the port to the external network.
    #[error(
        "The subnet of the port {port} has no router with a gateway on the external network {external}. Create \
     one, and add the subnet to it."
    )]
    NoRouter {
        /// The port.
        port: String,
        /// The external network.
        external: String,
    },
    /// The port's address has a floating IP.
    #[error("The address {fixed} already has the floating IP {floating}.")]
    HasFloatingIp {
        /// The port's address.
        fixed: Ipv4Addr,
        /// Its floating IP.
        floating: Ipv4Addr,
    },
    /// The floating IP is not associated with the server that it should be removed from.
    #[error("The floating IP {0} is not associated with this server.")]
    NotAssociated(IpAddr),
    /// The floating IP has port forwardings.
    #[error("The floating IP {0} has port forwardings. Delete them first.")]
    HasForwardings(Ipv4Addr),
    /// The floating IP of a new port forwarding is associated with a port.
    #[error("The floating IP {0} is associated with a port, so it cannot forward ports. Disassociate it first.")]
    Associated(Ipv4Addr),
    /// The internal port of a port forwarding has a floating IP.
    #[error(
        "The port {port} has the floating IP {floating}, so no ports can be forwarded to it. Disassociate it first."
    )]
    PortHasFloatingIp {
        /// The port.
        port: String,
        /// Its floating IP.
        floating: Ipv4Addr,
    },
    /// Floating IPs need the gateway.
    #[error("The router {0} needs its gateway for floating IPs.")]
    GatewayNeeded(String),
    /// Floating IPs need the interface.
    #[error("The router needs its interface in the subnet {0} for floating IPs.")]
    InterfaceNeededByFloatingIp(String),
    /// Routers or floating IPs have addresses on the network.
    #[error("The network {0} must stay external: routers or floating IPs have addresses on it.")]
    ExternalInUse(String),
    /// A default external network already exists.
    #[error("A default external network already exists: clear its is_default first.")]
    DefaultExists,
}

fn segment(Provider { physical, vlan }: &Provider) -> String {
    match vlan {
        Some(vlan) => format!("Unable to create the network. The VLAN {vlan} on physical network {physical}"),
        None => format!("Unable to create the flat network. Physical network {physical}"),
    }
}
