//! Tests of the confirmations that follow from pushes.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::StreamExt;
use networks::router::{self, Interface, NewRouter};
use networks::{Networks, PortRequest, Requester, ServerNeeds, Subnet, port};
use node_spec::GuestId;
use tonic::server::{Grpc, UnaryService};
use tonic_prost::ProstCodec;

use super::*;
use crate::confirmation::Confirmation;

const NODE: &str = "n1";

/// An agent that has logged all routers already: only a push that names a network or a port waits for the driver.
#[derive(Clone, Default)]
struct Agent {
    is_broken: Arc<AtomicBool>,
    /// A port that it reports as unknown.
    lacking: Arc<parking_lot::Mutex<Option<networks::PortId>>>,
    /// Whether it reports that port only if the push has it, as for a NIC.
    is_nic: bool,
    /// The networks of the last push that had that port.
    networks: Arc<parking_lot::Mutex<Vec<bytes::Bytes>>>,
}

impl UnaryService<wire::ApplyNetworksRequest> for Agent {
    type Response = wire::ApplyNetworksResponse;
    type Future = std::future::Ready<Result<tonic::Response<Self::Response>, Status>>;

    fn call(&mut self, request: tonic::Request<wire::ApplyNetworksRequest>) -> Self::Future {
        let request = request.into_inner();
        // No summary matches, and so none needs the driver.
        if !request.port_summaries.is_empty() {
            let ports_behind = request.port_summaries.iter().map(|summary| summary.port.clone()).collect();
            let response = wire::ApplyNetworksResponse { ports_behind, ..<_>::default() };
            return std::future::ready(Ok(tonic::Response::new(response)));
        }
        let fails =
            self.is_broken.load(Ordering::Relaxed) && !(request.networks.is_empty() && request.ports.is_empty());
        let mut ports_unknown =
            Vec::from_iter(self.lacking.lock().map(|port| node_spec::message::bytes(port.as_uuid())));
        if request.ports.iter().any(|port| ports_unknown.contains(&port.id)) {
            *self.networks.lock() = request.networks.iter().map(|network| network.id.clone()).collect();
        } else if self.is_nic {
            ports_unknown.clear();
        }
        let applied = tonic::Response::new(wire::ApplyNetworksResponse { ports_unknown, ..<_>::default() });
        std::future::ready(if fails { Err(Status::unknown("the network is not set up yet")) } else { Ok(applied) })
    }
}

impl Wire for Agent {
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        let agent = self.clone();
        let codec = ProstCodec::<wire::ApplyNetworksResponse, wire::ApplyNetworksRequest>::default();
        Box::pin(async move { Ok(Grpc::new(codec).unary(agent, request).await) })
    }
}

impl Peers for Agent {
    fn channel(&self, _target: &Target, cx: &Cx) -> Channel {
        Channel::new(Arc::new(self.clone()), cx)
    }
}

#[test]
fn only_applied_state_is_confirmed() {
    world_sim::run(async {
        let world = world_sim::world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), networks::indexes()).await.unwrap();
        let (cloud, me) =
            (Networks::new(&world, view.clone()), Requester { project: "p".parse().unwrap(), admin: true });
        cloud.bootstrap(&me.project, &[]).await.unwrap();
        let subnet =
            cloud.read(|reader| Ok(reader.all::<Subnet>().map(|it| it.unwrap().0).find(|it| it.cidr.addr().is_ipv4())));
        let subnet = subnet.await.unwrap().unwrap();
        let requests = [PortRequest::Network { network: subnet.network, fixed_ip: None }];
        let server = GuestId::random(&world);
        let needs =
            ServerNeeds { host_name: "web", node: Some(NODE), zone: "nova", ..ServerNeeds::minimal(server, &requests) };
        let port = cloud.decide(&me, |plan| networks::server_ports(plan, &needs, usize::MAX)).await.unwrap()[0].id;
        let router = cloud.decide(&me, |plan| router::create(plan, NewRouter::default())).await.unwrap().id;
        cloud.decide(&me, |plan| router::add_interface(plan, router, Interface::Subnet(subnet.id))).await.unwrap();

        let (agent, sessions) = (Agent::default(), NodeSessions::new());
        let peers = Arc::new(agent.clone()) as Arc<dyn Peers>;
        let coordinators = Arc::new(|| vec!["c".to_owned()]);
        let others = CellMembers { own: "c".to_owned(), coordinators, directory: Directory::new() };
        let settings = Settings::defaults();
        settings.take(config::Document { revision: settings.revision() + 1, format: Format::V4, ..<_>::default() });
        start(&view.complete().await, &Ring::new(&world, "test"), &peers, &sessions, &settings, no_documents, others);
        // Whether the port and the router are confirmed, once all pushes and retries are due.
        let confirmed = async || {
            world.sleep(Duration::from_secs(40)).await;
            let first = Box::pin(sessions.confirmations().watch()).next().await.unwrap();
            let node = first.nodes.first().map(Confirmation::from)?;
            Some([node.covers(port.as_uuid()), node.covers(router.as_uuid())])
        };
        let set_broken = |is_broken| agent.is_broken.store(is_broken, Ordering::Relaxed);
        let set_enabled = async |is_enabled| {
            let change = port::Change { admin_state_up: Some(is_enabled), ..port::Change::default() };
            cloud.decide(&me, |plan| port::update(plan, port, change.clone())).await.unwrap();
        };

        set_broken(true);
        let session = sessions.arrived(NODE, "", Some(1), InitialGuests::default());
        assert_eq!(confirmed().await, Some([false, false]), "the complete state has failed");
        set_broken(false);
        assert_eq!(confirmed().await, Some([true, true]));

        set_enabled(false).await;
        assert_eq!(confirmed().await, Some([false, true]));
        set_broken(true);
        set_enabled(true).await;
        assert_eq!(confirmed().await, Some([false, true]), "a failure affects only the resources of its push");
        set_broken(false);
        assert_eq!(confirmed().await, Some([true, true]));

        // A change that reaches the node only as a router.
        set_broken(true);
        let rewritten = view.decide(|reader, txn| {
            let (mut nodes, revision) = reader.get::<networks::RouterNodes>(&router).unwrap().unwrap();
            nodes.finders.clear();
            txn.replace(store::Record::key(&nodes), revision, store::Record::encode(&nodes));
            Ok::<_, store::DecideError>(())
        });
        rewritten.await.unwrap();
        assert_eq!(confirmed().await, Some([true, false]));
        set_broken(false);
        assert_eq!(confirmed().await, Some([true, true]));

        sessions.left(NODE, session);
        assert_eq!(confirmed().await, None);

        set_broken(true);
        sessions.arrived(NODE, "", Some(1), InitialGuests { synced_revision: 1, ..InitialGuests::default() });
        assert_eq!(confirmed().await, Some([false, false]), "a push with a mismatch confirms nothing");
        set_broken(false);
        assert_eq!(confirmed().await, Some([true, true]));
    });
}

#[test]
fn network_change_is_resent_until_its_guest_is_known() {
    world_sim::run(async {
        let world = world_sim::world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), networks::indexes()).await.unwrap();
        let cloud = Networks::new(&world, view.clone());
        let me = Requester { project: "p".parse().unwrap(), admin: true };
        cloud.bootstrap(&me.project, &[]).await.unwrap();
        let subnet =
            cloud.read(|reader| Ok(reader.all::<Subnet>().map(|it| it.unwrap().0).find(|it| it.cidr.addr().is_ipv4())));
        let subnet = subnet.await.unwrap().unwrap();
        let requests = [PortRequest::Network { network: subnet.network, fixed_ip: None }];
        let server = GuestId::random(&world);
        let needs =
            ServerNeeds { host_name: "web", node: Some(NODE), zone: "nova", ..ServerNeeds::minimal(server, &requests) };
        let port = cloud.decide(&me, |plan| networks::server_ports(plan, &needs, usize::MAX)).await.unwrap()[0].id;
        let router = cloud.decide(&me, |plan| router::create(plan, NewRouter::default())).await.unwrap().id;

        let agent = Agent { is_nic: true, ..Agent::default() };
        let sessions = NodeSessions::new();
        let peers = Arc::new(agent.clone()) as Arc<dyn Peers>;
        let coordinators = Arc::new(|| vec!["c".to_owned()]);
        let others = CellMembers { own: "c".to_owned(), coordinators, directory: Directory::new() };
        start(
            &view.complete().await,
            &Ring::new(&world, "test"),
            &peers,
            &sessions,
            &Settings::defaults(),
            no_documents,
            others,
        );
        sessions.arrived(NODE, "", Some(1), InitialGuests::default());
        let take_networks = async || {
            world.sleep(Duration::from_secs(40)).await;
            std::mem::take(&mut *agent.networks.lock())
        };
        take_networks().await;

        // The build command is still on its way, and the change concerns none of the guest's ports.
        *agent.lacking.lock() = Some(port);
        cloud.decide(&me, |plan| router::add_interface(plan, router, Interface::Subnet(subnet.id))).await.unwrap();
        let expected = [node_spec::message::bytes(subnet.network.as_uuid())];
        assert_eq!(take_networks().await, expected);
        assert_eq!(take_networks().await, expected, "each retry has the network");
    });
}

#[test]
fn lacking_subport_is_resent_with_its_network() {
    use networks::trunk::{self, NewSubport, NewTrunk};
    world_sim::run(async {
        let world = world_sim::world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), networks::indexes()).await.unwrap();
        let (cloud, me) =
            (Networks::new(&world, view.clone()), Requester { project: "p".parse().unwrap(), admin: true });
        let create_port = async || {
            let network = cloud.decide(&me, |plan| networks::network::create(plan, <_>::default())).await.unwrap().id;
            cloud.decide(&me, |plan| port::create(plan, port::NewPort::on(network))).await.unwrap()
        };
        let (parent, subport) = (create_port().await.id, create_port().await);
        let (server, requests) = (GuestId::random(&world), [PortRequest::Port(parent)]);
        let needs =
            ServerNeeds { host_name: "web", node: Some(NODE), zone: "nova", ..ServerNeeds::minimal(server, &requests) };
        cloud.decide(&me, |plan| networks::server_ports(plan, &needs, usize::MAX)).await.unwrap();
        let new = NewTrunk::on(parent, vec![NewSubport { port: subport.id, vlan: 7 }]);
        let id = cloud.decide(&me, |plan| trunk::create(plan, new.clone(), |_, _| Ok(false))).await.unwrap().id;

        let (agent, sessions) = (Agent::default(), NodeSessions::new());
        let peers = Arc::new(agent.clone()) as Arc<dyn Peers>;
        let coordinators = Arc::new(|| vec!["c".to_owned()]);
        let others = CellMembers { own: "c".to_owned(), coordinators, directory: Directory::new() };
        start(
            &view.complete().await,
            &Ring::new(&world, "test"),
            &peers,
            &sessions,
            &Settings::defaults(),
            no_documents,
            others,
        );
        sessions.arrived(NODE, "", Some(1), InitialGuests::default());
        let confirmed = async || {
            world.sleep(Duration::from_secs(3)).await;
            let first = Box::pin(sessions.confirmations().watch()).next().await.unwrap();
            let node = first.nodes.first().map(Confirmation::from)?;
            Some([node.covers(id.as_uuid()), node.covers(subport.id.as_uuid())])
        };
        assert_eq!(confirmed().await, Some([true, true]));

        // Only the parent has changed.
        *agent.lacking.lock() = Some(subport.id);
        cloud.decide(&me, |plan| port::update(plan, parent, port::Change::default())).await.unwrap();
        assert_eq!(confirmed().await, Some([false, false]));
        assert_eq!(*agent.networks.lock(), [node_spec::message::bytes(subport.network.as_uuid())]);
        // A command can be queued for as long as a guest may take to release a device.
        world.sleep(Duration::from_secs(160)).await;
        agent.networks.lock().clear();
        world.sleep(Duration::from_secs(5)).await;
        assert_eq!(confirmed().await, Some([false, false]));
        assert_eq!(agent.networks.lock().len(), 1, "it is still resent");
        *agent.lacking.lock() = None;
        world.sleep(Duration::from_secs(5)).await;
        assert_eq!(confirmed().await, Some([true, true]));
    });
}
