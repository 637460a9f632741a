//! The single layer around each API family: request id, admission, version negotiation, error rendering in the
//! family's dialect, panic handling, the request's origin, and reporting to the observer and the audit log.
//!
//! It is one service with one boxed future rather than a stack of layers, because every request passes through it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use api_admission::Admission;
use audit_log::AuditLog;
use axum::Router;
use axum::body::HttpBody;
use axum::extract::{MatchedPath, Request};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::header::ALLOW;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use store::request::{REVOKED, RequestState};
use tower::{Layer, Service, ServiceExt};

use crate::cors::{self, Origins};
use crate::fault::{Dialect, Fault, PendingFault};
use crate::legacy_compute::LegacyPath;
use crate::microversion::{Microversion, Negotiation};
use crate::repeat::{RepeatableRoute, WithCommitHook};
use crate::request::{RequestCx, RequestScope, check_head};
use crate::{admit, after_commit, audit, once};

const REQUEST_ID: HeaderName = HeaderName::from_static("x-openstack-request-id");
const COMPUTE_REQUEST_ID: HeaderName = HeaderName::from_static("x-compute-request-id");

/// The settings that a site passes on to its families.
#[derive(Clone, Default)]
pub(crate) struct SiteOptions {
    pub(crate) origins: Origins,
    pub(crate) audit: Option<AuditLog>,
    pub(crate) admission: Option<Admission>,
}

/// The configuration and state of one family.
#[derive(Clone)]
pub(crate) struct Family {
    pub(crate) scope: RequestScope,
    pub(crate) negotiation: Option<Negotiation>,
    /// The replay policies of its `POST`s, by path.
    pub(crate) repeats: Arc<BTreeMap<String, RepeatableRoute>>,
    /// The router that rebuilds the responses of completed requests.
    pub(crate) replay_router: WithCommitHook<Router>,
    /// The methods of each path, for families that do not support `HEAD` and report an exact `Allow`.
    pub(crate) methods: Arc<BTreeMap<String, String>>,
    /// The allowed CORS origins.
    pub(crate) origins: Origins,
    pub(crate) admission: Option<Admission>,
}

impl<S> Layer<S> for Family {
    type Service = FamilyService<S>;
    fn layer(&self, inner: S) -> FamilyService<S> {
        FamilyService(Arc::new((self.clone(), inner)))
    }
}

/// A service wrapped in its family's layer. The router clones it for each request, so its parts are shared.
#[derive(Clone)]
pub(crate) struct FamilyService<S>(Arc<(Family, S)>);

impl<S> Service<Request> for FamilyService<S>
where
    S: Service<Request, Response = Response, Error = Infallible> + Clone + Send + Sync + 'static,
    S::Future: Send,
{
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let shared = Arc::clone(&self.0);
        Box::pin(async move {
            let (family, inner) = &*shared;
            Ok(family.handle(request, inner.clone()).await)
        })
    }
}

impl Family {
    async fn handle<S>(&self, mut request: Request, mut inner: S) -> Response
    where
        S: Service<Request, Response = Response, Error = Infallible> + Send,
        S::Future: Send,
    {
        let origin = self.origins.of(request.headers()).filter(|_| request.method() != Method::OPTIONS);
        let negotiated = check_head(request.uri(), request.headers()).and_then(|()| match &self.negotiation {
            Some(negotiation) if LegacyPath::of(&request).is_v2_0 => Ok(negotiation.min),
            Some(negotiation) => negotiation.negotiate(self.scope.dialect, request.headers()),
            None => Ok(Microversion(0, 0)),
        });
        let version = match (&negotiated, &self.negotiation) {
            (Ok(version), _) => *version,
            (Err(_), Some(negotiation)) => negotiation.min,
            (Err(_), None) => Microversion(0, 0),
        };
        let matched = request.extensions().get::<MatchedPath>().cloned();
        let route = matched.as_ref().map_or("", MatchedPath::as_str);
        let cx = RequestCx::new(&self.scope, version, &request, route);
        request.extensions_mut().insert(cx.clone());
        let method = request.method().clone();
        if method == Method::DELETE || (!method.is_safe() && request.body().is_end_stream()) {
            audit::note_digest(&cx.origin, &cx.head, &[]);
        }
        // Pinned in place: the future is large, and each wrapper would copy it.
        let handled = pin!(async {
            let (request, slot) = match &self.admission {
                Some(admission) => {
                    let is_login = method == Method::POST && self.repeats.get(route).is_some_and(|it| it.repeat.open);
                    let (request, slot) = admit::enter(admission, &cx, request, route, is_login).await?;
                    (request, Some(slot))
                }
                None => (request, None),
            };
            negotiated?;
            let handler = pin!(self.route(&cx, route, request, &mut inner));
            let Some(mut slot) = slot else { return Ok(handler.await) };
            let response = slot.run(&cx.platform.world, &cx.origin.is_slot_released, handler).await;
            Ok::<_, Fault>(slot.respond(&cx, response))
        });
        let state = RequestState::begin();
        let handled = state.scope(handled);
        let response =
            match AssertUnwindSafe(world::origin::scope(Arc::clone(&cx.origin), handled)).catch_unwind().await {
                Ok(_) if state.is_revoked() => Fault::unauthorized(REVOKED).into_response(),
                Ok(Ok(response)) => response,
                Ok(Err(fault)) => fault.into_response(),
                Err(panic) => {
                    let message = panic.downcast_ref::<&str>().copied();
                    let message =
                        message.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("nothing");
                    let fault = Fault::internal(format_args!("{} {method} {route} panicked: {message}", cx.request_id));
                    fault.into_response()
                }
            };
        // A read or a login may commit on the side, and remains safe to repeat.
        let is_change = !method.is_safe() && cx.origin.login.lock().is_none();
        let response = if is_change { after_commit::withdraw_retry(&state, response) } else { response };
        let mut response = self.finish(&cx, version, response);
        if let Some(origin) = origin {
            cors::allow_origin(response.headers_mut(), origin);
        }
        if let Some(log) = &cx.audit {
            audit::report(log, &cx.origin, response.status());
        }
        let took = self.scope.platform.world.now().since(cx.received);
        self.scope.platform.observer.on_end(&cx, &method, route, response.status(), took);
        response
    }

    /// Passes an admitted request to its handler.
    async fn route<S>(&self, cx: &RequestCx, route: &str, request: Request, inner: &mut S) -> Response
    where
        S: Service<Request, Response = Response, Error = Infallible> + Send,
        S::Future: Send,
    {
        if let Some(answer) = self.early_response(&request, route) {
            return answer;
        }
        let Ok(inner) = inner.ready().await;
        match once::has_key(&request).then(|| self.repeats.get(route)).flatten() {
            Some(repeatable) => {
                let route_replay = once::RouteReplay { repeatable, replay_router: &self.replay_router };
                Box::pin(once::answer(cx, &route_replay, request, inner)).await
            }
            None => {
                let Ok(response) = inner.call(request).await;
                response
            }
        }
    }

    /// Responds without a handler to a CORS preflight, or to a method that the path lacks.
    fn early_response(&self, request: &Request, route: &str) -> Option<Response> {
        if let Some(answer) = self.origins.preflight(request) {
            return Some(answer);
        }
        let (method, methods) = (request.method().as_str(), self.methods.get(route)?);
        if methods.split(", ").any(|route_replay| route_replay == method) {
            return None;
        }
        let text = format!("The method {method} is not allowed for this resource.");
        let mut response = Fault::new(StatusCode::METHOD_NOT_ALLOWED, text).into_response();
        if let Ok(methods) = HeaderValue::from_str(methods) {
            response.headers_mut().insert(ALLOW, methods);
        }
        Some(response)
    }

    fn finish(&self, cx: &RequestCx, version: Microversion, mut response: Response) -> Response {
        if let Some(PendingFault(fault)) = response.extensions_mut().remove::<PendingFault>() {
            let head = std::mem::take(response.headers_mut());
            response = fault.render(self.scope.dialect, cx, head);
        }
        let unauthorized = response.status() == StatusCode::UNAUTHORIZED;
        let headers = response.headers_mut();
        self.add_request_id(cx, headers);
        if let Some(negotiation) = &self.negotiation
            && !cx.legacy.is_v2_0
            && !(unauthorized && self.scope.dialect == Dialect::Nova)
        {
            negotiation.announce(version, headers);
        }
        response
    }

    fn add_request_id(&self, cx: &RequestCx, headers: &mut HeaderMap) {
        let Ok(id) = HeaderValue::from_str(&cx.request_id) else { return };
        if self.scope.dialect == Dialect::Nova {
            headers.insert(COMPUTE_REQUEST_ID, id.clone());
        }
        headers.insert(REQUEST_ID, id);
    }
}
