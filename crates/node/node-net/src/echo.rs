//! Probes with ICMP echo whether packets of a given size reach another host.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

/// The number of attempts; a single packet may be lost anywhere.
pub(crate) const TRIES: u16 = 3;
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(700);
/// The maximum number of unrelated packets before the reply, each of which restarts the wait: this host may be running
/// other pings.
const UNRELATED_PACKETS_MAX: usize = 100;
/// The header of an echo request: type, code, checksum, id and sequence number.
pub(crate) const HEADER: usize = 8;

/// The ICMP types of an echo request and reply.
fn types(address: IpAddr) -> (u8, u8) {
    if address.is_ipv4() { (8, 0) } else { (128, 129) }
}

/// Whether `address` answers a packet of `bytes`, including its IP header. `id` distinguishes these requests from
/// others of this host. Needs root, and blocks for seconds if there is no reply.
pub(crate) fn answers(address: IpAddr, bytes: u16, id: u16) -> io::Result<bool> {
    let socket = open(address)?;
    let size = usize::from(bytes).saturating_sub(ip_header_bytes(address)).max(HEADER);
    let is_reply = |message: &[u8]| message[0] == types(address).1 && message[4..6] == id.to_be_bytes();
    for number in 1..=TRIES {
        match socket.send_to(&echo_request(address, size, id, number), SocketAddr::new(address, 0)) {
            Ok(_) => {}
            // The kernel has learned a smaller path MTU, and fragments the next packet.
            Err(error) if error.raw_os_error() == Some(libc::EMSGSIZE) => continue,
            Err(error) => return Err(error),
        }
        if receive(&socket, address, is_reply)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The size of an IP header without options.
pub(crate) fn ip_header_bytes(address: IpAddr) -> usize {
    if address.is_ipv4() { 20 } else { 40 }
}

/// Opens a raw ICMP socket for the IP version of `address`. The result has that type only for its methods with plain buffers.
pub(crate) fn open(address: IpAddr) -> io::Result<UdpSocket> {
    let (domain, protocol) = match address {
        IpAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4),
        IpAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6),
    };
    let socket = Socket::new(domain, Type::RAW, Some(protocol))?;
    socket.set_read_timeout(Some(ANSWER_WAIT_MAX))?;
    Ok(socket.into())
}

fn echo_request(address: IpAddr, size: usize, id: u16, number: u16) -> Vec<u8> {
    let mut packet = vec![0; size];
    packet[0] = types(address).0;
    packet[4..6].copy_from_slice(&id.to_be_bytes());
    packet[6..8].copy_from_slice(&number.to_be_bytes());
    // For IPv6 the kernel computes the checksum, because it covers the addresses.
    if address.is_ipv4() {
        let checksum = checksum(&packet);
        packet[2..4].copy_from_slice(&checksum.to_be_bytes());
    }
    packet
}

/// The Internet checksum (RFC 1071).
pub(crate) fn checksum(packet: &[u8]) -> u16 {
    let words = packet.chunks(2).map(|word| u32::from(word[0]) << 8 | u32::from(*word.get(1).unwrap_or(&0)));
    let mut sum: u32 = words.sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).unwrap_or_default()
}

/// Waits for a wanted ICMP message from `address`, of at least [`HEADER`] bytes. All others arrive here too.
pub(crate) fn receive(socket: &UdpSocket, address: IpAddr, is_wanted: impl Fn(&[u8]) -> bool) -> io::Result<bool> {
    let mut buffer = [0; 128];
    for _ in 0..UNRELATED_PACKETS_MAX {
        let (length, from) = match socket.recv_from(&mut buffer) {
            Ok(received) => received,
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => break,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        // With IPv4 the IP header is included; its first nibble is the version, the second its length in words.
        let header = if address.is_ipv4() { usize::from(buffer[0] & 0xf) * 4 } else { 0 };
        let Some(message) = buffer[..length].get(header..).filter(|message| message.len() >= HEADER) else { continue };
        if from.ip() == address && is_wanted(message) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_host_answers_small_and_large_packets() {
        for address in [IpAddr::from([127, 0, 0, 1]), IpAddr::from([0u16, 0, 0, 0, 0, 0, 0, 1])] {
            for bytes in [60, 1500, 9000] {
                assert!(answers(address, bytes, 7).unwrap(), "{address} with {bytes} bytes");
            }
        }
    }
}
