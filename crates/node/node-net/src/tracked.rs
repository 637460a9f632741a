//! Which tracked connections migrate with a port. Pure.
//!
//! The source selects by these rules, and the destination applies them again with its own description of the port,
//! because it does not trust the source.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use driver::connection::{Connection, Flow};
use driver::{Gateway, PortId, PortState};

use crate::names::{METADATA, conntrack_key};
use crate::plan::v4;

pub(crate) const ICMP: u8 = 1;
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;
pub(crate) const ICMPV6: u8 = 58;
/// DCCP, GRE, SCTP and UDP-Lite, for which the kernel has state that is not carried.
const UNSUPPORTED: [u8; 4] = [33, 47, 132, 136];
/// The TCP states from `SYN_SENT` to `LAST_ACK`.
const OPEN_TCP_STATES: std::ops::RangeInclusive<u8> = 1..=6;
/// The kernel's default timeout for an established TCP connection, in seconds.
pub(crate) const TIMEOUT_MAX: u32 = 5 * 24 * 3600;

/// The conntrack mark of a migrated connection that the port has accepted. The source's word does not let the port's
/// packets bypass the security groups of other local ports (`rules/filter.rs`).
pub(crate) const MIGRATED_INBOUND: u32 = 1;

/// The NAT of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Translation {
    None,
    /// To this address and port, or ICMP id.
    Source(Ipv4Addr, u16),
    /// To this address.
    Destination(Ipv4Addr),
}

/// The untranslated replies to `flow`. `None` if such connections do not migrate.
pub(crate) fn inverse(protocol: u8, Flow { source, destination }: Flow) -> Option<Flow> {
    let (from, to) = match (protocol, destination.port().to_be_bytes()) {
        (TCP | UDP, _) => (destination.port(), source.port()),
        // Echo requests.
        (ICMP, [8, 0]) => (source.port(), 0),
        (ICMPV6, [128, 0]) => (source.port(), u16::from_be_bytes([129, 0])),
        _ if [ICMP, ICMPV6].contains(&protocol) || UNSUPPORTED.contains(&protocol) => return None,
        _ => (0, 0),
    };
    let reply = Flow { source: SocketAddr::new(destination.ip(), from), destination: SocketAddr::new(source.ip(), to) };
    (source.is_ipv4() == destination.is_ipv4()).then_some(reply)
}

impl Translation {
    /// `None` if the connection is closed, malformed, or translated at both ends.
    pub(crate) fn of(connection: &Connection) -> Option<Translation> {
        let Connection { protocol, original, reply, tcp_state, .. } = *connection;
        let mut plain =
            inverse(protocol, original).filter(|_| protocol != TCP || OPEN_TCP_STATES.contains(&tcp_state))?;
        if reply == plain {
            return Some(Translation::None);
        }
        v4(original.source.ip())?;
        if reply.destination == plain.destination && reply.source.port() == plain.source.port() {
            return v4(reply.source.ip()).map(Translation::Destination);
        }
        plain.destination.set_ip(reply.destination.ip());
        let port = if protocol == ICMP { reply.source.port() } else { reply.destination.port() };
        match protocol {
            ICMP => plain.source.set_port(port),
            TCP | UDP => plain.destination.set_port(port),
            _ => {}
        }
        v4(reply.destination.ip()).filter(|_| reply == plain).map(|address| Translation::Source(address, port))
    }
}

/// Whether `address` is one of the port's fixed IPs.
pub(crate) fn has_address(port: &PortState, address: IpAddr) -> bool {
    port.addresses.iter().any(|own| own.addr() == address)
}

/// The mark for an entry of the port's network. `None` if it does not migrate with the port.
pub(crate) fn network_mark(port: &PortState, connection: &Connection) -> Option<u32> {
    let Flow { source, destination } = connection.original;
    if !is_bridged(connection) {
        return None;
    }
    if has_address(port, source.ip()) {
        Some(0)
    } else {
        has_address(port, destination.ip()).then_some(MIGRATED_INBOUND)
    }
}

/// Whether an entry of a network is an open connection through its bridge, and not one with the node or the host.
pub(crate) fn is_bridged(connection: &Connection) -> bool {
    Translation::of(connection) == Some(Translation::None)
        && connection.original.destination.ip() != IpAddr::V4(METADATA)
}

/// The half of a conntrack mark that names the port which has opened the connection.
pub(crate) const OPENER_MASK: u32 = 0xffff_0000;

/// The bits that name a port in conntrack marks, if the site assigns its addresses (`rules/owners.rs`).
pub(crate) struct OwnerMarks {
    pub(crate) opener: u32,
    pub(crate) responder: u32,
}

impl OwnerMarks {
    pub(crate) fn of(port: PortId) -> OwnerMarks {
        let key = u32::from(conntrack_key(port));
        OwnerMarks { opener: key << 16, responder: key }
    }

    pub(crate) fn has_opened(&self, mark: u32) -> bool {
        mark & OPENER_MASK == self.opener
    }

    pub(crate) fn has_answered(&self, mark: u32) -> bool {
        mark & !OPENER_MASK == self.responder
    }
}

/// The way in which a router translates a connection of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NatUse {
    /// From the port, by this floating IP.
    FromFloating(Ipv4Addr),
    /// To the port, by this floating IP.
    ToFloating(Ipv4Addr),
    /// From the port, by this address, which must be the router's.
    Snat(Ipv4Addr),
}

impl NatUse {
    /// `None` if the entry of `router` does not migrate with the port.
    pub(crate) fn of(port: &PortState, router: &str, connection: &Connection) -> Option<NatUse> {
        let Flow { source, destination } = connection.original;
        let is_floating = |address: IpAddr, fixed: IpAddr| {
            port.floating.iter().any(|it| (it.address, it.fixed) == (address, fixed) && it.router == router)
        };
        match Translation::of(connection)? {
            Translation::None => None,
            Translation::Source(address, _) if is_floating(address.into(), source.ip()) => {
                Some(NatUse::FromFloating(address))
            }
            Translation::Source(address, _) => {
                // The gateway node tracks the other protocols.
                let has_port = [TCP, UDP, ICMP].contains(&connection.protocol);
                (has_port && has_address(port, source.ip())).then_some(NatUse::Snat(address))
            }
            Translation::Destination(fixed) => {
                v4(destination.ip()).filter(|_| is_floating(destination.ip(), fixed.into())).map(NatUse::ToFloating)
            }
        }
    }
}

/// The address that a router with this gateway translates to.
pub(crate) fn snat_address(gateway: &Gateway) -> Option<Ipv4Addr> {
    gateway.addresses.iter().find_map(|address| v4(address.addr())).filter(|_| gateway.snat)
}

#[cfg(test)]
pub(crate) mod tests {
    use driver::FloatingAddress;

    use super::*;
    use crate::tests::samples;

    /// An open connection with these endpoints: those of the original direction, then those of replies.
    pub(crate) fn connection(protocol: u8, endpoints: &str) -> Connection {
        let all: Vec<SocketAddr> = endpoints.split(' ').map(|endpoint| endpoint.parse().unwrap()).collect();
        let flow = |at: usize| Flow { source: all[at], destination: all[at + 1] };
        let (original, reply, tcp_state) = (flow(0), flow(2), if protocol == TCP { 3 } else { 0 });
        Connection { protocol, original, reply, timeout: 100, tcp_state, has_reply: true, is_assured: true }
    }

    fn port() -> PortState {
        let (address, fixed) = ([203, 0, 113, 50].into(), [10, 0, 0, 5].into());
        let floating = vec![FloatingAddress { address, fixed, router: "r".to_owned(), qos: None }];
        PortState { addresses: vec!["10.0.0.5/24".parse().unwrap()], floating, ..samples::port(1, 5) }
    }

    #[test]
    fn network_entries_need_an_address_of_the_port() {
        let mark = |protocol, endpoints| network_mark(&port(), &connection(protocol, endpoints));
        assert_eq!(mark(TCP, "10.0.0.5:1 10.0.0.6:2 10.0.0.6:2 10.0.0.5:1"), Some(0));
        assert_eq!(mark(ICMP, "10.0.0.5:7 10.0.0.6:2048 10.0.0.6:7 10.0.0.5:0"), Some(0));
        assert_eq!(mark(UDP, "10.0.0.6:1 10.0.0.5:2 10.0.0.5:2 10.0.0.6:1"), Some(MIGRATED_INBOUND));
        assert_eq!(mark(TCP, "10.0.0.7:1 10.0.0.6:2 10.0.0.6:2 10.0.0.7:1"), None);
        assert_eq!(mark(TCP, "10.0.0.5:1 10.0.0.6:2 10.0.0.7:2 10.0.0.5:1"), None, "translated");
        assert_eq!(mark(TCP, "10.0.0.5:1 [fd00::6]:2 [fd00::6]:2 10.0.0.5:1"), None);
        let closed = Connection { tcp_state: 7, ..connection(TCP, "10.0.0.5:1 10.0.0.6:2 10.0.0.6:2 10.0.0.5:1") };
        assert_eq!(network_mark(&port(), &closed), None);
    }

    #[test]
    fn router_entries_need_an_address_of_the_port() {
        let routed = |protocol, endpoints| NatUse::of(&port(), "r", &connection(protocol, endpoints));
        let (shared, floating) = (Ipv4Addr::new(203, 0, 113, 10), Ipv4Addr::new(203, 0, 113, 50));
        assert_eq!(routed(TCP, "10.0.0.5:1 192.0.2.1:2 192.0.2.1:2 203.0.113.10:9"), Some(NatUse::Snat(shared)));
        assert_eq!(routed(ICMP, "10.0.0.5:7 192.0.2.1:2048 192.0.2.1:9 203.0.113.10:0"), Some(NatUse::Snat(shared)));
        let outbound = routed(UDP, "10.0.0.5:1 192.0.2.1:2 192.0.2.1:2 203.0.113.50:1");
        assert_eq!(outbound, Some(NatUse::FromFloating(floating)));
        let inbound = routed(UDP, "192.0.2.1:1 203.0.113.50:2 10.0.0.5:2 192.0.2.1:1");
        assert_eq!(inbound, Some(NatUse::ToFloating(floating)));
        for foreign in [
            "10.0.0.6:1 192.0.2.1:2 192.0.2.1:2 203.0.113.10:9",
            "192.0.2.1:1 203.0.113.51:2 10.0.0.5:2 192.0.2.1:1",
            "192.0.2.1:1 203.0.113.50:2 10.0.0.6:2 192.0.2.1:1",
            "10.0.0.5:1 192.0.2.1:2 10.0.0.6:2 203.0.113.10:9",
        ] {
            assert_eq!(routed(UDP, foreign), None, "{foreign}");
        }
    }
}
