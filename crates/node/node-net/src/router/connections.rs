//! Deletes the conntrack entries that a router translates to one of its external addresses.
//!
//! The kernel keeps a connection's original NAT mapping, regardless of later rules. So each connection's mark records
//! the addresses used to translate it, and entries are deleted by mark. This uses netlink directly, because the
//! `conntrack` program is not on every node.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use crate::error::NetError;
use crate::netlink::{Message, NetlinkSocket};
use crate::netns;
use crate::sys::in_namespace;

/// The half of a mark that represents an address. Two addresses may collide: a connection deleted by mistake is
/// recreated by its next packet, under the same rules.
fn key(address: Ipv4Addr) -> u16 {
    let [a, b, c, d] = address.octets();
    (u16::from_be_bytes([a, b]) ^ u16::from_be_bytes([c, d])).max(1)
}

/// The mark bits of a connection to `address` (DNAT).
pub(crate) fn mark_to(address: Ipv4Addr) -> u32 {
    u32::from(key(address)) << 16
}

/// The mark bits of a connection translated to come from `address` (SNAT).
pub(crate) fn mark_from(address: Ipv4Addr) -> u32 {
    u32::from(key(address))
}

/// Ends all connections to and from `address`.
pub(super) fn end(namespace: &str, address: IpAddr) -> Result<(), NetError> {
    // IPv6 is not translated.
    let IpAddr::V4(address) = address else { return Ok(()) };
    let flush = || {
        flush(mark_to(address), 0xffff_0000)?;
        flush(mark_from(address), 0x0000_ffff)
    };
    in_namespace(&netns::path(namespace), flush)
        .map_err(NetError::io(format!("delete the conntrack entries of {address}")))
}

/// Deletes the conntrack entries of this thread's namespace that have these bits in their mark.
fn flush(mark: u32, mask: u32) -> io::Result<()> {
    const DELETE_CONNECTIONS: u16 = 1 << 8 | 2;
    const MARK: u16 = 8;
    const MARK_MASK: u16 = 21;
    let message = Message::new(DELETE_CONNECTIONS, 0, vec![0; 4]);
    let message = message.with(MARK, &mark.to_be_bytes()).with(MARK_MASK, &mask.to_be_bytes());
    NetlinkSocket::open(libc::NETLINK_NETFILTER)?.send(vec![message])
}
