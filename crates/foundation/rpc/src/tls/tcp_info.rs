//! Asks the kernel when it last received a segment from the peer of a TCP connection, and how much the peer has received.
#![expect(unsafe_code, reason = "TCP_INFO has no safe form")]

use std::io;
use std::mem::{size_of, zeroed};
use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpStream;

use crate::link::Link;

/// Gives access to the descriptor of a socket for as long as the socket is open. A duplicate would keep the connection from
/// being closed, and the number alone may belong to another file as soon as the socket is closed.
pub(crate) struct SocketHandle(Arc<Mutex<Option<RawFd>>>);

impl SocketHandle {
    /// A handle to `socket`. Call [`SocketHandle::close`] before closing the socket.
    pub(crate) fn new(socket: &TcpStream) -> SocketHandle {
        SocketHandle(Arc::new(Mutex::new(Some(socket.as_raw_fd()))))
    }

    /// Revokes the access. Waits for a concurrent reader, for at most one system call.
    pub(crate) fn close(&self) {
        *self.0.lock() = None;
    }

    /// The link for calls on this connection.
    pub(crate) fn link(&self) -> Link {
        let open = Arc::clone(&self.0);
        Link::new(move || {
            let open = open.lock();
            heard(*open.as_ref()?).ok()
        })
    }
}

/// How long ago the peer's kernel acknowledged or sent anything on `socket`.
fn heard(socket: RawFd) -> io::Result<Duration> {
    let info = read_info(socket)?;
    Ok(Duration::from_millis(info.tcpi_last_ack_recv.min(info.tcpi_last_data_recv).into()))
}

/// The number of bytes that the peer's kernel has acknowledged.
pub(crate) fn acknowledged_bytes(socket: &TcpStream) -> io::Result<u64> {
    Ok(read_info(socket.as_raw_fd())?.tcpi_bytes_acked)
}

fn read_info(socket: RawFd) -> io::Result<libc::tcp_info> {
    // SAFETY: `tcp_info` is plain data for which all zeroes is a valid value.
    let mut info: libc::tcp_info = unsafe { zeroed() };
    let mut size = libc::socklen_t::try_from(size_of::<libc::tcp_info>()).map_err(io::Error::other)?;
    let into = (&raw mut info).cast::<libc::c_void>();
    // SAFETY: the kernel writes no more than `size` bytes to `into`, which points to as many and outlives the call. The
    // descriptor is open: callers borrow the socket, or hold the lock under which it is cleared before it is closed.
    if unsafe { libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, into, &raw mut size) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(info)
}
