//! TCP socket settings: no delay, keepalives, and access to the time at which the peer was last heard.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use world::{BoxFuture, World};

use super::tcp_info::SocketHandle;
use crate::link::Link;

/// A quiet connection is probed by the kernel this often, which is the resolution of [`Link::tcp_info`].
const PROBE_EVERY: Duration = Duration::from_secs(1);
/// This many probes without an answer end an accepted connection. Code that uses [`Link::tcp_info`] has noticed the
/// silence long before.
const PROBES_MAX: u32 = 60;
/// A caller's connection ends when its host was silent for this long, with or without calls in progress.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Sets up an outgoing connection.
pub(crate) fn tune_outgoing(socket: &TcpStream) -> io::Result<()> {
    tune(socket)?;
    SockRef::from(socket).set_tcp_user_timeout(Some(SILENCE_MAX))
}

fn tune(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new().with_time(PROBE_EVERY).with_interval(PROBE_EVERY).with_retries(PROBES_MAX);
    SockRef::from(socket).set_tcp_keepalive(&keepalive)
}

/// How long a closed connection waits for the other end to close as well.
const LINGER_MAX: Duration = Duration::from_secs(2);
/// Data that arrives meanwhile is read in chunks of this size, and dropped.
const LINGER_BYTES: usize = 4096;

/// An incoming connection.
pub(crate) struct AcceptedSocket {
    socket: TcpStream,
    handle: SocketHandle,
    world: World,
    /// The linger timer, set once the connection is closed.
    linger: Option<BoxFuture<'static, ()>>,
}

impl AcceptedSocket {
    /// Sets `socket` up.
    pub(crate) fn new(world: &World, socket: TcpStream) -> io::Result<AcceptedSocket> {
        tune(&socket)?;
        let handle = SocketHandle::new(&socket);
        Ok(AcceptedSocket { socket, handle, world: world.clone(), linger: None })
    }

    /// The link for calls on this connection.
    pub(crate) fn link(&self) -> Link {
        self.handle.link()
    }
}

impl Drop for AcceptedSocket {
    fn drop(&mut self) {
        // The fields are dropped after this, which closes the socket.
        self.handle.close();
    }
}

impl AsyncRead for AcceptedSocket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, buf)
    }
}

impl AsyncWrite for AcceptedSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    /// Closes the connection, and waits for the other end to close. If data arrives for a socket that is already closed, the
    /// kernel resets the connection, and the other end may lose answers that it has not read.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.linger.is_none() {
            ready!(Pin::new(&mut self.socket).poll_shutdown(cx))?;
            self.linger = Some(self.world.sleep(LINGER_MAX));
        }
        loop {
            let mut bytes = [0; LINGER_BYTES];
            let mut late = ReadBuf::new(&mut bytes);
            match Pin::new(&mut self.socket).poll_read(cx, &mut late) {
                Poll::Ready(Ok(())) if !late.filled().is_empty() => {}
                Poll::Ready(Ok(()) | Err(_)) => return Poll::Ready(Ok(())),
                Poll::Pending => break,
            }
        }
        match &mut self.linger {
            Some(linger) => linger.as_mut().poll(cx).map(Ok),
            None => Poll::Ready(Ok(())),
        }
    }
}
