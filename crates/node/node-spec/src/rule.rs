//! Security group rules.

use ipnet::IpNet;
use proto::agent::v1 as message;

use crate::ids::GroupId;
use crate::message::{DecodeError, Result, bytes, id, parse, to_u8, to_u16};

/// The direction of a rule, from the guest's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// Into the guest.
    Ingress,
    /// Out of the guest.
    Egress,
}

/// The IP protocol that a rule matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// Everything.
    Any,
    /// TCP, with the destination ports from..=to.
    Tcp(u16, u16),
    /// UDP, with the destination ports from..=to.
    Udp(u16, u16),
    /// ICMP or ICMPv6 (by the family of the rule), with type and code where given.
    Icmp(Option<u8>, Option<u8>),
    /// Another IP protocol, by number.
    Number(u8),
    /// Some destination ports of another protocol whose header begins like that of UDP.
    Transport {
        /// The protocol's number.
        number: u8,
        /// The first port.
        from: u16,
        /// The last port.
        to: u16,
    },
}

/// A rule that allows traffic on a port. Traffic that no rule allows is dropped; replies to allowed traffic pass, unless
/// the port is stateless.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    /// Its direction.
    pub direction: Direction,
    /// Whether it matches IPv6 instead of IPv4.
    pub ipv6: bool,
    /// The IP protocol that it matches.
    pub protocol: Protocol,
    /// The remote end: the source for ingress, the destination for egress.
    pub remote: Remote,
}

/// The remote end that a rule matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Remote {
    /// Any address.
    Any,
    /// An address in this range.
    Prefix(IpNet),
    /// An address of a member of this security group, or of this address group. A group unknown to the node has no members.
    Group(GroupId),
}

impl From<&Rule> for message::Rule {
    fn from(rule: &Rule) -> message::Rule {
        use message::rule::Protocol as To;
        let range = |from: u16, to: u16| message::PortRange { from: from.into(), to: to.into() };
        let protocol = match rule.protocol {
            Protocol::Any => None,
            Protocol::Tcp(from, to) => Some(To::Tcp(range(from, to))),
            Protocol::Udp(from, to) => Some(To::Udp(range(from, to))),
            Protocol::Icmp(kind, code) => {
                Some(To::Icmp(message::Icmp { r#type: kind.map(u32::from), code: code.map(u32::from) }))
            }
            Protocol::Number(number) => Some(To::Number(number.into())),
            Protocol::Transport { number, from, to } => {
                Some(To::Transport(message::TransportPorts { number: number.into(), from: from.into(), to: to.into() }))
            }
        };
        message::Rule {
            egress: match rule.direction {
                Direction::Egress => true,
                Direction::Ingress => false,
            },
            ipv6: rule.ipv6,
            protocol,
            remote: match &rule.remote {
                Remote::Any => None,
                Remote::Prefix(prefix) => Some(message::rule::Remote::Prefix(prefix.to_string())),
                Remote::Group(group) => Some(message::rule::Remote::Group(bytes(group.as_uuid()))),
            },
        }
    }
}

impl TryFrom<message::Rule> for Rule {
    type Error = DecodeError;
    fn try_from(rule: message::Rule) -> Result<Rule> {
        use message::rule::Protocol as From;
        let protocol = match rule.protocol {
            None => Protocol::Any,
            Some(From::Tcp(ports)) => Protocol::Tcp(to_u16(ports.from)?, to_u16(ports.to)?),
            Some(From::Udp(ports)) => Protocol::Udp(to_u16(ports.from)?, to_u16(ports.to)?),
            Some(From::Icmp(icmp)) => {
                Protocol::Icmp(icmp.r#type.map(to_u8).transpose()?, icmp.code.map(to_u8).transpose()?)
            }
            Some(From::Number(number)) => Protocol::Number(to_u8(number)?),
            Some(From::Transport(ports)) => {
                Protocol::Transport { number: to_u8(ports.number)?, from: to_u16(ports.from)?, to: to_u16(ports.to)? }
            }
        };
        Ok(Rule {
            direction: if rule.egress { Direction::Egress } else { Direction::Ingress },
            ipv6: rule.ipv6,
            protocol,
            remote: match rule.remote {
                None => Remote::Any,
                Some(message::rule::Remote::Prefix(prefix)) => Remote::Prefix(parse(&prefix)?),
                Some(message::rule::Remote::Group(group)) => Remote::Group(GroupId::from_uuid(id(&group)?)),
            },
        })
    }
}
