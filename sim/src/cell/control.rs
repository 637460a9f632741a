//! A control process: its roles over a store, as the binary puts them together.
//!
//! The order is that of the binary too: the API serves while the view loads, and all other roles wait for it.

use std::sync::Arc;
use std::time::Duration;

use balancer_workflows::Balancers;
use coordinator::{Coordinator, Options};
use images::exchange::RpcPeers;
use images::{Change, ContainerFormat, DiskFormat, ImageError, ImageId, Images, Project, ServiceContext, Viewer};
use liveness::core::WatchFilter;
use names::Directory;
use networks::Networks;
use nodes::router_nodes::CellMembers;
use nodes::{NodeSessions, NodesContext};
use parking_lot::Mutex;
use pki::{Role, UnlockKey};
use rpc::{Server, Target};
use scheduler::Scheduler;
use secrets::Vault;
use servers::reports::GuestRecords;
use servers::{AcceptError, ServerAction, Servers, workflow};
use store::engine::Engine;
use store::{Store, View};
use store_etcd::EtcdStore;
use store_remote::RemoteStore;
use store_remote::forward::RemoteWriters;
use telemetry::metrics::Metrics;
use telemetry::{Cx, Ring};
use tonic::service::Routes;
use undo::release::Releaser;
use world::World;

use super::blobs::ProcessDir;
use super::bootstrap::{PROJECT, caller};
use super::extension::ProcessParts;
use super::importing::LazyImporter;
use super::member::{self, Member};
use super::views::Auditor;
use super::web::ProcessWeb;
use super::{Cell, Daemon, admission, bootstrap};
use crate::exec::Process;
use crate::store::slow_load::SlowLoad;
use crate::store::unsure::LossyStore;

/// Concurrent operations: few, so that they also wait for each other.
const OPERATIONS_MAX: usize = 64;
/// The same in a large cell: the product's default.
const OPERATIONS_MAX_LARGE: usize = 1024;
/// In a cluster, the longest delay of a slow page of the load.
const PAGE_PAUSE_MAX: Duration = Duration::from_millis(300);

/// The services behind the API, in a process that runs them.
#[derive(Clone)]
pub struct Control {
    /// The process.
    pub process: Process,
    /// Admission control, for the scenarios that send requests through it.
    pub admission: api_admission::Admission,
    /// Accepts requests about servers.
    pub servers: Servers,
    /// Accepts migrations, drains and fences.
    pub migrations: migration::Migrations,
    /// Accepts requests about load balancers.
    pub balancers: Balancers,
    /// Accepts requests about volumes.
    pub volumes: volumes::Volumes,
    /// The image service.
    pub images: Arc<Images>,
    /// The processes that it knows.
    pub directory: Arc<Directory>,
    /// The spans of the process.
    pub ring: Arc<Ring>,
    owners: dispatch::Owners,
    /// Imports the resources of another cloud.
    pub(super) importer: Arc<LazyImporter>,
}

impl Control {
    /// Purges entries of the recycle bin. Like every service for operators, it waits for the load.
    pub(crate) async fn releaser(&self) -> Releaser {
        Releaser::new(&self.ring, &self.servers.view().complete().await, &self.owners, &Metrics::default())
    }
}

/// Every workflow of the product.
pub(crate) fn workflows(
    context: &workflow::Context,
    balancing: &balancer_workflows::Context,
) -> Vec<coordinator::Workflow> {
    let fencer: Arc<dyn migration::Fencer> = Arc::new(super::NoFencer);
    workflow::all(context)
        .into_iter()
        .chain(migration::workflows(context, &fencer))
        .chain(balancer_workflows::workflows(balancing))
        .collect()
}

/// All indexes of a process that holds every role.
pub(crate) fn indexes() -> Vec<store::Index> {
    records::indexes()
}

/// Runs until the process must end, and says why.
pub(super) async fn run(cell: Arc<Cell>, daemon: Daemon, process: Process, world: World) -> String {
    let shape = cell.size.control;
    let own = shape.identity(daemon);
    let ring = Ring::new(&world, own.to_string());
    let roles = Role::PARTS.into_iter().filter(|role| shape.plays(daemon, *role)).collect();
    let instance = shape.plays(daemon, Role::Liveness).then(|| member::instance(&cell, process, &world, &ring, &own));
    let first = instance.iter().fold(Routes::default(), |routes, instance| routes.add_service(instance.service()));
    let server = Server::starting(&ring, &Metrics::default(), rpc::Limits::default(), first.clone().prepare());
    cell.net.listen(&own.name, process, server.clone());
    let member = member::join(&cell, process, &world, &ring, own, roles, WatchFilter::All);
    let control =
        ControlProcess { cell: Arc::clone(&cell), daemon, process, world, ring, member, coordinator: Mutex::default() };
    if shape.is_apart() && shape.plays(daemon, Role::Liveness) {
        server.started(first);
        control.member.serving();
        return std::future::pending().await;
    }
    cell.table.lock().starting.insert(process);
    if !shape.plays(daemon, Role::Store) {
        let etcd = cell.etcd.as_ref().map(|etcd| etcd.open(process, &control.world, &cell.paths));
        let peers = Arc::clone(&control.member.peers);
        let store: Arc<dyn Store> = match etcd.clone() {
            Some(etcd) => Arc::new(SlowLoad::new(&control.world, Arc::new(etcd), PAGE_PAUSE_MAX, &cell.paths)),
            None => Arc::new(RemoteStore::new(peers, Target::any(Role::Store), &control.ring)),
        };
        return match control.roles(store, etcd, &server, first).await {
            Ok(()) => control.ends().await,
            Err(reason) => reason,
        };
    }
    let (core, journal) = match cell.store.open(process) {
        Ok(opened) => opened,
        Err(error) => return error.to_string(),
    };
    let (engine, committer) = Engine::new(core, journal);
    let (ended, end) = tokio::sync::oneshot::channel();
    control.world.spawn("store committer", async move { drop(ended.send(committer.run().await)) });
    // The store can fail during the start too, and a load would then retry for ever.
    let roles = Box::pin(async {
        match control.roles(Arc::new(engine), None, &server, first).await {
            Ok(()) => control.ends().await,
            Err(reason) => reason,
        }
    });
    let store = match futures_util::future::select(end, roles).await {
        futures_util::future::Either::Left((end, _)) => end,
        futures_util::future::Either::Right((reason, _)) => return reason,
    };
    match store {
        Ok(Err(error)) => format!("the store failed: {error}"),
        Ok(Ok(())) | Err(_) => "the store was closed".into(),
    }
}

/// The live coordinators, for operations that `signer` signs.
fn owners(directory: &Arc<Directory>, signer: &Arc<signing::Signer>) -> dispatch::Owners {
    let directory = Arc::clone(directory);
    dispatch::Owners::new(move || directory.owners(Role::Coordinator)).signed_by(signer)
}

struct ControlProcess {
    cell: Arc<Cell>,
    daemon: Daemon,
    process: Process,
    world: World,
    ring: Arc<Ring>,
    member: Member,
    coordinator: Mutex<Option<Arc<Coordinator>>>,
}

impl ControlProcess {
    /// Completes when the process must exit because it has lost its name.
    async fn ends(&self) -> String {
        let coordinator = self.coordinator.lock().clone();
        match coordinator {
            Some(coordinator) => coordinator.lost_its_name().await,
            None => std::future::pending().await,
        }
        "its name was taken".into()
    }

    fn plays(&self, role: Role) -> bool {
        self.cell.size.control.plays(self.daemon, role)
    }

    /// Opens the view, which has loaded nothing yet. `etcd` is the engine under `store`, if any.
    fn open_view(&self, mut store: Arc<dyn Store>, etcd: Option<&EtcdStore>) -> Arc<View> {
        let ControlProcess { cell, daemon, world, .. } = self;
        match etcd {
            // Its responses are lost below the engine.
            Some(etcd) => etcd.set_tables(records::list_prefixes()),
            None => store = Arc::new(LossyStore::new(store, &cell.doubts, &cell.exec, cell.outside_process)),
        }
        let recorder = cell.store.audit_trail().recorder(world, store, &daemon.to_string());
        let guarded = store_format::Guard::new(Arc::clone(&recorder) as Arc<dyn Store>, records::required_format);
        let view = View::opening(world, Arc::new(guarded), indexes());
        if let Some(etcd) = etcd {
            etcd.attach(&view);
        }
        recorder.attach(&view);
        view
    }

    async fn roles(
        &self,
        store: Arc<dyn Store>,
        etcd: Option<EtcdStore>,
        server: &Server,
        mut routes: Routes,
    ) -> Result<(), String> {
        let ControlProcess { cell, daemon, process, world, ring, member, .. } = self;
        let Member { peers, directory, .. } = member;
        let name = daemon.to_string();
        if self.plays(Role::Store) || etcd.is_some() {
            bootstrap::mark(world, &*store, cell.size.upgraded).await?;
        }
        if self.plays(Role::Store) {
            routes = routes.add_service(store_remote::service(world, cell.views.wrap(&cell.exec, &store)));
        }
        let view = self.open_view(store, etcd.as_ref());
        let networks = Networks::new(world, Arc::clone(&view));
        let signatures = signing::simulated::signatures(world, cell.size.control.identity(*daemon));
        let sessions = NodeSessions::signed_by(&signatures.signer);
        let owners = owners(directory, &signatures.signer);
        let settings = config::Settings::defaults();
        settings.take(view.read(config::source::document).await.map_err(|error| error.to_string())?);
        // Earlier than in the binary: the first image's file exists already, and would be collected without its record.
        let is_new = !cell.table.lock().is_seeded;
        if is_new && self.plays(Role::Api) {
            let view = view.complete().await;
            bootstrap::seed(world, &view, &networks).await?;
            cell.table.lock().is_seeded = true;
        }
        let images = if self.plays(Role::Api) { Some(self.images(&view).await?) } else { None };
        let api = images.map(|images| self.start_api(&view, images, &networks, &owners, &settings));
        if let Some(api) = &api {
            cell.register_frontend(*daemon, api.clone());
        }

        let view = view.complete().await;
        routes = routes.add_service(store_remote::views::service(&view));
        if let Some(etcd) = &etcd {
            routes = routes.add_service(store_remote::forward::service(world, Arc::new(etcd.clone())));
            etcd.share_writer(&cell.size.control.identity(*daemon).name, RemoteWriters::new(peers, ring));
        }
        let mut local_scheduler = None;
        if self.plays(Role::Scheduler) {
            let scheduler = Scheduler::start(scheduler::Context {
                world: world.clone(),
                view: view.clone(),
                directory: Arc::clone(directory),
                settings: config::Settings::defaults(),
                connector: None,
            });
            routes = routes.add_service(scheduler::service(&scheduler));
            local_scheduler = Some(scheduler as _);
        }
        if self.plays(Role::Coordinator) {
            let context = NodesContext {
                world: world.clone(),
                view: Arc::clone(&view),
                sessions: Arc::clone(&sessions),
                coordinator: name.clone(),
                settings: config::Settings::defaults(),
                guests: GuestRecords::new(world, &view),
            };
            routes = routes.add_service(nodes::service(&context));
            routes = routes.add_service(nodes::confirmation::service(sessions.confirmations()));
            routes = routes.add_service(balancer_workflows::report_service(ring, &view, &name, &owners));
            routes = routes.add_service(balancer_workflows::stats_service(&sessions, peers));
            routes = routes.add_service(servers::firmware_state::service(world, &view, &vault()));
        }
        if let Some(Control { images, .. }) = &api {
            routes = routes.add_service(servers::blobs::service(images, &view));
            routes = routes.add_service(servers::blobs::pack_service(images));
            routes = routes.add_service(images::exchange::service(images));
            routes = routes.add_service(images::verify::rpc::service(images));
        }
        if let Some(extend) = &*cell.extension.lock() {
            let parts = ProcessParts {
                daemon: *daemon,
                own: cell.size.control.identity(*daemon),
                ring: Arc::clone(ring),
                view: Arc::clone(&view),
                peers: Arc::clone(peers),
                directory: Arc::clone(directory),
                owners: owners.clone(),
            };
            routes = extend(parts, routes);
        }
        server.started(routes.prepare());
        let releaser = Releaser::new(ring, &view, &owners, &Metrics::default());
        if self.plays(Role::Coordinator) {
            let context = workflow::Context {
                sessions: Arc::clone(&sessions),
                scheduler: Target::any(Role::Scheduler),
                local_scheduler,
                picks: networks::Picks::default(),
                vault: vault(),
            };
            let own_name = name.clone();
            let concurrent = if cell.size.large { OPERATIONS_MAX_LARGE } else { OPERATIONS_MAX };
            let recorder = recording::Recorder::start(world, None, replay::subject_name, &records::REDACTOR);
            cell.table.lock().recorders.push(Arc::clone(&recorder));
            let options = Options { owner: name, concurrent, signatures, recorder: Some(recorder), foreground: None };
            let balancing =
                balancer_workflows::Context::new(&sessions, directory, &settings, &context.picks, &context.vault);
            let coordinator =
                Coordinator::start(&view, ring, peers, directory, workflows(&context, &balancing), options);
            *self.coordinator.lock() = Some(coordinator);
            // The format level selects the form of network updates.
            follow_configuration(world, &view, &settings);
            let others =
                CellMembers { own: own_name.clone(), coordinators: owners.source(), directory: Arc::clone(directory) };
            let metadata = servers::guest::documents_of;
            nodes::push::start(&view, ring, peers, &sessions, &settings, metadata, others);
            servers::spawn_expiry(world, &view, &own_name, &owners);
            releaser.start(&own_name, None);
            backup_schedule::start(ring, &view, &own_name, &owners);
            balancer_workflows::start(ring, &view, &balancing, &own_name, &owners);
            servers::reconcile::start(&view, Servers::new(&view, &owners), ring, peers, &sessions);
            let scheduler = servers::Scheduler { peers: Arc::clone(peers), target: Target::any(Role::Scheduler) };
            servers::recovery::start(servers::recovery::Context {
                own: own_name,
                servers: Servers::new(&view, &owners).scheduled_by(scheduler),
                sessions: Arc::clone(&sessions),
                ring: Arc::clone(ring),
            });
            records::collector::start(world, &view);
            upgrade::follow(world, &view, directory);
            let auditor = Auditor { process: *process, ring: Arc::clone(ring), peers: Arc::clone(peers) };
            *cell.views.auditor.lock() = Some(auditor);
            cell.register_sessions(*daemon, *process, sessions);
        }
        if let Some(api) = api {
            world.spawn("undos", api.execute_undos());
        }
        cell.table.lock().starting.remove(process);
        member.serving();
        Ok(())
    }

    fn start_api(
        &self,
        view: &Arc<View>,
        images: Arc<Images>,
        networks: &Networks,
        owners: &dispatch::Owners,
        settings: &Arc<config::Settings>,
    ) -> Control {
        let ControlProcess { daemon, process, world, ring, member: Member { peers, directory, .. }, .. } = self;
        let scheduler = servers::Scheduler { peers: Arc::clone(peers), target: Target::any(Role::Scheduler) };
        let (admission, backlog) = admission::start(world, view);
        let servers = Servers::new(view, owners).scheduled_by(scheduler).bounded_by(&backlog);
        Control {
            process: *process,
            admission,
            servers,
            importer: LazyImporter::new(daemon.to_string(), peers, settings),
            owners: owners.clone(),
            migrations: migration::Migrations::new(view, owners),
            balancers: Balancers::new(view, networks.picks(), owners, vault()).connected(peers, directory),
            volumes: volumes::Volumes::new(world, view, owners, Arc::new(servers::ServerRecords)),
            images,
            directory: Arc::clone(directory),
            ring: Arc::clone(ring),
        }
    }

    async fn images(&self, view: &Arc<View>) -> Result<Arc<Images>, String> {
        let ControlProcess { cell, daemon, process, ring, member, .. } = self;
        let (dir, disks) = cell.blobs.take(&cell.exec, *daemon, *process).await;
        let files = ProcessDir { dir, exec: cell.exec.clone(), process: *process };
        let blobs = images::Blobs::over(Arc::new(files), disks).await.map_err(|error| error.to_string())?;
        let own = cell.size.control.identity(*daemon);
        let (settings, bucket) = (config::Settings::defaults(), cell.blobs.bucket(&cell.exec, *process));
        if bucket.is_some() {
            let slot = config::Slot { key: "image.bucket".into(), scope: config::Scope::Cell };
            let held = config::StoredValue { schema: 1, text: "s3://simulated".into() };
            settings.take(config::Document {
                revision: 1,
                values: [(slot, held)].into(),
                ..config::Document::default()
            });
        }
        let among = ServiceContext {
            name: own.to_string(),
            machine: daemon.to_string(),
            peers: RpcPeers::new(own, ring, &member.peers, &member.directory),
            settings,
            web: Some(Arc::new(ProcessWeb { exec: cell.exec.clone(), process: *process })),
            buckets: bucket.map(|bucket| Arc::new(bucket) as Arc<dyn images::Buckets>),
            exporter: None,
        };
        let opened = Images::open_over(&self.world, Arc::clone(view), blobs, images::Limits::default(), among).await;
        opened.inspect(|images| drop(images::scrub::Scrub::spawn(images))).map_err(|error| error.to_string())
    }
}

/// Why no snapshot is created.
#[derive(Debug)]
pub enum SnapshotError {
    /// The image could not be created.
    Image(ImageError),
    /// The server refuses the snapshot.
    Server(AcceptError),
}

/// Accepts a snapshot as the API does: creates the image, sends the request, and deletes the image if the request is
/// refused.
pub async fn create_image(
    control: &Control,
    images: &Arc<Images>,
    cx: &Cx,
    id: &str,
) -> Result<ImageId, SnapshotError> {
    let changes = vec![
        Change::Name(Some(format!("of {id}"))),
        Change::DiskFormat(Some(DiskFormat::Qcow2)),
        Change::ContainerFormat(Some(ContainerFormat::Bare)),
        Change::SetProperty("image_type".into(), "snapshot".into()),
        Change::SetProperty("instance_uuid".into(), id.into()),
    ];
    let made = images.create(&tenant(), Project::new(PROJECT), None, changes).await.map_err(SnapshotError::Image)?;
    let ask = ServerAction::Snapshot { image: made.id };
    if let Err(error) = control.servers.request_action(cx, &caller(), id, &ask).await {
        let _stays_queued = images.withdraw(&tenant(), made.id).await;
        return Err(SnapshotError::Server(error));
    }
    Ok(made.id)
}

/// The tenant, as the image service sees it.
pub fn tenant() -> Viewer {
    Viewer { project: Some(Project::new(PROJECT)), admin: false, writes: true }
}

/// A vault with the key that all coordinators share.
pub(super) fn vault() -> Vault {
    Vault::new(|| UnlockKey::read(&"5a".repeat(32)).map_err(|error| error.to_string()))
}

/// Applies each change of the stored configuration to `settings`.
pub(super) fn follow_configuration(world: &World, view: &Arc<View>, settings: &Arc<config::Settings>) {
    let settings = Arc::clone(settings);
    let mut source = config::Source::new(view);
    world.spawn("configuration", async move {
        loop {
            settings.take(source.next().await);
        }
    });
}
