//! Updates single kernel entries over netlink, without running a program per change.
//!
//! Remote ports change constantly, and each run of `ip`, `bridge` or `nft` costs milliseconds. So the few kinds of
//! entries that track remote ports are written directly: FDB entries, routes and set elements. Everything else, and
//! nearly all reads, use the programs (`tools.rs`).
//!
//! A message consists of a header, a type-specific fixed part, and attributes. Changes are applied by the time a call
//! returns.

pub(crate) mod elements;
pub(crate) mod forwarding;
pub(crate) mod routes;

use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

/// Maximum bytes per write. Sockets accept somewhat more, unless their buffers were reduced.
const BATCH_BYTES_MAX: usize = 200_000;
/// The kernel replies before a call returns, unless the reply is dropped for lack of memory.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);
const HEADER: usize = 16;
const REQUEST: u16 = 1;
const WITH_ACK: u16 = 4;
/// Creates the entry if it is missing.
pub(crate) const CREATE: u16 = 0x400;
/// Replaces the existing entry.
const REPLACE: u16 = 0x100;
/// Adds the entry next to existing ones.
const APPEND: u16 = 0x800;

/// Sequence number of messages that request an ACK. All others use 0 and get a reply only on failure.
const ACK_SEQUENCE: u32 = 1;

/// A message to the kernel.
pub(crate) struct Message(Vec<u8>);

impl Message {
    pub(crate) fn new(kind: u16, flags: u16, fixed: &[u8]) -> Message {
        let mut bytes = Vec::with_capacity(96);
        bytes.extend_from_slice(&[0; 4]);
        bytes.extend_from_slice(&kind.to_ne_bytes());
        bytes.extend_from_slice(&(REQUEST | flags).to_ne_bytes());
        bytes.extend_from_slice(&[0; 8]);
        bytes.extend_from_slice(fixed);
        Message(bytes)
    }

    pub(crate) fn with(mut self, kind: u16, value: &[u8]) -> Message {
        attribute(&mut self.0, kind, value);
        self
    }

    fn with_ack(mut self) -> Message {
        let flags = u16::from_ne_bytes([self.0[6], self.0[7]]) | WITH_ACK;
        self.0[6..8].copy_from_slice(&flags.to_ne_bytes());
        self.0[8..12].copy_from_slice(&ACK_SEQUENCE.to_ne_bytes());
        self
    }

    fn append_to(&self, transfer: &mut Vec<u8>) {
        let length = u32::try_from(self.0.len()).expect("a message has few attributes, and none has more than 64 KiB");
        transfer.extend_from_slice(&length.to_ne_bytes());
        transfer.extend_from_slice(&self.0[4..]);
    }
}

/// Appends an attribute, aligned to 4 bytes.
fn attribute(to: &mut Vec<u8>, kind: u16, value: &[u8]) {
    let length = u16::try_from(4 + value.len()).expect("lists are split before they exceed 64 KiB");
    to.extend_from_slice(&length.to_ne_bytes());
    to.extend_from_slice(&kind.to_ne_bytes());
    to.extend_from_slice(value);
    to.resize(to.len().next_multiple_of(4), 0);
}

/// The bytes of an address.
pub(crate) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

/// A netlink socket, bound to the namespace of the thread that opened it.
pub(crate) struct NetlinkSocket(Socket);

impl NetlinkSocket {
    /// The rtnetlink socket: devices, neighbours and routes.
    pub(crate) fn routing() -> io::Result<NetlinkSocket> {
        NetlinkSocket::open(libc::NETLINK_ROUTE)
    }

    /// The netfilter socket: rules and conntrack.
    pub(crate) fn filter() -> io::Result<NetlinkSocket> {
        NetlinkSocket::open(libc::NETLINK_NETFILTER)
    }

    fn open(part: i32) -> io::Result<NetlinkSocket> {
        let socket = Socket::new(Domain::from(libc::AF_NETLINK), Type::RAW, Some(Protocol::from(part)))?;
        socket.set_read_timeout(Some(ACK_TIMEOUT))?;
        Ok(NetlinkSocket(socket))
    }

    /// The ifindex of a device.
    pub(crate) fn ifindex(&self, name: &str) -> io::Result<u32> {
        Ok(rustix::net::netdevice::name_to_index(&self.0, name)?)
    }

    /// Sends all messages in order. After an error any of them may have been applied, including later ones.
    pub(crate) fn send(&mut self, messages: Vec<Message>) -> io::Result<()> {
        parts(messages).into_iter().try_for_each(|part| self.transfer(part, None))
    }

    /// Writes the messages, requesting an ACK for the last, and waits for that ACK or the first error. `end` is a
    /// trailing message.
    fn transfer(&mut self, mut messages: Vec<Message>, end: Option<Message>) -> io::Result<()> {
        let last = messages.pop().map(Message::with_ack);
        let mut transfer = Vec::new();
        messages.iter().chain(&last).chain(&end).for_each(|message| message.append_to(&mut transfer));
        self.0.write_all(&transfer)?;
        loop {
            let mut answer = [0; 256];
            let length = self.0.read(&mut answer)?;
            let number = |at: usize| answer[..length].get(at..at + 4)?.try_into().ok().map(u32::from_ne_bytes);
            // The header is followed by a negative errno, or zero.
            match (number(8), number(HEADER).map(u32::cast_signed)) {
                (Some(ACK_SEQUENCE), Some(0)) => return Ok(()),
                (_, Some(0)) => {}
                (_, Some(error)) => return Err(io::Error::from_raw_os_error(-error)),
                (_, None) => return Err(io::Error::other("the netlink reply is too short")),
            }
        }
    }
}

/// Splits messages into batches that each fit in one write.
fn parts(messages: Vec<Message>) -> Vec<Vec<Message>> {
    let (mut parts, mut length) = (Vec::<Vec<Message>>::new(), 0);
    for message in messages {
        length += message.0.len();
        match parts.last_mut().filter(|_| length <= BATCH_BYTES_MAX) {
            Some(part) => part.push(message),
            None => {
                length = message.0.len();
                parts.push(vec![message]);
            }
        }
    }
    parts
}
