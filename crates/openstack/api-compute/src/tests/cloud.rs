//! Test fixture: a cell with one node, one image and two projects, and the compute router over it.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use ::servers::console::{self, ConsoleContext};
use ::servers::{DeletedServer, Server, Servers};
use api::Authenticator;
use async_trait::async_trait;
use auth::AuthError;
use axum::Router;
use axum::body::Body;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use identity::record::Project;
use identity::{Identity, Passwords};
use images::{Images, Limits, Status};
use networks::Networks;
use nodes::{Hosts, NodeSessions};
use pki::Role;
use placement::{Inventory, Node, Provider, ProviderId};
use serde_json::{Value, json};
use store::port::Snapshot;
use store::{CommitError, KeyRange, Op, Precondition, ReadError, Record, Revision, Store, Txn, View};
use telemetry::Ring;
use telemetry::metrics::Metrics;
use tower::ServiceExt;
use volumes::Volumes;
use world::{Mono, Wall, World};

use crate::Compute;

/// A token is `project:role`, or `project:role:credential` for an application credential.
struct FakeAuthenticator;

#[async_trait]
impl Authenticator for FakeAuthenticator {
    async fn authenticate(&self, token: &str) -> Result<Arc<auth::Caller>, AuthError> {
        let (project, role) = token.split_once(':').ok_or(AuthError::Invalid("no such token"))?;
        let (role, credential) = role.split_once(':').map_or((role, None), |(role, id)| (role, Some(id.to_owned())));
        let user_id = format!("someone-{project}").parse().unwrap();
        Ok(Arc::new(auth::Caller {
            user_id,
            application_credential: credential,
            ..api::fixture::caller(project, role)
        }))
    }
}

/// Routes every target to the coordinator in this process.
struct LocalPeers(Arc<dyn rpc::Wire>);

impl rpc::Peers for LocalPeers {
    fn channel(&self, _target: &rpc::Target, cx: &telemetry::Cx) -> rpc::Channel {
        rpc::Channel::new(Arc::clone(&self.0), cx)
    }
}

/// Reaches no peer: the coordinator has no nodes to call.
struct NoPeers;

impl rpc::Peers for NoPeers {
    fn channel(&self, target: &rpc::Target, _cx: &telemetry::Cx) -> rpc::Channel {
        unreachable!("{target} is not connected")
    }
}

/// A store that can lose a commit response. The accepted operations finish before the caller retries.
pub(super) struct LossyStore {
    store: store::engine::Engine,
    armed: AtomicBool,
    /// Holding this lock blocks snapshots of the store.
    pub(super) listing: tokio::sync::Mutex<()>,
}

impl LossyStore {
    pub(super) fn lose_next(&self) {
        self.armed.store(true, Ordering::Relaxed);
    }
}

#[async_trait]
impl store::double::Double for LossyStore {
    fn real(&self) -> &dyn Store {
        &self.store
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        let _turn = self.listing.lock().await;
        self.store.snapshot().await
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        if !self.armed.swap(false, Ordering::Relaxed) {
            return self.store.commit(txn).await;
        }
        let mut end = Txn::new();
        let operations = txn.ops.iter().map(Op::key).filter(|key| key.as_bytes().starts_with(b"w/"));
        operations.for_each(|key| {
            end.preconditions.push(Precondition::Exists(key.clone()));
            end.delete(key.clone());
        });
        self.store.commit(txn).await?;
        self.store.commit(end).await?;
        Err(CommitError::Unknown { reason: "the response was lost".into() })
    }
}

pub(super) struct TestResponse {
    pub(super) status: StatusCode,
    pub(super) headers: http::HeaderMap,
    body: Value,
}

impl TestResponse {
    #[track_caller]
    pub(super) fn is(self, status: u16) -> Value {
        assert_eq!(self.status.as_u16(), status, "{}", self.body);
        self.body
    }
}

pub(super) struct Cloud {
    pub(super) router: Router,
    pub(super) table: Vec<api::Route>,
    pub(super) image: String,
    pub(super) ring: Arc<Ring>,
    pub(super) identity: Arc<Identity>,
    pub(super) store: Arc<LossyStore>,
    pub(super) view: Arc<View>,
    pub(super) world: World,
    pub(super) directory: Arc<names::Directory>,
    dir: PathBuf,
}

impl Drop for Cloud {
    fn drop(&mut self) {
        let _left_behind = std::fs::remove_dir_all(&self.dir);
    }
}

impl Cloud {
    pub(super) async fn new() -> Cloud {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let dir = std::env::temp_dir().join(format!("mainstay-api-compute-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let world: World = world::os::OsHost::world(tokio::runtime::Handle::current(), &dir);
        let (armed, listing) = (AtomicBool::new(false), tokio::sync::Mutex::new(()));
        let store = Arc::new(LossyStore { store: store::memory::open(&world), armed, listing });
        let view = View::open(&world, Arc::clone(&store) as Arc<dyn Store>, indexes()).await.unwrap();
        ::servers::bootstrap(&view).await.unwrap();
        let image = populate(&world, &view).await;
        Cloud::over(world, store, view, image, dir).await
    }

    /// The same cloud in a process that has just started.
    pub(super) async fn restarted(&self) -> Cloud {
        let dir = self.dir.join("reopened");
        std::fs::create_dir_all(&dir).unwrap();
        let (world, store) = (self.world.clone(), Arc::clone(&self.store));
        let view = View::opening(&world, Arc::clone(&store) as Arc<dyn Store>, indexes());
        Cloud::over(world, store, view, self.image.clone(), dir).await
    }

    async fn over(world: World, store: Arc<LossyStore>, view: Arc<View>, image: String, dir: PathBuf) -> Cloud {
        let ring = Ring::new(&world, "test");
        let context =
            ConsoleContext { view: Arc::clone(&view), sessions: NodeSessions::new(), peers: Arc::new(NoPeers) };
        let services = tonic::service::Routes::new(console::service(&context));
        let server = rpc::Server::new(&ring, &Metrics::default(), rpc::Limits::default(), services);
        let wire = server.local(pki::Identity { cell: "cell".into(), role: Role::Api, name: "test".into() });
        let passwords = Passwords::start(1).unwrap();
        let identity = Identity::with(
            &world,
            Arc::clone(&view),
            passwords,
            (identity::Signer::in_memory(&world), secrets::Vault::in_memory(&world)),
            &[::keypairs::remove_of_user],
            &config::Settings::defaults(),
        );
        let directory = names::Directory::new();
        let owners = dispatch::Owners::new(|| vec!["main".to_owned()]);
        let compute = Arc::new(Compute {
            undos: None,
            servers: Servers::new(&view, &owners),
            migrations: migration::Migrations::new(&view, &owners),
            key_pairs: ::keypairs::KeyPairs::new(&view),
            hosts: Hosts::new(&view, ::servers::location::has_servers),
            images: Images::open(&world, Arc::clone(&view), &dir.join("images"), Limits::default()).await.unwrap(),
            networks: Networks::new(&world, Arc::clone(&view)),
            volumes: Volumes::new(&world, &view, &owners, Arc::new(::servers::ServerRecords)),
            identity: Arc::clone(&identity),
            view: Arc::clone(&view),
            world: world.clone(),
            ring: Arc::clone(&ring),
            peers: Arc::new(LocalPeers(wire)),
            coordinator: rpc::Target { role: Role::Coordinator, name: "main".into(), endpoint: String::new() },
            directory: Arc::clone(&directory),
        });
        let platform = api::fixture::platform(&world, &view, Arc::new(FakeAuthenticator));
        let (router, table) = crate::routes().build(compute, &platform);
        Cloud { router, table, image, ring, identity, store, view, world, directory, dir }
    }

    pub(super) async fn send(&self, token: &str, version: &str, method: &str, path: &str, body: Value) -> TestResponse {
        let mut request = Request::builder().method(method).uri(path);
        request = request.header("openstack-api-version", format!("compute {version}"));
        if !token.is_empty() {
            request = request.header("x-auth-token", token);
        }
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let request = request.header("content-type", "application/json").body(Body::from(body)).unwrap();
        let response = self.router.clone().oneshot(request).await.unwrap();
        let (parts, body) = response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let body = serde_json::from_slice(&body).unwrap_or(Value::Null);
        TestResponse { status: parts.status, headers: parts.headers, body }
    }

    pub(super) async fn get(&self, token: &str, version: &str, path: &str) -> TestResponse {
        self.send(token, version, "GET", path, Value::Null).await
    }

    /// Creates a server without a network, with extra body fields. Returns its id.
    pub(super) async fn server(&self, token: &str, name: &str, more: Value) -> String {
        let mut server = json!({ "name": name, "flavorRef": "1", "imageRef": self.image, "networks": "none" });
        server.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let created = self.send(token, "2.96", "POST", "/servers", json!({ "server": server })).await.is(202);
        created["server"]["id"].as_str().unwrap().to_owned()
    }

    /// Simulates a boot: the server is active on the node, and its operation has finished.
    pub(super) async fn build(&self, id: &str) {
        let mut txn = Txn::new();
        self.view.try_complete().unwrap().peek(|reader| {
            let (mut server, revision) = reader.get_by_text::<Server>(&id).unwrap().unwrap();
            (server.state, server.task, server.node) = (servers::State::Active(None), None, Some("node-1".into()));
            server.launched = Some(server.created);
            txn.replace(server.key(), revision, server.encode());
            for (key, _) in reader.range(KeyRange::prefix(b"w/")) {
                txn.delete(key.clone());
            }
        });
        self.view.store().commit(txn).await.unwrap();
        self.view.read(|_| ()).await.unwrap();
    }

    /// Sets the same creation time on all servers.
    pub(super) async fn equalize_created_times(&self) {
        let aged = self.view.read(|reader| {
            let mut txn = Txn::new();
            for found in reader.all::<Server>() {
                let (server, revision) = found.unwrap();
                txn.replace(server.key(), revision, Server { created: Wall::from_micros(1), ..server }.encode());
            }
            txn
        });
        self.view.store().commit(aged.await.unwrap()).await.unwrap();
    }

    /// Adds nodes that have only a name.
    pub(super) async fn nodes(&self, names: &[&str]) {
        let mut txn = Txn::new();
        for name in names {
            let provider = Provider::new(ProviderId::random(&self.world), *name);
            let node = Node { id: world::ids::random_uuid(&self.world), ..Node::new(*name, provider.id) };
            txn.create(provider.key(), provider.encode());
            txn.create(node.key(), node.encode());
        }
        self.view.store().commit(txn).await.unwrap();
    }

    /// Creates a volume of `blue` with this many GiB. Returns its id.
    pub(super) async fn volume(&self, gib: u64) -> String {
        let now = self.world.wall();
        let volume = ::volumes::VolumeRecord {
            name: "disk".into(),
            ..volumes::VolumeRecord::minimal(
                ::volumes::VolumeId::random(&self.world),
                "blue".parse().unwrap(),
                "someone-blue".parse().unwrap(),
                gib,
                now,
            )
        };
        let mut txn = Txn::new();
        txn.create(volume.key(), volume.encode());
        self.view.store().commit(txn).await.unwrap();
        volume.id.to_string()
    }

    /// Creates the network that all projects share, with its subnet.
    pub(super) async fn shared_network(&self) -> networks::NetworkId {
        let (networks, project) = (Networks::new(&self.world, Arc::clone(&self.view)), "admin".parse().unwrap());
        networks.bootstrap(&project, &[]).await.unwrap();
        let requester = networks::Requester { project, admin: true };
        self.view.read(|reader| networks::default_network(reader, &requester)).await.unwrap().unwrap().unwrap()
    }

    /// Attaches a NIC to a server, on a network of its project.
    pub(super) async fn plug(&self, id: &str) {
        let networks = Networks::new(&self.world, Arc::clone(&self.view));
        let server =
            self.view.try_complete().unwrap().peek(|reader| reader.get_by_text::<Server>(&id).unwrap().unwrap().0);
        let requester = networks::Requester { project: server.project.clone(), admin: false };
        let new = networks::network::NewNetwork::default();
        let network =
            networks.decide(&requester, |plan| networks::network::create(plan, new.clone())).await.unwrap().id;
        let requests = [networks::PortRequest::Network { network, fixed_ip: None }];
        let needs = networks::ServerNeeds {
            host_name: "web",
            node: Some("node-1"),
            zone: "nova",
            ..networks::ServerNeeds::minimal(server.id.guest(), &requests)
        };
        let ports = networks.decide(&requester, |plan| networks::server_ports(plan, &needs, usize::MAX)).await.unwrap();
        let mut txn = Txn::new();
        self.view.try_complete().unwrap().peek(|reader| {
            let (server, revision) = reader.get_by_text::<Server>(&id).unwrap().unwrap();
            let ports = ports.iter().map(|port| port.id).collect();
            txn.replace(server.key(), revision, Server { ports, ..server }.encode());
        });
        self.store.commit(txn).await.unwrap();
    }

    /// Replaces a server with its deleted record, dated this many seconds after its creation.
    pub(super) async fn mark_deleted(&self, id: &str, after_secs: u64) {
        let mut txn = Txn::new();
        self.view.try_complete().unwrap().peek(|reader| {
            let (server, revision) = reader.get_by_text::<Server>(&id).unwrap().unwrap();
            let end = Wall::from_micros(server.created.as_micros() + after_secs * 1_000_000);
            txn.remove(server.key(), revision);
            let deleted =
                DeletedServer(Server { task: None, updated: end, terminated: Some(end), ..server }, Vec::new());
            txn.create(deleted.key(), deleted.encode());
        });
        self.view.store().commit(txn).await.unwrap();
        self.view.read(|_| ()).await.unwrap();
    }

    /// The monotonic time.
    pub(super) fn now(&self) -> Mono {
        self.world.now()
    }

    /// The number of unfinished operations.
    pub(super) fn operations(&self) -> usize {
        self.view.try_complete().unwrap().peek(|reader| reader.range(KeyRange::prefix(b"w/work/")).count())
    }

    /// Records and counters whose keys name `id`.
    pub(super) fn keys_with(&self, id: &str) -> usize {
        self.view
            .try_complete()
            .unwrap()
            .peek(|reader| reader.range(KeyRange::all()).filter(|(key, _)| key.to_text().contains(id)).count())
    }

    /// The number of servers that are not being deleted.
    pub(super) async fn live_servers(&self) -> usize {
        let live = |reader: &store::Reader<'_>| {
            reader
                .all::<Server>()
                .filter(|found| found.as_ref().unwrap().0.task != Some(::servers::Task::Deleting))
                .count()
        };
        self.view.read(live).await.unwrap()
    }

    /// Simulates a crash during a multi-server request: its idempotency record lists only the first server.
    pub(super) async fn truncate_replay_record(&self) {
        let replay = self.view.read(|reader| {
            reader.range(idempotency::IdempotencyRecord::all()).next().map(|(key, entry)| (key.clone(), entry.clone()))
        });
        let (key, entry) = replay.await.unwrap().unwrap();
        let (mut replay, revision) = idempotency::IdempotencyRecord::decode_entry(&entry).unwrap();
        assert_eq!(replay.created.len(), 3);
        replay.created.truncate(1);
        (replay.answer, replay.at) = (Default::default(), Wall::from_micros(replay.at.as_micros() - 3_600_000_000));
        let mut txn = Txn::new();
        txn.replace(key, revision, replay.encode());
        self.view.store().commit(txn).await.unwrap();
    }

    pub(super) async fn bootstrap_flavors(&self) {
        ::servers::bootstrap(&self.view).await.unwrap();
    }
}

fn indexes() -> Vec<store::Index> {
    let own = [::servers::indexes(), ::volumes::indexes()];
    let all = [images::indexes(), networks::indexes(), identity::indexes(), placement::indexes()];
    own.into_iter().chain(all).flatten().collect()
}

/// Creates a node, projects and a bootable image. Returns the image's id.
async fn populate(world: &World, view: &View) -> String {
    let provider = Provider {
        inventories: [("VCPU", 8), ("MEMORY_MB", 65_536), ("DISK_GB", 1000)]
            .map(|(class, total)| (class.to_owned(), Inventory::plain(total, 16_000)))
            .into(),
        ..Provider::new(ProviderId::random(world), "node-1")
    };
    let node = Node {
        id: world::ids::random_uuid(world),
        endpoint: "192.0.2.7:9000".into(),
        hypervisor: "fake".into(),
        hypervisor_version: 1,
        zone: "nova".into(),
        ..Node::new("node-1", provider.id)
    };
    let image = images::Image {
        name: Some("small".into()),
        status: Status::Active(images::Content {
            size_bytes: 4096,
            virtual_bytes: 4096,
            packed: false,
            sha256: images::Sha256([1; 32]),
            sha512: [0; 64],
            md5: [0; 16],
        }),
        visibility: images::Visibility::Public,
        ..images::Image::minimal(images::ImageId::random(world), images::Project::new("admin"), world.wall())
    };
    let mut txn = Txn::new();
    txn.create(provider.key(), provider.encode());
    txn.create(node.key(), node.encode());
    txn.create(image.key(), image.encode());
    for name in ["blue", "red"] {
        let project = Project::minimal(name.parse().unwrap(), "default".parse().unwrap(), name.into());
        txn.create(project.key(), project.encode());
    }
    view.store().commit(txn).await.unwrap();
    image.id.to_string()
}
