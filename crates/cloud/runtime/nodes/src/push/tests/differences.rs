//! Tests of the updates that nodes receive for port locations and group members.

use std::ops::Range;

use bytes::Bytes;
use config::Document;
use networks::{NetworkId, Networks, PortRequest, Requester, ServerNeeds, Subnet};
use node_spec::{GuestId, packed};
use proto::agent::v1::shared_update::Subject;
use tonic::server::{Grpc, UnaryService};
use tonic_prost::ProstCodec;

use super::members::GroupCopies;
use super::*;

/// The requests that a node has received.
#[derive(Default)]
pub(super) struct AgentState {
    pub(super) requests: Vec<wire::ApplyNetworksRequest>,
    pub(super) groups: GroupCopies,
    /// The revision up to which its state is complete.
    known: u64,
    /// The revision of its copy of each network and group.
    revisions: BTreeMap<Bytes, u64>,
    dedicated_routers: BTreeSet<String>,
}

/// An agent that checks digests and revisions.
#[derive(Clone, Default)]
struct Agent(Arc<Mutex<AgentState>>);

pub(super) fn subjects(request: &wire::ApplyNetworksRequest) -> Vec<Subject> {
    let decode = |update: &Bytes| wire::SharedUpdate::decode(update.clone()).unwrap().subject.unwrap();
    request.updates.iter().map(decode).collect()
}

impl UnaryService<wire::ApplyNetworksRequest> for Agent {
    type Response = wire::ApplyNetworksResponse;
    type Future = std::future::Ready<Result<tonic::Response<Self::Response>, Status>>;

    fn call(&mut self, request: tonic::Request<wire::ApplyNetworksRequest>) -> Self::Future {
        let (request, mut response) = (request.into_inner(), wire::ApplyNetworksResponse::default());
        let digests: Vec<u8> = request.updates.iter().flat_map(|update| signing::sha256(update)).collect();
        assert_eq!(request.update_digests, digests);
        let mut received = self.0.lock();
        for subject in subjects(&request) {
            let (id, since, revision, behind) = match &subject {
                Subject::Locations(it) => (&it.network, it.since, it.revision, &mut response.networks_behind),
                Subject::Members(it) => (&it.group, it.since, it.revision, &mut response.groups_behind),
            };
            if since > received.revisions.get(id).copied().unwrap_or(0) {
                behind.push(id.clone());
                continue;
            }
            received.revisions.insert(id.clone(), revision);
            if let Subject::Members(update) = &subject {
                received.groups.apply(update);
            }
        }
        for summary in &request.group_summaries {
            let revision = received.revisions.get(&summary.group).copied().unwrap_or(0);
            if revision >= summary.since && received.groups.count(&summary.group) == summary.members {
                received.revisions.insert(summary.group.clone(), summary.revision);
            } else {
                response.groups_behind.push(summary.group.clone());
            }
        }
        if let Some(known) = &request.known {
            received.known = known.revision;
        }
        for router in &request.routers {
            if router.gateway_network.is_empty() {
                received.dedicated_routers.remove(&router.id);
            } else {
                received.dedicated_routers.insert(router.id.clone());
            }
        }
        response.dedicated_routers = received.dedicated_routers.iter().cloned().collect();
        received.requests.push(request);
        std::future::ready(Ok(tonic::Response::new(response)))
    }
}

impl Wire for Agent {
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        let agent = self.clone();
        let codec = ProstCodec::<wire::ApplyNetworksResponse, wire::ApplyNetworksRequest>::default();
        Box::pin(async move { Ok(Grpc::new(codec).unary(agent, request).await) })
    }
}

struct Agents(BTreeMap<String, Agent>);

impl Peers for Agents {
    fn channel(&self, target: &Target, cx: &Cx) -> Channel {
        Channel::new(Arc::new(self.0[&target.name].clone()), cx)
    }
}

/// One network, with a server on each node.
pub(super) struct Cell {
    pub(super) world: World,
    pub(super) cloud: Networks,
    pub(super) me: Requester,
    pub(super) network: NetworkId,
    agents: Arc<Agents>,
    pub(super) settings: Arc<Settings>,
    sessions: Arc<NodeSessions>,
    /// The stream of each connected node.
    streams: Mutex<BTreeMap<String, u64>>,
}

impl Cell {
    pub(super) async fn start(nodes: usize, format: Format) -> Cell {
        Cell::start_with(nodes, format, no_documents).await
    }

    /// The same without servers.
    pub(super) async fn start_empty(nodes: usize, format: Format) -> Cell {
        let cell = Cell::open(nodes, format).await;
        cell.connect_all_but(&[]);
        cell.start_pusher(no_documents).await;
        cell
    }

    async fn start_with(nodes: usize, format: Format, metadata: MetadataOf) -> Cell {
        let cell = Cell::open(nodes, format).await;
        cell.create(0..nodes).await;
        cell.connect_all_but(&[]);
        cell.start_pusher(metadata).await;
        cell
    }

    async fn open(nodes: usize, format: Format) -> Cell {
        let world = world_sim::world();
        let indexes = [networks::indexes(), placement::indexes()].concat();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes).await.unwrap();
        let (cloud, me) =
            (Networks::new(&world, view.clone()), Requester { project: "p".parse().unwrap(), admin: true });
        cloud.bootstrap(&me.project, &[]).await.unwrap();
        let network = cloud.read(|reader| Ok(reader.all::<Subnet>().next().unwrap()?.0.network)).await.unwrap();
        let agents = Arc::new(Agents((0..nodes).map(|node| (format!("n{node}"), Agent::default())).collect()));
        let (sessions, streams) = (NodeSessions::new(), Mutex::default());
        let cell = Cell { world, cloud, me, network, agents, settings: Settings::defaults(), sessions, streams };
        cell.set_format(format);
        cell
    }

    async fn start_pusher(&self, metadata: MetadataOf) {
        let coordinators = Arc::new(|| vec!["c".to_owned()]);
        let others = CellMembers { own: "c".to_owned(), coordinators, directory: Directory::new() };
        let ring = Ring::new(&self.world, "test");
        let peers = Arc::clone(&self.agents) as Arc<dyn Peers>;
        let view = self.cloud.view().complete().await;
        start(&view, &ring, &peers, &self.sessions, &self.settings, metadata, others);
    }

    pub(super) fn disconnect_all(&self) {
        self.connect_all_but(&Vec::from_iter(self.agents.0.keys().cloned()));
    }

    /// Gives each node a new session, in which it reports its state.
    pub(super) fn reconnect_all(&self) {
        for (node, agent) in &self.agents.0 {
            let initial = InitialGuests { synced_revision: agent.0.lock().known, ..InitialGuests::default() };
            self.streams.lock().insert(node.clone(), self.sessions.arrived(node, "", Some(1), initial));
        }
    }

    /// Ends all sessions, so that the coordinator's history reaches no node.
    pub(super) fn stop_coordinator(&mut self) {
        self.disconnect_all();
        self.sessions = NodeSessions::new();
    }

    /// Starts a coordinator without a history, to which all nodes connect with their state.
    pub(super) async fn start_coordinator(&self) {
        self.reconnect_all();
        self.start_pusher(no_documents).await;
    }

    /// The nodes whose agent meets `condition`.
    pub(super) fn find_nodes(&self, condition: impl Fn(&AgentState) -> bool) -> Vec<&str> {
        let found = self.agents.0.iter().filter(|(_, agent)| condition(&agent.0.lock()));
        found.map(|(node, _)| node.as_str()).collect()
    }

    /// Gives each node a new session, or none if it is `gone`.
    pub(super) fn connect_all_but(&self, gone: &[String]) {
        let mut streams = self.streams.lock();
        for (node, stream) in std::mem::take(&mut *streams) {
            self.sessions.left(&node, stream);
        }
        for node in self.agents.0.keys().filter(|node| !gone.contains(node)) {
            streams.insert(node.clone(), self.sessions.arrived(node, "", Some(1), InitialGuests::default()));
        }
    }

    pub(super) fn set_format(&self, format: Format) {
        self.settings.take(Document { revision: self.settings.revision() + 1, format, ..Document::default() });
    }

    /// The nodes that consider themselves dedicated gateway nodes.
    pub(super) fn list_dedicated_gateways(&self) -> Vec<&str> {
        self.find_nodes(|agent| !agent.dedicated_routers.is_empty())
    }

    /// Creates a server on each of these nodes.
    pub(super) async fn create(&self, nodes: Range<usize>) {
        for node in nodes.map(|node| format!("n{node}")) {
            let requests = [PortRequest::Network { network: self.network, fixed_ip: None }];
            let (server, node) = (GuestId::random(&self.world), Some(node.as_str()));
            let needs = ServerNeeds { host_name: "web", node, zone: "nova", ..ServerNeeds::minimal(server, &requests) };
            self.create_ports(&needs).await;
        }
    }

    pub(super) async fn create_ports(&self, needs: &ServerNeeds<'_>) -> Vec<Port> {
        self.cloud.decide(&self.me, |plan| networks::server_ports(plan, needs, usize::MAX)).await.unwrap()
    }

    /// The new requests to each node, once all are due.
    pub(super) async fn requests(&self) -> Vec<Vec<wire::ApplyNetworksRequest>> {
        self.world.sleep(Duration::from_secs(20)).await;
        self.agents.0.values().map(|agent| std::mem::take(&mut agent.0.lock().requests)).collect()
    }
}

/// For each update: whether it is complete, and its number of ports or IPv4 members.
fn sizes(request: &wire::ApplyNetworksRequest) -> Vec<(bool, usize)> {
    let size = |subject| match subject {
        Subject::Locations(it) => (it.since == 0, packed::ports(&it).count()),
        Subject::Members(it) => (it.since == 0, it.added.unwrap().hosts_v4.len() / 4),
    };
    subjects(request).into_iter().map(size).collect()
}

#[test]
fn node_gets_differences_and_everything_after_a_gap() {
    world_sim::run(async {
        let cell = Cell::start(3, Format::PREVIOUS).await;
        assert_eq!(sizes(&cell.requests().await[0][0]), [(true, 3); 2]);
        cell.agents.0["n2"].0.lock().revisions.clear();
        cell.create(0..1).await;
        let requests = cell.requests().await;
        assert_eq!(requests.iter().map(Vec::len).collect::<Vec<_>>(), [1, 1, 2]);
        assert_eq!(sizes(&requests[0][0]), [(false, 1); 2]);
        assert_eq!(requests[0][0].updates, requests[1][0].updates);
        assert_eq!(sizes(&requests[2][1]), [(true, 4); 2]);
        assert!(cell.requests().await.iter().all(Vec::is_empty), "an idle cell makes no calls");
    });
}

#[test]
fn new_format_resends_the_whole_state() {
    world_sim::run(async {
        let cell = Cell::start(2, Format::PREVIOUS).await;
        cell.requests().await;
        cell.set_format(Format::CURRENT);
        assert_eq!(sizes(&cell.requests().await[0][0]), [(true, 2); 2]);
        cell.set_format(Format::CURRENT);
        assert!(cell.requests().await.iter().all(Vec::is_empty), "other settings concern no node");
    });
}

#[test]
fn busy_wide_network_is_pushed_in_few_sweeps() {
    world_sim::run(async {
        let cell = Cell::start(150, Format::PREVIOUS).await;
        cell.requests().await;
        for node in 0..50 {
            cell.create(node..node + 1).await;
            cell.world.sleep(GATHER).await;
        }
        for requests in cell.requests().await {
            assert!(requests.len() <= 12, "{} pushes", requests.len());
            let updates: Vec<_> = requests.iter().flat_map(sizes).collect();
            assert!(updates.iter().all(|(is_complete, _)| !is_complete));
            assert_eq!(updates.iter().map(|(_, size)| size).sum::<usize>(), 2 * 50, "each change is sent once");
        }
    });
}

fn large_documents(_: &Reader<'_>, _: &Port) -> Documents {
    [("latest/user-data", vec![7_u8; 128 * 1024])].into_iter().collect()
}

#[test]
fn large_ports_are_split_across_messages() {
    world_sim::run(async {
        let cell = Cell::start_with(1, Format::PREVIOUS, large_documents).await;
        cell.connect_all_but(&["n0".to_owned()]);
        for _ in 1..40 {
            cell.create(0..1).await;
        }
        cell.requests().await;
        cell.connect_all_but(&[]);
        let requests = cell.requests().await.remove(0);
        let shape: Vec<_> = requests.iter().map(|request| (request.ports.len(), request.known.is_some())).collect();
        assert_eq!(shape, [(8, false), (8, false), (8, false), (8, false), (8, true)]);
        let ports: BTreeSet<_> =
            requests.iter().flat_map(|request| &request.ports).map(|port| port.id.to_vec()).collect();
        assert_eq!(ports.len(), 40);
    });
}

#[test]
fn large_difference_is_a_batch() {
    world_sim::run(async {
        let cell = Cell::start(2, Format::PREVIOUS).await;
        cell.requests().await;
        for _ in 0..100 {
            cell.create(0..2).await;
        }
        let is_batch = |subject| matches!(subject, Subject::Locations(update) if update.batch.is_some());
        assert!(cell.requests().await[0].iter().flat_map(subjects).any(is_batch));
    });
}
