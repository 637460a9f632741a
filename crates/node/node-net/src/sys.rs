//! The few calls without a safe wrapper: taps, raw frames, datagram destination addresses and raw socket readiness.
//! Also the threads that block or enter a network namespace.
#![expect(unsafe_code, reason = "TUNSETIFF, packet sockets, control messages and AsyncFd have no safe form")]

use std::fs::{File, OpenOptions};
use std::io;
use std::mem::{size_of, zeroed};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::path::Path;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use socket2::{SockAddr, Socket};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::error::NetError;

/// Runs the blocking `action` on a dedicated thread.
pub(crate) async fn off_thread<T: Send + 'static>(
    name: &str,
    action: impl FnOnce() -> Result<T, NetError> + Send + 'static,
) -> Result<T, NetError> {
    let (done, result) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread.spawn(move || drop(done.send(action()))).map_err(NetError::io("start a thread"))?;
    result.await.map_err(|_| NetError::io(name)(io::Error::other("its thread panicked")))?
}

/// Runs `f` inside the network namespace at `path`, on a dedicated thread. Sockets, taps and processes that `f` creates
/// stay in that namespace.
pub(crate) fn in_namespace<T: Send>(path: &Path, f: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let namespace = File::open(path)?;
    on_own_thread(move || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        drop(namespace);
        f()
    })
}

/// Like `in_namespace`, but without open descriptors, for spawning a program: the child would otherwise copy and close
/// each one, and a node with many networks has thousands. `None`: this thread's namespace.
pub(crate) fn without_descriptors<T: Send>(
    namespace: Option<&Path>,
    f: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    let start = || {
        let (first, last): (libc::c_uint, _) = (3, libc::c_uint::MAX);
        // SAFETY: this thread gets its own descriptor table, so no other thread loses any, and it owns none yet. A
        // kernel without this call changes nothing, which is only slower.
        unsafe { libc::syscall(libc::SYS_close_range, first, last, libc::CLOSE_RANGE_UNSHARE) };
        f()
    };
    match namespace {
        Some(path) => in_namespace(path, start),
        None => on_own_thread(start),
    }
}

fn on_own_thread<T: Send>(f: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("node-net-ns".into()).spawn_scoped(scope, f)?;
        match thread.join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}

fn interface_request(name: &str) -> io::Result<libc::ifreq> {
    // SAFETY: `ifreq` is plain data for which all zeroes is a valid value.
    let mut request: libc::ifreq = unsafe { zeroed() };
    if name.len() >= request.ifr_name.len() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{name:?} is too long for a device name")));
    }
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = from.cast_signed();
    }
    Ok(request)
}

/// Opens the persistent tap `name` in this thread's namespace, creating it if needed. Fails with `ResourceBusy` if
/// it has one queue and another descriptor for it is open, and with `InvalidInput` if it exists in the other mode. Each
/// call adds a queue to a multi-queue tap.
pub(crate) fn open_tap(name: &str, is_multi_queue: bool) -> io::Result<OwnedFd> {
    let tap = OpenOptions::new().read(true).write(true).open("/dev/net/tun")?;
    let mut request = interface_request(name)?;
    let mode = if is_multi_queue { libc::IFF_MULTI_QUEUE } else { 0 };
    let flags = libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR | mode;
    request.ifr_ifru.ifru_flags = i16::try_from(flags).map_err(io::Error::other)?;
    // SAFETY: TUNSETIFF reads and writes one `ifreq`, which lives until the call returns; the descriptor is open.
    if unsafe { libc::ioctl(tap.as_raw_fd(), libc::TUNSETIFF, &raw mut request) } < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: TUNSETPERSIST takes its argument by value; the descriptor is open.
    if unsafe { libc::ioctl(tap.as_raw_fd(), libc::TUNSETPERSIST, 1) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(tap.into())
}

/// A socket that sends raw Ethernet frames on the device `name` of this thread's namespace. It also receives them if
/// `receive` is set.
pub(crate) fn frame_socket(name: &str, receive: bool) -> io::Result<OwnedFd> {
    let protocol = if receive { u16::try_from(libc::ETH_P_ALL).map_err(io::Error::other)?.to_be() } else { 0 };
    let kind = libc::SOCK_RAW | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
    // SAFETY: `socket` takes no pointers.
    let fd = unsafe { libc::socket(libc::AF_PACKET, kind, i32::from(protocol)) };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call above created the descriptor and nothing else owns it.
    let socket = unsafe { OwnedFd::from_raw_fd(fd) };
    // SAFETY: `sockaddr_ll` is plain data for which all zeroes is a valid value.
    let mut address: libc::sockaddr_ll = unsafe { zeroed() };
    address.sll_family = u16::try_from(libc::AF_PACKET).map_err(io::Error::other)?;
    address.sll_protocol = protocol;
    let index = rustix::net::netdevice::name_to_index(&socket, name)?;
    address.sll_ifindex = index.cast_signed();
    let length = libc::socklen_t::try_from(size_of::<libc::sockaddr_ll>()).map_err(io::Error::other)?;
    // SAFETY: the pointer and the length describe `address`, which lives until the call returns.
    if unsafe { libc::bind(socket.as_raw_fd(), (&raw const address).cast(), length) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(socket)
}

/// Makes the kernel report the destination address of each datagram that `socket` receives.
pub(crate) fn receive_targets(socket: BorrowedFd<'_>, ipv6: bool) -> io::Result<()> {
    let (level, option) =
        if ipv6 { (libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO) } else { (libc::IPPROTO_IP, libc::IP_PKTINFO) };
    enable_option(socket, level, option)
}

/// Sets a boolean socket option.
pub(crate) fn enable_option(socket: BorrowedFd<'_>, level: i32, option: i32) -> io::Result<()> {
    let on: libc::c_int = 1;
    let length = libc::socklen_t::try_from(size_of::<libc::c_int>()).map_err(io::Error::other)?;
    // SAFETY: the pointer and the length describe `on`, which lives until the call returns.
    let result = unsafe { libc::setsockopt(socket.as_raw_fd(), level, option, (&raw const on).cast(), length) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// The length and addresses of a received datagram.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Datagram {
    pub(crate) length: usize,
    pub(crate) from: SocketAddr,
    /// The destination address in its header.
    pub(crate) to: IpAddr,
}

/// Receives one datagram.
pub(crate) fn receive(socket: BorrowedFd<'_>, buffer: &mut [u8]) -> io::Result<Datagram> {
    let mut part = libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() };
    // u64 elements give the control message headers their required alignment.
    let mut control = [0u64; 8];
    // SAFETY: `msghdr` is plain data for which all zeroes is a valid value.
    let mut message: libc::msghdr = unsafe { zeroed() };
    message.msg_iov = &raw mut part;
    message.msg_iovlen = 1;
    message.msg_control = control.as_mut_ptr().cast();
    message.msg_controllen = size_of_val(&control);
    // SAFETY: the kernel writes the sender's address and its length to the buffers provided.
    let received = unsafe {
        SockAddr::try_init(|from, length| {
            message.msg_name = from.cast();
            message.msg_namelen = *length;
            let received = libc::recvmsg(socket.as_raw_fd(), &raw mut message, 0);
            *length = message.msg_namelen;
            usize::try_from(received).map_err(|_| io::Error::last_os_error())
        })
    };
    let (length, from) = received?;
    let from = from.as_socket().ok_or_else(|| io::Error::other("a datagram came without a sender"))?;
    // SAFETY: the kernel has filled in the message, whose control buffer is still alive.
    Ok(Datagram { length, from, to: unsafe { target(&message) } })
}

/// The destination address of a received message, from its control messages.
///
/// # Safety
/// `message` was filled in by the kernel, and its control buffer is alive.
unsafe fn target(message: &libc::msghdr) -> IpAddr {
    // SAFETY: guaranteed by the caller.
    let mut header = unsafe { libc::CMSG_FIRSTHDR(message) };
    while !header.is_null() {
        // SAFETY: the header is not null, so it points at a whole header within the control buffer.
        let (kind, data) = unsafe { (((*header).cmsg_level, (*header).cmsg_type), libc::CMSG_DATA(header)) };
        match kind {
            (libc::IPPROTO_IP, libc::IP_PKTINFO) => {
                // SAFETY: the kernel puts an `in_pktinfo` into a message of this kind; it may be unaligned.
                let info = unsafe { data.cast::<libc::in_pktinfo>().read_unaligned() };
                return Ipv4Addr::from(u32::from_be(info.ipi_addr.s_addr)).into();
            }
            (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO) => {
                // SAFETY: as above, with an `in6_pktinfo`.
                let info = unsafe { data.cast::<libc::in6_pktinfo>().read_unaligned() };
                return Ipv6Addr::from(info.ipi6_addr.s6_addr).into();
            }
            _ => {}
        }
        // SAFETY: both point into the control buffer, which is still alive.
        header = unsafe { libc::CMSG_NXTHDR(message, header) };
    }
    Ipv4Addr::UNSPECIFIED.into()
}

/// Whether the kernel supports IPv6. With `ipv6.disable=1` it does not, and networks get only their IPv4 part.
pub(crate) fn has_ipv6() -> bool {
    #[cfg(test)]
    if crate::tests::WITHOUT_IPV6.get() {
        return false;
    }
    Path::new("/proc/sys/net/ipv6").exists()
}

/// Registers `socket` with this thread's runtime for read readiness.
pub(crate) fn watch(socket: Socket) -> io::Result<AsyncFd<Socket>> {
    // SAFETY: a `Socket` owns its descriptor, never changes it, and closes it only when it is dropped.
    Ok(unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) }?)
}
