//! Tests the service when many nodes connect at once.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use pki::{Identity, Role};
use proto::agent::v1::GuestReport;

use super::*;
use crate::guests::UnknownGuest;

/// Blocks each session request until it gets a permit.
struct BlockingGuests {
    begun: AtomicUsize,
    permits: Semaphore,
}

#[async_trait::async_trait]
impl Guests for BlockingGuests {
    async fn report(&self, _: &str, _: &[GuestReport]) -> Result<Vec<UnknownGuest>, String> {
        self.begun.fetch_add(1, Ordering::Relaxed);
        self.permits.acquire().await.unwrap().forget();
        Ok(Vec::new())
    }

    async fn running_elsewhere(&self, _: &str, _: &[GuestReport]) -> Result<Vec<GuestId>, String> {
        Ok(Vec::new())
    }

    async fn store_password(&self, _: &str, _: GuestId, _: &str) -> Result<PasswordOutcome, String> {
        Ok(PasswordOutcome::Refused)
    }
}

async fn start_service(world: &World, guests: &Arc<BlockingGuests>) -> Service {
    let context = NodesContext {
        world: world.clone(),
        view: View::open(world, Arc::new(store::memory::open(world)), placement::indexes()).await.unwrap(),
        sessions: NodeSessions::new(),
        coordinator: "c".into(),
        settings: Settings::defaults(),
        guests: Arc::clone(guests) as Arc<dyn Guests>,
    };
    Service::new(context)
}

fn build_request(number: usize) -> Request<wire::SessionRequest> {
    let mut request = Request::new(wire::SessionRequest { incarnation: Some(1), ..Default::default() });
    let node = Identity { cell: "cell".into(), role: Role::Agent, name: format!("n{number}") };
    request.extensions_mut().insert(rpc::Peer(node));
    request
}

#[test]
fn session_requests_above_the_limit_wait() {
    world_sim::run(async {
        let (world, nodes) = (world_sim::world(), CONNECTING_MAX + 20);
        let guests = Arc::new(BlockingGuests { begun: AtomicUsize::new(0), permits: Semaphore::new(0) });
        let service = start_service(&world, &guests).await;
        let connect = |number| service.attend(build_request(number));
        let observe = async {
            // An open session does not count against the limit.
            for (finished, begun) in [(0, CONNECTING_MAX), (5, CONNECTING_MAX + 5), (nodes, nodes)] {
                guests.permits.add_permits(finished);
                world.sleep(Duration::from_secs(5)).await;
                assert_eq!(guests.begun.load(Ordering::Relaxed), begun);
            }
        };
        let (sessions, ()) = join(join_all((0..nodes).map(connect)), observe).await;
        assert!(sessions.iter().all(Result::is_ok));
    });
}

#[test]
fn node_that_a_command_waits_for_skips_the_queue() {
    world_sim::run(async {
        let world = world_sim::world();
        let guests = Arc::new(BlockingGuests { begun: AtomicUsize::new(0), permits: Semaphore::new(3) });
        let service = start_service(&world, &guests).await;
        let sessions = &service.context.sessions;
        let pause = Duration::from_secs(5);
        let turns = service.turns.acquire_many(TURNS.try_into().unwrap()).await.unwrap();
        // One node is needed before its request, and one while its request is queued.
        assert!(world.timeout(pause, sessions.arrival("n1")).await.is_err());
        let observe = async {
            world.sleep(pause).await;
            assert_eq!(sessions.all(), ["n1"]);
            world.timeout(pause, sessions.arrival("n2")).await.unwrap();
            assert_eq!(sessions.all(), ["n1", "n2"]);
            drop(turns);
        };
        let requests = (0..3).map(|number| service.attend(build_request(number)));
        let _streams = join(join_all(requests), observe).await;
        assert_eq!(sessions.all(), ["n0", "n1", "n2"]);
    });
}
