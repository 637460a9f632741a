//! One request and its response, as the server sees them: the owner, the memory, and the threads that poll it.
//!
//! The exchange is task-local, so it also covers the requests that the console forwards. Outside the server, as in
//! tests of a router, the functions here do nothing.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use throttle::Report;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use world::permits::Permits;
use world::{BoxFuture, World};

use super::connections::{Connection, Connections};
use super::cpu::{CostEstimates, CpuPool, cores};
use super::owner::{Account, Owner};

/// An owner's reads are refused while this much of its large responses is unsent.
pub(crate) const UNSENT_BYTES_MAX: usize = 256 << 20;
/// The maximum number of unauthenticated requests in progress that have a large body.
const ANONYMOUS_LARGE_BODIES_MAX: usize = 8;
/// The requests in progress, as a multiple of the connection limit, above which a process is crowded.
const CROWDED_FACTOR: usize = 2;
/// The requests of one HTTP/2 connection that may have a body in a crowded process.
pub(crate) const CROWDED_STREAMS_MAX: u32 = 4;

tokio::task_local! {
    static CURRENT: Arc<Exchange>;
}

/// The resources that all requests share.
pub(super) struct Resources {
    pub(super) world: World,
    pub(super) report: Report,
    pub(super) connections: Arc<Connections>,
    heavy_requests: Arc<CpuPool>,
    estimates: CostEstimates,
    anonymous_large_bodies: Arc<Semaphore>,
    /// The number of requests in progress.
    requests: AtomicUsize,
    connections_max: Permits,
}

impl Resources {
    pub(super) fn new(
        world: &World,
        report: &Report,
        connections_max: &Permits,
        connections: &Arc<Connections>,
    ) -> Arc<Resources> {
        let cores = cores();
        Arc::new(Resources {
            world: world.clone(),
            report: report.clone(),
            connections: Arc::clone(connections),
            heavy_requests: CpuPool::new(world, cores, cores - 1),
            estimates: CostEstimates::default(),
            anonymous_large_bodies: Arc::new(Semaphore::new(ANONYMOUS_LARGE_BODIES_MAX)),
            requests: AtomicUsize::new(0),
            connections_max: connections_max.clone(),
        })
    }
}

/// A request in progress. Its connection is busy until this is dropped.
pub(super) struct Exchange {
    pub(super) resources: Arc<Resources>,
    pub(super) connection: Arc<Connection>,
    /// Whether the request's body fell below the minimum rate.
    pub(super) is_too_slow: AtomicBool,
    /// Whether the request has a body that has not been read to its end.
    pub(super) has_unread_body: AtomicBool,
    /// The account of the authenticated caller.
    account: OnceLock<Arc<Account>>,
    /// The index of the estimate that this request updates.
    estimate: OnceLock<usize>,
    is_offloaded: AtomicBool,
    /// The permit for a large body, which also covers its parsed form.
    large_body: OnceLock<OwnedSemaphorePermit>,
}

impl Exchange {
    pub(super) fn new(resources: &Arc<Resources>, connection: &Arc<Connection>) -> Arc<Exchange> {
        connection.busy.fetch_add(1, Ordering::Relaxed);
        resources.requests.fetch_add(1, Ordering::Relaxed);
        Arc::new(Exchange {
            resources: Arc::clone(resources),
            connection: Arc::clone(connection),
            is_too_slow: AtomicBool::new(false),
            has_unread_body: AtomicBool::new(false),
            account: OnceLock::new(),
            estimate: OnceLock::new(),
            is_offloaded: AtomicBool::new(false),
            large_body: OnceLock::new(),
        })
    }

    fn current() -> Option<Arc<Exchange>> {
        CURRENT.try_with(Arc::clone).ok()
    }

    pub(super) fn account(&self) -> Arc<Account> {
        self.account.get().map_or_else(|| self.connection.account(), Arc::clone)
    }

    pub(super) fn report(&self, limit: &'static str) {
        self.resources.report.refused(self.resources.world.now(), limit, self.account().owner.subject());
    }

    /// Polls `handler` in this task until it calls [`offload`], and from then on in the pool.
    pub(super) async fn run(self: &Arc<Self>, handler: impl Future<Output = Response> + Send + 'static) -> Response {
        let Resources { world, heavy_requests, estimates, .. } = &*self.resources;
        let mut handler: BoxFuture<'static, Response> = Box::pin(CURRENT.scope(Arc::clone(self), handler));
        let mut spent = Duration::ZERO;
        let inline = std::future::poll_fn(|cx| {
            let start = world.now();
            let poll = handler.as_mut().poll(cx);
            spent += world.now().since(start);
            match poll {
                Poll::Pending if self.is_offloaded.load(Ordering::Relaxed) => Poll::Ready(None),
                Poll::Pending | Poll::Ready(_) => poll.map(Some),
            }
        });
        let finished = match inline.await {
            Some(response) => Some((response, Duration::ZERO)),
            None => heavy_requests.run(&self.account().owner, handler).await,
        };
        let Some((response, offloaded)) = finished else { return StatusCode::INTERNAL_SERVER_ERROR.into_response() };
        if let Some(index) = self.estimate.get() {
            estimates.record(*index, spent + offloaded);
        }
        response
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.connection.busy.fetch_sub(1, Ordering::Relaxed);
        self.resources.requests.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Charges the current request and its connection to the project of `caller`.
pub fn identify(caller: &auth::Caller) {
    let _outside_the_server = CURRENT.try_with(|exchange| {
        exchange.account.get_or_init(|| match exchange.connection.account() {
            account if account.owner.is_caller(caller) => account,
            _ => exchange.resources.connections.assign(&exchange.connection, Owner::of_caller(caller)),
        });
    });
}

/// Continues the current request off the async workers. A handler calls it before CPU-heavy work, holding no lock.
pub async fn offload() {
    if CURRENT.try_with(|exchange| !exchange.is_offloaded.swap(true, Ordering::Relaxed)).unwrap_or(false) {
        tokio::task::yield_now().await;
    }
}

/// [Offloads](offload) a read if its owner's recent reads of `route` were heavy.
pub(crate) async fn offload_if_heavy(route: &str) {
    let is_heavy = CURRENT.try_with(|exchange| {
        let index = exchange.estimate.get_or_init(|| CostEstimates::index(&exchange.account().owner, route));
        exchange.resources.estimates.is_heavy(*index)
    });
    if is_heavy.unwrap_or(false) {
        offload().await;
    }
}

/// Whether the current request's owner has reached [`UNSENT_BYTES_MAX`].
pub(crate) fn has_unsent_excess() -> bool {
    let unsent = CURRENT.try_with(|exchange| exchange.account().unsent_bytes.load(Ordering::Relaxed));
    unsent.is_ok_and(|bytes| bytes >= UNSENT_BYTES_MAX)
}

/// Whether the process is crowded, and the current request's connection has more than [`CROWDED_STREAMS_MAX`] requests.
pub(crate) fn has_stream_excess() -> bool {
    let excess = CURRENT.try_with(|exchange| {
        let Resources { requests, connections_max, .. } = &*exchange.resources;
        exchange.connection.busy.load(Ordering::Relaxed) > CROWDED_STREAMS_MAX
            && requests.load(Ordering::Relaxed) > CROWDED_FACTOR * connections_max.most()
    });
    excess.unwrap_or(false)
}

/// Reports that `limit` has refused the current request.
pub(crate) fn report_refusal(limit: &'static str) {
    let _outside_the_server = CURRENT.try_with(|exchange| exchange.report(limit));
}

/// Waits until the current request's owner may have one more large body. Returns whether the request is
/// unauthenticated: those have a budget of their own.
pub(crate) async fn reserve_large_body() -> bool {
    let Some(exchange) = Exchange::current() else { return false };
    let account = exchange.account.get();
    let budget = account.map_or(&exchange.resources.anonymous_large_bodies, |account| &account.large_bodies);
    // A request with an idempotency key reads its body twice.
    if exchange.large_body.get().is_none()
        && let Ok(permit) = Arc::clone(budget).acquire_owned().await
    {
        exchange.large_body.get_or_init(|| permit);
    }
    account.is_none()
}
