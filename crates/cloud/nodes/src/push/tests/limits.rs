//! Tests the limit on the memory of running pushes.

use networks::{Networks, PortRequest, Requester, ServerNeeds, Subnet};
use node_spec::GuestId;

use super::*;

/// Each node's push is slightly larger.
const DOCUMENT_BYTES: usize = 2 << 20;

/// Counts the calls, none of which is answered.
#[derive(Default)]
struct HangingPeers(Mutex<usize>);

impl Peers for HangingPeers {
    fn channel(&self, _target: &Target, cx: &Cx) -> Channel {
        *self.0.lock() += 1;
        Channel::new(Arc::new(TestWire { hangs: true }), cx)
    }
}

fn large_documents(_: &Reader<'_>, _: &Port) -> Documents {
    [("latest/user-data", vec![0; DOCUMENT_BYTES])].into_iter().collect()
}

#[test]
fn large_pushes_are_limited_and_hung_ones_expire() {
    world_sim::run(async {
        let (world, at_once) = (world_sim::world(), LARGE_BYTES_MAX / DOCUMENT_BYTES);
        let view = View::open(&world, Arc::new(store::memory::open(&world)), networks::indexes()).await.unwrap();
        let cloud = Networks::new(&world, view.clone());
        let me = Requester { project: "p".parse().unwrap(), admin: true };
        cloud.bootstrap(&me.project, &[]).await.unwrap();
        let network = cloud.read(|reader| Ok(reader.all::<Subnet>().next().unwrap()?.0.network)).await.unwrap();
        let (requests, sessions) = ([PortRequest::Network { network, fixed_ip: None }], NodeSessions::new());
        for name in (0..at_once + 2).map(|number| format!("n{number}")) {
            let (server, node) = (GuestId::random(&world), Some(name.as_str()));
            let needs = ServerNeeds { server, requests: &requests, groups: &[], host_name: "web", node, zone: "nova" };
            cloud.decide(&me, |plan| networks::server_ports(plan, &needs, usize::MAX)).await.unwrap();
            sessions.arrived(&name, "", Some(1), InitialGuests::default());
        }
        let hanging = Arc::new(HangingPeers::default());
        let coordinators = Arc::new(|| vec!["c".to_owned()]);
        let others = CellMembers { own: "c".to_owned(), coordinators, directory: Directory::new() };
        let (ring, peers) = (Ring::new(&world, "test"), Arc::clone(&hanging) as Arc<dyn Peers>);
        start(&view, &ring, &peers, &sessions, &Settings::defaults(), large_documents, others);

        world.sleep(LARGE_WAIT_MAX / 2).await;
        assert_eq!(*hanging.0.lock(), at_once);
        world.sleep(LARGE_WAIT_MAX * 2).await;
        assert_eq!(*hanging.0.lock(), at_once + 2);
    });
}
