//! Connection tracking, and eviction at the connection limit.
//!
//! A client that opens connections and sends nothing, or sends a head byte by byte, could occupy all slots. So a new
//! connection evicts the least useful one: that with no request in progress and the oldest last write. A connection
//! with a request in progress is never evicted.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::response::Response;
use futures_util::future::BoxFuture;
use http::Request;
use hyper_util::service::TowerToHyperService;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tower::Service;
use world::permits::{Permit, Permits};
use world::{Mono, World};

use super::client_address::TrustedProxies;

/// A connection that was written to within this span is in use.
const IN_USE_SPAN: Duration = Duration::from_secs(1);
/// The interval between eviction attempts.
const EVICTION_INTERVAL: Duration = Duration::from_millis(50);

/// All connections.
#[derive(Clone)]
pub(super) struct Connections {
    world: World,
    slots: Permits,
    registry: Arc<Registry>,
}

/// The open connections.
#[derive(Default)]
struct Registry {
    connections: Mutex<BTreeMap<u64, Arc<Connection>>>,
    closed: Notify,
}

/// The state of one connection.
pub(super) struct Connection {
    since: Mono,
    /// The number of requests in progress.
    busy: AtomicU32,
    /// When something was last sent, in microseconds after `since`.
    sent: AtomicU64,
    evict: Notify,
}

/// A connection slot, released on drop.
pub(super) struct ConnectionGuard {
    number: u64,
    pub(super) connection: Arc<Connection>,
    registry: Arc<Registry>,
    _slot: Permit,
}

impl Connections {
    pub(super) fn new(world: &World, connections: &Permits) -> Connections {
        Connections { world: world.clone(), slots: connections.clone(), registry: Arc::default() }
    }

    /// Acquires a slot, evicting another connection if necessary.
    pub(super) async fn admit(&self, number: u64) -> ConnectionGuard {
        let slot = loop {
            if let Some(slot) = self.slots.try_acquire() {
                break slot;
            }
            // Evict one for the new connection, plus any excess if the limit was lowered.
            self.evict_idle(self.slots.over() + 1);
            if let Ok(slot) = self.world.timeout(EVICTION_INTERVAL, self.slots.acquire()).await {
                break slot;
            }
        };
        let since = self.world.now();
        let connection =
            Arc::new(Connection { since, busy: AtomicU32::new(0), sent: AtomicU64::new(0), evict: Notify::new() });
        self.registry.connections.lock().insert(number, Arc::clone(&connection));
        ConnectionGuard { number, connection, registry: Arc::clone(&self.registry), _slot: slot }
    }

    fn evict_idle(&self, count: usize) {
        let now = self.world.now();
        let registry = self.registry.connections.lock();
        let idle = registry.values().filter(|connection| connection.busy.load(Ordering::Relaxed) == 0);
        let mut idle: Vec<_> = idle.map(|connection| (connection.last_use(), connection)).collect();
        idle.sort_by_key(|(last, _)| *last);
        // A new connection may still be in its handshake; it is evicted only if no other has been idle longer.
        let is_evictable =
            |(last, connection): &(Mono, &Arc<Connection>)| now.since(*last) > IN_USE_SPAN || *last == connection.since;
        idle.iter()
            .take(count)
            .filter(|one| is_evictable(one))
            .for_each(|(_, connection)| connection.evict.notify_one());
    }

    /// Returns when no connection is left.
    pub(super) async fn empty(&self) {
        loop {
            let mut left = std::pin::pin!(self.registry.closed.notified());
            left.as_mut().enable();
            if self.registry.connections.lock().is_empty() {
                return;
            }
            left.await;
        }
    }
}

impl Connection {
    /// Notes that something was sent.
    pub(super) fn sent(&self, now: Mono) {
        let micros = u64::try_from(now.since(self.since).as_micros()).unwrap_or(u64::MAX);
        self.sent.store(micros, Ordering::Relaxed);
    }

    fn last_use(&self) -> Mono {
        self.since + Duration::from_micros(self.sent.load(Ordering::Relaxed))
    }

    /// Returns when this connection is evicted.
    pub(super) async fn evicted(&self) {
        loop {
            self.evict.notified().await;
            // A request may have arrived meanwhile.
            if self.busy.load(Ordering::Relaxed) == 0 {
                return;
            }
        }
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.registry.connections.lock().remove(&self.number);
        self.registry.closed.notify_waiters();
    }
}

/// The router for one connection, which counts its requests in progress and adds their client's address.
#[derive(Clone)]
pub(super) struct CountingService {
    router: Router,
    connection: Arc<Connection>,
    peer: IpAddr,
    proxies: TrustedProxies,
}

/// A guard that counts a request in progress, however it ends.
struct RequestGuard(Arc<Connection>);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.busy.fetch_sub(1, Ordering::Relaxed);
    }
}

impl CountingService {
    pub(super) fn new(
        router: &Router,
        connection: &Arc<Connection>,
        peer: IpAddr,
        proxies: &TrustedProxies,
    ) -> TowerToHyperService<CountingService> {
        let (router, connection, proxies) = (router.clone(), Arc::clone(connection), proxies.clone());
        TowerToHyperService::new(CountingService { router, connection, peer, proxies })
    }
}

impl Service<Request<hyper::body::Incoming>> for CountingService {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<Request<hyper::body::Incoming>>::poll_ready(&mut self.router, cx)
    }

    fn call(&mut self, mut request: Request<hyper::body::Incoming>) -> Self::Future {
        let client = self.proxies.client(self.peer, request.headers());
        request.extensions_mut().insert(client);
        self.connection.busy.fetch_add(1, Ordering::Relaxed);
        let busy = RequestGuard(Arc::clone(&self.connection));
        let responding = self.router.call(request);
        Box::pin(async move {
            let answer = responding.await;
            drop(busy);
            answer
        })
    }
}
