//! Tests on real sockets: keepalives, connection lifetime and graceful shutdown.

use std::time::Duration;

use parking_lot::Mutex;
use pki::{Authority, Role};
use proto::health::v1::health_service_client::HealthServiceClient;
use proto::health::v1::health_service_server::{HealthService, HealthServiceServer};
use proto::health::v1::{CheckRequest, CheckResponse};
use proto_operator::operator::v1::GetStatusRequest;
use proto_operator::operator::v1::operator_service_client::OperatorServiceClient;
use telemetry::metrics::Metrics;
use telemetry::{Cx, Ring};
use tokio::sync::Semaphore;
use tonic::service::Routes;
use world::clock_guard::ClockGuard;
use world::os::OsHost;
use world_sim::hurry::FastClock;

use super::*;
use crate::tls::{ServerDates, TcpProber, TlsPeers, connect_to_rejoin};
use crate::{Limits, Peers, Prober, Target, link_of};

/// Long enough for a machine that stalls for some seconds; a passing test does not wait for it.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The validity of a certificate that expires during a test: long enough to be used first, on any machine.
const SHORT_VALIDITY: Duration = Duration::from_secs(600);

/// A service that remembers the connection of its last call, and answers when it has a permit.
#[derive(Clone)]
struct RecordingService {
    link: Arc<Mutex<Option<Link>>>,
    may_answer: Arc<Semaphore>,
}

#[tonic::async_trait]
impl HealthService for RecordingService {
    async fn check(
        &self,
        request: tonic::Request<CheckRequest>,
    ) -> Result<tonic::Response<CheckResponse>, tonic::Status> {
        *self.link.lock() = link_of(&request);
        let _permit = self.may_answer.acquire().await.unwrap();
        Ok(tonic::Response::new(CheckResponse::default()))
    }
}

/// Two processes on this machine.
struct Fixture {
    world: World,
    hurry: FastClock,
    ring: Arc<telemetry::Ring>,
    authority: Authority,
    server: Server,
    /// The certificate of the server.
    certificate: pki::IssuedCertificate,
    credentials: Credentials,
    service: RecordingService,
    target: Target,
}

impl Fixture {
    async fn new() -> Fixture {
        let real = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let (hurry, world) = FastClock::new(real);
        let authority = Authority::create(&world, "c.mainstay").unwrap();
        let ring = Ring::new(&world, "s");
        let service = RecordingService { link: Arc::default(), may_answer: Arc::new(Semaphore::new(1)) };
        let routes = Routes::new(HealthServiceServer::new(service.clone()));
        let server = Server::new(&ring, &Metrics::default(), Limits::default(), routes);
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let target = Target { role: Role::Scheduler, name: "s".into(), endpoint: listener.address().to_string() };
        let issued = authority.issue(&world, &identity(Role::Scheduler, "s")).unwrap();
        let credentials = Credentials::new(&issued, &authority.certificate_pem).unwrap();
        listener.serve(&world, server.clone(), &credentials).unwrap();
        Fixture { world, hurry, ring, authority, server, credentials, certificate: issued, service, target }
    }

    fn client(&self, issued: &pki::IssuedCertificate) -> Arc<TlsPeers> {
        let own = Credentials::new(issued, &self.authority.certificate_pem).unwrap();
        TlsPeers::new(&self.world, identity(Role::Operator, "admin"), &own).unwrap()
    }

    /// Waits until a connection has ended.
    async fn ended(&self, link: &Link) {
        let ended = async {
            while link.heard().is_some() {
                self.world.sleep(Duration::from_millis(10)).await;
            }
        };
        self.world.timeout(TIMEOUT, ended).await.unwrap();
    }

    /// Advances the clock until a connection has ended.
    async fn expired(&self, link: &Link) {
        let expired = async {
            while link.heard().is_some() {
                self.world.sleep(Duration::from_secs(1)).await;
            }
        };
        self.hurry.while_waiting(expired).await;
    }

    fn admin(&self) -> Arc<TlsPeers> {
        self.client(&self.authority.issue(&self.world, &identity(Role::Operator, "admin")).unwrap())
    }

    async fn call(&self, peers: &TlsPeers) -> Result<Link, tonic::Status> {
        let cx = Cx::root(&self.ring, None, self.world.now() + TIMEOUT);
        HealthServiceClient::new(peers.channel(&self.target, &cx)).check(CheckRequest {}).await?;
        Ok(self.service.link.lock().clone().unwrap())
    }
}

fn identity(role: Role, name: &str) -> Identity {
    Identity { cell: "c.mainstay".into(), role, name: name.into() }
}

#[tokio::test]
async fn idle_connection_knows_when_its_host_last_answered() {
    let fixture = Fixture::new().await;
    let peers = fixture.admin();
    let link = fixture.call(&peers).await.unwrap();
    // No process sends anything: the kernels alone exchange probes, each second unless the machine is paused.
    let regularly = async {
        loop {
            let mut results = Vec::new();
            for _ in 0..60 {
                fixture.world.sleep(Duration::from_millis(50)).await;
                results.push(link.heard().unwrap());
            }
            let again = results.windows(2).any(|pair| pair[1] < pair[0]);
            if again && results.iter().all(|ago| *ago < Duration::from_millis(1300)) {
                return;
            }
        }
    };
    fixture.world.timeout(TIMEOUT, regularly).await.expect("the peer is heard each second");
    drop(peers);
    fixture.ended(&link).await;
}

#[tokio::test]
async fn connection_ends_with_its_certificate() {
    let fixture = Fixture::new().await;
    let caller = identity(Role::Operator, "admin");
    let issued = fixture.authority.issue_for(&fixture.world, &caller, SHORT_VALIDITY).unwrap();
    let credentials = Credentials::new(&issued, &fixture.authority.certificate_pem).unwrap();
    let peers = TlsPeers::new(&fixture.world, caller.clone(), &credentials).unwrap();
    let link = fixture.call(&peers).await.unwrap();
    fixture.expired(&link).await;
    fixture.call(&peers).await.unwrap_err();
    // The next connection presents a newer one.
    credentials.replace(&fixture.authority.issue(&fixture.world, &caller).unwrap()).unwrap();
    fixture.call(&peers).await.unwrap();
}

#[tokio::test]
async fn connection_ends_with_the_server_certificate() {
    let fixture = Fixture::new().await;
    let own = identity(Role::Scheduler, "s");
    let show =
        |span| fixture.credentials.replace(&fixture.authority.issue_for(&fixture.world, &own, span).unwrap()).unwrap();
    show(SHORT_VALIDITY);
    let peers = fixture.admin();
    let link = fixture.call(&peers).await.unwrap();
    show(Duration::from_secs(24 * 3600));
    fixture.expired(&link).await;
    fixture.call(&peers).await.unwrap();
}

#[tokio::test]
async fn bare_address_reaches_only_the_expected_role() {
    let fixture = Fixture::new().await;
    let peers = fixture.admin();
    let call = async |role| {
        let cx = Cx::root(&fixture.ring, None, fixture.world.now() + TIMEOUT);
        let target = Target { endpoint: fixture.target.endpoint.clone(), ..Target::any(role) };
        HealthServiceClient::new(peers.channel(&target, &cx)).check(CheckRequest {}).await.map_err(crate::Error::from)
    };
    call(Role::Scheduler).await.unwrap();
    let refused = call(Role::Coordinator).await.unwrap_err();
    assert_eq!(refused.verdict, crate::Verdict::NotNow, "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_server_drains_calls_without_errors() {
    let fixture = Arc::new(Fixture::new().await);
    let peers = fixture.admin();
    let held = fixture.service.may_answer.acquire().await.unwrap();
    let (under_way, caller) = (Arc::clone(&fixture), Arc::clone(&peers));
    let (sender, results) = tokio::sync::oneshot::channel();
    fixture.world.spawn("a call", async move { drop(sender.send(under_way.call(&caller).await)) });
    let link = loop {
        match fixture.service.link.lock().clone() {
            Some(link) => break link,
            None => std::thread::yield_now(),
        }
    };
    fixture.server.begin_shutdown();
    let soon = Duration::from_millis(100);
    assert!(fixture.world.timeout(soon, fixture.server.drained()).await.is_err(), "a call is in progress");

    // New calls, on the old connection or a new one, are asked to fail over.
    for peers in [&peers, &fixture.admin()] {
        let cx = Cx::root(&fixture.ring, None, fixture.world.now() + TIMEOUT);
        let mut operator = OperatorServiceClient::new(peers.channel(&fixture.target, &cx));
        let refused = operator.get_status(GetStatusRequest {}).await.unwrap_err();
        assert!(crate::may_fail_over(refused.metadata().as_ref()), "{refused:?}");
        assert_eq!(crate::Error::from(refused).verdict, crate::Verdict::NotNow);
    }
    drop(held);
    results.await.unwrap().unwrap();
    fixture.world.timeout(TIMEOUT, fixture.server.drained()).await.unwrap();
    fixture.ended(&link).await;
}

#[tokio::test]
async fn every_response_has_the_stamped_headers() {
    let fixture = Fixture::new().await;
    fixture.server.stamp(|headers| drop(headers.insert("mainstay-config", http::HeaderValue::from(7))));
    let seen: Arc<Mutex<Vec<http::HeaderValue>>> = Arc::default();
    let results = Arc::clone(&seen);
    let observer: crate::HeaderObserver =
        Arc::new(move |headers| results.lock().extend(headers.get("mainstay-config").cloned()));
    let peers = crate::ObservedPeers::new(fixture.admin(), observer);
    let cx = Cx::root(&fixture.ring, None, fixture.world.now() + TIMEOUT);
    HealthServiceClient::new(peers.channel(&fixture.target, &cx)).check(CheckRequest {}).await.unwrap();
    // A refusal carries the headers as well.
    OperatorServiceClient::new(peers.channel(&fixture.target, &cx)).get_status(GetStatusRequest {}).await.unwrap_err();
    assert_eq!(*seen.lock(), ["7", "7"]);
}

#[tokio::test]
async fn revoked_client_is_disconnected_and_refused() {
    let fixture = Fixture::new().await;
    let issued = fixture.authority.issue(&fixture.world, &identity(Role::Operator, "admin")).unwrap();
    let der = x509_key(&issued);
    let (removed, other) = (fixture.client(&issued), fixture.admin());
    let (link, stays) = (fixture.call(&removed).await.unwrap(), fixture.call(&other).await.unwrap());
    fixture.credentials.revoked().set([der].into());
    fixture.ended(&link).await;
    assert!(link.is_refused() && !stays.is_refused() && stays.heard().is_some());
    let refused = fixture.call(&removed).await.unwrap_err();
    assert!(refused.message().to_lowercase().contains("revoked"), "{refused}");
    fixture.call(&other).await.unwrap();
    // A name may return with another key, and a key may be removed from the list.
    fixture.credentials.revoked().set(Default::default());
    fixture.call(&removed).await.unwrap();
}

#[tokio::test]
async fn revoked_server_is_not_called() {
    let fixture = Fixture::new().await;
    let issued = fixture.authority.issue(&fixture.world, &identity(Role::Operator, "admin")).unwrap();
    let own = Credentials::new(&issued, &fixture.authority.certificate_pem).unwrap();
    let peers = TlsPeers::new(&fixture.world, identity(Role::Operator, "admin"), &own).unwrap();
    let link = fixture.call(&peers).await.unwrap();
    own.revoked().set([x509_key(&fixture.certificate)].into());
    fixture.ended(&link).await;
    let refused = fixture.call(&peers).await.unwrap_err();
    assert!(refused.message().contains("Revoked"), "{refused}");
}

#[tokio::test]
async fn unauthenticated_peers_reach_only_the_open_port() {
    let fixture = Fixture::new().await;
    let name = "join.c.mainstay";
    let mut certificate = fixture.authority.issue_public(&fixture.world, &[name.to_owned()]).unwrap();
    certificate.certificate_pem.push_str(&fixture.authority.certificate_pem);
    let credentials = Credentials::new(&certificate, &fixture.authority.certificate_pem).unwrap();
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let at = listener.address().to_string();
    listener.serve_unauthenticated(&fixture.world, fixture.server.clone(), &credentials).unwrap();
    let authority = pki::fingerprint(&fixture.authority.certificate_pem).unwrap();
    let cx = || Cx::root(&fixture.ring, None, fixture.world.now() + TIMEOUT);
    let call = async |name: &str, authority| {
        let wire = crate::tls::pinned(&fixture.world, &at, name, authority).unwrap();
        HealthServiceClient::new(wire.channel(&cx())).check(CheckRequest {}).await.map(drop)
    };
    // The server behind the port has this method, but callers without a certificate may not call it.
    let refused = call(name, authority).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::Unauthenticated, "{refused}");
    // A caller that sends nothing begins no call and occupies no slot.
    let silence = futures_util::stream::pending::<Result<http_body::Frame<bytes::Bytes>, std::convert::Infallible>>();
    let silence = tonic::body::Body::new(http_body_util::StreamBody::new(silence));
    let request = http::Request::post("/mainstay.join.v1.JoinService/Join").body(silence).unwrap();
    let mut channel = crate::tls::pinned(&fixture.world, &at, name, authority).unwrap().channel(&cx());
    let answer = tower_service::Service::call(&mut channel, request).await.unwrap();
    let status = tonic::Status::from_header_map(answer.headers()).unwrap();
    assert_eq!(status.code(), tonic::Code::InvalidArgument, "{status}");
    let other = call(name, [7; 32]).await.unwrap_err();
    assert!(other.message().contains("not part of the cell"), "{other}");
    // A member's certificate is from the same CA, but does not name a process that may receive join tokens.
    let wrong = call("n1.agent.c.mainstay", authority).await.unwrap_err();
    assert!(wrong.message().contains("certificate"), "{wrong}");
    // The other port accepts no callers without a certificate either.
    let wire = crate::tls::pinned(&fixture.world, &fixture.target.endpoint, name, authority).unwrap();
    HealthServiceClient::new(wire.channel(&cx())).check(CheckRequest {}).await.unwrap_err();
}

fn x509_key(issued: &pki::IssuedCertificate) -> KeyHash {
    use rustls::pki_types::pem::PemObject;
    let der = rustls::pki_types::CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).unwrap();
    KeyHash::of_certificate(&der).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_ca_drains_its_connections_and_is_refused() {
    let fixture = Arc::new(Fixture::new().await);
    let (world, old) = (&fixture.world, &fixture.authority);
    let (new, _) = old.create_successor(world).unwrap();
    let both = pki::TrustBundle::new(&format!("{}{}", old.certificate_pem, new.certificate_pem));
    let admin = identity(Role::Operator, "admin");
    let own = Credentials::trusting(&old.issue(world, &admin).unwrap(), both.clone()).unwrap();
    let peers = TlsPeers::new(world, admin.clone(), &own).unwrap();
    let link = fixture.call(&peers).await.unwrap();
    assert!(fixture.credentials.replace_trust(both).unwrap());
    fixture.credentials.replace(&new.issue(world, &identity(Role::Scheduler, "s")).unwrap()).unwrap();
    assert_eq!(fixture.credentials.draining_connections(), 0);

    let held = fixture.service.may_answer.acquire().await.unwrap();
    *fixture.service.link.lock() = None;
    let (under_way, caller) = (Arc::clone(&fixture), Arc::clone(&peers));
    let (sender, result) = tokio::sync::oneshot::channel();
    world.spawn("a call", async move { drop(sender.send(under_way.call(&caller).await)) });
    while fixture.service.link.lock().is_none() {
        world.sleep(Duration::from_millis(1)).await;
    }
    fixture.credentials.replace_trust(pki::TrustBundle::new(&new.certificate_pem)).unwrap();
    assert_eq!(fixture.credentials.draining_connections(), 1);
    drop(held);
    result.await.unwrap().expect("a call in progress finishes");
    fixture.ended(&link).await;

    let stolen = TlsPeers::new(world, admin.clone(), &own).unwrap();
    fixture.call(&stolen).await.unwrap_err();
    own.replace(&new.issue(world, &admin).unwrap()).unwrap();
    // The client must not use its connection of the old CA again, even if it has not seen it close.
    own.replace_trust(pki::TrustBundle::new(&new.certificate_pem)).unwrap();
    fixture.call(&peers).await.unwrap();
}

#[tokio::test]
async fn server_with_another_key_than_required_is_refused() {
    let fixture = Fixture::new().await;
    let admin = identity(Role::Operator, "admin");
    let issued = fixture.authority.issue(&fixture.world, &admin).unwrap();
    let own = Credentials::new(&issued, &fixture.authority.certificate_pem).unwrap();
    let requiring = |of| TlsPeers::new(&fixture.world, admin.clone(), &own.requiring_server_key(x509_key(of))).unwrap();
    fixture.call(&requiring(&fixture.certificate)).await.unwrap();
    let refused = fixture.call(&requiring(&issued)).await.unwrap_err();
    assert!(refused.message().contains("another key"), "{refused}");
}

#[tokio::test]
async fn running_process_answers_a_probe_without_certificate() {
    let fixture = Fixture::new().await;
    assert!(TcpProber::new(&fixture.world).answers_tls(&fixture.target.endpoint, TIMEOUT).await);
}

#[tokio::test]
async fn expired_certificate_reaches_only_the_rejoin_endpoint() {
    let mut fixture = Fixture::new().await;
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
    fixture.target.endpoint = listener.address().to_string();
    let Fixture { world, authority, credentials, server, .. } = &fixture;
    let name = "join.c.mainstay";
    let load = |issued: &pki::IssuedCertificate| Credentials::new(issued, &authority.certificate_pem).unwrap();
    let presented = load(&authority.issue_public(world, &[name.to_owned()]).unwrap());
    let rejoin = RejoinEndpoint::new(name, server.clone(), &presented, credentials).unwrap();
    listener.with_rejoin(Some(rejoin)).serve(world, server.clone(), credentials).unwrap();
    let admin = identity(Role::Operator, "admin");
    let expired = authority.issue_for(world, &admin, Duration::ZERO).unwrap();
    let expired_server = authority.issue_named_for(world, "join", &[name.to_owned()], Duration::ZERO).unwrap();
    fixture.hurry.while_waiting(world.sleep(Duration::from_secs(2))).await;

    fixture.call(&fixture.admin()).await.unwrap();
    assert!(!credentials.take_date_rejection());
    let refused = fixture.call(&fixture.client(&expired)).await.unwrap_err();
    assert!(refused.message().contains("clock") && credentials.take_date_rejection(), "{refused}");

    // `Unauthenticated` is from the guard: the handshake has succeeded, and has granted no identity.
    let connects = async |issued: &pki::IssuedCertificate, dates| {
        let wire = connect_to_rejoin(world, &fixture.target.endpoint, name, &load(issued), dates).unwrap();
        let cx = Cx::root(&fixture.ring, None, world.now() + TIMEOUT);
        let refused = HealthServiceClient::new(wire.channel(&cx)).check(CheckRequest {}).await.unwrap_err();
        refused.code() == tonic::Code::Unauthenticated
    };
    assert!(connects(&expired, ServerDates::Verified).await);
    let foreign = Authority::create(world, "c.mainstay").unwrap().issue(world, &admin).unwrap();
    assert!(!connects(&foreign, ServerDates::Verified).await);
    presented.replace(&expired_server).unwrap();
    assert!(!connects(&expired, ServerDates::Verified).await);
    assert!(connects(&expired, ServerDates::Ignored).await);
    credentials.revoked().set([x509_key(&expired)].into());
    assert!(!connects(&expired, ServerDates::Ignored).await);
}

#[tokio::test]
async fn clock_that_is_behind_revives_no_member_certificate() {
    let mut fixture = Fixture::new().await;
    let guard = ClockGuard::new(&fixture.world);
    guard.accept(fixture.world.wall() + pki::LEAF_VALID * 2);
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
    fixture.target.endpoint = listener.address().to_string();
    listener.serve(&guard.world(), fixture.server.clone(), &fixture.credentials).unwrap();
    let issued = fixture.authority.issue(&fixture.world, &identity(Role::Coordinator, "c")).unwrap();
    fixture.call(&fixture.client(&issued)).await.unwrap_err();
    fixture.call(&fixture.admin()).await.unwrap();
    guard.confirm();
    fixture.call(&fixture.client(&issued)).await.unwrap();
}
