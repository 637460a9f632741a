//! Reads, creates and deletes connection tracking entries.

use std::io;
use std::net::{IpAddr, SocketAddr};

use driver::connection::{Connection, Flow};
use netlink_packet_core::{NLA_F_NESTED as NESTED, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL};

use super::{Message, NetlinkSocket, attribute, find, octets};
use crate::tracked::{ICMP, ICMPV6, TCP, Translation, UDP, inverse};

/// Message types.
const NEW: u16 = 1 << 8;
const GET: u16 = 1 << 8 | 1;
const DELETE: u16 = 1 << 8 | 2;
/// The fixed part of a message: family, version and resource id.
const FIXED_BYTES: usize = 4;
/// Attributes of an entry.
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const STATUS: u16 = 3;
const PROTOCOL_INFO: u16 = 4;
const SNAT: u16 = 6;
const TIMEOUT: u16 = 7;
const MARK: u16 = 8;
const DNAT: u16 = 13;
/// Attributes of a tuple, and of its protocol part.
const ADDRESSES: u16 = 1;
const PROTOCOL: u16 = 2;
const NUMBER: u16 = 1;
const SOURCE_PORT: u16 = 2;
const DESTINATION_PORT: u16 = 3;
/// Attributes of the protocol information, and of its TCP part.
const TCP_INFO: u16 = 1;
const TCP_STATE: u16 = 1;
const TCP_FLAGS: [u16; 2] = [4, 5];
/// Attributes of a translation, and of its port range.
const NAT_ADDRESS: u16 = 1;
const NAT_PORTS: u16 = 3;
const NAT_PORT_BOUNDS: [u16; 2] = [1, 2];
/// Status bits.
const SEEN_REPLY: u32 = 2;
const ASSURED: u32 = 4;
const CONFIRMED: u32 = 8;
/// The TCP flags `SACK_PERM` and `BE_LIBERAL`. The kernel does not export windows, so it must not check them.
const WITHOUT_WINDOWS: u8 = 0x02 | 0x08;

/// An entry with its conntrack mark.
pub(crate) struct MarkedConnection {
    pub(crate) connection: Connection,
    pub(crate) mark: u32,
}

/// The connection tracking table of the namespace in which it was opened. Each request has one response, so an error
/// leaves it usable.
pub(crate) struct Conntrack(NetlinkSocket);

impl Conntrack {
    pub(crate) fn open() -> io::Result<Conntrack> {
        NetlinkSocket::open(libc::NETLINK_NETFILTER).map(Conntrack)
    }

    /// All entries.
    pub(crate) fn dump(&self) -> io::Result<Vec<Connection>> {
        Ok(self.dump_with_marks()?.into_iter().map(|entry| entry.connection).collect())
    }

    pub(crate) fn dump_with_marks(&self) -> io::Result<Vec<MarkedConnection>> {
        let replies = self.0.transfer(vec![Message::new(GET, NLM_F_DUMP, vec![0; FIXED_BYTES])], None)?;
        Ok(replies.iter().filter_map(|reply| decode(reply)).collect())
    }

    /// The entry that has `flow` in either direction.
    pub(crate) fn get(&self, protocol: u8, flow: Flow) -> io::Result<Option<MarkedConnection>> {
        match self.0.transfer(vec![about(GET, 0, protocol, flow)], None) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            replies => Ok(replies?.first().and_then(|reply| decode(reply))),
        }
    }

    /// Deletes the entry that has `flow` in either direction, if any.
    pub(crate) fn delete(&self, protocol: u8, flow: Flow) -> io::Result<()> {
        match self.0.transfer(vec![about(DELETE, 0, protocol, flow)], None) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result.map(drop),
        }
    }

    /// Creates an entry. Fails with `AlreadyExists` if another entry has one of its flows.
    pub(crate) fn create(&self, connection: &Connection, mark: u32) -> io::Result<()> {
        let Connection { protocol, original, .. } = *connection;
        let (reply, translation) =
            inverse(protocol, original).zip(Translation::of(connection)).ok_or(io::ErrorKind::InvalidInput)?;
        let bit = |is_set: bool, bit: u32| if is_set { bit } else { 0 };
        let status = CONFIRMED | bit(connection.has_reply, SEEN_REPLY) | bit(connection.is_assured, ASSURED);
        // The kernel derives the translated reply from the untranslated one.
        let mut message = about(NEW, NLM_F_CREATE | NLM_F_EXCL, protocol, original)
            .with(REPLY | NESTED, &tuple(protocol, reply))
            .with(TIMEOUT, &connection.timeout.to_be_bytes())
            .with(STATUS, &status.to_be_bytes())
            .with(MARK, &mark.to_be_bytes());
        if protocol == TCP {
            let flags = TCP_FLAGS.map(|kind| attribute(kind, &[WITHOUT_WINDOWS; 2])).concat();
            let info = [attribute(TCP_STATE, &[connection.tcp_state]), flags].concat();
            message = message.with(PROTOCOL_INFO | NESTED, &attribute(TCP_INFO | NESTED, &info));
        }
        message = match translation {
            Translation::None => message,
            Translation::Source(address, port) => {
                let mut nat = attribute(NAT_ADDRESS, &address.octets());
                if [TCP, UDP, ICMP].contains(&protocol) {
                    let bounds = NAT_PORT_BOUNDS.map(|kind| attribute(kind, &port.to_be_bytes())).concat();
                    nat.extend(attribute(NAT_PORTS | NESTED, &bounds));
                }
                message.with(SNAT | NESTED, &nat)
            }
            Translation::Destination(address) => {
                message.with(DNAT | NESTED, &attribute(NAT_ADDRESS, &address.octets()))
            }
        };
        self.0.transfer(vec![message], None).map(drop)
    }
}

fn about(kind: u16, flags: u16, protocol: u8, flow: Flow) -> Message {
    // AF_INET and AF_INET6.
    let family = if flow.source.is_ipv4() { 2 } else { 10 };
    Message::new(kind, flags, vec![family, 0, 0, 0]).with(ORIGINAL | NESTED, &tuple(protocol, flow))
}

/// The attributes for the id, the type and the code of an ICMP message.
fn icmp_attributes(protocol: u8) -> Option<[u16; 3]> {
    match protocol {
        ICMP => Some([4, 5, 6]),
        ICMPV6 => Some([7, 8, 9]),
        _ => None,
    }
}

fn tuple(protocol: u8, Flow { source, destination }: Flow) -> Vec<u8> {
    let first = if source.is_ipv4() { 1 } else { 3 };
    let addresses = [attribute(first, &octets(source.ip())), attribute(first + 1, &octets(destination.ip()))];
    let (from, to) = (source.port().to_be_bytes(), destination.port().to_be_bytes());
    let mut parts = vec![attribute(NUMBER, &[protocol])];
    if let Some([id, kind, code]) = icmp_attributes(protocol) {
        parts.extend([attribute(id, &from), attribute(kind, &to[..1]), attribute(code, &to[1..])]);
    } else if [TCP, UDP].contains(&protocol) {
        parts.extend([attribute(SOURCE_PORT, &from), attribute(DESTINATION_PORT, &to)]);
    }
    [attribute(ADDRESSES | NESTED, &addresses.concat()), attribute(PROTOCOL | NESTED, &parts.concat())].concat()
}

fn array<const N: usize>(attributes: &[u8], kind: u16) -> Option<[u8; N]> {
    find(attributes, kind)?.try_into().ok()
}

fn decode_tuple(tuple: &[u8]) -> Option<(u8, Flow)> {
    let (addresses, parts) = (find(tuple, ADDRESSES)?, find(tuple, PROTOCOL)?);
    let address = |kind: u16| {
        let v4 = array::<4>(addresses, kind).map(IpAddr::from);
        v4.or_else(|| array::<16>(addresses, kind + 2).map(IpAddr::from))
    };
    let [protocol] = array::<1>(parts, NUMBER)?;
    let port = |kind| array(parts, kind).map_or(0, u16::from_be_bytes);
    let (from, to) = match icmp_attributes(protocol) {
        Some([id, kind, code]) => {
            (port(id), u16::from_be_bytes([array::<1>(parts, kind)?[0], array::<1>(parts, code)?[0]]))
        }
        None => (port(SOURCE_PORT), port(DESTINATION_PORT)),
    };
    Some((protocol, Flow { source: SocketAddr::new(address(1)?, from), destination: SocketAddr::new(address(2)?, to) }))
}

fn decode(reply: &[u8]) -> Option<MarkedConnection> {
    let entry = reply.get(FIXED_BYTES..)?;
    let (protocol, original) = decode_tuple(find(entry, ORIGINAL)?)?;
    let (_, reply) = decode_tuple(find(entry, REPLY)?)?;
    let status = u32::from_be_bytes(array(entry, STATUS)?);
    let tcp_state = find(entry, PROTOCOL_INFO).and_then(|info| array::<1>(find(info, TCP_INFO)?, TCP_STATE));
    let connection = Connection {
        protocol,
        original,
        reply,
        timeout: u32::from_be_bytes(array(entry, TIMEOUT)?),
        tcp_state: tcp_state.map_or(0, |[state]| state),
        has_reply: status & SEEN_REPLY != 0,
        is_assured: status & ASSURED != 0,
    };
    Some(MarkedConnection { connection, mark: array(entry, MARK).map_or(0, u32::from_be_bytes) })
}
