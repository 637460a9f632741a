//! Accepts connections from the cell's processes.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use hyper_util::rt::{TokioExecutor, TokioIo};
use pki::{Identity, KeyHash};
use rustls::ServerConfig;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::body::Body;
use tower_service::Service;
use world::{Wall, World};

use super::handshakes::{Handshakes, SLOTS};
use super::keepalive::SlottedTimer;
use super::rejoin::RejoinEndpoint;
use super::socket::AcceptedSocket;
use super::trust::{Direction, VerifiedPeer};
use super::{Credentials, EXPIRY_GRACE, STREAMS_MAX, TlsError, clock, polled_when_woken};
use crate::authz;
use crate::body::end_with;
use crate::error::elsewhere;
use crate::link::Link;
use crate::origins::Caller;
use crate::server::Server;
use crate::shutdown::Stage;

/// The handshake timeout, so that a slow peer cannot hold a slot for longer.
const HANDSHAKE_WAIT_MAX: Duration = Duration::from_secs(5);
/// How often a quiet connection is probed, and how long the answer may take.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(10);
const KEEPALIVE_WAIT: Duration = Duration::from_secs(5);
/// After the peer's CA was replaced: the time for the peer to learn that the connection is closing, so that it opens
/// its endless streams again on another one.
const STREAMS_GRACE: Duration = Duration::from_millis(250);
/// How long its other calls may continue, such as an image download or a live migration.
const DRAIN_WAIT_MAX: Duration = Duration::from_secs(900);
/// The connections that wait in the kernel: about a second of handshakes. Beyond it, the kernel drops connection requests,
/// which are retransmitted only after seconds.
const BACKLOG: u32 = 1024;
/// How long to wait after a failed accept.
pub(super) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A listener could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The address cannot be used.
    #[error("cannot listen on {address}: {reason}")]
    Address {
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        reason: std::io::Error,
    },
    /// Keys or certificates cannot be used.
    #[error("cannot set up TLS")]
    Tls(#[from] TlsError),
}

/// A bound address that is not served yet: connections wait in the kernel.
pub struct Listener {
    socket: TcpListener,
    address: SocketAddr,
    rejoin: Option<RejoinEndpoint>,
}

/// The TLS configurations of a listener.
struct Acceptor {
    config: Arc<ServerConfig>,
    rejoin: Option<RejoinEndpoint>,
}

impl Listener {
    /// Binds `address`; port 0 is replaced by a free one.
    pub async fn bind(address: SocketAddr) -> Result<Listener, ListenError> {
        let failed = |reason| ListenError::Address { address, reason };
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.map_err(failed)?;
        socket.set_reuseaddr(true).and_then(|()| socket.bind(address)).map_err(failed)?;
        let socket = socket.listen(BACKLOG).map_err(failed)?;
        let address = socket.local_addr().map_err(failed)?;
        Ok(Listener { socket, address, rejoin: None })
    }

    /// Makes [`Listener::serve`] serve `rejoin` too.
    #[must_use]
    pub fn with_rejoin(self, rejoin: Option<RejoinEndpoint>) -> Listener {
        Listener { rejoin, ..self }
    }

    /// The address that was bound.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub(super) fn socket(&self) -> &TcpListener {
        &self.socket
    }

    /// Serves `server` until the process exits, or has shut down and is drained.
    pub fn serve(self, world: &World, server: Server, credentials: &Credentials) -> Result<(), ListenError> {
        let mut config = credentials.server_config()?;
        config.time_provider = clock::of(world);
        let acceptor = Arc::new(Acceptor { config: Arc::new(config), rejoin: self.rejoin });
        let socket = self.socket;
        let (accepting, credentials) = (world.clone(), credentials.clone());
        let accepted = async move { accept(&accepting, &socket, &acceptor, &server, &credentials).await };
        world.spawn("rpc accept", accepted);
        Ok(())
    }
}

async fn accept(
    world: &World,
    listener: &TcpListener,
    acceptor: &Arc<Acceptor>,
    server: &Server,
    credentials: &Credentials,
) {
    let handshakes = Handshakes::new(world, SLOTS);
    loop {
        let slot = handshakes.acquire().await;
        let closed = pin!(server.shutdown().clone().reached(Stage::Closed));
        let accepted = match select(pin!(listener.accept()), closed).await {
            Either::Left((accepted, _)) => accepted,
            Either::Right(((), _)) => return,
        };
        let connected = server.shutdown().connections().begin();
        let (socket, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // Mostly because there are no more file descriptors: open connections must end first.
                tracing::warn!(error = %error, "cannot accept a connection");
                world.sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let (acceptor, server, task) = (Arc::clone(acceptor), server.clone(), world.clone());
        let Credentials { revoked, trusted, .. } = credentials.clone();
        world.spawn("rpc connection", async move {
            // Boxed, so that an open connection does not retain its memory.
            let opening = task.timeout(HANDSHAKE_WAIT_MAX, Box::pin(open(&task, &acceptor, socket, from)));
            let opened = match select(pin!(opening), pin!(slot.evicted())).await {
                Either::Left((opened, _)) => opened.ok(),
                Either::Right(_) => None,
            };
            drop(slot);
            match opened {
                Some(Ok(Some(opened))) => {
                    let (key, link) = (opened.key, opened.link.clone());
                    let chain = opened.stream.get_ref().1.peer_certificates().unwrap_or_default();
                    let verified = trusted.register(chain, Direction::Incoming, task.wall());
                    let serving = pin!(serve(&task, server, opened, from, verified));
                    let removed = pin!(polled_when_woken(revoked.wait_until_revoked(key)));
                    if let Either::Right(((), _)) = select(serving, removed).await {
                        tracing::warn!(%from, %key, "a connection was ended: its peer was removed from the cell");
                        link.refuse();
                    }
                }
                Some(Ok(None)) => tracing::debug!(
                    %from,
                    "a probe or a call to the rejoin endpoint has ended"
                ),
                Some(Err(reason)) => tracing::info!(%from, %reason, "refused a connection"),
                None => tracing::info!(%from, "a peer did not finish its handshake in time"),
            }
            drop(connected);
        });
    }
}

/// A connection whose peer was verified.
struct VerifiedConnection {
    stream: TlsStream<AcceptedSocket>,
    peer: Identity,
    key: KeyHash,
    /// When the peer's certificate expires.
    end: Wall,
    link: Link,
}

/// `None`: the peer closed the connection before the handshake, as probes do that only check whether a host is up,
/// or it has called the rejoin endpoint.
async fn open(
    world: &World,
    acceptor: &Acceptor,
    socket: TcpStream,
    from: SocketAddr,
) -> Result<Option<VerifiedConnection>, String> {
    let socket = AcceptedSocket::new(world, socket).map_err(|error| error.to_string())?;
    let link = socket.link();
    let hello = match Box::pin(LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket)).await {
        Ok(hello) => hello,
        Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error.to_string()),
    };
    let rejoin = acceptor
        .rejoin
        .as_ref()
        .filter(|rejoin| hello.client_hello().server_name() == Some(rejoin.server_name.as_str()));
    let config = rejoin.map_or(&acceptor.config, |rejoin| &rejoin.config);
    let stream = match hello.into_stream(Arc::clone(config)).into_fallible().await {
        Ok(stream) => stream,
        Err((error, _)) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Ok(None),
        Err((error, mut socket)) => {
            // The peer can read the reason only if the connection is not reset.
            let _hung_up_or_not = socket.shutdown().await;
            return Err(error.to_string());
        }
    };
    if let Some(rejoin) = rejoin {
        // Within the slot and the time limit of the handshake, so this peer costs no more than any unverified one.
        return Box::pin(rejoin.serve(world, stream, from)).await.map(|()| None);
    }
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let certificate = certificate.ok_or("the peer presented no certificate")?;
    let identity = Identity::from_certificate(certificate).map_err(|error| error.to_string())?;
    let key = KeyHash::of_certificate(certificate).map_err(|error| error.to_string())?;
    let end = pki::end_of(certificate).map_err(|error| error.to_string())?;
    if clock::has_expired(world, identity.role, end) {
        // TLS counts in whole seconds, and believes the wall clock.
        return Err(format!("the certificate of {identity} has expired"));
    }
    Ok(Some(VerifiedConnection { stream, peer: identity, key, end, link }))
}

/// Serves until the connection ends, at the latest when the peer's certificate expires: a peer with a newer one connects again.
async fn serve(
    world: &World,
    server: Server,
    opened: VerifiedConnection,
    from: SocketAddr,
    verified: Arc<VerifiedPeer>,
) {
    let VerifiedConnection { stream, peer, end, link, .. } = opened;
    // A draining process refuses each call with that reason: if it only closed the connection, it would appear dead.
    let stage = if server.shutdown().is_draining() { Stage::Closed } else { Stage::Draining };
    let shutdown = pin!(server.shutdown().clone().reached(stage));
    let (own, streaming) = (world.clone(), Arc::clone(&verified));
    let caller = Arc::new(Caller { identity: Some(peer), address: Some(from.ip()), is_in_process: false });
    let service = hyper::service::service_fn(move |mut request: http::Request<hyper::body::Incoming>| {
        request.extensions_mut().insert(Arc::clone(&caller));
        request.extensions_mut().insert(link.clone());
        let endless = authz::is_endless(request.uri().path()).then(|| (own.clone(), Arc::clone(&streaming)));
        // `call` boxes the large future: the task is moved several times before it runs.
        let response = Service::call(&mut server.clone(), request.map(Body::new));
        async move {
            let response = response.await?;
            let Some((world, peer)) = endless else { return Ok::<_, std::convert::Infallible>(response) };
            let end = Box::pin(async move {
                peer.distrusted().await;
                world.sleep(STREAMS_GRACE).await;
                elsewhere("leaving", "the CA of the caller's certificate was replaced")
            });
            Ok(response.map(|body| end_with(body, end)))
        }
    });
    let mut http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    http.timer(SlottedTimer::new(world))
        .auto_date_header(false)
        .keep_alive_interval(Some(KEEPALIVE_EVERY))
        .keep_alive_timeout(KEEPALIVE_WAIT)
        .max_concurrent_streams(u32::try_from(STREAMS_MAX).ok());
    let mut connection = pin!(http.serve_connection(TokioIo::new(stream), service));
    let mut ended = pin!(clock::wait_for_expiry(world, end));
    // How a connection ends does not matter here: every call on it has had its own outcome.
    let distrusted = pin!(Arc::clone(&verified).distrusted());
    let has_expired = {
        let interrupted = pin!(polled_when_woken(select(ended.as_mut(), select(shutdown, distrusted))));
        match select(connection.as_mut(), interrupted).await {
            Either::Left(_) => return,
            Either::Right((cause, _)) => matches!(cause, Either::Left(_)),
        }
    };
    connection.as_mut().graceful_shutdown();
    if !has_expired {
        let overdue = pin!(async {
            Arc::clone(&verified).distrusted().await;
            world.sleep(DRAIN_WAIT_MAX).await;
        });
        if let Either::Left(_) = select(connection.as_mut(), select(ended, overdue)).await {
            return;
        }
    }
    let _ended_or_cut = world.timeout(EXPIRY_GRACE, connection).await;
}

#[cfg(test)]
mod tests;
