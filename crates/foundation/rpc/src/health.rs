//! Process health: release, roles, uptime, readiness, problems, certificates and the clock.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use proto::health::v1 as wire;
use proto::health::v1::health_service_server::{HealthService, HealthServiceServer};
use telemetry::problems::{CertificatePurpose, ProblemKind};
use tonic::{Request, Response, Status};
use world::clock_guard::ClockGuard;
use world::{Mono, Wall, World};

/// The health that a process reports. Cloning shares it.
#[derive(Clone)]
pub struct Health(Arc<Inner>);

struct Inner {
    world: World,
    started: Mono,
    release: &'static str,
    roles: Vec<String>,
    serving: AtomicBool,
    views: OnceLock<Box<dyn Fn() -> Views + Send + Sync>>,
    metrics: OnceLock<String>,
    clock: OnceLock<ClockGuard>,
    last_backup: OnceLock<Box<dyn Fn() -> Option<Wall> + Send + Sync>>,
    running_takeovers: OnceLock<Box<dyn Fn() -> Vec<String> + Send + Sync>>,
    problems: Mutex<Vec<ProblemSource>>,
    certificates: Mutex<Vec<(CertificatePurpose, ExpirySource)>>,
    limited: OnceLock<Box<dyn Fn() -> Vec<wire::LimitedClient> + Send + Sync>>,
}

/// Returns the current problems of one part of the process.
type ProblemSource = Box<dyn Fn() -> Vec<(ProblemKind, String)> + Send + Sync>;

/// Returns the expiry of the certificate that is in use.
type ExpirySource = Box<dyn Fn() -> Option<Wall> + Send + Sync>;

/// The progress of a process's views of the store.
#[derive(Clone, Copy, Debug, Default)]
pub struct Views {
    /// Whether they are loaded.
    pub loaded: bool,
    /// The revision that they show.
    pub revision: u64,
    /// Entries loaded so far.
    pub entries: u64,
}

impl Health {
    /// A process of `release` with `roles` that is starting.
    pub fn new(world: &World, release: &'static str, roles: Vec<String>) -> Health {
        Health(Arc::new(Inner {
            world: world.clone(),
            started: world.now(),
            release,
            roles,
            serving: AtomicBool::new(false),
            views: OnceLock::new(),
            metrics: OnceLock::new(),
            clock: OnceLock::new(),
            last_backup: OnceLock::new(),
            running_takeovers: OnceLock::new(),
            problems: Mutex::default(),
            certificates: Mutex::default(),
            limited: OnceLock::new(),
        }))
    }

    /// Marks the process as ready.
    pub fn serving(&self) {
        self.0.serving.store(true, Ordering::Relaxed);
    }

    /// Registers `views`, which returns the progress of the process's views of the store.
    pub fn views(&self, views: impl Fn() -> Views + Send + Sync + 'static) {
        let _first_wins = self.0.views.set(Box::new(views));
    }

    /// Offers the clock of a control process to the others, while it is confirmed.
    pub fn offer_clock(&self, guard: &ClockGuard) {
        let _first_wins = self.0.clock.set(guard.clone());
    }

    /// Records that the process serves metrics at `address`.
    pub fn metrics_at(&self, address: String) {
        let _first_wins = self.0.metrics.set(address);
    }

    /// Adds a source of problems of one kind: `problems` returns the current ones, with their fixes. It must not block.
    pub fn add_problem_source(&self, kind: ProblemKind, problems: impl Fn() -> Vec<String> + Send + Sync + 'static) {
        self.add_mixed_problem_source(move || problems().into_iter().map(|message| (kind, message)).collect());
    }

    /// Adds a source of problems of several kinds.
    pub fn add_mixed_problem_source(&self, problems: impl Fn() -> Vec<(ProblemKind, String)> + Send + Sync + 'static) {
        self.0.problems.lock().push(Box::new(problems));
    }

    /// Registers a certificate. `expiry` returns the end of the one in use, and must not block.
    pub fn add_certificate(
        &self,
        purpose: CertificatePurpose,
        expiry: impl Fn() -> Option<Wall> + Send + Sync + 'static,
    ) {
        self.0.certificates.lock().push((purpose, Box::new(expiry)));
    }

    /// The earliest expiry among the registered certificates of each purpose.
    pub fn certificates(&self) -> BTreeMap<CertificatePurpose, Wall> {
        let mut earliest = BTreeMap::new();
        for (purpose, expiry) in self.0.certificates.lock().iter() {
            if let Some(end) = expiry() {
                earliest.entry(*purpose).and_modify(|other: &mut Wall| *other = end.earlier(*other)).or_insert(end);
            }
        }
        earliest
    }

    /// Registers `limited`, which returns the clients that the process has recently refused or delayed.
    pub fn limited(&self, limited: impl Fn() -> Vec<wire::LimitedClient> + Send + Sync + 'static) {
        let _first_wins = self.0.limited.set(Box::new(limited));
    }

    /// Registers `read`, which returns when this host last backed up the cell.
    pub fn report_last_backup(&self, read: impl Fn() -> Option<Wall> + Send + Sync + 'static) {
        let _first_wins = self.0.last_backup.set(Box::new(read));
    }

    /// Registers `list`, which returns the journals of the takeovers whose commands call this process.
    pub fn report_running_takeovers(&self, list: impl Fn() -> Vec<String> + Send + Sync + 'static) {
        let _first_wins = self.0.running_takeovers.set(Box::new(list));
    }

    /// The current health check response.
    pub fn answer(&self) -> wire::CheckResponse {
        let inner = &self.0;
        let status = match inner.serving.load(Ordering::Relaxed) {
            true => wire::ServingStatus::Serving,
            false => wire::ServingStatus::NotServing,
        };
        let views = inner.views.get().map(|views| views()).unwrap_or_default();
        let found: Vec<_> = inner.problems.lock().iter().flat_map(|problems| problems()).collect();
        let (problem_kinds, problems) = found.into_iter().map(|(kind, text)| (kind.name().to_owned(), text)).unzip();
        let certificate = |(purpose, end): (CertificatePurpose, Wall)| wire::Certificate {
            purpose: purpose.name().to_owned(),
            expires_us: end.as_micros(),
        };
        // One reading, so that no step can fall between the time and its confirmation.
        let clock = inner.clock.get().map(ClockGuard::state);
        wire::CheckResponse {
            status: status.into(),
            release: inner.release.to_owned(),
            roles: inner.roles.clone(),
            uptime_us: u64::try_from(inner.world.now().since(inner.started).as_micros()).unwrap_or(u64::MAX),
            views_loaded: views.loaded,
            revision: views.revision,
            view_entries: views.entries,
            metrics: inner.metrics.get().cloned().unwrap_or_default(),
            problems,
            problem_kinds,
            certificates: self.certificates().into_iter().map(certificate).collect(),
            now_us: clock.map_or_else(|| inner.world.wall(), |clock| clock.bounds().wall()).as_micros(),
            last_backup_us: inner.last_backup.get().and_then(|read| read()).map_or(0, Wall::as_micros),
            running_takeovers: inner.running_takeovers.get().map(|list| list()).unwrap_or_default(),
            is_clock_reference: clock.is_some_and(|clock| clock.is_reference()),
            limited: inner.limited.get().map(|limited| limited()).unwrap_or_default(),
        }
    }

    /// The gRPC service.
    pub fn service(&self) -> HealthServiceServer<impl HealthService + use<>> {
        HealthServiceServer::new(self.clone())
    }
}

#[async_trait::async_trait]
impl HealthService for Health {
    async fn check(&self, _: Request<wire::CheckRequest>) -> Result<Response<wire::CheckResponse>, Status> {
        Ok(Response::new(self.answer()))
    }
}

#[cfg(test)]
mod tests {
    use pki::{Identity, Role};
    use proto::health::v1::health_service_client::HealthServiceClient;
    use proto::telemetry::v1::FindSpansRequest;
    use proto::telemetry::v1::telemetry_service_client::TelemetryServiceClient;
    use telemetry::metrics::Metrics;
    use telemetry::{Cx, Ring};
    use tonic::service::Routes;
    use world::os::OsHost;

    use super::*;
    use crate::{Channel, Error, Limits, Server, Verdict};

    #[tokio::test]
    async fn starting_process_serves_only_health_checks() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let (ring, metrics) = (Ring::new(&world, "control/main"), Metrics::default());
        let health = Health::new(&world, "1.2.3", vec!["store".into()]);
        let server = Server::starting(&ring, &metrics, Limits::default(), Routes::new(health.service()));
        let caller = Identity { cell: "c.mainstay".into(), role: Role::Operator, name: "admin".into() };
        let cx = Cx::root(&ring, None, world.now() + std::time::Duration::from_secs(5));
        let channel = Channel::new(server.local(caller), &cx);
        let mut client = HealthServiceClient::new(channel.clone());
        let mut check = async || client.check(wire::CheckRequest {}).await.unwrap().into_inner();

        let starting = check().await;
        assert_eq!(starting.status(), wire::ServingStatus::NotServing);
        assert_eq!((&*starting.release, starting.views_loaded, starting.revision), ("1.2.3", false, 0));
        let mut operator =
            proto_operator::operator::v1::operator_service_client::OperatorServiceClient::new(channel.clone());
        let refused = operator.get_status(proto_operator::operator::v1::GetStatusRequest {}).await.unwrap_err();
        assert_eq!(Error::from(refused).verdict, Verdict::NotNow);

        health.views(|| Views { loaded: true, revision: 42, entries: 7 });
        health.serving();
        server.started(Routes::new(health.service()).add_service(telemetry::service::service(&ring)));
        let serving = check().await;
        assert_eq!((serving.status(), serving.revision, serving.view_entries), (wire::ServingStatus::Serving, 42, 7));
        assert!(serving.uptime_us >= starting.uptime_us);
        TelemetryServiceClient::new(channel).find_spans(FindSpansRequest::default()).await.unwrap();

        // Without capacity, a call is refused before it begins; afterwards calls are possible again.
        server.calls().resize(0);
        let refused = client.check(wire::CheckRequest {}).await.unwrap_err();
        assert_eq!(Error::from(refused).verdict, Verdict::NotNow);
        server.calls().resize(1);
        let text = metrics.render();
        client.check(wire::CheckRequest {}).await.unwrap();
        assert!(text.contains("mainstay_rpc_refused_total{reason=\"starting\"} 1\n"), "{text}");
        assert!(text.contains("HealthService/Check\",verdict=\"ok\"} 2\n"), "{text}");
        assert!(text.contains("mainstay_rpc_in_flight 0\n"), "{text}");
    }
}
