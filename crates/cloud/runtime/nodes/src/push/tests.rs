//! Tests of pushes to nodes that hang.

mod confirmations;
mod dedicated_gateways;
mod differences;
mod members;
mod missed_changes;
mod routers;

use names::Directory;
use networks::Port;
use node_spec::Documents;
use parking_lot::Mutex;
use proto::agent::v1 as wire;
use rpc::{Channel, Target, Wire};
use store::View;
use telemetry::Cx;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use world::BoxFuture;

use super::*;
use crate::sessions::InitialGuests;

const HANGING: &str = "hanging";
/// Every push to this node fails at once, so each round repeats it.
const FAILING: &str = "failing";

struct TestWire {
    hangs: bool,
}

impl Wire for TestWire {
    fn send(&self, _request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        let hangs = self.hangs;
        Box::pin(async move {
            if hangs {
                std::future::pending::<()>().await;
            }
            Err(Status::unavailable("the connection broke"))
        })
    }
}

/// Records the node of each call.
#[derive(Default)]
struct RecordingPeers(Mutex<Vec<String>>);

impl RecordingPeers {
    fn calls(&self, node: &str) -> usize {
        self.0.lock().iter().filter(|called| called.as_str() == node).count()
    }
}

impl Peers for RecordingPeers {
    fn channel(&self, target: &Target, cx: &Cx) -> Channel {
        self.0.lock().push(target.name.clone());
        Channel::new(Arc::new(TestWire { hangs: target.name == HANGING }), cx)
    }
}

fn no_documents(_: &Reader<'_>, _: &Port) -> Documents {
    Documents::default()
}

#[test]
fn hanging_node_delays_only_its_own_pushes() {
    world_sim::run(async {
        let world = world_sim::world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), networks::indexes()).await.unwrap();
        let (recorded, sessions) = (Arc::new(RecordingPeers::default()), NodeSessions::new());
        let peers = Arc::clone(&recorded) as Arc<dyn Peers>;
        let others = CellMembers {
            own: "c".to_owned(),
            coordinators: Arc::new(|| vec!["c".to_owned()]),
            directory: Directory::new(),
        };
        sessions.arrived(HANGING, "", Some(1), InitialGuests::default());
        sessions.arrived(FAILING, "", Some(1), InitialGuests::default());
        start(
            &view.complete().await,
            &Ring::new(&world, "test"),
            &peers,
            &sessions,
            &Settings::defaults(),
            no_documents,
            others,
        );

        world.sleep(Duration::from_secs(5)).await;
        assert_eq!(recorded.calls(HANGING), 1, "a node has one push at a time");
        assert!(recorded.calls(FAILING) > 10, "rounds continue");

        sessions.arrived(HANGING, "", Some(2), InitialGuests::default());
        world.sleep(Duration::from_secs(5)).await;
        assert_eq!(recorded.calls(HANGING), 2, "a new session does not wait for the push to the previous one");

        world.sleep(call::CALL_WAIT_MAX).await;
        assert_eq!(recorded.calls(HANGING), 3, "a push that has timed out is retried");
    });
}
