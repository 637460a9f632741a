//! The router of one connection: runs each request as an [`Exchange`], with its client's address and metered bodies.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::body::{Body, HttpBody};
use axum::response::{IntoResponse, Response};
use axum::routing::future::RouteFuture;
use futures_util::FutureExt;
use http::header::CONNECTION;
use http::{HeaderValue, Request, StatusCode, Version};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use world::BoxFuture;

use super::bodies::{CHUNK_BYTES, RequestBody, ResponseBody, too_slow};
use super::client_address::TrustedProxies;
use super::connections::Connection;
use super::exchange::{Exchange, Resources};
use super::owner::Owner;
use super::upgrade::RefusedUpgrade;

/// Passes a request to its route.
pub(super) type RouteFn = Arc<dyn Fn(Request<Body>) -> RouteFuture<Infallible> + Send + Sync>;

/// The service of one connection.
pub(super) struct ConnectionService {
    pub(super) router: RouteFn,
    pub(super) resources: Arc<Resources>,
    pub(super) connection: Arc<Connection>,
    pub(super) peer: IpAddr,
    pub(super) proxies: TrustedProxies,
    pub(super) refused_upgrade: RefusedUpgrade,
}

impl hyper::service::Service<Request<Incoming>> for ConnectionService {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        let client = self.proxies.client(self.peer, request.headers());
        if !request.headers().contains_key("x-auth-token") {
            let owner = Owner::of_address(client.0);
            if self.connection.account().owner != owner {
                self.resources.connections.assign(&self.connection, owner);
            }
        }
        request.extensions_mut().insert(client);
        request.extensions_mut().insert(self.connection.retry.clone());
        let upgrade =
            request.extensions().get::<OnUpgrade>().map(|upgrade| (upgrade.clone(), self.refused_upgrade.clone()));
        let (exchange, is_http1) =
            (Exchange::new(&self.resources, &self.connection), request.version() < Version::HTTP_2);
        let request = request.map(|body| match body.is_end_stream() {
            true => Body::empty(),
            false => Body::new(RequestBody::new(body, &exchange)),
        });
        let handler = (self.router)(request).map(|Ok(response)| response);
        Box::pin(async move {
            let mut response = exchange.run(handler).await;
            let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
            if let Some((upgrade, refused)) = upgrade.filter(|_| !is_upgrade) {
                refused.record(upgrade);
            }
            // A handler cannot distinguish a slow body from a broken one.
            if exchange.is_too_slow.load(Ordering::Relaxed) && response.status() == StatusCode::BAD_REQUEST {
                response = (StatusCode::REQUEST_TIMEOUT, too_slow()).into_response();
            }
            // The HTTP library closes the connection if the rest of the body has not arrived, but decides that after it
            // has sent the response's head. Without this header, the client would reuse the connection.
            if is_http1 && !is_upgrade && exchange.has_unread_body.load(Ordering::Relaxed) {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            // The socket's buffer takes a small response at once.
            let is_small = response.body().size_hint().exact().is_some_and(|bytes| bytes <= CHUNK_BYTES as u64);
            Ok(match is_http1 && is_small {
                true => response,
                false => response.map(|body| Body::new(ResponseBody::new(body, exchange))),
            })
        })
    }
}
