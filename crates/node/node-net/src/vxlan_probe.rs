//! Probes whether VXLAN packets reach another host's socket, which its firewall may prevent while it answers ICMP.
//!
//! A probe is a packet of no network. The other host's [guard](crate::guard) answers it with an ICMP error, so its agent
//! need not run. An answer before the firewall and none behind it prove that the firewall is the cause.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use crate::echo;

/// The flags of a VXLAN header with a VNI.
const FLAGS: u8 = 0x08;
const UDP_HEADER: usize = 8;
const VXLAN_HEADER: usize = 8;

/// Where the other host answers. The value is sent in the header's last reserved byte.
#[derive(Clone, Copy)]
pub(crate) enum Stage {
    BeforeFirewall = 1,
    BehindFirewall = 2,
}

/// Whether the firewall of the host at `endpoint` drops VXLAN packets of `bytes`, including their IP header. A host of the
/// previous release answers no probe, and counts as open. Needs root, and may block for seconds.
pub(crate) fn is_filtered(endpoint: SocketAddr, bytes: u16) -> io::Result<bool> {
    let answers = |stage| answers(endpoint, bytes, stage);
    // The last probe excludes a host whose guard has only just appeared.
    Ok(!answers(Stage::BehindFirewall)? && answers(Stage::BeforeFirewall)? && !answers(Stage::BehindFirewall)?)
}

fn answers(endpoint: SocketAddr, bytes: u16, stage: Stage) -> io::Result<bool> {
    let address = endpoint.ip();
    let errors = echo::open(address)?;
    let any = if address.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { IpAddr::from(Ipv6Addr::UNSPECIFIED) };
    let socket = UdpSocket::bind((any, 0))?;
    let port = socket.local_addr()?.port().to_be_bytes();
    let ip_header = echo::ip_header_bytes(address);
    let mut packet = vec![0; usize::from(bytes).saturating_sub(ip_header + UDP_HEADER).max(VXLAN_HEADER)];
    packet[0] = FLAGS;
    packet[VXLAN_HEADER - 1] = stage as u8;
    // The type "destination unreachable" with the code "no route". It quotes the probe, whose source port identifies it.
    let no_route = if address.is_ipv4() { [3, 0] } else { [1, 0] };
    let quoted = echo::HEADER + ip_header;
    let is_answer = |message: &[u8]| message.starts_with(&no_route) && message.get(quoted..quoted + 2) == Some(&port);
    for _ in 0..echo::TRIES {
        socket.send_to(&packet, endpoint)?;
        if echo::receive(&errors, address, is_answer)? {
            return Ok(true);
        }
    }
    Ok(false)
}
