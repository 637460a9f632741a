//! Collection from processes that answer, hang, are outdated or misbehave, on simulated time.

use std::sync::Arc;
use std::time::Duration;

use diagnostics::{Diagnostics, Part, Provider, Request};
use pki::{Identity, Role};
use proto::diagnostics::v1::diagnostics_service_server::{DiagnosticsService, DiagnosticsServiceServer};
use proto::diagnostics::v1::{CollectRequest, CollectResponse, File, FindSubjectsRequest, FindSubjectsResponse};
use rpc::{Channel, Limits, Peers, Server, Target, Wire};
use telemetry::metrics::Metrics;
use telemetry::{Cx, Ring};
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Response, Status};
use world::{BoxFuture, Wall};

use super::{CollectError, GROUP_BYTES_MAX, INVOLVED_BYTES_MIN, LocalProcess, Plan, collect};
use crate::{Bundle, Outcome};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Writes the space that it was given into the file with its name. It knows the server `web` on the node `good-0`.
struct SpaceProvider(&'static str);

#[async_trait::async_trait]
impl Provider for SpaceProvider {
    fn name(&self) -> &'static str {
        self.0
    }

    async fn collect(&self, request: &Request, part: &mut Part) {
        part.add(self.0, part.bytes_left().to_string());
        if request.includes_records {
            part.add("cell/records.jsonl", request.subjects.concat());
        }
    }

    async fn find_subjects(&self, request: &FindSubjectsRequest) -> FindSubjectsResponse {
        let subjects = (request.server == "web").then(|| "id-of-web".to_owned()).into_iter().collect();
        FindSubjectsResponse { subjects, nodes: vec!["good-0".into()], revision: u64::from(self.0 == "live") }
    }
}

struct HostileService;

#[async_trait::async_trait]
impl DiagnosticsService for HostileService {
    async fn find_subjects(
        &self,
        _: tonic::Request<FindSubjectsRequest>,
    ) -> Result<Response<FindSubjectsResponse>, Status> {
        Err(Status::internal("agents are not asked"))
    }

    async fn collect(&self, _: tonic::Request<CollectRequest>) -> Result<Response<CollectResponse>, Status> {
        let file = |name: &str| File { name: name.into(), content: "x".into() };
        let files = ["../../control/main/live", "cell/records.jsonl"].map(file).into();
        Ok(Response::new(CollectResponse { files, omissions: vec!["\u{1b}[2J".into()] }))
    }
}

/// Answers like the previous release, or never.
struct FaultyWire {
    is_old: bool,
}

impl Wire for FaultyWire {
    fn send(&self, request: http::Request<Body>) -> BoxFuture<'static, Result<http::Response<Body>, Status>> {
        let denial = Status::permission_denied(format!("operator/admin may not call {}", request.uri().path()));
        if self.is_old {
            Box::pin(std::future::ready(Ok(denial.into_http())))
        } else {
            Box::pin(std::future::pending())
        }
    }
}

/// A peer behaves as its name says.
struct NamedPeers {
    good: Arc<dyn Wire>,
    hostile: Arc<dyn Wire>,
}

impl Peers for NamedPeers {
    fn channel(&self, target: &Target, cx: &Cx) -> Channel {
        let wire: Arc<dyn Wire> = match target.name.split('-').next() {
            Some("good") => Arc::clone(&self.good),
            Some("hostile") => Arc::clone(&self.hostile),
            name => Arc::new(FaultyWire { is_old: name == Some("old") }),
        };
        Channel::new(wire, cx)
    }
}

async fn bundle_of(processes: Vec<(Role, String)>, server: Option<&str>) -> Result<Bundle, CollectError> {
    let world = world_sim::world();
    let ring = Ring::new(&world, "operator/admin");
    let providing = |name: &'static str| {
        let diagnostics = Diagnostics::new(&world);
        diagnostics.add(Arc::new(SpaceProvider(name)));
        diagnostics
    };
    let serve = |routes: Routes| {
        let caller = Identity { cell: "c.mainstay".into(), role: Role::Operator, name: "admin".into() };
        Server::new(&ring, &Metrics::default(), Limits::default(), routes).local(caller)
    };
    let good = serve(Routes::new(providing("live").service()));
    let hostile = serve(Routes::new(DiagnosticsServiceServer::new(HostileService)));
    let local = |(role, name): (Role, String)| LocalProcess {
        target: Target { role, name, endpoint: "address".into() },
        release: String::new(),
        files: providing("stored"),
    };
    let plan = Plan {
        cell: "c.mainstay".into(),
        release: String::new(),
        since: Wall::default(),
        server: server.map(str::to_owned),
        timeout: TIMEOUT,
        peers: Ok(Arc::new(NamedPeers { good, hostile })),
        instances: Vec::new(),
        local: processes.into_iter().map(local).collect(),
        host: Diagnostics::new(&world),
    };
    let mut out = Vec::new();
    collect(&ring, &plan, &mut out).await?;
    Ok(Bundle::read(&out[..]).unwrap())
}

fn control(name: &str) -> (Role, String) {
    (Role::Control, name.to_owned())
}

fn agents(name: &str, count: usize) -> Vec<(Role, String)> {
    (0..count).map(|number| (Role::Agent, format!("{name}-{number}"))).collect()
}

#[test]
fn silent_and_older_processes_are_listed() {
    world_sim::run(async {
        let controls = vec![control("good"), control("hanging"), control("old")];
        let (world, all) = (world_sim::world(), [controls, agents("hanging", 200), agents("hostile", 1)].concat());
        let start = world.now();
        let bundle = bundle_of(all, Some("web")).await.unwrap();
        assert!(world.now().since(start) < TIMEOUT * 2 + Duration::from_secs(1), "one timeout for each round");
        let entry = |name: &str| bundle.manifest().processes.iter().find(|entry| entry.process == name).unwrap();
        let outcomes =
            ["control/good", "control/hanging", "control/old", "agent/hanging-7"].map(|name| entry(name).outcome);
        assert_eq!(outcomes, [Outcome::Answered, Outcome::NoAnswer, Outcome::OlderRelease, Outcome::NoAnswer]);
        assert!(entry("control/hanging").from_home && bundle.file("control/hanging", "stored").is_some());
        assert!(bundle.file("control/good", "stored").is_none());
        assert_eq!(bundle.manifest().files["cell/records.jsonl"].bytes, "id-of-web".len() as u64);
        let hostile: Vec<_> = bundle.files().filter(|(process, ..)| *process == "agent/hostile-0").collect();
        assert_eq!(hostile, [("agent/hostile-0", "cell/records.jsonl", &b"x"[..])]);
        assert!(!entry("agent/hostile-0").omissions.concat().contains('\u{1b}'));
    });
}

#[test]
fn nodes_share_a_fixed_size_and_involved_ones_get_more() {
    world_sim::run(async {
        let bundle = bundle_of([vec![control("good")], agents("good", 5000)].concat(), None).await.unwrap();
        let space = |node: &str| String::from_utf8_lossy(bundle.file(node, "live").unwrap()).parse::<usize>().unwrap();
        assert!(space("agent/good-1") < GROUP_BYTES_MAX / 5000 && space("agent/good-0") > INVOLVED_BYTES_MIN / 2);
        assert_eq!(bundle.manifest().processes.iter().filter(|entry| entry.outcome == Outcome::Answered).count(), 5001);
        assert!(bundle.manifest().omissions.concat().contains("each of the 5000 nodes has 19 KiB"));
    });
}

#[test]
fn unknown_server_is_an_error_only_with_a_view() {
    world_sim::run(async {
        assert!(matches!(bundle_of(vec![control("good")], Some("typo")).await, Err(CollectError::NoServer(_))));
        let bundle = bundle_of(vec![control("hanging")], Some("typo")).await.unwrap();
        assert!(bundle.manifest().omissions.concat().contains("could not be looked up"));
    });
}
