//! Admission through a server and its channels, on simulated time.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures_util::future::{join, join_all};
use pki::Role;
use proto::health::v1::CheckRequest;
use proto::health::v1::health_service_client::HealthServiceClient;
use proto_operator::scheduler::v1::scheduler_service_client::SchedulerServiceClient;
use proto_operator::scheduler::v1::scheduler_service_server::{SchedulerService, SchedulerServiceServer};
use proto_operator::scheduler::v1::{SelectRequest, SelectResponse};
use telemetry::metrics::Metrics;
use telemetry::{Cx, Ring};
use tonic::service::Routes;
use world_sim::world;

use super::*;
use crate::{Channel, Health, Limits, Server, Verdict, retry_after};

const SECOND: Duration = Duration::from_secs(1);

/// A service that runs 16 calls at full speed, and shares its time among more.
#[derive(Default)]
struct Load {
    millis: u64,
    running: AtomicUsize,
    started: AtomicUsize,
}

#[tonic::async_trait]
impl SchedulerService for Load {
    async fn select(&self, request: tonic::Request<SelectRequest>) -> Result<tonic::Response<SelectResponse>, Status> {
        assert!(request.into_inner().explain, "the request is intact");
        self.started.fetch_add(1, Ordering::Relaxed);
        let running = self.running.fetch_add(1, Ordering::Relaxed) as u64 + 1;
        world().sleep(Duration::from_millis(self.millis * running.max(16) / 16)).await;
        self.running.fetch_sub(1, Ordering::Relaxed);
        Ok(tonic::Response::new(SelectResponse::default()))
    }
}

struct Fixture {
    ring: Arc<Ring>,
    server: Server,
    load: Arc<Load>,
    report: Report,
}

impl Fixture {
    fn new(calls: usize, millis: u64) -> Fixture {
        let (ring, load) = (Ring::new(&world(), "s"), Arc::new(Load { millis, ..Load::default() }));
        let routes = Routes::new(SchedulerServiceServer::from_arc(Arc::clone(&load)))
            .add_service(Health::new(&world(), "1", Vec::new()).service());
        let (server, report) = (Server::new(&ring, &Metrics::default(), Limits { calls }, routes), Report::default());
        server.calls().report_to(&report);
        Fixture { ring, server, load, report }
    }

    fn channel(&self, name: &str, timeout: Duration) -> Channel {
        let caller = Identity { cell: "c.mainstay".into(), role: Role::Coordinator, name: name.into() };
        Channel::new(self.server.local(caller), &Cx::root(&self.ring, None, world().now() + timeout))
    }

    async fn select(&self, name: &str, timeout: Duration) -> Result<(), Status> {
        let mut client = SchedulerServiceClient::new(self.channel(name, timeout));
        Box::pin(client.select(SelectRequest { explain: true, ..SelectRequest::default() })).await.map(drop)
    }

    /// Runs `test` while `count` calls of the peer `busy` are in progress, and then cancels them.
    async fn while_busy(&self, count: usize, test: impl Future<Output = ()>) {
        let busy = join_all((0..count).map(|_| self.select("busy", 3600 * SECOND)));
        let test = async {
            world().sleep(SECOND).await;
            test.await;
        };
        futures_util::future::select(Box::pin(busy), Box::pin(test)).await;
    }
}

#[test]
fn excess_is_refused_with_a_hint_that_channels_obey() {
    world_sim::run(async {
        let fixture = Fixture::new(64, 60_000);
        let test = async {
            let start = world().now();
            let refused = fixture.select("busy", 10 * SECOND).await.unwrap_err();
            let hint = retry_after(refused.metadata().as_ref()).unwrap();
            assert_eq!(Verdict::from(&refused), Verdict::NotNow);
            assert!((hint..=hint * 2).contains(&world().now().since(start)));
            HealthServiceClient::new(fixture.channel("busy", SECOND)).check(CheckRequest {}).await.unwrap();
        };
        fixture.while_busy(32, Box::pin(test)).await;
        let limited = fixture.report.recent(world().now(), 10);
        let limited: Vec<_> = limited.iter().map(|entry| (entry.limit, entry.who.name(), entry.refused)).collect();
        assert_eq!(limited, [(PEER_SHARE, "coordinator/busy", 1)]);
        assert_eq!(fixture.server.calls().held(), 0);
    });
}

#[test]
fn queued_call_never_starts_after_timeout_or_cancellation() {
    world_sim::run(async {
        let fixture = Fixture::new(4096, 60_000);
        let test = async {
            let late = fixture.select("busy", SECOND).await.unwrap_err();
            assert_eq!(Verdict::from(&late), Verdict::NotNow);
            assert!(world().timeout(SECOND, fixture.select("busy", 100 * SECOND)).await.is_err());
            assert_eq!(fixture.report.loads(), [("rpc", throttle::Load { limit: 4096, running: 256, queued: 0 })]);
        };
        fixture.while_busy(256, Box::pin(test)).await;
        assert_eq!((fixture.load.started.load(Ordering::Relaxed), fixture.server.calls().held()), (256, 0));
    });
}

#[test]
fn flood_lowers_concurrency_and_spares_a_quiet_peer() {
    world_sim::run(async {
        let (fixture, stop) = (Fixture::new(4096, 20), AtomicBool::new(false));
        let flood = join_all((0..600).map(|_| async {
            while !stop.load(Ordering::Relaxed) {
                fixture.select("busy", 10 * SECOND).await.unwrap();
            }
        }));
        let quiet = async {
            world().sleep(3 * SECOND).await;
            let start = world().now();
            for _ in 0..10 {
                fixture.select("quiet", 10 * SECOND).await.unwrap();
            }
            stop.store(true, Ordering::Relaxed);
            world().now().since(start) / 10
        };
        for _ in 0..40 {
            fixture.select("quiet", 10 * SECOND).await.unwrap();
        }
        let (_, latency) = join(flood, Box::pin(quiet)).await;
        // It would be 750 ms with all 600 calls running.
        assert!(latency < Duration::from_millis(100), "{latency:?}");
        assert!(fixture.report.recent(world().now(), 10).iter().all(|entry| entry.who.name() == "coordinator/busy"));
    });
}
