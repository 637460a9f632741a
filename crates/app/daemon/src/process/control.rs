//! Starts control roles in this process: for `mainstay serve`, and the control half of `mainstay dev`.

mod admission;
mod audit_archive;
mod audit_calls;
mod backup_export;
mod backup_status;
mod base;
mod bucket_check;
mod cell_metrics;
mod certificate;
mod client_files;
mod clock;
mod console_bundles;
mod host_changes;
mod key_manager_check;
mod key_services;
mod owners;
mod peer_revisions;
mod public;
mod publish;
mod seed;
mod sso;
mod storage;
mod unreadable;
mod usage_log;
mod virtual_ip;
mod webhook;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use config::{ConfigLocation, Settings, Source, keys};
use coordinator::{Coordinator, Options};
use images::exchange::RpcPeers;
use images::web::client::{SystemResolver, WebClient};
use images::{Blobs, Images, ServiceContext};
use liveness::{ConfigDocument, Instance};
use migration::{Fencer, Migrations};
use networks::Networks;
use nodes::router_nodes::CellMembers;
use nodes::{NodeSessions, NodesContext};
use operator::token_keys::TokenKeys;
use operator::{FencePrograms, Operator};
use pki::Role;
use rpc::{Target, Views};
use scheduler::Scheduler;
use servers::console::{self, ConsoleContext};
use servers::reports::GuestRecords;
use servers::{Servers, workflow};
use store::{CompleteView, KeyRange, Record, View};
use tonic::service::Routes;
use world::World;

use super::join::JoinServer;
use super::logs::Logs;
use super::membership::{self, Membership};
use super::options::{EventOptions, PublicOptions, TelemetryOptions};
use super::{RELEASE, metrics, otlp, store_check};
use crate::home::Home;

use base::Base;
use public::Public;

/// The exit status for which the package's unit is not restarted: `EX_CONFIG`.
pub const NO_RESTART: i32 = 78;

/// How long a stopping process waits for calls in progress.
const DRAIN_WAIT_MAX: Duration = Duration::from_secs(2);

/// The configuration of this control process.
pub struct Plan {
    pub home: Home,
    pub roles: BTreeSet<Role>,
    pub name: String,
    pub rpc_listen: SocketAddr,
    /// Liveness instances, in addition to this process's own, if any.
    pub bootstrap: Vec<Target>,
    pub zone: String,
    pub public: PublicOptions,
    /// The addresses of the DNS server for the cell's names.
    pub dns_listen: Vec<SocketAddr>,
    /// The address at which hosts join.
    pub join_listen: Option<SocketAddr>,
    pub telemetry: TelemetryOptions,
    pub events: EventOptions,
    pub logs: Logs,
    /// The runtime of the public API and the view.
    pub foreground: tokio::runtime::Handle,
}

impl Plan {
    fn has(&self, role: Role) -> bool {
        // On etcd, every process uses the store directly, and none serves it to others.
        let is_needed = role != Role::Store || self.home.cell.store.is_embedded();
        is_needed && (self.roles.contains(&role) || self.roles.contains(&Role::Control))
    }

    fn uses_store(&self) -> bool {
        STORE_ROLES.iter().any(|role| self.has(*role))
    }

    /// The role in its certificate.
    fn certificate_role(&self) -> Role {
        match self.roles.iter().collect::<Vec<_>>().as_slice() {
            [one] => **one,
            _ => Role::Control,
        }
    }

    /// The scopes of the configuration that apply to this process.
    fn config_scopes(&self) -> ConfigLocation {
        ConfigLocation {
            zone: (!self.zone.is_empty()).then(|| self.zone.clone()),
            roles: self.roles.iter().copied().chain(self.parts()).collect(),
            node: None,
        }
    }

    /// The roles of this process, with the role control expanded into its parts.
    fn parts(&self) -> impl Iterator<Item = Role> {
        Role::PARTS.into_iter().filter(|role| self.has(*role))
    }
}

/// A handle to the running control roles.
pub struct RunningControl {
    base: Base,
    /// The public API, if it is served here.
    pub api: Option<String>,
    view: Option<Arc<View>>,
    audit: Option<audit_log::AuditLog>,
    engine: Option<store::engine::Engine>,
    stop: Arc<tokio::sync::Notify>,
    api_ended: Option<tokio::sync::oneshot::Receiver<()>>,
}

impl RunningControl {
    /// The RPC address of this process.
    pub fn rpc(&self) -> &Target {
        &self.base.target
    }

    /// Completes when at least `count` nodes are registered, so that servers can be placed on them.
    pub async fn wait_for_nodes(&self, count: usize) {
        let Some(view) = &self.view else { return };
        loop {
            let seen = view.revision();
            let nodes = KeyRange::prefix(placement::Node::TABLE.as_bytes());
            let known = view.read(|reader| reader.range(nodes.clone()).count()).await;
            if known.is_ok_and(|known| known >= count) {
                return;
            }
            view.changed(&[placement::Node::TABLE], seen).await;
        }
    }

    /// Stops advertising this process, drains running requests, closes the store, and flushes the remaining spans.
    pub async fn stop(self) {
        let Base { world, server, membership, outbox, .. } = self.base;
        membership.stop_serving(&world).await;
        server.begin_shutdown();
        self.stop.notify_one();
        if let Some(ended) = self.api_ended {
            let _closed = ended.await;
        }
        if let Some(audit) = self.audit {
            audit.flush().await;
        }
        let _timed_out = world.timeout(DRAIN_WAIT_MAX, server.drained()).await;
        membership.leave().await;
        if let Some(engine) = self.engine {
            engine.close().await;
        }
        if let Some(outbox) = outbox {
            outbox.flush(otlp::FLUSH_WAIT_MAX).await;
        }
    }
}

/// State shared by the roles that use the store.
struct Process {
    base: Base,
    view: Arc<View>,
    networks: Networks,
    signatures: signing::Signatures,
    audit: audit_log::AuditLog,
}

impl Process {
    /// The service that accepts server requests.
    fn servers(&self) -> Servers {
        let peers = Arc::clone(&self.base.membership.peers);
        let scheduler = servers::Scheduler { peers, target: Target::any(Role::Scheduler) };
        Servers::new(&self.view, &self.owners()).scheduled_by(scheduler)
    }

    /// The service that accepts requests about load balancers.
    fn balancers(&self) -> balancer_workflows::Balancers {
        let Membership { peers, directory, .. } = &self.base.membership;
        balancer_workflows::Balancers::new(
            &self.view,
            self.networks.picks(),
            &self.owners(),
            self.base.plan.home.vault(),
        )
        .connected(peers, directory)
    }

    /// The service that accepts migrations, drains and fences.
    fn migrations(&self) -> Migrations {
        Migrations::new(&self.view, &self.owners())
    }

    /// The live coordinators.
    fn owners(&self) -> dispatch::Owners {
        let Base { membership, plan, .. } = &self.base;
        let directory = Arc::clone(&membership.directory);
        let own = plan.has(Role::Coordinator).then(|| plan.name.clone());
        let view = Arc::clone(&self.view);
        let preferred = own.clone();
        dispatch::Owners::new(move || owners::list(&directory, own.as_deref(), &view))
            .preferring(preferred)
            .signed_by(&self.signatures.signer)
    }
}

/// Starts all roles in `plan`. Roles in one process call each other without a socket.
pub async fn start(world: &World, plan: Plan) -> anyhow::Result<RunningControl> {
    let base = Base::start(world, plan).await?;
    if base.plan.uses_store() {
        return start_with_store(base).await;
    }
    if base.plan.join_listen.is_some() {
        anyhow::bail!(
            "hosts can only join at a process with the role api, coordinator, scheduler or store: leave out --join-listen here"
        );
    }
    let unlock = super::keys::process_service(world, &base.plan.home, None);
    base.server.started(base.routes.clone().add_service(unlock).prepare());
    base.announce(None)?;
    Ok(RunningControl { base, api: None, view: None, audit: None, engine: None, stop: Arc::default(), api_ended: None })
}

/// The roles that use the store.
const STORE_ROLES: [Role; 4] = [Role::Store, Role::Api, Role::Coordinator, Role::Scheduler];

async fn start_with_store(base: Base) -> anyhow::Result<RunningControl> {
    let world = &base.world;
    let storage::OpenStore { store, engine, etcd, backend, publishes } = storage::open(&base).await?;
    store_check::admit(&base.plan.home, &*store).await?;
    if engine.is_some() {
        crate::conversion::convert_home(world, &base.plan.home, &*store).await?;
    }
    crate::conversion::refuse_old_level(&*store).await?;
    // If several processes start on an empty store, each writer writes the mark first.
    let is_on_etcd = !base.plan.home.cell.store.is_embedded();
    if engine.is_some() || (is_on_etcd && (base.plan.has(Role::Api) || base.plan.has(Role::Coordinator))) {
        store_check::mark_if_new(world, &*store).await?;
    }
    let own = base.membership.own.to_string();
    let recorder =
        audit_log::Recorder::new(world, Arc::clone(&store), &own, records::tables().collect(), usage::changes);
    let guarded = store_format::Guard::new(Arc::clone(&recorder) as Arc<dyn store::Store>, records::required_format);
    let space = store_admin::space::Monitor::new(world, backend, &base.report);
    let guarded = store_admin::space::Guard::new(Arc::new(guarded), &space);
    if let Some(etcd) = &etcd {
        etcd.set_tables(records::list_prefixes());
    }
    let view = View::opening(&base.foreground, Arc::new(guarded), records::indexes());
    base.diagnostics.add(Arc::new(bundle::RecordFiles { world: world.clone(), view: Arc::clone(&view) }));
    let limits = records::limits::RecordLimits::install(world, &view, base.report.clone());
    super::space::enforce(world, &space, &view, &base.settings, &limits);
    if let Some(etcd) = &etcd {
        etcd.attach(&view);
        metrics::count_engine_events(&base.metrics, etcd.events());
    }
    let audit = recorder.attach(&view);
    audit_calls::report(&base.server, &audit);
    let bus = publish::start(&base, &view)?;
    metrics::count_view(&base.metrics, &view);
    super::overload::publish_store_size(&space, &view, &base.metrics);
    let shown = Arc::clone(&view);
    base.health.views(move || Views {
        loaded: shown.is_complete(),
        revision: shown.revision().as_u64(),
        entries: shown.loaded_entries() as u64,
    });
    let settings = Arc::clone(&base.settings);
    let networks = Networks::new(world, Arc::clone(&view)).with_mtu(move || nodes::underlay::mtu(&settings));
    let signatures = super::signatures::start(world, &base.credentials, &base.metrics, &base.health)?;
    let process = Process { signatures, audit, base, view, networks };
    let Process { base: Base { world, ring, membership, plan, health, server, .. }, view, .. } = &process;
    // The configuration is only a few records, which load immediately.
    process.base.settings.take(view.read(config::source::document).await.context("cannot read the configuration")?);
    if view.read(|reader| super::join::is_removed_first_host(reader, &plan.home)).await? {
        exit_removed();
    }
    let keyring = key_services::follow_keyring(&process).await;
    let stop = Arc::new(tokio::sync::Notify::new());
    // The public API is served from here on. Everything else waits for the view, because it acts on the absence of
    // records.
    let public = if plan.has(Role::Api) { Some(Public::start(&process, Arc::clone(&stop)).await?) } else { None };
    let view = &view.complete().await;
    let followed = view.clone();
    world.spawn("mark of the store", async move {
        exit_store_abandoned(&store_format::mark::wait_until_unusable(&followed).await)
    });
    unreadable::report(view, health, &process.base.metrics);
    if publishes {
        publish_config(world, view, process.base.instance.as_ref(), membership);
    }

    let mut routes = key_services::add_services(&process, keyring, process.base.routes.clone());
    routes = routes.add_service(store_remote::views::service(view));
    // The other roles may not write all keys, so they can commit for no other process.
    if let Some(etcd) = etcd.as_ref().filter(|_| membership.own.role == Role::Control) {
        routes = routes.add_service(store_remote::forward::service(world, Arc::new(etcd.clone())));
    }
    if engine.is_some() {
        let rights = super::write_rights::for_embedded_store();
        let file = plan.home.path(storage::FILE);
        let disk = Box::new(move || super::space::disk_space(&file));
        routes = routes.add_service(store_remote::restricted_service(world, Arc::clone(&store), rights, disk));
    }
    let scheduler = plan.has(Role::Scheduler).then(|| start_scheduler(&process, view));
    if let Some(scheduler) = &scheduler {
        routes = routes.add_service(scheduler::service(scheduler)).add_service(scheduler::reasons(scheduler));
    }
    let sessions = NodeSessions::signed_by(&process.signatures.signer);
    if plan.has(Role::Coordinator) {
        routes = add_node_services(&process, &sessions, routes);
    }
    let token_keys = TokenKeys::new(&membership.own, view, ring, &membership.peers);
    if let Some(public) = &public {
        routes = routes.add_service(operator::token_keys::service(token_keys.clone()));
        routes = routes.add_service(servers::blobs::service(&public.images, view));
        routes = routes.add_service(servers::blobs::pack_service(&public.images));
        routes = routes.add_service(images::exchange::service(&public.images));
        routes = routes.add_service(images::verify::rpc::service(&public.images));
        routes = routes.add_service(operator::roles::service(&public.identity));
        routes = public.add_setup_services(routes);
        routes = routes.add_service(operator::console::service(&public.identity, &public.published_url));
    }
    let join_server = JoinServer::new(
        world,
        &plan.home,
        view,
        &membership.directory,
        &process.base.target,
        token_keys.clone(),
        &process.base.settings,
    );
    routes = routes.add_service(join_server.service());
    process.base.rejoin.set_issuer(&join_server);
    let operator = Operator::new(operator::Context {
        cell: plan.home.cell.name.clone(),
        release: RELEASE,
        own: membership.own.clone(),
        view: view.clone(),
        space: Arc::clone(&space),
        ring: Arc::clone(ring),
        peers: Arc::clone(&membership.peers),
        directory: Arc::clone(&membership.directory),
        sessions: Arc::clone(&sessions),
        settings: Arc::clone(&process.base.settings),
        health: health.clone(),
        status: operator::StatusSources::new(
            etcd.clone(),
            publish::probe(&process.base)?,
            process.base.rejoin.clocks.clone(),
        ),
        bus,
        coordinator: Default::default(),
        fence_programs: fence_programs(&process),
        last_audit: Default::default(),
    });
    let releaser = undo::release::Releaser::new(ring, view, &process.owners(), &process.base.metrics);
    if plan.has(Role::Coordinator) {
        routes = routes.add_service(undo::bin_service(view, &releaser));
        routes =
            routes.add_service(operator.service()).add_service(operator.placements()).add_service(operator.reach());
        routes = routes.add_service(operator.top()).add_service(operator.load()).add_service(operator.inventory());
        routes = routes.add_service(operator::reservations::service(process.servers()));
        routes = routes.add_service(operator.forecasts());
        let hosts =
            operator::hosts::HostRegistry { world: world.clone(), view: Arc::clone(view), vault: plan.home.vault() };
        routes = routes.add_service(operator::hosts::service(hosts, &membership.directory));
        routes = routes.add_service(operator::protection::service(process.servers()));
        routes = routes.add_service(operator::shutdown::service(process.servers(), &sessions));
        let (directory, programs) = (&process.base.membership.directory, fence_programs(&process));
        routes = routes.add_service(operator::maintenance::service(process.migrations(), directory, programs));
        routes = routes.add_service(upgrade::service(world, view, directory));
        backup_status::report(&process.base);
        host_changes::announce(world, view);
        let archive = audit_archive::start(&process.base, view, &process.signatures);
        routes = routes.add_service(::audit_archive::service(&archive));
        routes = routes.add_service(usage::report::service(world, view, usage_log::ArchivedLog(Arc::clone(&archive))));
    }

    server.started(routes.prepare());
    process.base.serve_here();
    if let Some(etcd) = etcd.as_ref().filter(|_| membership.own.role == Role::Control) {
        etcd.share_writer(&membership.own.name, store_remote::forward::RemoteWriters::new(&membership.peers, ring));
    }
    if plan.has(Role::Coordinator) {
        // Take over operations only once this process can reach its own roles.
        let coordinator = start_coordinator(&process, view, &sessions, scheduler)?;
        metrics::count_operations(&process.base.metrics, view, &coordinator);
        let named = Arc::clone(&coordinator);
        world.spawn("name of the coordinator", async move {
            named.lost_its_name().await;
            exit_superseded();
        });
        operator.set_coordinator(coordinator);
        operator.log_unreachable_processes();
        cell_metrics::start(&process.base, view, &operator);
        webhook::start(&process.base, &operator, process.owners());
        upgrade::follow(world, view, &membership.directory);
        usage::clock_faults::start(&process.base.clock.guard, view, &membership.own.to_string());
        records::collector::start(world, view);
        releaser.start(&plan.name, Some(space));
        usage::inventory::start(world, view, &membership.own.to_string());
    }
    let (api, api_ended) = match public {
        Some(public) => {
            public.seed_defaults(&process, etcd.as_ref()).await?;
            (Some(public.url), Some(public.ended))
        }
        None => (None, None),
    };
    if let Some(listen) = process.base.plan.join_listen {
        process.base.accept_joins(listen, &join_server).await?;
    }
    // A new cell exists in its store only from this point. The view includes this process's commits, and unlike a read
    // of the store it cannot time out while all nodes reconnect.
    store_check::note(&process.base.plan.home, view.revision())?;
    process.base.announce(api.as_deref())?;
    let Process { base, view, audit, .. } = process;
    Ok(RunningControl { base, api, view: Some(view), audit: Some(audit), engine, stop, api_ended })
}

/// Opens this process's image service, connected to its peers in the cell.
async fn open_images(process: &Process) -> anyhow::Result<Arc<Images>> {
    let Process { base: Base { world, plan, ring, membership, settings, .. }, view, .. } = process;
    let own = membership.own.clone();
    let directory = images::ImageDirectory::acquire(world, &plan.home.path("images"))
        .context("cannot open the directory of images")?;
    let blobs = Blobs::open(directory).context("cannot open the directory of images")?;
    let buckets = Arc::new(images::S3::new(world));
    bucket_check::start(&process.base, Arc::clone(&buckets));
    let context = ServiceContext {
        name: own.to_string(),
        machine: membership::machine(),
        peers: RpcPeers::new(own, ring, &membership.peers, &membership.directory),
        settings: Arc::clone(settings),
        web: Some(Arc::new(WebClient::new(world, settings, Arc::new(SystemResolver)))),
        buckets: Some(buckets),
        exporter: Some(Arc::new(backup_export::Exporter)),
    };
    let opened = Images::open_over(world, Arc::clone(view), blobs, images::Limits::default(), context).await;
    let images = opened.context("cannot open the image service")?;
    let scrub = images::scrub::Scrub::spawn(&images);
    process
        .base
        .health
        .add_problem_source(telemetry::problems::ProblemKind::ScrubOverdue, move || Vec::from_iter(scrub.problem()));
    Ok(images)
}

/// Publishes the configuration to all processes, from a process that reads the store directly.
fn publish_config(world: &World, view: &Arc<View>, instance: Option<&Arc<Instance>>, membership: &Membership) {
    let (instance, session, mut source) = (instance.cloned(), Arc::clone(&membership.session), Source::new(view));
    world.spawn("configuration source", async move {
        loop {
            let document = source.next().await;
            let update = ConfigDocument { revision: document.revision, document: config::wire::encode(&document) };
            match &instance {
                Some(instance) => instance.publish(update),
                None => session.publish(update),
            }
        }
    });
}

/// Converts to `usize`, saturating.
fn count(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// Exits because another process with this name has started and this one was declared dead.
fn exit_superseded() {
    super::logs::fatal(
        "another coordinator with the same --name is running and has taken over, so this process stops. Give \
         each coordinator a --name of its own",
    );
    std::process::exit(70);
}

/// Exits because this host was removed while it was off.
fn exit_removed() {
    super::logs::fatal(
        "this host was removed from the cell. To use it again, run `mainstay host add NAME` on a control host",
    );
    std::process::exit(NO_RESTART);
}

/// Exits because the cell has moved to another store or a newer format, so writes to this store no longer count.
fn exit_store_abandoned(why: &store_format::NotACell) {
    super::logs::fatal(&format!("{why}. This process should have been stopped before, and stops now"));
    std::process::exit(70);
}

fn add_node_services(process: &Process, sessions: &Arc<NodeSessions>, routes: Routes) -> Routes {
    let context = NodesContext {
        world: process.base.world.clone(),
        view: Arc::clone(&process.view),
        sessions: Arc::clone(sessions),
        coordinator: process.base.plan.name.clone(),
        settings: Arc::clone(&process.base.settings),
        guests: GuestRecords::new(&process.base.world, &process.view),
    };
    nodes::share::follow(&context.world, &context.view, &context.sessions, &context.settings);
    let consoles = ConsoleContext {
        view: Arc::clone(&process.view),
        sessions: Arc::clone(sessions),
        peers: Arc::clone(&process.base.membership.peers),
    };
    let routes = routes.add_service(nodes::confirmation::service(sessions.confirmations()));
    let (ring, owners) = (&process.base.ring, process.owners());
    let reports = balancer_workflows::report_service(ring, &context.view, &context.coordinator, &owners);
    let routes = routes.add_service(reports).add_service(balancer_workflows::stats_service(sessions, &consoles.peers));
    let vault = process.base.plan.home.vault();
    let routes = routes.add_service(servers::firmware_state::service(&context.world, &context.view, &vault));
    routes.add_service(nodes::service(&context)).add_service(console::service(&consoles))
}

fn start_scheduler(process: &Process, view: &CompleteView) -> Arc<Scheduler> {
    let Process { base: Base { world, membership, settings, health, .. }, .. } = process;
    let outside = world.clone();
    let reach: scheduler::ProgramConnector = Arc::new(move |address| Arc::new(rpc::Plain::new(&outside, address)));
    let scheduler = Scheduler::start(scheduler::Context {
        world: world.clone(),
        view: view.clone(),
        directory: Arc::clone(&membership.directory),
        settings: Arc::clone(settings),
        connector: Some(reach),
    });
    let (reporter, world) = (Arc::clone(&scheduler), world.clone());
    health
        .add_problem_source(telemetry::problems::ProblemKind::PolicyProgramFailing, move || reporter.problems(&world));
    scheduler
}

fn fence_programs(process: &Process) -> FencePrograms {
    FencePrograms::new(&process.base.world, &process.base.settings, process.base.plan.home.path("fence"))
}

fn start_coordinator(
    process: &Process,
    view: &CompleteView,
    sessions: &Arc<NodeSessions>,
    scheduler: Option<Arc<Scheduler>>,
) -> anyhow::Result<Arc<Coordinator>> {
    let context = workflow::Context {
        sessions: Arc::clone(sessions),
        scheduler: Target::any(Role::Scheduler),
        local_scheduler: scheduler.map(|scheduler| scheduler as _),
        picks: process.networks.picks().clone(),
        vault: process.base.plan.home.vault(),
    };
    let operations_max = |settings: &Settings| count(settings.get(&keys::OPERATIONS_MAX));
    let options = Options {
        owner: process.base.plan.name.clone(),
        concurrent: operations_max(&process.base.settings),
        signatures: process.signatures.clone(),
        recorder: Some(Arc::clone(&process.base.recorder)),
        foreground: Some(process.base.foreground.clone()),
    };
    let recorder = Arc::clone(&process.base.recorder);
    let follow = move |settings: &Settings| recorder.set_enabled(settings.get(&keys::RECORD_OPERATIONS));
    process.base.settings.follow(&process.base.world, follow);
    let fencer: Arc<dyn Fencer> = Arc::new(fence_programs(process));
    let mut workflows = workflow::all(&context);
    workflows.extend(migration::workflows(&context, &fencer));
    let Process { base: Base { world, ring, membership, settings, .. }, .. } = process;
    let Membership { peers, directory, .. } = membership;
    let balancing = balancer_workflows::Context::new(sessions, directory, settings, &context.picks, &context.vault);
    workflows.extend(balancer_workflows::workflows(&balancing));
    let coordinator = Coordinator::start(view, ring, peers, directory, workflows, options);
    super::signatures::follow_retired_authorities(&process.base.credentials, &process.base.certificates, &coordinator);
    coordinator.report_to(&process.base.report);
    coordinator.set_turns_min(admission::TURNS_MIN);
    let limited = Arc::clone(&coordinator);
    settings.follow(world, move |settings| limited.set_operations_max(operations_max(settings)));
    let others = CellMembers {
        own: process.base.plan.name.clone(),
        coordinators: process.owners().source(),
        directory: Arc::clone(directory),
    };
    nodes::push::start(view, ring, peers, sessions, settings, servers::guest::documents_of, others);
    servers::reconcile::start(view, process.servers(), ring, peers, sessions);
    servers::recovery::start(servers::recovery::Context {
        own: process.base.plan.name.clone(),
        servers: process.servers(),
        sessions: Arc::clone(sessions),
        ring: Arc::clone(ring),
    });
    servers::spawn_expiry(world, view, &process.base.plan.name, &process.owners());
    backup_schedule::start(ring, view, &process.base.plan.name, &process.owners());
    balancer_workflows::start(ring, view, &balancing, &process.base.plan.name, &process.owners());
    fence_programs(process).report_problems(view, &process.base.health);
    let fencing = operator::AutomaticFencing {
        view: view.clone(),
        programs: fence_programs(process),
        migrations: process.migrations(),
        ring: Arc::clone(ring),
        directory: Arc::clone(directory),
        settings: Arc::clone(settings),
        prober: Arc::new(rpc::tls::TcpProber::new(world)),
        peers: Arc::clone(peers),
        own: membership.own.clone(),
    };
    fencing.start(&process.base.health);
    Ok(coordinator)
}
