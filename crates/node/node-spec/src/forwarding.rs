//! Port forwardings: TCP or UDP ports of a floating IP that map to ports of a fixed IP.

use std::fmt;
use std::net::Ipv4Addr;

use proto::agent::v1 as message;

use crate::message::{DecodeError, Result, decode_error, parse};
use crate::qos::PortQos;

/// A forwarded protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

impl Transport {
    /// Its name in the API and in nftables.
    pub fn name(self) -> &'static str {
        match self {
            Transport::Tcp => "tcp",
            Transport::Udp => "udp",
        }
    }
}

/// Consecutive TCP or UDP ports: at least one, and never port 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortRange {
    first: u16,
    last: u16,
}

impl PortRange {
    /// The ports from `first` to `last`, both included. `None` if that is not a valid range.
    pub fn new(first: u32, last: u32) -> Option<PortRange> {
        let (first, last) = (u16::try_from(first).ok()?, u16::try_from(last).ok()?);
        (1..=last).contains(&first).then_some(PortRange { first, last })
    }

    /// The lowest port.
    pub fn first(self) -> u16 {
        self.first
    }

    /// The highest port.
    pub fn last(self) -> u16 {
        self.last
    }

    /// The number of ports.
    pub fn count(self) -> u16 {
        self.last - self.first + 1
    }

    /// The port, if there is only one.
    pub fn only(self) -> Option<u16> {
        (self.first == self.last).then_some(self.first)
    }

    /// Whether both have a port in common.
    pub fn overlaps(self, other: PortRange) -> bool {
        self.first <= other.last && other.first <= self.last
    }
}

/// Neutron's notation: `first:last`.
impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.first, self.last)
    }
}

/// The ports of a forwarding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortMapping {
    /// The protocol.
    pub protocol: Transport,
    /// The ports of the floating IP.
    pub external: PortRange,
    /// The ports of the fixed IP: one, or as many as the external ones.
    pub internal: PortRange,
}

impl PortMapping {
    /// Decodes the fields of a message: the first and the last port of each range.
    pub fn decode(is_udp: bool, external: (u32, u32), internal: (u32, u32)) -> Result<PortMapping> {
        let protocol = if is_udp { Transport::Udp } else { Transport::Tcp };
        let ranges = PortRange::new(external.0, external.1).zip(PortRange::new(internal.0, internal.1));
        let mapping = ranges.map(|(external, internal)| PortMapping { protocol, external, internal });
        let invalid = || decode_error(format!("the ports {external:?} cannot be forwarded to {internal:?}"));
        mapping.filter(PortMapping::is_valid).ok_or_else(invalid)
    }

    /// Whether each external port has one internal port.
    pub fn is_valid(&self) -> bool {
        [1, self.external.count()].contains(&self.internal.count())
    }

    /// Whether it maps a range to a different range. A node needs a table entry for each such port.
    pub fn is_shifted(&self) -> bool {
        self.internal.only().is_none() && self.internal != self.external
    }

    /// The internal port for an external one, if it forwards that.
    pub fn translate(&self, port: u16) -> Option<u16> {
        let offset = port.checked_sub(self.external.first).filter(|_| port <= self.external.last)?;
        self.internal.only().or_else(|| self.internal.first.checked_add(offset))
    }
}

/// A port forwarding, as a router's nodes need it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortForwarding {
    /// The floating IP.
    pub address: Ipv4Addr,
    /// The fixed IP.
    pub fixed: Ipv4Addr,
    /// The ports.
    pub ports: PortMapping,
    /// The rules of the floating IP's QoS policy, which all its forwardings share.
    pub qos: Option<PortQos>,
}

impl From<&PortForwarding> for message::PortForwarding {
    fn from(forwarding: &PortForwarding) -> message::PortForwarding {
        let PortMapping { protocol, external, internal } = forwarding.ports;
        message::PortForwarding {
            address: forwarding.address.to_string(),
            fixed: forwarding.fixed.to_string(),
            udp: protocol == Transport::Udp,
            external_first: external.first.into(),
            external_last: external.last.into(),
            internal_first: internal.first.into(),
            internal_last: internal.last.into(),
            qos: forwarding.qos.as_ref().map(Into::into),
        }
    }
}

impl TryFrom<message::PortForwarding> for PortForwarding {
    type Error = DecodeError;
    fn try_from(it: message::PortForwarding) -> Result<PortForwarding> {
        let (external, internal) = ((it.external_first, it.external_last), (it.internal_first, it.internal_last));
        let ports = PortMapping::decode(it.udp, external, internal)?;
        let qos = it.qos.map(PortQos::try_from).transpose()?;
        Ok(PortForwarding { address: parse(&it.address)?, fixed: parse(&it.fixed)?, ports, qos })
    }
}
