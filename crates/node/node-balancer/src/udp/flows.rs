//! Lists and deletes the tracked UDP flows of a namespace, over netlink.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

const AF_NETLINK: i32 = 16;
const NETLINK_NETFILTER: i32 = 12;
const HEADER_BYTES: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(10);
/// Message types: the two that end a response, and the requests.
const ERROR: u16 = 2;
const DONE: u16 = 3;
const GET: u16 = 0x101;
const DELETE: u16 = 0x102;
/// The flags of a request for all entries, and of one that is acknowledged.
const DUMP: u16 = 0x301;
const ACKNOWLEDGE: u16 = 0x5;
/// The attributes of an entry, and the flag of a nested attribute.
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const NESTED: u16 = 0x8000;
/// The attributes of a tuple, and of its protocol part.
const ADDRESSES: u16 = 1;
const PROTOCOL: u16 = 2;
const NUMBER: u16 = 1;
const UDP: u8 = 17;
/// The attributes of a tuple's IPv4 address, IPv6 address and port.
const SOURCE: [u16; 3] = [1, 3, 2];
const DESTINATION: [u16; 3] = [2, 4, 3];

/// A tracked UDP flow.
pub(super) struct Flow {
    /// The address to which its first datagram was sent, and the address from which replies are expected.
    pub(super) destination: SocketAddr,
    pub(super) responder: SocketAddr,
    /// The payload of a message that names it.
    key: Vec<u8>,
}

/// The connection tracking table of the namespace in which it was opened.
pub(super) struct Conntrack(Socket);

impl Conntrack {
    pub(super) fn open() -> io::Result<Conntrack> {
        let socket = Socket::new(Domain::from(AF_NETLINK), Type::RAW, Some(Protocol::from(NETLINK_NETFILTER)))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        Ok(Conntrack(socket))
    }

    pub(super) fn udp_flows(&self) -> io::Result<Vec<Flow>> {
        let mut flows = Vec::new();
        self.request(GET, DUMP, &[0; 4], |entry| flows.extend(decode(entry)))?;
        Ok(flows)
    }

    /// Deletes a flow, unless it has expired.
    pub(super) fn delete(&self, flow: &Flow) -> io::Result<()> {
        match self.request(DELETE, ACKNOWLEDGE, &flow.key, |_| {}) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            deleted => deleted,
        }
    }

    fn request(&self, kind: u16, flags: u16, payload: &[u8], mut each: impl FnMut(&[u8])) -> io::Result<()> {
        let length = u32::try_from(HEADER_BYTES + payload.len()).map_err(io::Error::other)?.to_ne_bytes();
        let message: [&[u8]; 5] = [&length, &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], payload];
        (&self.0).write_all(&message.concat())?;
        let mut buffer = vec![0; 1 << 15];
        loop {
            let received = (&self.0).read(&mut buffer)?;
            let mut rest = &buffer[..received];
            while let Some(&[a, b, c, d, low, high]) = rest.first_chunk::<6>() {
                let length = u32::from_ne_bytes([a, b, c, d]) as usize;
                let payload = rest.get(HEADER_BYTES..length).ok_or(io::ErrorKind::InvalidData)?;
                if [ERROR, DONE].contains(&u16::from_ne_bytes([low, high])) {
                    let code = payload.first_chunk::<4>().map_or(0, |code| i32::from_ne_bytes(*code));
                    return if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(()) };
                }
                each(payload);
                rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }
}

/// The value of an attribute in a list.
fn find(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let [a, b, c, d] = *attributes.first_chunk::<4>()?;
        let length = usize::from(u16::from_ne_bytes([a, b]));
        let value = attributes.get(4..length)?;
        if u16::from_ne_bytes([c, d]) & !NESTED == kind {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

fn endpoint(tuple: &[u8], [v4, v6, port]: [u16; 3]) -> Option<SocketAddr> {
    let (addresses, protocol) = (find(tuple, ADDRESSES)?, find(tuple, PROTOCOL)?);
    let address = match find(addresses, v4) {
        Some(octets) => IpAddr::from(*octets.first_chunk::<4>()?),
        None => IpAddr::from(*find(addresses, v6)?.first_chunk::<16>()?),
    };
    let port = u16::from_be_bytes(*find(protocol, port)?.first_chunk::<2>()?);
    (find(protocol, NUMBER)? == [UDP]).then_some(SocketAddr::new(address, port))
}

fn decode(entry: &[u8]) -> Option<Flow> {
    let (fixed, attributes) = entry.split_first_chunk::<4>()?;
    let original = find(attributes, ORIGINAL)?;
    let (destination, responder) = (endpoint(original, DESTINATION)?, endpoint(find(attributes, REPLY)?, SOURCE)?);
    let length = u16::try_from(original.len() + 4).ok()?.to_ne_bytes();
    let key: [&[u8]; 4] = [&[fixed[0], 0, 0, 0], &length, &(ORIGINAL | NESTED).to_ne_bytes(), original];
    Some(Flow { destination, responder, key: key.concat() })
}
