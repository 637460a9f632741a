//! Invalid requests that have their own name in the API. Each message begins with Neutron's, which clients match.

use std::net::IpAddr;

use ipnet::IpNet;

use super::NetError;
use crate::name::{Mac, SubnetId};

/// An invalid request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InputError {
    /// An attribute has an invalid value.
    #[error("Invalid input for {name}. Reason: {reason}.")]
    Attribute {
        /// The attribute.
        name: &'static str,
        /// The reason.
        reason: String,
    },
    /// A request contradicts itself or other resources.
    #[error("{reason}")]
    Request {
        /// The network API's name for the subject of the request.
        resource: &'static str,
        /// The cause and the fix.
        reason: String,
    },
    /// A member has named another owner.
    #[error(
        "Specifying 'project_id' other than the authenticated project in request is not allowed for the current user. \
         Only an administrator may create resources for another project."
    )]
    ForeignProject,
    /// A checked quota is too low.
    #[error("Quota limit {limit} for {resource} must be greater than or equal to already used {used}.")]
    QuotaBelowUsage {
        /// The name of the quota.
        resource: &'static str,
        /// The requested limit.
        limit: u64,
        /// The current usage.
        used: u64,
    },
    /// The ends of an allocation pool are swapped, or of the wrong IP version.
    #[error("The allocation pool {0}-{1} is not valid. Use ascending addresses of the subnet's IP version.")]
    Pool(IpAddr, IpAddr),
    /// An allocation pool has other addresses than those of its subnet's hosts.
    #[error("The allocation pool {0} spans beyond the subnet cidr {1}.")]
    PoolOutOfBounds(String, IpNet),
    /// A subnet has more name servers than this.
    #[error("Unable to complete operation for the subnet. The number of DNS nameservers exceeds the limit {0}.")]
    TooManyNameServers(usize),
    /// A subnet has more host routes than this.
    #[error("Unable to complete operation for the subnet. The number of host routes exceeds the limit {0}.")]
    TooManyHostRoutes(usize),
    /// A service type is no device owner.
    #[error("Subnet service type {0} does not correspond to a valid device owner.")]
    ServiceType(String),
    /// No subnet of the network has this host address.
    #[error("IP address {0} is not a valid IP for any of the subnets on the specified network.")]
    NotInNetwork(IpAddr),
    /// The requested subnet does not have this host address.
    #[error("IP address {0} is not a valid IP for the specified subnet. Choose a host address of {1}.")]
    NotInSubnet(IpAddr, IpNet),
    /// An address was chosen in a SLAAC subnet.
    #[error(
        "IPv6 address {0} cannot be directly assigned to a port on subnet {1} as the subnet is configured for \
         automatic addresses. Omit ip_address."
    )]
    AutomaticAddress(IpAddr, SubnetId),
    /// A port has more allowed address pairs than this.
    #[error("The number of allowed address pair exceeds the maximum {0}. Combine addresses into CIDRs.")]
    TooManyPairs(usize),
    /// An allowed address pair is listed twice.
    #[error("Request contains duplicate address pair: mac_address {0} ip_address {1}.")]
    DuplicatePair(Mac, IpNet),
    /// Security groups were requested for a port without port security.
    #[error("Port security must be enabled and port must have an IP address in order to use security groups.")]
    GroupsWithoutPortSecurity,
    /// A rule has an unknown ethertype.
    #[error("Security group rule for ethertype '{0:.64}' not supported. Allowed values are ['IPv4', 'IPv6'].")]
    Ethertype(String),
    /// A rule has an unknown protocol.
    #[error(
        "Security group rule protocol {0:.64} not supported. Only protocol values such as tcp and integer \
         representations [0 to 255] are supported. Omit it for all protocols."
    )]
    Protocol(String),
    /// An IPv4 rule has a protocol of IPv6.
    #[error("Invalid ethertype IPv4 for protocol {0}. Use the ethertype IPv6.")]
    Ipv6Protocol(String),
    /// A rule's IP version differs from that of its prefix.
    #[error("Conflicting value ethertype IPv{0} for CIDR {1}. Use the same IP version for both.")]
    PrefixVersion(u8, IpNet),
    /// A rule for all protocols has ports.
    #[error("Must also specify protocol if port range is given.")]
    PortsWithoutProtocol,
    /// A rule has ports, and its protocol has none.
    #[error("Ports cannot be specified for protocol {0}. Omit port_range_min and port_range_max.")]
    ProtocolWithoutPorts(u8),
    /// A rule has an invalid port.
    #[error("Invalid value for port {0}. Use a number from 1 to 65535.")]
    Port(String),
    /// An end of a rule's port range is missing, or they are swapped.
    #[error("For TCP/UDP protocols, port_range_min must be <= port_range_max. Specify both, or neither.")]
    PortRange,
    /// An ICMP type or code is too large.
    #[error("Invalid value for ICMP {0} {1}. It must be 0 to 255.")]
    IcmpValue(&'static str, u16),
    /// A rule has only an ICMP code.
    #[error("ICMP code (port-range-max) {0} is provided but ICMP type (port-range-min) is missing.")]
    IcmpCodeWithoutType(u16),
}

impl InputError {
    /// The error for an invalid value of the attribute `name`.
    pub fn of_attribute(name: &'static str, reason: impl Into<String>) -> NetError {
        InputError::Attribute { name, reason: reason.into() }.into()
    }

    /// The error for an invalid request about a router.
    pub fn of_router(reason: impl Into<String>) -> NetError {
        InputError::Request { resource: "router", reason: reason.into() }.into()
    }

    /// The error for an invalid request about a floating IP.
    pub fn of_floating_ip(reason: impl Into<String>) -> NetError {
        InputError::Request { resource: "floatingip", reason: reason.into() }.into()
    }

    /// The error for an invalid request about a subnet.
    pub fn of_subnet(reason: impl Into<String>) -> NetError {
        InputError::Request { resource: "subnets", reason: reason.into() }.into()
    }
}
