//! Calls between releases: every call states the format level of its sender.
//!
//! A server refuses peers below the level of the cell. Operators are exempt: their calls carry no stored data, and their tools
//! keep working. A caller gets *not now* if the peer's release lacks the method, because the peer is about to be upgraded.

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use pki::Role;
use proto::release::Format;
use tokio::sync::watch;
use tonic::{Code, Status};

use crate::authz;
use crate::error::{Error, Verdict};

/// The header of a request with the newest format level that the caller supports.
static FORMAT: HeaderName = HeaderName::from_static("mainstay-format");
/// The header of a denial with the version of the server.
const RELEASE: &str = "mainstay-release";
/// Between the identity and the method in the text of a denial, in every release.
const MAY_NOT_CALL: &str = " may not call ";
/// Between the peer's release and the method in the reason of [`missing_method`].
const WHICH_LACKS: &str = ", which lacks ";

/// States this release's level in the headers of a call.
pub(crate) fn write(headers: &mut HeaderMap) {
    headers.insert(&FORMAT, HeaderValue::from(Format::CURRENT.number()));
}

/// The level that the caller states.
pub(crate) fn read(headers: &HeaderMap) -> Format {
    Format::from_text(headers.get(&FORMAT).and_then(|value| value.to_str().ok()))
}

/// The oldest level that a server accepts. It only rises. Cloning shares it.
#[derive(Clone, Default)]
pub(crate) struct Minimum(Arc<watch::Sender<Format>>);

impl Minimum {
    pub(crate) fn raise(&self, format: Format) {
        self.0.send_if_modified(|minimum| std::mem::replace(minimum, format.max(*minimum)) < format);
    }

    /// The refusal of a peer of level `peer`, if it is too old.
    pub(crate) fn refusal(&self, peer: Format) -> Option<Status> {
        let minimum = *self.0.borrow();
        (peer < minimum).then(|| too_old(peer, minimum))
    }

    /// Completes with the refusal when a peer of level `peer` has become too old.
    pub(crate) async fn exceeds(self, peer: Format) -> Status {
        let minimum = self.0.subscribe().wait_for(|minimum| *minimum > peer).await.map(|minimum| *minimum);
        too_old(peer, minimum.expect("`self` holds the sender"))
    }
}

fn too_old(peer: Format, minimum: Format) -> Status {
    let reason = format!(
        "the cell has format {minimum}, and the calling process supports format {peer} at most: install release {} or newer \
         on its host",
        proto::release::VERSION
    );
    Error::not_now(reason).into()
}

/// The response to a caller that the authorization table does not allow.
pub(crate) fn denial(caller: &pki::Identity, method: &str) -> Status {
    let mut status = Status::permission_denied(format!("{caller}{MAY_NOT_CALL}{method}"));
    status.metadata_mut().insert(RELEASE, tonic::metadata::MetadataValue::from_static(proto::release::VERSION));
    status
}

/// *Not now*, if an answer denies a call that this release allows: the peer's release does not have the method for this caller.
pub(crate) fn missing_method(answer: &HeaderMap) -> Option<Status> {
    let denial = Status::from_header_map(answer).filter(|status| status.code() == Code::PermissionDenied)?;
    let (caller, method) = denial.message().split_once(MAY_NOT_CALL)?;
    let role: Role = caller.split('/').next()?.parse().ok()?;
    let version =
        answer.get(RELEASE).and_then(|value| value.to_str().ok()).unwrap_or(proto::release::VERSION_WITHOUT_FORMAT);
    let reason =
        format!("the peer runs release {version}{WHICH_LACKS}{method}: upgrade it to {}", proto::release::VERSION);
    authz::may(role, method).then(|| Error::not_now(reason).into())
}

impl Error {
    /// Whether the peer's release lacks the method, or does not yet allow it to this caller.
    pub fn is_missing_method(&self) -> bool {
        self.verdict == Verdict::NotNow && self.reason.contains(&format!("{WHICH_LACKS}/mainstay."))
    }
}

#[cfg(test)]
mod tests {
    use http::{Request, Response};
    use pki::Identity;
    use proto::health::v1::CheckRequest;
    use proto::health::v1::health_service_client::HealthServiceClient;
    use telemetry::metrics::Metrics;
    use telemetry::{Cx, Ring};
    use tonic::body::Body;
    use tonic::service::Routes;
    use world::BoxFuture;

    use super::*;
    use crate::{Channel, Health, Limits, Server, Wire};

    async fn check(wire: Arc<dyn Wire>) -> Result<(), Error> {
        let world = world_sim::world();
        let cx = Cx::root(&Ring::new(&world, "test"), None, world.now() + std::time::Duration::from_secs(5));
        HealthServiceClient::new(Channel::new(wire, &cx)).check(CheckRequest {}).await.map(drop).map_err(Error::from)
    }

    /// Sends requests as release 0.1.0 does.
    struct OldCaller(Arc<dyn Wire>);

    impl Wire for OldCaller {
        fn send(&self, mut request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
            request.headers_mut().remove(&FORMAT);
            self.0.send(request)
        }
    }

    /// Answers a caller with this identity as release 0.1.0 answers an unknown method.
    struct OldServer(&'static str);

    impl Wire for OldServer {
        fn send(&self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
            let denial = Status::permission_denied(format!("{} may not call {}", self.0, request.uri().path()));
            Box::pin(std::future::ready(Ok(denial.into_http())))
        }
    }

    #[test]
    fn peer_without_a_level_is_refused_after_the_upgrade() {
        world_sim::run(async {
            let world = world_sim::world();
            let routes = Routes::new(Health::new(&world, "test", Vec::new()).service());
            let server = Server::new(&Ring::new(&world, "test"), &Metrics::default(), Limits::default(), routes);
            let caller = |role| server.local(Identity { cell: "c".into(), role, name: "x".into() });
            check(Arc::new(OldCaller(caller(Role::Coordinator)))).await.unwrap();
            server.require_format(Format::CURRENT);
            server.require_format(Format::PREVIOUS);
            let refused = check(Arc::new(OldCaller(caller(Role::Coordinator)))).await.unwrap_err();
            assert!(refused.verdict == Verdict::NotNow && refused.reason.contains("format 5"), "{refused}");
            check(Arc::new(OldCaller(caller(Role::Operator)))).await.unwrap();
            check(caller(Role::Coordinator)).await.unwrap();
        });
    }

    #[test]
    fn missing_method_is_not_now_with_the_peers_version() {
        world_sim::run(async {
            let missing = check(Arc::new(OldServer("coordinator/c1"))).await.unwrap_err();
            assert!(missing.is_missing_method() && !Error::not_now("it is starting").is_missing_method());
            assert!(missing.verdict == Verdict::NotNow && missing.reason.contains("release 0.1.0"), "{missing}");
            assert_eq!(check(Arc::new(OldServer("agent/n1"))).await.unwrap_err().verdict, Verdict::No);
        });
    }
}
