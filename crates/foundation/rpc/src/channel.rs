//! The client side.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{HeaderMap, HeaderValue, Request, Response};
use pki::Role;
use telemetry::Cx;
use tonic::Status;
use tonic::body::Body;
use tower_service::Service;
use world::BoxFuture;

use crate::error::{Error, retry_after};
use crate::{format, headers, origins};

/// The longest retry-after hint that is obeyed: the peer may be a compromised node.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(5);

/// The destination of a call: a process by role and name, and its endpoint (empty: within this process or simulation).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Target {
    /// The role that the peer must have.
    pub role: Role,
    /// The name that the peer must have; empty: any process with the role.
    pub name: String,
    /// `address:port`.
    pub endpoint: String,
}

impl Target {
    /// Any process with `role`. The [`Peers`] must know the candidate endpoints.
    pub fn any(role: Role) -> Target {
        Target { role, name: String::new(), endpoint: String::new() }
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.name.as_str(), self.endpoint.as_str()) {
            ("", "") => write!(f, "any {}", self.role),
            ("", endpoint) => write!(f, "the {} at {endpoint}", self.role),
            (name, _) => write!(f, "{}/{name}", self.role),
        }
    }
}

/// Carries requests to one peer: a connection, a function call, or a simulated network.
pub trait Wire: Send + Sync {
    /// Connects without sending anything, so that a caller with several wires can fail over before the request is
    /// consumed.
    fn ready(&self) -> BoxFuture<'static, Result<(), Status>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Sends `request` and returns the head of the response; the body may follow.
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>>;
}

/// Provides channels.
pub trait Peers: Send + Sync {
    /// A channel to `target`, for calls within `cx`. Never waits: connecting is part of the first call.
    fn channel(&self, target: &Target, cx: &Cx) -> Channel;
}

/// Receives the headers of every response, including errors.
pub type HeaderObserver = Arc<dyn Fn(&HeaderMap) + Send + Sync>;

/// Peers that pass response headers to a callback, which learns from them, for example, that this process is behind.
/// Headers from agents are ignored: an agent is trusted only for its node, and could keep all processes busy with false
/// updates.
pub struct ObservedPeers {
    inner: Arc<dyn Peers>,
    observer: HeaderObserver,
}

impl ObservedPeers {
    /// Wraps `inner` and passes its response headers to `observer`.
    pub fn new(inner: Arc<dyn Peers>, observer: HeaderObserver) -> Arc<ObservedPeers> {
        Arc::new(ObservedPeers { inner, observer })
    }
}

impl Peers for ObservedPeers {
    fn channel(&self, target: &Target, cx: &Cx) -> Channel {
        let observer = (target.role != Role::Agent).then(|| Arc::clone(&self.observer));
        Channel { observer, ..self.inner.channel(target, cx) }
    }
}

/// The transport of generated clients.
///
/// The refusal of an overloaded server is returned only after its retry-after hint, with jitter, or after half of the
/// remaining time. So every retry loop obeys the hint.
#[derive(Clone)]
pub struct Channel {
    wire: Arc<dyn Wire>,
    cx: Cx,
    observer: Option<HeaderObserver>,
    is_wrapper: bool,
    /// The header with the Unix user of an operator certificate.
    person: Option<Arc<HeaderValue>>,
}

impl Channel {
    /// A channel over `wire` for calls within `cx`.
    pub fn new(wire: Arc<dyn Wire>, cx: &Cx) -> Channel {
        Channel { wire, cx: cx.clone(), observer: None, is_wrapper: false, person: None }
    }

    pub(crate) fn with_person(self, person: Option<Arc<HeaderValue>>) -> Channel {
        Channel { person, ..self }
    }

    /// A channel whose `wire` passes its requests to another channel, which adds the headers and enforces the deadline.
    pub fn wrapping(wire: Arc<dyn Wire>, cx: &Cx) -> Channel {
        Channel { is_wrapper: true, ..Channel::new(wire, cx) }
    }

    /// The wire that carries its requests, without the context.
    pub fn wire(&self) -> &Arc<dyn Wire> {
        &self.wire
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if self.is_wrapper {
            return self.wire.send(request);
        }
        let cx = self.cx.clone();
        headers::write(request.headers_mut(), &cx);
        format::write(request.headers_mut());
        origins::forward(&mut request);
        if let Some(person) = &self.person {
            request.headers_mut().entry(origins::PERSON).or_insert_with(|| HeaderValue::clone(person));
        }
        let (wire, observer) = (Arc::clone(&self.wire), self.observer.clone());
        Box::pin(async move {
            if cx.left().is_zero() {
                return Err(Error::not_now("the deadline had passed before the call was sent").into());
            }
            match cx.world().timeout_at(cx.deadline(), wire.send(request)).await {
                Ok(result) => {
                    if let (Ok(response), Some(observer)) = (&result, observer) {
                        observer(response.headers());
                    }
                    let hint = result.as_ref().ok().and_then(|response| retry_after(response.headers()));
                    if let Some(hint) = hint {
                        let pause = throttle::jitter(cx.world(), hint.min(RETRY_AFTER_MAX) * 2);
                        cx.world().sleep(pause.min(cx.left() / 2)).await;
                    }
                    result.and_then(|response| format::missing_method(response.headers()).map_or(Ok(response), Err))
                }
                Err(_) => Err(Error::unknown("no answer before the deadline").into()),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use proto::health::v1::CheckRequest;
    use proto::health::v1::health_service_client::HealthServiceClient;
    use telemetry::Ring;
    use world::os::OsHost;

    use super::*;

    /// Refuses every call, with an extra header in the response.
    struct RefusingWire;

    impl Wire for RefusingWire {
        fn send(&self, _request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
            let mut answer = Status::unavailable("busy").into_http();
            answer.headers_mut().insert("said", http::HeaderValue::from(7));
            Box::pin(std::future::ready(Ok(answer)))
        }
    }

    struct RefusingPeers;

    impl Peers for RefusingPeers {
        fn channel(&self, _target: &Target, cx: &Cx) -> Channel {
            Channel::new(Arc::new(RefusingWire), cx)
        }
    }

    #[tokio::test]
    async fn headers_from_agents_are_not_observed() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let cx = Cx::root(&Ring::new(&world, "control/main"), None, world.now() + Duration::from_secs(5));
        for (role, expected) in [(Role::Store, 1), (Role::Control, 1), (Role::Agent, 0)] {
            let seen = Arc::new(Mutex::new(0));
            let count = Arc::clone(&seen);
            let observer: HeaderObserver =
                Arc::new(move |headers| *count.lock() += usize::from(headers.contains_key("said")));
            let peers = ObservedPeers::new(Arc::new(RefusingPeers), observer);
            let mut client = HealthServiceClient::new(peers.channel(&Target::any(role), &cx));
            client.check(CheckRequest {}).await.expect_err("the call is refused");
            assert_eq!(*seen.lock(), expected, "{role}");
        }
    }
}
