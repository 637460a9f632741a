//! The HTTPS server of the public APIs: accepts connections, does the TLS handshake, and limits each client's
//! resources.
//!
//! A slow, silent, oversized or misbehaving client may cost no more than one bounded connection for a bounded time.
//! Headers have a size limit and a timeout, and idle connections are closed. Connections and concurrent requests per
//! connection are limited; at the limit, the longest idle connection is evicted. Bodies are limited by their readers
//! ([`crate::extract`]). After rejecting a request in mid-body, the server lingers and drains input, so that the
//! response arrives.
//!
//! A head of up to twice [`HEAD_BYTES_MAX`] is read and rejected in its family's dialect. Larger or non-HTTP input gets
//! a bare status, since its family is unknown.
//!
//! Deliberately absent: plain HTTP.

mod client_address;
mod connections;
mod idle;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures_util::future::{Either, select};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use world::World;
use world::permits::Permits;

use crate::request::HEAD_BYTES_MAX;
use connections::{ConnectionGuard, Connections, CountingService};
use idle::IdleTimeoutStream;

pub use client_address::{ClientAddress, ProxyHeader, TrustedProxies};

/// Resource limits, per client and in total.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum concurrent connections, resizable at run time. At the limit, the longest idle one is closed.
    pub connections: Permits,
    /// Maximum concurrent requests on one HTTP/2 connection.
    pub streams: u32,
    /// The TLS handshake timeout.
    pub handshake: Duration,
    /// The timeout for a request's head, which is also the keep-alive timeout between requests.
    pub head: Duration,
    /// The idle timeout: a connection that transfers no bytes for this long is closed, in any state.
    pub idle_timeout: Duration,
    /// How long input is drained from a client that was rejected while still sending.
    pub linger: Duration,
    /// The maximum bytes drained; see `linger`.
    pub linger_bytes: usize,
    /// The grace period for running requests at shutdown.
    pub shutdown_grace: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            connections: Permits::new(2048),
            streams: 128,
            handshake: Duration::from_secs(10),
            // Proxies keep idle connections for a minute; closing earlier could make one of their requests fail.
            head: Duration::from_secs(80),
            idle_timeout: Duration::from_secs(90),
            linger: Duration::from_secs(30),
            linger_bytes: 32 * 1024 * 1024,
            shutdown_grace: Duration::from_secs(10),
        }
    }
}

/// Serves `router` over TLS until `stop` completes, then lets running requests finish.
///
/// Sets the ALPN protocols of `tls`, so that clients can negotiate HTTP/2. Each request gets a [`ClientAddress`].
pub async fn serve(
    listener: TcpListener,
    mut tls: ServerConfig,
    router: Router,
    world: World,
    limits: Limits,
    proxies: TrustedProxies,
    stop: impl Future<Output = ()> + Send,
) {
    tls.alpn_protocols = vec![H2.to_vec(), b"http/1.1".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(tls));
    let connections = Connections::new(&world, &limits.connections);
    let (ending, end) = watch::channel(false);
    let shutdown_grace = limits.shutdown_grace;
    let server = ConnectionServer { acceptor, router, world: world.clone(), limits, proxies, end };
    let mut stop = std::pin::pin!(stop);
    for number in 0.. {
        let next = std::pin::pin!(accept(&listener, &connections, number, &world));
        match select(stop.as_mut(), next).await {
            Either::Left(((), _)) => break,
            Either::Right(((stream, peer, guard), _)) => {
                let server = server.clone();
                world.spawn("https connection", async move { server.serve(stream, peer, &guard).await });
            }
        }
    }
    drop(listener);
    // Sending fails only if there is no receiver to notify.
    let _nobody = ending.send(true);
    let _late = world.timeout(shutdown_grace, connections.empty()).await;
}

const H2: &[u8] = b"h2";

/// Accepts the next connection and acquires a slot for it.
async fn accept(
    listener: &TcpListener,
    connections: &Connections,
    number: u64,
    world: &World,
) -> (TcpStream, IpAddr, ConnectionGuard) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => return (stream, peer.ip(), connections.admit(number).await),
            Err(error) => {
                // An aborted pending connection, or exhausted file descriptors: both are transient.
                tracing::warn!(%error, "a connection could not be accepted");
                world.sleep(Duration::from_millis(20)).await;
            }
        }
    }
}

#[derive(Clone)]
struct ConnectionServer {
    acceptor: TlsAcceptor,
    router: Router,
    world: World,
    limits: Limits,
    proxies: TrustedProxies,
    end: watch::Receiver<bool>,
}

impl ConnectionServer {
    /// Serves one connection until it ends, the server shuts down, or it is evicted.
    async fn serve(self, stream: TcpStream, peer: IpAddr, guard: &ConnectionGuard) {
        let evicted = std::pin::pin!(guard.connection.evicted());
        let served = std::pin::pin!(self.serve_http(stream, peer, guard));
        let (Either::Left(_) | Either::Right(_)) = select(served, evicted).await;
    }

    async fn serve_http(&self, stream: TcpStream, peer: IpAddr, guard: &ConnectionGuard) {
        // Without TCP_NODELAY small responses wait for ACKs; a failure only makes them slower.
        let _slower = stream.set_nodelay(true);
        let handshake = self.acceptor.accept(stream);
        let Ok(Ok(stream)) = self.world.timeout(self.limits.handshake, handshake).await else { return };
        let h2 = stream.get_ref().1.alpn_protocol() == Some(H2);
        let bounded = IdleTimeoutStream::new(stream, &self.world, &self.limits, &guard.connection, &self.end);
        let builder = self.builder();
        // Fix the protocol from ALPN: auto-detection would wait for the first bytes without its own timeout.
        let builder = if h2 { builder.http2_only() } else { builder.http1_only() };
        let connection = builder.serve_connection_with_upgrades(
            TokioIo::new(bounded),
            CountingService::new(&self.router, &guard.connection, peer, &self.proxies),
        );
        let mut connection = std::pin::pin!(connection);
        let mut end = self.end.clone();
        let ending = std::pin::pin!(async {
            // The sender lives as long as the accept loop; if it is dropped, shut down too.
            let _gone = end.wait_for(|end| *end).await;
        });
        match select(connection.as_mut(), ending).await {
            Either::Left((_result, _)) => {}
            Either::Right(((), _)) => {
                connection.as_mut().graceful_shutdown();
                let _late = self.world.timeout(self.limits.shutdown_grace, connection).await;
            }
        }
    }

    fn builder(&self) -> auto::Builder<TokioExecutor> {
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder.http1().timer(TokioTimer::new()).header_read_timeout(self.limits.head).max_buf_size(2 * HEAD_BYTES_MAX);
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_header_list_size(u32::try_from(2 * HEAD_BYTES_MAX).unwrap_or(u32::MAX))
            .max_concurrent_streams(self.limits.streams)
            .max_pending_accept_reset_streams(32)
            .keep_alive_interval(Some(Duration::from_secs(30)))
            .keep_alive_timeout(Duration::from_secs(20));
        builder
    }
}
