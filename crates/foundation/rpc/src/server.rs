//! The server side: the guard (middleware) in front of every service.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::Either;
use http::{HeaderMap, Request, Response};
use pki::{Identity, Role};
use proto::release::Format;
use telemetry::metrics::{Counter, Gauge, Histogram, Metrics, table};
use telemetry::{Cx, Ring};
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Code, Status};
use tower_service::Service;
use world::BoxFuture;
use world::origin::Origin;

use crate::admission::{Admission, Rejection};
use crate::body::{end_with, hold_until_end};
use crate::channel::Wire;
use crate::error::{Error, Verdict, elsewhere};
use crate::origins::Caller;
use crate::shutdown::{Shutdown, Stage};
use crate::{authz, format, headers};

/// How long connections may take to close after everything on them has been answered.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(2);
/// The deadline of a call that has none.
pub(crate) const DEFAULT_DEADLINE: Duration = Duration::from_secs(30);

/// The verified identity of the peer that sent a request; in the extensions of a request from another crate's transport.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer(pub Identity);

/// Marks a request from an unauthenticated peer, with its source address; in the request's extensions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnauthenticatedPeer(pub std::net::SocketAddr);

/// Limits of a server.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The ceiling of running and queued calls; more are refused at once with *not now*.
    pub calls: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { calls: 4096 }
    }
}

/// Services behind one guard. Cloning shares the guard.
#[derive(Clone)]
pub struct Server(Arc<Guard>);

struct Guard {
    /// The services that are available while the process is starting.
    first: Routes,
    /// All services, once it has started.
    routes: OnceLock<Routes>,
    ring: Arc<Ring>,
    admission: Admission,
    metrics: ServerMetrics,
    shutdown: Shutdown,
    stamp: OnceLock<Stamp>,
    audit_observer: OnceLock<AuditObserver>,
    minimum_format: format::Minimum,
}

/// The result of a call that the audit log records although no commit carries its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditedCall {
    /// The authorization table or the service has denied it.
    Denied,
    /// It has succeeded, and [acted on](world::origin::acts_on) a subject.
    Succeeded,
}

type AuditObserver = Box<dyn Fn(&Origin, AuditedCall) + Send + Sync>;

/// Adds headers to every response.
type Stamp = Box<dyn Fn(&mut HeaderMap) + Send + Sync>;

/// The server's metrics.
struct ServerMetrics {
    calls: Histogram,
    refused: Counter,
    open: Gauge,
}

impl ServerMetrics {
    fn new(metrics: &Metrics) -> ServerMetrics {
        ServerMetrics {
            calls: metrics.histogram(&table::RPC_SERVED),
            refused: metrics.counter(&table::RPC_REFUSED),
            open: metrics.gauge(&table::RPC_OPEN),
        }
    }
}

impl Server {
    /// `routes` behind the guard.
    pub fn new(ring: &Arc<Ring>, metrics: &Metrics, limits: Limits, routes: Routes) -> Server {
        let server = Server::starting(ring, metrics, limits, Routes::default());
        server.started(routes);
        server
    }

    /// The server of a process that is starting: it serves `first`, and refuses everything else for now.
    pub fn starting(ring: &Arc<Ring>, metrics: &Metrics, limits: Limits, first: Routes) -> Server {
        Server(Arc::new(Guard {
            first,
            routes: OnceLock::new(),
            ring: Arc::clone(ring),
            admission: Admission::new(ring.world(), limits.calls),
            metrics: ServerMetrics::new(metrics),
            shutdown: Shutdown::new(),
            stamp: OnceLock::new(),
            audit_observer: OnceLock::new(),
            minimum_format: format::Minimum::default(),
        }))
    }

    /// Sets `stamp` to add headers that every caller should see to every response, errors included. Only the first call
    /// has an effect.
    pub fn stamp(&self, stamp: impl Fn(&mut HeaderMap) + Send + Sync + 'static) {
        let _first_wins = self.0.stamp.set(Box::new(stamp));
    }

    /// Passes the origin of every [`AuditedCall`] to `observer`, which must not block. Only the first call has an effect.
    pub fn audit_with(&self, observer: impl Fn(&Origin, AuditedCall) + Send + Sync + 'static) {
        let _first_wins = self.0.audit_observer.set(Box::new(observer));
    }

    /// Refuses peers below this format level from now on. A lower level than before changes nothing.
    pub fn require_format(&self, format: Format) {
        self.0.minimum_format.raise(format);
    }

    /// Begins a graceful shutdown. New calls, except this process's own, are answered *not now*, so that callers fail
    /// over at once. Calls in progress continue, and connections are closed when their calls have ended.
    ///
    /// First announce that this process accepts no more calls, and wait until the others know.
    pub fn begin_shutdown(&self) {
        self.0.shutdown.advance_to(Stage::Draining);
    }

    /// Completes when a draining process may exit: every response in progress has been sent in full. No connection is
    /// accepted then, and endless streams, such as watches, have been terminated.
    pub async fn drained(&self) {
        self.0.shutdown.calls().none().await;
        self.0.shutdown.advance_to(Stage::Closed);
        // A response is known to be sent once its connection has closed. Peers that do not close are not waited for.
        let _all_or_most = self.0.ring.world().timeout(CLOSE_WAIT_MAX, self.0.shutdown.connections().none()).await;
    }

    /// The shutdown state, for listeners.
    pub(crate) fn shutdown(&self) -> &Shutdown {
        &self.0.shutdown
    }

    /// The calls in progress and their ceiling, which may be changed at any time.
    pub fn calls(&self) -> &Admission {
        &self.0.admission
    }

    /// Marks the process as started: it serves `routes`, which include the services that were available before.
    pub fn started(&self, routes: Routes) {
        // Called once, at process startup.
        let _first_wins = self.0.routes.set(routes);
    }

    /// A wire that calls these services as `caller` without leaving the process.
    pub fn local(&self, caller: Identity) -> Arc<dyn Wire> {
        let caller = Arc::new(Caller { identity: Some(caller), address: None, is_in_process: true });
        Arc::new(LocalWire { server: self.clone(), caller })
    }

    /// Answers one request; the peer's identity is in its extensions.
    pub async fn answer(&self, request: Request<Body>) -> Response<Body> {
        let mut response = self.dispatch(request).await;
        if let Some(stamp) = self.0.stamp.get() {
            stamp(response.headers_mut());
        }
        response
    }

    async fn dispatch(&self, mut request: Request<Body>) -> Response<Body> {
        let rule = authz::rule_of(request.uri().path());
        // The name from the table is static, and one of a limited number.
        let name = rule.map_or("unknown method", |rule| rule.method);
        let context = headers::read(request.headers());
        let world = self.0.ring.world();
        let deadline = world.now() + context.timeout.unwrap_or(DEFAULT_DEADLINE);
        let request_id = context.request.map(Into::into);
        let cx = match context.trace {
            Some((trace, parent)) => Cx::continued(&self.0.ring, trace, parent, request_id, deadline),
            None => Cx::root(&self.0.ring, request_id, deadline),
        };
        let cx = cx.labelled(context.subject, context.operation);
        let caller = caller_of(&request);
        if let Err(refusal) = permitted(&request, &caller, rule) {
            self.0.metrics.refused.count(&["not allowed"]);
            self.audit(&caller.origin(name, &cx), AuditedCall::Denied);
            return refusal.into_http();
        }
        let (role, peer_format) = (caller.identity.as_ref().map(|peer| peer.role), format::read(request.headers()));
        if let Some(refusal) = self.0.minimum_format.refusal(peer_format).filter(|_| role != Some(Role::Operator)) {
            self.0.metrics.refused.count(&["old format"]);
            return refusal.into_http();
        }
        let in_flight = rule.is_none_or(|rule| !rule.endless).then(|| self.0.shutdown.calls().begin());
        if self.0.shutdown.is_draining() && !caller.is_in_process && !is_early(name) {
            self.0.metrics.refused.count(&["leaving"]);
            return elsewhere("leaving", "this process is shutting down").into_http();
        }
        let Some(mut routes) = self.routes_for(name) else {
            self.0.metrics.refused.count(&["starting"]);
            return elsewhere("starting", "this process is starting").into_http();
        };
        let permit = match self.0.admission.admit(caller.identity.as_ref(), name, deadline, request.body_mut()).await {
            Ok(permit) => permit,
            Err(Rejection { reason, status }) => {
                self.0.metrics.refused.count(&[reason]);
                return status.into_http();
            }
        };
        let open = self.0.metrics.open.hold();
        let (inside, mut span) = cx.span(name);
        request.extensions_mut().insert(inside);
        let start = world.now();
        let origin = caller.scope_of(&request, name, &cx).map(Arc::new);
        let call = pin!(match &origin {
            Some(origin) => Either::Left(world::origin::scope(Arc::clone(origin), routes.call(request))),
            None => Either::Right(routes.call(request)),
        });
        let response = match world.timeout_at(deadline, call).await {
            Ok(Ok(response)) => response,
            Ok(Err(never)) => match never {},
            Err(_) => Status::from(Error::unknown("the deadline passed while the call was served")).into_http(),
        };
        let failed = Status::from_header_map(response.headers()).filter(|status| status.code() != Code::Ok);
        if let Some(status) = &failed {
            span.failed(&status.message());
            if [Code::PermissionDenied, Code::Unauthenticated].contains(&status.code()) {
                self.audit(&origin.unwrap_or_else(|| Arc::new(caller.origin(name, &cx))), AuditedCall::Denied);
            }
        } else if let Some(origin) = origin.filter(|origin| origin.subject.get().is_some()) {
            self.audit(&origin, AuditedCall::Succeeded);
        }
        let verdict = failed.as_ref().map_or("ok", |status| Verdict::from(status).as_str());
        let end = world.now();
        self.0.metrics.calls.record(&[name, verdict], end.since(start));
        permit.complete(start, end);
        drop(open);
        match in_flight {
            Some(in_flight) => response.map(|body| hold_until_end(body, in_flight)),
            None => {
                let closed = self.0.shutdown.clone().reached(Stage::Closed);
                let end = Box::pin(async move {
                    closed.await;
                    elsewhere("leaving", "this process has shut down")
                });
                let response = response.map(|body| end_with(body, end));
                // Older control processes keep their streams: they exit when their watch of the store shows the new level.
                if role == Some(Role::Agent) && peer_format < Format::CURRENT {
                    let outdated = Box::pin(self.0.minimum_format.clone().exceeds(peer_format));
                    return response.map(|body| end_with(body, outdated));
                }
                response
            }
        }
    }

    fn audit(&self, origin: &Origin, call: AuditedCall) {
        if let Some(observer) = self.0.audit_observer.get() {
            observer(origin, call);
        }
    }

    /// The services that answer `method`: while the process is starting, only those that report its health.
    fn routes_for(&self, method: &str) -> Option<Routes> {
        match self.0.routes.get() {
            Some(routes) => Some(routes.clone()),
            None => is_early(method).then(|| self.0.first.clone()),
        }
    }
}

/// Services that stay available during startup and shutdown.
const EARLY: [&str; 4] = [
    "/mainstay.diagnostics.v1.DiagnosticsService/",
    "/mainstay.health.v1.HealthService/",
    "/mainstay.telemetry.v1.TelemetryService/",
    "/mainstay.liveness.v1.LivenessService/",
];

fn is_early(method: &str) -> bool {
    EARLY.iter().any(|service| method.starts_with(service))
}

fn caller_of(request: &Request<Body>) -> Arc<Caller> {
    let extensions = request.extensions();
    extensions.get::<Arc<Caller>>().cloned().unwrap_or_else(|| {
        Arc::new(Caller {
            identity: extensions.get::<Peer>().map(|peer| peer.0.clone()),
            address: extensions.get::<UnauthenticatedPeer>().map(|peer| peer.0.ip()),
            is_in_process: false,
        })
    })
}

fn permitted(request: &Request<Body>, caller: &Caller, rule: Option<&authz::Rule>) -> Result<(), Status> {
    let method = request.uri().path();
    let Some(identity) = &caller.identity else {
        if request.extensions().get::<UnauthenticatedPeer>().is_some() && authz::allows_unauthenticated(method) {
            return Ok(());
        }
        return Err(Status::unauthenticated("the peer has no identity"));
    };
    if rule.is_some_and(|rule| rule.allows(identity.role)) { Ok(()) } else { Err(format::denial(identity, method)) }
}

impl Service<Request<Body>> for Server {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let server = self.clone();
        Box::pin(async move { Ok(server.answer(request).await) })
    }
}

struct LocalWire {
    server: Server,
    caller: Arc<Caller>,
}

impl Wire for LocalWire {
    fn send(&self, mut request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        let server = self.server.clone();
        request.extensions_mut().insert(Arc::clone(&self.caller));
        Box::pin(async move { Ok(server.answer(request).await) })
    }
}

/// The context of a call that is being served. Its span is that of the call.
///
/// # Errors
/// If the request did not come through a [`Server`]: a bug in this process.
pub fn cx_of<T>(request: &tonic::Request<T>) -> Result<Cx, Status> {
    request.extensions().get::<Cx>().cloned().ok_or_else(|| Status::internal("a service was mounted without its guard"))
}

/// The identity of the caller.
///
/// # Errors
/// As [`cx_of`].
pub fn peer_of<T>(request: &tonic::Request<T>) -> Result<Identity, Status> {
    let extensions = request.extensions();
    let peer = match extensions.get::<Arc<Caller>>() {
        Some(caller) => caller.identity.clone(),
        None => extensions.get::<Peer>().map(|peer| peer.0.clone()),
    };
    peer.ok_or_else(|| Status::internal("a service was mounted without its guard"))
}

/// The author of the change that a call asks for: the operator for whom it is made, or else the caller.
///
/// # Errors
/// As [`cx_of`].
pub fn author_of<T>(request: &tonic::Request<T>) -> Result<String, Status> {
    match world::origin::current_operator() {
        Some(operator) => Ok(operator.id),
        None => Ok(peer_of(request)?.to_string()),
    }
}
