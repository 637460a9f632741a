//! The HTTPS server of the public APIs: accepts connections, does the TLS handshake, and limits each client's
//! resources.
//!
//! A slow, silent, oversized or misbehaving client may cost no more than one bounded connection for a bounded time.
//! Headers have a size limit and a timeout, and idle connections are closed. Connections and concurrent requests per
//! connection are limited (`connections`). Bodies have a minimum rate in both directions (`bodies`), and their readers
//! limit their size ([`crate::extract`]). TLS handshakes and heavy requests run off the async workers (`cpu`). After
//! rejecting a request in mid-body, the server lingers and drains input, so that the response arrives.
//!
//! A head of up to twice [`HEAD_BYTES_MAX`] is read and rejected in its family's dialect. Larger or non-HTTP input gets
//! a bare status, since its family is unknown.
//!
//! Deliberately absent: plain HTTP.

mod bodies;
mod client_address;
mod connections;
mod cpu;
mod exchange;
mod handshake;
mod head_timer;
mod idle;
mod listeners;
mod owner;
mod pace;
mod service;
#[cfg(test)]
mod tests;
mod upgrade;

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::routing::future::RouteFuture;
use futures_util::future::{Either, select};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use rustls::ServerConfig;
use throttle::Report;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tower::Service;
use world::World;
use world::permits::Permits;

use crate::request::HEAD_BYTES_MAX;
use connections::{ConnectionGuard, Connections};
use cpu::CpuPool;
use exchange::Resources;
use handshake::Handshakes;
use head_timer::HeadTimer;
use idle::IdleTimeoutStream;
use owner::Owner;
use service::{ConnectionService, RouteFn};
use upgrade::RefusedUpgrade;

pub use client_address::{ClientAddress, ProxyHeader, TrustedProxies};
pub(crate) use exchange::{
    CROWDED_STREAMS_MAX, UNSENT_BYTES_MAX, has_stream_excess, has_unsent_excess, offload_if_heavy, report_refusal,
    reserve_large_body,
};
pub use exchange::{identify, offload};
pub use listeners::{Listeners, VirtualListener, listen};

/// The interval at which a connection checks the rate of its responses.
const RATE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Resource limits, per client and in total.
#[derive(Clone)]
pub struct Limits {
    /// Maximum concurrent connections, resizable at run time. At the limit, the client with most loses one.
    pub connections: Permits,
    /// Maximum concurrent requests on one HTTP/2 connection.
    pub streams: u32,
    /// The time that a client may take for its part of the TLS handshake.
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
    /// Receives the refusals and evictions.
    pub report: Report,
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
            report: Report::default(),
        }
    }
}

/// Serves `router` over TLS until `stop` completes, then lets running requests finish.
///
/// Sets the ALPN protocols of `tls`, so that clients can negotiate HTTP/2. Each request gets a [`ClientAddress`].
pub async fn serve(
    listeners: Listeners,
    mut tls: ServerConfig,
    router: impl Service<Request, Future = RouteFuture<Infallible>> + Clone + Send + Sync + 'static,
    world: World,
    limits: Limits,
    proxies: TrustedProxies,
    stop: impl Future<Output = ()> + Send,
) {
    tls.alpn_protocols = vec![H2.to_vec(), b"http/1.1".to_vec()];
    let handshakes = Handshakes {
        world: world.clone(),
        acceptor: TlsAcceptor::from(Arc::new(tls)),
        pool: CpuPool::for_handshakes(&world, cpu::cores() / 2),
        timeout: limits.handshake,
        report: limits.report.clone(),
    };
    let connections = Connections::new(&world, &limits.connections, &limits.report);
    let resources = Resources::new(&world, &limits.report, &limits.connections, &connections);
    let (ending, end) = watch::channel(false);
    let shutdown_grace = limits.shutdown_grace;
    // A router is always ready.
    let router: RouteFn = Arc::new(move |request| router.clone().call(request));
    let server = ConnectionServer { handshakes, router, world: world.clone(), resources, limits, proxies, end };
    let mut stop = pin!(stop);
    for number in 0.. {
        let next = pin!(accept(&listeners, &connections, number, &world));
        match select(stop.as_mut(), next).await {
            Either::Left(((), _)) => break,
            Either::Right(((stream, peer, guard), _)) => {
                let server = server.clone();
                world.spawn("https connection", async move { server.serve(stream, peer, &guard).await });
            }
        }
    }
    drop(listeners);
    // Sending fails only if there is no receiver to notify.
    let _nobody = ending.send(true);
    let _late = world.timeout(shutdown_grace, connections.empty()).await;
}

const H2: &[u8] = b"h2";

/// Accepts the next connection and acquires a slot for it.
async fn accept(
    listeners: &Listeners,
    connections: &Arc<Connections>,
    number: u64,
    world: &World,
) -> (TcpStream, IpAddr, ConnectionGuard) {
    loop {
        match listeners.accept(number).await {
            Ok((stream, peer)) => {
                return (stream, peer.ip(), connections.admit(number, Owner::of_address(peer.ip())).await);
            }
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
    handshakes: Handshakes,
    router: RouteFn,
    world: World,
    resources: Arc<Resources>,
    limits: Limits,
    proxies: TrustedProxies,
    end: watch::Receiver<bool>,
}

impl ConnectionServer {
    /// Serves one connection until it ends, the server shuts down, it is evicted, or its client reads too slowly.
    async fn serve(self, stream: TcpStream, peer: IpAddr, guard: &ConnectionGuard) {
        let (aborted, slow_reader) = (pin!(guard.connection.aborted.notified()), pin!(self.slow_reader(guard)));
        let served = pin!(self.serve_http(stream, peer, guard));
        let (Either::Left(_) | Either::Right(_)) = select(served, select(aborted, slow_reader)).await;
    }

    /// Returns when a response has fallen below the minimum rate.
    async fn slow_reader(&self, guard: &ConnectionGuard) {
        while !guard.connection.has_slow_reader(self.world.now()) {
            self.world.sleep(RATE_CHECK_INTERVAL).await;
        }
        self.limits.report.refused(self.world.now(), bodies::RATE_LIMIT, guard.connection.account().owner.subject());
    }

    async fn serve_http(&self, stream: TcpStream, peer: IpAddr, guard: &ConnectionGuard) {
        let mut evicted = pin!(guard.connection.evicted.notified());
        let owner = Owner::of_address(peer);
        let handshake = Box::pin(self.handshakes.accept(stream, &owner));
        let Either::Left((Some(stream), _)) = select(handshake, evicted.as_mut()).await else { return };
        let h2 = stream.get_ref().1.alpn_protocol() == Some(H2);
        let bounded = IdleTimeoutStream::new(stream, &self.world, &self.limits, &guard.connection, &self.end);
        let builder = self.builder();
        // Fix the protocol from ALPN: auto-detection would wait for the first bytes without its own timeout.
        let builder = if h2 { builder.http2_only() } else { builder.http1_only() };
        let refused_upgrade = RefusedUpgrade::default();
        let service = ConnectionService {
            router: Arc::clone(&self.router),
            resources: Arc::clone(&self.resources),
            connection: Arc::clone(&guard.connection),
            peer,
            proxies: self.proxies.clone(),
            refused_upgrade: refused_upgrade.clone(),
        };
        let mut connection = pin!(builder.serve_connection_with_upgrades(TokioIo::new(bounded), service));
        let mut end = self.end.clone();
        let ending = pin!(async {
            // The sender lives as long as the accept loop; if it is dropped, shut down too.
            let _gone = end.wait_for(|end| *end).await;
        });
        match select(connection.as_mut(), select(ending, evicted)).await {
            Either::Left((Ok(()), interrupted)) => {
                let close = pin!(refused_upgrade.close());
                let _late = self.world.timeout(self.limits.linger, select(close, interrupted)).await;
            }
            Either::Left((Err(_broken), _)) => {}
            Either::Right((Either::Right(_evicted), _)) => {
                if guard.begin_draining() {
                    connection.as_mut().graceful_shutdown();
                    let _result = connection.await;
                }
            }
            Either::Right((Either::Left(_ending), _)) => {
                connection.as_mut().graceful_shutdown();
                let _late = self.world.timeout(self.limits.shutdown_grace, connection).await;
            }
        }
    }

    fn builder(&self) -> auto::Builder<TokioExecutor> {
        let mut builder = auto::Builder::new(TokioExecutor::new());
        let head = self.limits.head;
        builder.http1().timer(HeadTimer::new(head)).header_read_timeout(head).max_buf_size(2 * HEAD_BYTES_MAX);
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
