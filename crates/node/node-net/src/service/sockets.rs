//! The sockets of one network's services.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6, TcpListener};
use std::os::fd::AsFd;
use std::path::Path;

use socket2::{Domain, Protocol, Socket, Type};

use crate::names::{BRIDGE, METADATA, METADATA_V6};
use crate::sys;

const ALL_ROUTERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 2);
const ALL_DHCP_SERVERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 1, 2);

/// Opened inside a network's namespace. All are non-blocking.
pub(crate) struct Sockets {
    pub(super) dhcp: Socket,
    pub(super) frames: File,
    pub(super) http: TcpListener,
    pub(super) dns_udp: Socket,
    pub(super) dns_tcp: TcpListener,
    /// `None` if the kernel has no IPv6.
    pub(super) v6: Option<SocketsV6>,
}

/// The IPv6-only sockets.
pub(super) struct SocketsV6 {
    pub(super) solicitations: Socket,
    pub(super) dhcp: Socket,
    pub(super) http: TcpListener,
}

impl Sockets {
    /// Opens them in the namespace at `path`, where the bridge is up and has the metadata addresses.
    pub(crate) fn open(path: &Path) -> io::Result<Sockets> {
        let ipv6 = sys::has_ipv6();
        sys::in_namespace(path, || {
            Ok(Sockets {
                dhcp: dhcp_socket()?,
                frames: File::from(sys::frame_socket(BRIDGE, false)?),
                http: listener((METADATA, 80).into())?,
                dns_udp: datagrams(53)?,
                dns_tcp: listener((METADATA, 53).into())?,
                v6: ipv6.then(SocketsV6::open).transpose()?,
            })
        })
    }
}

impl SocketsV6 {
    fn open() -> io::Result<SocketsV6> {
        let solicitations = Socket::new(Domain::IPV6, Type::RAW.nonblocking(), Some(Protocol::ICMPV6))?;
        solicitations.bind_device(Some(BRIDGE.as_bytes()))?;
        let bridge = rustix::net::netdevice::name_to_index(&solicitations, BRIDGE)?;
        solicitations.join_multicast_v6(&ALL_ROUTERS, bridge)?;
        let dhcp = Socket::new(Domain::IPV6, Type::DGRAM.nonblocking(), Some(Protocol::UDP))?;
        dhcp.set_only_v6(true)?;
        dhcp.bind_device(Some(BRIDGE.as_bytes()))?;
        dhcp.join_multicast_v6(&ALL_DHCP_SERVERS, bridge)?;
        sys::receive_targets(dhcp.as_fd(), true)?;
        dhcp.bind(&SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, 547, 0, 0).into())?;
        let http = listener(SocketAddrV6::new(METADATA_V6, 80, 0, bridge).into())?;
        Ok(SocketsV6 { solicitations, dhcp, http })
    }
}

fn listener(at: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(at)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Replies have no UDP checksum. With checksum offload and vhost-net, a guest would see an incomplete one, and DHCP clients
/// that read raw packets would discard the reply.
fn dhcp_socket() -> io::Result<Socket> {
    let socket = datagrams(67)?;
    sys::enable_option(socket.as_fd(), libc::SOL_SOCKET, libc::SO_NO_CHECK)?;
    Ok(socket)
}

/// A UDP socket for any destination address: the rules rewrite it to one that identifies the source port.
fn datagrams(port: u16) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM.nonblocking(), Some(Protocol::UDP))?;
    socket.set_broadcast(true)?;
    socket.bind_device(Some(BRIDGE.as_bytes()))?;
    sys::receive_targets(socket.as_fd(), false)?;
    socket.bind(&SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, port).into())?;
    Ok(socket)
}
