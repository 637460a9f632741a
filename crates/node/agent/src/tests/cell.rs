//! An agent's environment: its host, successive processes, a coordinator and an image service.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use driver::GuestId;
use driver_fake::FakeMachine;
use futures_util::Stream;
use parking_lot::Mutex;
use pki::{Identity, Role};
use proto::agent::v1::perform_request::Action;
use proto::agent::v1::{
    BalancerReport, Build, GuestReport, GuestSpec, ImageRef, NetworkState, Nic, OperationRef, PerformRequest, PortState,
};
use proto::coordinator::v1::balancer_report_service_server::{BalancerReportService, BalancerReportServiceServer};
use proto::coordinator::v1::nodes_service_server::{NodesService, NodesServiceServer};
use proto::coordinator::v1::{
    KeepPasswordRequest, KeepPasswordResponse, OfferRequest, OfferResponse, ReportRequest, ReportResponse,
    SessionRequest, SessionResponse,
};
use proto::coordinator::v1::{ReportBalancersRequest, ReportBalancersResponse};
use proto::image::v1::blobs_service_server::{BlobsService, BlobsServiceServer};
use proto::image::v1::{FetchRequest, FetchResponse, UploadRequest, UploadResponse};
use proto::image::v1::{ListBaseChunksRequest, ListBaseChunksResponse};
use rpc::{Channel, Limits, Peers, Server, Target, Wire};
use telemetry::metrics::Metrics;
use telemetry::{Cx, Ring};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};
use world::World;
use world::ids::uuid::Uuid;
use world::os::OsHost;

use crate::{Config, Journal, Node, service};

/// SHA-256 of `abc`.
const ABC: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
pub(super) const USER_DATA_BYTES: usize = 8 * 1024;
const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn guest(number: u128) -> GuestId {
    GuestId::from_uuid(Uuid::from_u128(number))
}

pub(super) fn id(number: u128) -> Bytes {
    Bytes::copy_from_slice(Uuid::from_u128(number).as_bytes())
}

pub(super) fn network() -> NetworkState {
    NetworkState { id: id(1), revision: 1, name: "net".into(), mtu: 1500, ..NetworkState::default() }
}

fn mac(number: u128) -> String {
    format!("52:54:00:00:{:02x}:{:02x}", number >> 8, number & 0xff)
}

pub(super) fn build(number: u128) -> Action {
    let image = ImageRef { sha256: ABC.into(), format: 2, size_bytes: 3, virtual_size_bytes: 512, packed: false };
    let nic = Nic { port: id(number), network: id(1), mac: mac(number), mtu: 1500 };
    let spec = GuestSpec {
        id: id(number),
        name: format!("g{number}"),
        vcpus: 1,
        memory_mib: 64,
        image: Some(image),
        nics: vec![nic],
        user_data: vec![b'#'; USER_DATA_BYTES].into(),
        ..GuestSpec::default()
    };
    let port = PortState {
        id: id(number),
        network: id(1),
        revision: 1,
        guest: id(number),
        mac: mac(number),
        ..PortState::default()
    };
    Action::Build(Build { spec: Some(spec), networks: vec![network()], ports: vec![port], ..Build::default() })
}

/// The first step of a new operation.
pub(super) fn command(operation: u64, number: u128, action: Action) -> PerformRequest {
    let operation = OperationRef {
        operation: id(u128::from(operation)),
        epoch: 1,
        step: 1,
        created: operation,
        ..OperationRef::default()
    };
    PerformRequest { operation: Some(operation), guest: id(number), action: Some(action), ..PerformRequest::default() }
}

/// A host with its simulated environment.
pub(super) struct Cell {
    dir: tempfile::TempDir,
    pub(super) machine: Arc<FakeMachine>,
    pub(super) control_plane: Arc<FakeControlPlane>,
    /// The machine's own runtime.
    _runtime: tokio::runtime::Runtime,
}

impl Cell {
    pub(super) fn new() -> Cell {
        Cell::with_machine(|world, _| FakeMachine::new(world))
    }

    /// With an image cache.
    pub(super) fn on_disk() -> Cell {
        Cell::with_machine(|world, dir| FakeMachine::open(world, &dir.join("fake"), "b1").unwrap())
    }

    fn with_machine(machine: impl FnOnce(&World, &Path) -> Arc<FakeMachine>) -> Cell {
        let runtime = runtime();
        let dir = tempfile::tempdir().unwrap();
        let machine = machine(&OsHost::world(runtime.handle().clone(), dir.path()), dir.path());
        Cell { dir, machine, control_plane: Arc::default(), _runtime: runtime }
    }

    pub(super) fn log_path(&self) -> PathBuf {
        self.dir.path().join("agent/agent.wal")
    }

    pub(super) fn scratch(&self) -> PathBuf {
        self.dir.path().join("scratch")
    }

    /// Starts a process with these nodes.
    pub(super) fn start(&self, names: &[&str]) -> Process {
        let runtime = runtime();
        let world = OsHost::world(runtime.handle().clone(), &self.dir.path().join("agent"));
        let ring = Ring::new(&world, "agent");
        let control = FakeControlPlane::serve(&self.control_plane, &ring);
        let journal = runtime.block_on(Journal::open(&world)).unwrap();
        let nodes: Vec<_> = names.iter().map(|name| self.node(&world, &ring, &journal, &control, name)).collect();
        let servers = nodes.iter().map(|node| {
            let routes = tonic::service::Routes::new(service(node));
            Server::new(&ring, &Metrics::default(), Limits::default(), routes).local(identity(Role::Coordinator, "c1"))
        });
        let servers = servers.collect();
        Process { runtime, ring, nodes, servers }
    }

    fn node(&self, world: &World, ring: &Arc<Ring>, journal: &Arc<Journal>, control: &Server, name: &str) -> Arc<Node> {
        let target = |role| vec![Target { role, name: "c1".into(), endpoint: String::new() }];
        let config = Config {
            name: name.to_owned(),
            endpoint: String::new(),
            boot_id: "b1".into(),
            resume_after_boot: false,
            release: "test".into(),
            driver: driver::Driver::new(self.machine.driver(name)),
            self_check_interval: crate::SELF_CHECK_INTERVAL,
            peers: Arc::new(OnePeer(control.local(identity(Role::Agent, name)))),
            directory: coordinator(),
            named: Arc::new(|| Box::pin(std::future::ready(()))),
            images: target(Role::Coordinator),
            scratch: self.scratch(),
            files: Arc::new(crate::OnDisk),
            verifier: signing::simulated::verifier(),
            refusals: signing::Refusals::new(world, &Metrics::default()),
            ring: Arc::clone(ring),
        };
        Node::start(world, journal, config)
    }

    /// Waits until `condition` holds.
    #[track_caller]
    #[expect(clippy::disallowed_methods, reason = "a test waits in real time for other threads")]
    pub(super) fn until(&self, condition: impl Fn() -> bool, description: &str) {
        let start = std::time::Instant::now();
        while !condition() {
            assert!(start.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {description}");
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_time().build().unwrap()
}

/// A directory that lists only the node's coordinator.
fn coordinator() -> Arc<names::Directory> {
    let directory = names::Directory::new();
    let listing = names::Listing::new(identity(Role::Coordinator, "c1"), [Role::Coordinator], "");
    directory.replace(names::Version { instance: 1, number: 1 }, [Arc::new(listing)]);
    directory
}

pub(super) fn identity(role: Role, name: &str) -> Identity {
    Identity { cell: "c.test".into(), role, name: name.into() }
}

struct OnePeer(Arc<dyn Wire>);

impl Peers for OnePeer {
    fn channel(&self, _target: &Target, cx: &Cx) -> Channel {
        Channel::new(Arc::clone(&self.0), cx)
    }
}

/// An agent process.
pub(super) struct Process {
    runtime: tokio::runtime::Runtime,
    ring: Arc<Ring>,
    nodes: Vec<Arc<Node>>,
    servers: Vec<Arc<dyn Wire>>,
}

impl Process {
    /// Kills it: all its tasks stop.
    pub(super) fn kill(self) {
        // Busy threads end within this call; their state is dropped without notifying any peer.
        self.runtime.shutdown_timeout(TIMEOUT);
    }

    pub(super) fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    pub(super) fn runtime(&self) -> &tokio::runtime::Runtime {
        &self.runtime
    }

    pub(super) fn world(&self) -> &World {
        self.ring.world()
    }

    pub(super) fn node(&self, at: usize) -> &Arc<Node> {
        &self.nodes[at]
    }

    /// A channel to the node, as a coordinator.
    pub(super) fn channel(&self, node: usize) -> Channel {
        let cx = Cx::root(&self.ring, None, self.ring.world().now() + TIMEOUT);
        Channel::new(Arc::clone(&self.servers[node]), &cx)
    }
}

/// A fake coordinator and image service that record their requests.
#[derive(Default)]
pub(super) struct FakeControlPlane(Mutex<Recording>);

#[derive(Default)]
struct Recording {
    connections: BTreeMap<String, usize>,
    last: SessionRequest,
    known_incarnation: Option<u64>,
    streams: Vec<mpsc::Sender<Result<SessionResponse, Status>>>,
    reports: Vec<GuestReport>,
    offers: Vec<SessionRequest>,
    balancers: BTreeMap<Bytes, BalancerReport>,
    are_balancers_moved: bool,
    refuse: usize,
    content: &'static [u8],
    uploads: Vec<(Bytes, Vec<u8>)>,
}

impl FakeControlPlane {
    fn serve(control_plane: &Arc<FakeControlPlane>, ring: &Arc<Ring>) -> Server {
        let routes = tonic::service::Routes::new(NodesServiceServer::from_arc(Arc::clone(control_plane)))
            .add_service(BalancerReportServiceServer::from_arc(Arc::clone(control_plane)))
            .add_service(BlobsServiceServer::from_arc(Arc::clone(control_plane)));
        Server::new(ring, &Metrics::default(), Limits::default(), routes)
    }

    pub(super) fn connections(&self, node: &str) -> usize {
        self.0.lock().connections.get(node).copied().unwrap_or(0)
    }

    pub(super) fn last_connect_request(&self) -> SessionRequest {
        self.0.lock().last.clone()
    }

    /// Ends all streams.
    pub(super) fn hang_up(&self) {
        self.0.lock().streams.clear();
    }

    /// While it is set, each session is rejected with this incarnation.
    pub(super) fn set_known_incarnation(&self, known: Option<u64>) {
        self.0.lock().known_incarnation = known;
    }

    pub(super) fn refuse_reports(&self, count: usize) {
        self.0.lock().refuse = count;
    }

    pub(super) fn reports(&self) -> Vec<GuestReport> {
        self.0.lock().reports.clone()
    }

    /// The latest report on the only load balancer.
    pub(super) fn balancer_report(&self) -> Option<BalancerReport> {
        self.0.lock().balancers.values().next().cloned()
    }

    /// Makes every reported load balancer obsolete.
    pub(super) fn move_balancers(&self) {
        self.0.lock().are_balancers_moved = true;
    }

    /// The offers that nodes have sent since they connected.
    pub(super) fn offers(&self) -> Vec<SessionRequest> {
        self.0.lock().offers.clone()
    }

    /// Sets the content of every image; empty: no image exists.
    pub(super) fn set_content(&self, content: &'static [u8]) {
        self.0.lock().content = content;
    }

    pub(super) fn uploads(&self) -> Vec<(Bytes, Vec<u8>)> {
        self.0.lock().uploads.clone()
    }
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl NodesService for FakeControlPlane {
    type AttendStream = ResponseStream<SessionResponse>;

    async fn attend(&self, request: Request<SessionRequest>) -> Result<Response<Self::AttendStream>, Status> {
        let node = rpc::peer_of(&request)?.name;
        let (sender, receiver) = mpsc::channel(1);
        let mut recording = self.0.lock();
        let known_incarnation = recording.known_incarnation;
        let response = SessionResponse { coordinator: "c1".into(), known_incarnation, ..Default::default() };
        sender.try_send(Ok(response)).unwrap();
        *recording.connections.entry(node).or_default() += 1;
        recording.last = request.into_inner();
        if known_incarnation.is_none() {
            recording.streams.push(sender);
        }
        let stream = futures_util::stream::unfold(receiver, async |mut receiver| {
            receiver.recv().await.map(|item| (item, receiver))
        });
        Ok(Response::new(Box::pin(stream)))
    }

    async fn offer(&self, request: Request<OfferRequest>) -> Result<Response<OfferResponse>, Status> {
        let mut recording = self.0.lock();
        if recording.refuse > 0 {
            recording.refuse -= 1;
            return Err(rpc::Error::not_now("busy").into());
        }
        recording.offers.extend(request.into_inner().node);
        Ok(Response::new(OfferResponse {}))
    }

    async fn report(&self, request: Request<ReportRequest>) -> Result<Response<ReportResponse>, Status> {
        let mut recording = self.0.lock();
        if recording.refuse > 0 {
            recording.refuse -= 1;
            return Err(rpc::Error::not_now("busy").into());
        }
        recording.reports.extend(request.into_inner().guests);
        Ok(Response::new(ReportResponse {}))
    }

    async fn keep_password(
        &self,
        _request: Request<KeepPasswordRequest>,
    ) -> Result<Response<KeepPasswordResponse>, Status> {
        Err(rpc::Error::not_now("this test posts no passwords").into())
    }
}

#[tonic::async_trait]
impl BalancerReportService for FakeControlPlane {
    async fn report_balancers(
        &self,
        request: Request<ReportBalancersRequest>,
    ) -> Result<Response<ReportBalancersResponse>, Status> {
        let (request, mut recording) = (request.into_inner(), self.0.lock());
        let ids: Vec<Bytes> = request.balancers.iter().map(|report| report.balancer.clone()).collect();
        recording.balancers.retain(|id, _| !request.removed.contains(id));
        recording.balancers.extend(ids.iter().cloned().zip(request.balancers));
        let (current, obsolete) = if recording.are_balancers_moved { (Vec::new(), ids) } else { (ids, Vec::new()) };
        Ok(Response::new(ReportBalancersResponse { current, obsolete, revision: 9 }))
    }
}

#[tonic::async_trait]
impl BlobsService for FakeControlPlane {
    type ListBaseChunksStream = futures_util::stream::Empty<Result<ListBaseChunksResponse, Status>>;

    async fn list_base_chunks(
        &self,
        _: Request<ListBaseChunksRequest>,
    ) -> Result<Response<Self::ListBaseChunksStream>, Status> {
        Err(Status::unimplemented("the previous release has no such method"))
    }

    type FetchStream = ResponseStream<FetchResponse>;

    async fn fetch(&self, _request: Request<FetchRequest>) -> Result<Response<Self::FetchStream>, Status> {
        let content = self.0.lock().content;
        if content.is_empty() {
            return Err(Status::not_found("no such image"));
        }
        let chunks = content.chunks(2).map(|chunk| Ok(FetchResponse { data: Bytes::from_static(chunk) }));
        Ok(Response::new(Box::pin(futures_util::stream::iter(chunks.collect::<Vec<_>>()))))
    }

    async fn upload(&self, request: Request<Streaming<UploadRequest>>) -> Result<Response<UploadResponse>, Status> {
        let mut stream = request.into_inner();
        let (mut image, mut content) = (Bytes::new(), Vec::new());
        while let Some(chunk) = stream.message().await? {
            if !chunk.image.is_empty() {
                image = chunk.image;
            }
            content.extend_from_slice(&chunk.data);
        }
        self.0.lock().uploads.push((image, content));
        Ok(Response::new(UploadResponse { sha256: String::new() }))
    }
}
