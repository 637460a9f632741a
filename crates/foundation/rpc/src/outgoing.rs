//! TCP connections to servers outside the cell, which fail when their peer falls silent.
//!
//! A peer is silent if a read or a write waits, and no byte is transferred in either direction. So a slow transfer continues,
//! and a caller that pauses is not affected. TCP keepalives would not suffice: the kernel of a stopped process answers them.
//!
//! A client must await a reply after it has written, because writes succeed until the buffers are full. A client that reads
//! an idle connection needs pings.

use std::error::Error;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tower_service::Service;
use world::{BoxFuture, Mono, World};

use crate::tls::tcp_info::acknowledged_bytes;

/// How long a peer may be silent. It leaves a margin to the 30 seconds that the manual promises.
pub const SILENCE_MAX: Duration = Duration::from_secs(25);
/// How often a waiting connection is checked for progress.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

fn silence_error(silence: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("the peer was silent for {} s", silence.as_secs()))
}

/// Applies [`SILENCE_MAX`] to a step without partial progress, such as resolving a name or sending a datagram.
pub async fn limit_silence<T>(world: &World, step: impl Future<Output = io::Result<T>> + Send) -> io::Result<T> {
    world.timeout(SILENCE_MAX, step).await.unwrap_or_else(|_| Err(silence_error(SILENCE_MAX)))
}

/// Connects to `address` (`HOST:PORT`).
pub async fn connect(world: &World, address: &str) -> io::Result<OutgoingStream> {
    let uri = format!("tcp://{address}").parse::<Uri>().ok().filter(|uri| uri.port().is_some());
    let invalid = || io::Error::new(io::ErrorKind::InvalidInput, "the address must have the form HOST:PORT");
    Ok(Connector::new(world).call(uri.ok_or_else(invalid)?).await?.into_inner())
}

/// Opens the connections of an HTTP client.
#[derive(Clone)]
pub struct Connector {
    world: World,
    tcp: HttpConnector,
}

impl Connector {
    /// A connector for any scheme. It does not add TLS.
    pub fn new(world: &World) -> Connector {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        // This time is divided among a name's addresses, so that a silent one does not hide the others.
        tcp.set_connect_timeout(Some(SILENCE_MAX));
        Connector { world: world.clone(), tcp }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<OutgoingStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let world = self.world.clone();
        let connecting = self.tcp.call(uri);
        Box::pin(async move {
            let socket =
                limit_silence(&world, async { connecting.await.map_err(|error| connect_error(&error)) }).await?;
            Ok(TokioIo::new(OutgoingStream::new(&world, socket.into_inner())))
        })
    }
}

/// hyper's own text names only the step, and its source the cause.
fn connect_error(error: &(dyn Error + 'static)) -> io::Error {
    match error.source().and_then(|source| source.downcast_ref::<io::Error>()) {
        Some(cause) if cause.kind() == io::ErrorKind::TimedOut => silence_error(SILENCE_MAX),
        Some(cause) => io::Error::new(cause.kind(), cause.to_string()),
        None => io::Error::other(error.to_string()),
    }
}

/// A connection whose reads and writes fail with [`io::ErrorKind::TimedOut`] if its peer is silent. One task must do both.
pub struct OutgoingStream {
    socket: TcpStream,
    world: World,
    silence_max: Duration,
    /// The time that was spent waiting since the last progress.
    silence: Duration,
    /// The time of the last check or progress.
    checked: Mono,
    /// The bytes that the peer had acknowledged at the last check.
    acknowledged: u64,
    next_check: BoxFuture<'static, ()>,
}

impl OutgoingStream {
    /// Wraps a connected socket.
    pub fn new(world: &World, socket: TcpStream) -> OutgoingStream {
        OutgoingStream {
            socket,
            world: world.clone(),
            silence_max: SILENCE_MAX,
            silence: Duration::ZERO,
            checked: world.now(),
            acknowledged: 0,
            next_check: world.sleep(CHECK_INTERVAL),
        }
    }

    /// The same with a shorter limit, for a client that can fail over.
    #[must_use]
    pub fn with_silence_max(self, silence_max: Duration) -> OutgoingStream {
        OutgoingStream { silence_max, ..self }
    }

    /// The socket.
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Returns the outcome of a read or a write, or an error if it has been pending for too long.
    fn check_progress<T>(&mut self, cx: &mut Context<'_>, outcome: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if outcome.is_ready() {
            // The timer keeps running: the other direction may be pending, and depends on it to be polled again.
            self.silence = Duration::ZERO;
            self.checked = self.world.now();
            return outcome;
        }
        while self.silence < self.silence_max {
            ready!(self.next_check.as_mut().poll(cx));
            self.next_check = self.world.sleep(CHECK_INTERVAL);
            let now = self.world.now();
            // A much longer interval is a pause of the caller or a stall of this process, and says nothing about the peer.
            let waited = now.since(self.checked).min(2 * CHECK_INTERVAL);
            self.checked = now;
            // On a slow link, the kernel sends its buffer long after the last write.
            let acknowledged = acknowledged_bytes(&self.socket)?;
            self.silence = if acknowledged == self.acknowledged { self.silence + waited } else { Duration::ZERO };
            self.acknowledged = acknowledged;
        }
        Poll::Ready(Err(silence_error(self.silence_max)))
    }
}

impl AsyncRead for OutgoingStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.socket).poll_read(cx, buf);
        self.check_progress(cx, outcome)
    }
}

impl AsyncWrite for OutgoingStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.socket).poll_write(cx, buf);
        self.check_progress(cx, outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.socket).poll_write_vectored(cx, bufs);
        self.check_progress(cx, outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

impl Connection for OutgoingStream {
    fn connected(&self) -> Connected {
        self.socket.connected()
    }
}

#[cfg(test)]
mod tests;
