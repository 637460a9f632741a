//! A tracked connection of a port, as the source of a live migration sends it to the destination.
//!
//! Decoding checks only the form. The destination's network driver decides which connections it accepts.

use std::net::SocketAddr;

use proto::agent::v1 as message;

use crate::ids::PortId;
use crate::message::{DecodeError, Result, bytes, id, parse, to_u8};

/// The number of tracked connections that migrate with one guest.
pub const CONNECTIONS_MAX: usize = 32_768;

/// One direction of a connection. For ICMP, the source port is the id, and the destination port has the type and the code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Flow {
    /// The sender.
    pub source: SocketAddr,
    /// The receiver.
    pub destination: SocketAddr,
}

/// A connection tracking entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    /// The IP protocol number.
    pub protocol: u8,
    /// The packets of the side that has opened it, before NAT.
    pub original: Flow,
    /// The packets of the other side, before NAT.
    pub reply: Flow,
    /// Seconds until it expires without traffic.
    pub timeout: u32,
    /// Its TCP state, as Linux numbers them; 0 for other protocols.
    pub tcp_state: u8,
    /// Whether a reply has passed.
    pub has_reply: bool,
    /// Whether it is more than one request and its response.
    pub is_assured: bool,
}

/// A connection of a port, and the place that tracks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortConnection {
    /// The port.
    pub port: PortId,
    /// The id of the router that translates it; `None`: the entry belongs to the port's security groups.
    pub router: Option<String>,
    /// The entry.
    pub connection: Connection,
    /// Whether the other side has opened it. Set only for ports whose addresses the site assigns.
    pub is_inbound: bool,
}

impl From<&PortConnection> for message::TrackedConnection {
    fn from(PortConnection { port, router, connection, is_inbound }: &PortConnection) -> message::TrackedConnection {
        message::TrackedConnection {
            port: bytes(port.as_uuid()),
            router: router.clone().unwrap_or_default(),
            protocol: connection.protocol.into(),
            source: connection.original.source.to_string(),
            destination: connection.original.destination.to_string(),
            reply_source: connection.reply.source.to_string(),
            reply_destination: connection.reply.destination.to_string(),
            timeout_seconds: connection.timeout,
            tcp_state: connection.tcp_state.into(),
            has_reply: connection.has_reply,
            is_assured: connection.is_assured,
            is_inbound: *is_inbound,
        }
    }
}

impl TryFrom<message::TrackedConnection> for PortConnection {
    type Error = DecodeError;
    fn try_from(sent: message::TrackedConnection) -> Result<PortConnection> {
        let connection = Connection {
            protocol: to_u8(sent.protocol)?,
            original: Flow { source: parse(&sent.source)?, destination: parse(&sent.destination)? },
            reply: Flow { source: parse(&sent.reply_source)?, destination: parse(&sent.reply_destination)? },
            timeout: sent.timeout_seconds,
            tcp_state: to_u8(sent.tcp_state)?,
            has_reply: sent.has_reply,
            is_assured: sent.is_assured,
        };
        let router = Some(sent.router).filter(|router| !router.is_empty());
        Ok(PortConnection { port: PortId::from_uuid(id(&sent.port)?), router, connection, is_inbound: sent.is_inbound })
    }
}

#[cfg(test)]
mod tests {
    use world::ids::uuid::Uuid;

    use super::*;

    #[test]
    fn connection_round_trips() {
        let flow = |source: &str, destination: &str| Flow {
            source: source.parse().unwrap(),
            destination: destination.parse().unwrap(),
        };
        let (original, reply) = (flow("[fd00::1]:1", "[fd00::2]:2"), flow("[fd00::3]:3", "[fd00::4]:4"));
        let connection =
            Connection { protocol: 6, original, reply, timeout: 9, tcp_state: 3, has_reply: true, is_assured: false };
        for router in [None, Some("r".to_owned())] {
            let sent =
                PortConnection { port: PortId::from_uuid(Uuid::from_u128(1)), router, connection, is_inbound: true };
            assert_eq!(PortConnection::try_from(message::TrackedConnection::from(&sent)).unwrap(), sent);
        }
    }
}
