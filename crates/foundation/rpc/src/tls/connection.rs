//! One connection to one endpoint: opened on first use, and again after a failure.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{Either, select};
use h2::Reason;
use http::uri::{Authority, Scheme, Uri};
use http::{Request, Response};
use parking_lot::Mutex;
use pki::KeyHash;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore, watch};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::Status;
use tonic::body::Body;
use world::{BoxFuture, Wall, World};

use super::http2::{self, Client};
use super::socket::tune_outgoing;
use super::trust::{Direction, TrustedCas, VerifiedPeer};
use super::{EXPIRY_GRACE, STREAMS_MAX, clock, polled_when_woken};
use crate::body::{LookaheadBody, end_with, hold_until_end};
use crate::channel::Wire;
use crate::error::elsewhere;
use crate::revoked::RevokedKeys;
use crate::{admission, authz};

/// The time limit for connecting, including the handshake.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(3);
/// Calls in progress on one connection; somewhat fewer than the server accepts, because cancelled calls count for a
/// while.
const CALLS_MAX: usize = STREAMS_MAX - 24;
/// The part of those that only health checks and liveness may use, so that a busy process does not appear to hang.
const RESERVED_CALLS: usize = 16;
/// A call that finds its connection closing uses a new one. This many in a row indicate a bug in the peer.
const CONNECTIONS_MAX: usize = 3;

/// The address of an endpoint, and the identity that is expected there.
pub(super) struct Endpoint {
    pub(super) tls: TlsConnector,
    pub(super) server_name: ServerName<'static>,
    pub(super) authority: Authority,
    /// Revoked keys.
    pub(super) revoked: Arc<RevokedKeys>,
    pub(super) trusted: Arc<TrustedCas>,
}

/// A wire to one endpoint.
pub(super) struct Connection(Arc<Inner>);

struct Inner {
    world: World,
    endpoint: Endpoint,
    state: Mutex<State>,
}

enum State {
    Idle,
    /// All callers wait for the same connection attempt and share its result.
    Connecting(watch::Receiver<Option<Attempt>>),
    Connected(OpenConnection),
}

/// An established connection.
#[derive(Clone)]
struct OpenConnection {
    client: Client,
    /// Each call holds one slot until it ends. HTTP/2 would also queue excess calls, but if the connection closed
    /// meanwhile, it would be unknown whether they were sent.
    slots: Slots,
    peer: Arc<VerifiedPeer>,
}

/// The capacity of a connection for calls.
#[derive(Clone)]
struct Slots {
    shared: Arc<Semaphore>,
    reserved: Arc<Semaphore>,
}

impl Slots {
    fn new() -> Slots {
        let shared = Arc::new(Semaphore::new(CALLS_MAX - RESERVED_CALLS));
        Slots { shared, reserved: Arc::new(Semaphore::new(RESERVED_CALLS)) }
    }

    async fn acquire(&self, is_critical: bool) -> Result<OwnedSemaphorePermit, AcquireError> {
        let shared = pin!(Arc::clone(&self.shared).acquire_owned());
        if !is_critical {
            return shared.await;
        }
        let reserved = pin!(Arc::clone(&self.reserved).acquire_owned());
        select(shared, reserved).await.factor_first().0
    }

    /// Fails all waiting and future acquisitions.
    fn close(&self) {
        self.shared.close();
    }
}

impl OpenConnection {
    fn is_usable(&mut self) -> bool {
        !self.client.is_closed() && !self.peer.is_distrusted()
    }
}

/// A connection, or the reason why there is none.
type Attempt = Result<OpenConnection, Arc<str>>;

impl Connection {
    /// A wire to `endpoint`, not connected yet.
    pub(super) fn new(world: &World, endpoint: Endpoint) -> Connection {
        Connection(Arc::new(Inner { world: world.clone(), endpoint, state: Mutex::new(State::Idle) }))
    }

    /// Whether it is connected, or connecting.
    pub(super) fn is_active(&self) -> bool {
        match &mut *self.0.state.lock() {
            State::Idle => false,
            State::Connecting(_) => true,
            State::Connected(open) => open.is_usable(),
        }
    }
}

impl Wire for Connection {
    fn ready(&self) -> BoxFuture<'static, Result<(), Status>> {
        let inner = Arc::clone(&self.0);
        Box::pin(async move { inner.connection().await.map(drop) })
    }

    fn send(&self, mut request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        let inner = Arc::clone(&self.0);
        Box::pin(async move {
            inner.address(&mut request)?;
            let is_endless = authz::is_endless(request.uri().path());
            let is_critical = admission::is_critical(request.uri().path());
            let mut request = request.map(LookaheadBody::new);
            for _ in 0..CONNECTIONS_MAX {
                let OpenConnection { mut client, slots, peer } = inner.connection().await?;
                // The semaphore is closed as soon as the connection is found to be closed.
                let Ok(slot) = slots.acquire(is_critical).await else { continue };
                // Before the check, so that the connection has little time to close until the request is queued.
                request.body_mut().prefetch();
                if client.is_closed() {
                    slots.close();
                    continue;
                }
                let call = client.start(&inner.world, request).map_err(|error| elsewhere("unsent", chain(&error)))?;
                let response = call.response().await.map_err(|error| status_of(&error))?;
                let response = response.map(|body| hold_until_end(Body::new(body), slot));
                if !is_endless {
                    return Ok(response);
                }
                let end = Box::pin(async move {
                    peer.distrusted().await;
                    elsewhere("leaving", "the CA of the peer's certificate was replaced")
                });
                return Ok(response.map(|body| end_with(body, end)));
            }
            Err(elsewhere("unsent", format!("{} closes each connection at once", inner.endpoint.authority)))
        })
    }
}

impl Inner {
    /// HTTP/2 names the server in each request.
    fn address(&self, request: &mut Request<Body>) -> Result<(), Status> {
        let mut parts = std::mem::take(request.uri_mut()).into_parts();
        parts.scheme = Some(Scheme::HTTPS);
        parts.authority = Some(self.endpoint.authority.clone());
        let uri = Uri::from_parts(parts).map_err(|error| Status::internal(error.to_string()))?;
        *request.uri_mut() = uri;
        Ok(())
    }

    async fn connection(self: &Arc<Self>) -> Result<OpenConnection, Status> {
        let mut attempt = {
            let mut state = self.state.lock();
            if let State::Connected(open) = &mut *state
                && open.is_usable()
            {
                return Ok(open.clone());
            }
            if let State::Connecting(attempt) = &*state {
                attempt.clone()
            } else {
                let (result_tx, attempt) = watch::channel(None);
                *state = State::Connecting(attempt.clone());
                // In its own task, because the first caller may be cancelled before the connection is ready.
                self.world.spawn("rpc connect", Arc::clone(self).run_attempt(result_tx));
                attempt
            }
        };
        let ended = attempt.wait_for(Option::is_some).await.map(|ended| ended.clone());
        match ended.ok().flatten() {
            Some(Ok(open)) => Ok(open),
            Some(Err(why)) => Err(elsewhere("unsent", why)),
            None => Err(elsewhere("unsent", "this process is exiting")),
        }
    }

    async fn run_attempt(self: Arc<Self>, result_tx: watch::Sender<Option<Attempt>>) {
        let open = self.world.timeout(CONNECT_WAIT_MAX, Box::pin(self.connect())).await;
        let open = open.unwrap_or_else(|_| Err("no connection in time".into()));
        let open = open.map_err(|why| format!("cannot connect to {}: {why}", self.endpoint.authority).into());
        *self.state.lock() = open.clone().map_or(State::Idle, State::Connected);
        let _nobody_waits = result_tx.send(Some(open));
    }

    async fn connect(self: &Arc<Self>) -> Result<OpenConnection, String> {
        let text = |error: std::io::Error| clock::explain(error.to_string());
        let socket = TcpStream::connect(self.endpoint.authority.as_str()).await.map_err(text)?;
        tune_outgoing(&socket).map_err(text)?;
        let stream = self.endpoint.tls.connect(self.endpoint.server_name.clone(), socket).await.map_err(text)?;
        let (end, key) = expiry_and_key(&stream)?;
        let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let peer = self.endpoint.trusted.register(certificates, Direction::Outgoing, self.world.wall());
        let (client, mut connection) = http2::handshake(&self.world, stream).await.map_err(|error| chain(&error))?;
        let (world, owner, revoked) = (self.world.clone(), Arc::downgrade(self), Arc::clone(&self.endpoint.revoked));
        self.world.spawn("rpc client", async move {
            let (ended, refused) = (pin!(clock::wait_for_expiry(&world, end)), pin!(revoked.wait_until_revoked(key)));
            let over = pin!(polled_when_woken(select(ended, refused)));
            match select(connection.as_mut(), over).await {
                Either::Left(_) => {}
                Either::Right((Either::Left(_), _)) => {
                    retire(&owner);
                    let _ended_or_cut = world.timeout(EXPIRY_GRACE, connection).await;
                }
                // The peer was removed from the cell: its responses are no longer trusted.
                Either::Right((Either::Right(_), _)) => retire(&owner),
            }
        });
        Ok(OpenConnection { client, slots: Slots::new(), peer })
    }
}

/// The peer's certificate has expired: new calls use another connection, on which it presents a newer one.
fn retire(owner: &Weak<Inner>) {
    if let Some(owner) = owner.upgrade() {
        let mut state = owner.state.lock();
        if matches!(*state, State::Connected(_)) {
            *state = State::Idle;
        }
    }
}

fn expiry_and_key(stream: &TlsStream<TcpStream>) -> Result<(Wall, KeyHash), String> {
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let certificate = certificate.ok_or("the peer presented no certificate")?;
    let read = pki::end_of(certificate).and_then(|end| Ok((end, KeyHash::of_certificate(certificate)?)));
    read.map_err(|error| error.to_string())
}

/// The status of a call on a broken connection. In two cases HTTP/2 guarantees that the server has not processed it.
fn status_of(error: &h2::Error) -> Status {
    let refused = error.is_reset() && error.reason() == Some(Reason::REFUSED_STREAM);
    if error.is_remote() && (refused || error.is_go_away()) {
        return elsewhere("unsent", chain(error));
    }
    Status::unavailable(format!("connection error: {}", chain(error)))
}

/// An error with its causes.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(inner) = source {
        let more = inner.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        source = inner.source();
    }
    clock::explain(text)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn full_connection_still_carries_liveness_calls() {
        let slots = Slots::new();
        let fill = |is_critical| std::iter::from_fn(|| slots.acquire(is_critical).now_or_never()).collect::<Vec<_>>();
        let ordinary = fill(false);
        let critical = fill(true);
        assert_eq!((ordinary.len() + critical.len(), critical.len()), (CALLS_MAX, RESERVED_CALLS));
        drop(critical);
        slots.close();
        assert!(slots.acquire(true).now_or_never().unwrap().is_err());
    }
}
