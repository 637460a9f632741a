//! A synchronous netlink socket, for rtnetlink (`rtnetlink.rs`) and netfilter.
//!
//! A message consists of a header, a type-specific fixed part, and attributes. Changes are applied by the time a call
//! returns.

pub(crate) mod conntrack;
pub(crate) mod elements;

use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::time::Duration;

use netlink_packet_core::{DefaultNla, Emitable, NLM_F_ACK, NLM_F_REQUEST, NetlinkBuffer, NetlinkHeader, NlasIterator};
use socket2::{Domain, Protocol, Socket, Type};

use crate::sys::enable_option;

/// Maximum bytes per write. Sockets accept somewhat more, unless their buffers were reduced.
const BATCH_BYTES_MAX: usize = 200_000;
/// The kernel sends a dump in datagrams of at most this size.
const REPLY_BYTES_MAX: usize = 32 * 1024;
/// The kernel replies before a call returns, unless the reply is dropped for lack of memory.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);
const HEADER_BYTES: usize = NetlinkHeader::LEN;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
/// Sequence numbers, which replies echo, of messages whose entry may be absent: within a write, and at its end.
const MAY_BE_ABSENT: u32 = 1;
const LAST_MAY_BE_ABSENT: u32 = 2;
/// The attribute of an extended ACK that explains the error.
const NLMSGERR_ATTR_MSG: u16 = 1;

/// A message to the kernel.
pub(crate) struct Message {
    kind: u16,
    flags: u16,
    payload: Vec<u8>,
    may_be_absent: bool,
}

impl Message {
    pub(crate) fn new(kind: u16, flags: u16, payload: Vec<u8>) -> Message {
        Message { kind, flags, payload, may_be_absent: false }
    }

    /// Makes it a success if the message's entry does not exist.
    pub(crate) fn unless_absent(self) -> Message {
        Message { may_be_absent: true, ..self }
    }

    pub(crate) fn with(mut self, kind: u16, value: &[u8]) -> Message {
        self.payload.extend(attribute(kind, value));
        self
    }

    fn length(&self) -> usize {
        HEADER_BYTES + self.payload.len()
    }

    fn append_to(&self, datagram: &mut Vec<u8>) {
        let mut header = NetlinkHeader::default();
        header.length = u32::try_from(self.length()).expect("a message has few attributes, of at most 64 KiB each");
        (header.message_type, header.flags) = (self.kind, NLM_F_REQUEST | self.flags);
        if self.may_be_absent {
            header.sequence_number = if self.flags & NLM_F_ACK == 0 { MAY_BE_ABSENT } else { LAST_MAY_BE_ABSENT };
        }
        header.emit(datagram).expect("any header can be encoded");
        datagram.extend(&self.payload);
    }
}

/// The wire format of a header or of attributes.
pub(crate) fn emit(part: &impl Emitable) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    part.emit(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    emit(&[DefaultNla::new(kind, value.to_vec())]).expect("callers limit a value to 64 KiB")
}

/// The value of one attribute in a list. The others are not decoded, so an unfamiliar one cannot fail a query.
pub(crate) fn find(attributes: &[u8], kind: u16) -> Option<&[u8]> {
    find_all(attributes, kind).next()
}

/// The values of all attributes of one kind in a list. A malformed list has none.
pub(crate) fn find_all(attributes: &[u8], kind: u16) -> impl Iterator<Item = &[u8]> {
    let all = NlasIterator::new(attributes).into_iter().flatten();
    // `kind` would include the flags, such as that of a nested list.
    all.filter(move |attribute| attribute.kind_bare() == kind).map(|attribute| attribute.value())
}

/// The value of a string attribute.
pub(crate) fn text(value: &[u8]) -> String {
    String::from_utf8_lossy(value).trim_end_matches('\0').to_owned()
}

/// The bytes of an address.
pub(crate) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

/// A netlink socket, bound to the namespace of the thread that opened it. It must not be used after an error.
pub(crate) struct NetlinkSocket(Socket);

impl NetlinkSocket {
    /// Opens a socket for `NETLINK_ROUTE` or `NETLINK_NETFILTER`.
    pub(crate) fn open(protocol: i32) -> io::Result<NetlinkSocket> {
        let socket = Socket::new(Domain::from(libc::AF_NETLINK), Type::RAW, Some(Protocol::from(protocol)))?;
        socket.set_read_timeout(Some(ACK_TIMEOUT))?;
        // Errors carry an explanation instead of the request, and the kernel applies the filters of dumps.
        for option in [libc::NETLINK_CAP_ACK, libc::NETLINK_EXT_ACK, libc::NETLINK_GET_STRICT_CHK] {
            enable_option(socket.as_fd(), libc::SOL_NETLINK, option)?;
        }
        Ok(NetlinkSocket(socket))
    }

    /// The ifindex of a device.
    pub(crate) fn ifindex(&self, name: &str) -> io::Result<u32> {
        Ok(rustix::net::netdevice::name_to_index(&self.0, name)?)
    }

    /// The name of a device, unless it was deleted.
    pub(crate) fn ifname(&self, index: u32) -> Option<String> {
        rustix::net::netdevice::index_to_name(&self.0, index).ok()
    }

    /// Sends all messages in order. After an error any of them may have been applied, including later ones.
    pub(crate) fn send(&self, messages: Vec<Message>) -> io::Result<()> {
        batches(messages).into_iter().try_for_each(|batch| self.transfer(batch, None).map(drop))
    }

    /// Writes the messages, requesting an ACK for the last, and returns the payloads of the replies. `end` is a
    /// trailing message. The others get a reply only on failure, and the end of a dump replaces its ACK.
    pub(crate) fn transfer(&self, mut messages: Vec<Message>, end: Option<Message>) -> io::Result<Vec<Vec<u8>>> {
        if let Some(last) = messages.last_mut() {
            last.flags |= NLM_F_ACK;
        }
        let mut datagram = Vec::new();
        messages.iter().chain(&end).for_each(|message| message.append_to(&mut datagram));
        (&self.0).write_all(&datagram)?;
        let (mut replies, mut buffer) = (Vec::new(), vec![0; REPLY_BYTES_MAX]);
        loop {
            let length = (&self.0).read(&mut buffer)?;
            let mut rest = &buffer[..length];
            while !rest.is_empty() {
                let reply = NetlinkBuffer::new(rest).map_err(io::Error::other)?;
                let is_absent = reply.payload().starts_with(&(-libc::ENOENT).to_ne_bytes());
                match reply.message_type() {
                    NLMSG_ERROR if is_absent && reply.sequence_number() == MAY_BE_ABSENT => {}
                    NLMSG_ERROR if is_absent && reply.sequence_number() == LAST_MAY_BE_ABSENT => return Ok(replies),
                    NLMSG_ERROR => return status(reply.payload(), HEADER_BYTES).map(|()| replies),
                    NLMSG_DONE => return status(reply.payload(), 0).map(|()| replies),
                    _ => replies.push(reply.payload().to_vec()),
                }
                rest = rest.get((HEADER_BYTES + reply.payload_length()).next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }
}

/// Decodes a final reply: a negative errno or zero, `echoed` bytes of the request, and attributes.
fn status(payload: &[u8], echoed: usize) -> io::Result<()> {
    let (code, rest) = payload.split_first_chunk().ok_or_else(|| io::Error::other("the netlink reply is too short"))?;
    let error = match i32::from_ne_bytes(*code) {
        0.. => return Ok(()),
        code => io::Error::from_raw_os_error(-code),
    };
    match rest.get(echoed..).and_then(|attributes| find(attributes, NLMSGERR_ATTR_MSG)) {
        Some(explanation) => Err(io::Error::new(error.kind(), format!("{}: {error}", text(explanation)))),
        None => Err(error),
    }
}

/// Splits messages into batches that each fit in one write.
fn batches(messages: Vec<Message>) -> Vec<Vec<Message>> {
    let (mut batches, mut length) = (Vec::<Vec<Message>>::new(), 0);
    for message in messages {
        length += message.length();
        match batches.last_mut().filter(|_| length <= BATCH_BYTES_MAX) {
            Some(batch) => batch.push(message),
            None => {
                length = message.length();
                batches.push(vec![message]);
            }
        }
    }
    batches
}
