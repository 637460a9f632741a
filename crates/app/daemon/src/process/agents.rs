//! Runs the agents of one or more nodes in this process, for `mainstay agent`.
//!
//! Each node has its own identity, its own certificate and its own listener; all share the process's log.

use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent::{Journal, Node};
use anyhow::{Context, bail};
use config::{ConfigLocation, Settings};
use driver::Driver;
use driver_fake::FakeMachine;
use driver_qemu::{Networking, QemuDriver, Share};
use liveness::core::WatchFilter;
use pki::Role;
use qemu::tools::Tools;
use rpc::tls::{Listener, TlsPeers};
use rpc::{Health, Server, Target};
use telemetry::Ring;
use telemetry::export::Outbox;
use telemetry::metrics::Metrics;
use tonic::service::Routes;
use world::{DiskError, World};

use super::bundle_part::{self, Retention};
use super::certificates::Certificates;
use super::clock_comparison::RejoinClient;
use super::fake_options::FakeOptions;
use super::logs::Logs;
use super::membership::{self, JoinOptions, Membership};
use super::options::{Acceleration, CpuOptions, MachineShare, TelemetryOptions};
use super::{RELEASE, format, join, metrics, offers_file, otlp, renew, shared_machine};
use crate::ceph::{self, Footprint};
use crate::home::{DriverKind, Home};

/// How long to wait for a previous agent process of the same nodes to exit.
const PREDECESSOR_WAIT_MAX: Duration = Duration::from_secs(10);
const PREDECESSOR_PAUSE: Duration = Duration::from_millis(20);

/// The configuration of this agent process.
pub struct Plan {
    pub home: Home,
    /// The directory of the process, which must exist.
    pub dir: PathBuf,
    /// The names of the nodes.
    pub nodes: Vec<String>,
    pub driver: DriverKind,
    /// Liveness instances, in addition to those recorded in the home.
    pub bootstrap: Vec<SocketAddr>,
    /// The machine name of these nodes; if `None`, each node counts as its own machine.
    pub machine: Option<String>,
    /// The RPC address of the first node.
    pub rpc_listen: SocketAddr,
    /// Whether guests that ran before a host reboot are restarted.
    pub resume_guests_after_boot: bool,
    /// The file that contains the machine's boot id.
    pub boot_id_file: PathBuf,
    pub share: MachineShare,
    pub cpu: CpuOptions,
    pub fake: FakeOptions,
    pub telemetry: TelemetryOptions,
    pub logs: Logs,
}

/// Locks the directory for this process: two agents of one node would undo each other's changes.
async fn lock(world: &World, dir: &Path) -> anyhow::Result<std::fs::File> {
    let file = std::fs::OpenOptions::new().create(true).truncate(false).write(true).open(dir.join("lock"))?;
    let give_up = world.now() + PREDECESSOR_WAIT_MAX;
    loop {
        match rustix::fs::flock(file.as_fd(), rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => return Ok(file),
            Err(_) if world.now() < give_up => world.sleep(PREDECESSOR_PAUSE).await,
            Err(error) => {
                bail!("another agent process holds {} ({error}); stop it first", dir.display());
            }
        }
    }
}

/// The machine's boot id, and whether guests from an earlier boot are restarted.
struct Boot {
    id: String,
    resumes: bool,
}

/// State shared by the nodes of one process.
struct Process<'a> {
    world: &'a World,
    plan: &'a Plan,
    boot: Boot,
    journal: Arc<Journal>,
    ring: Arc<Ring>,
    retention: Retention,
    metrics: Metrics,
    health: Health,
    refusals: Arc<signing::Refusals>,
    settings: Arc<Settings>,
    bootstrap: Vec<Target>,
    footprint: Option<Footprint>,
}

/// A handle to the running agents.
pub struct RunningAgents {
    journal: Arc<Journal>,
    outbox: Option<Outbox>,
    members: Vec<Membership>,
    load: agent::LoadRecorders,
    /// The lock on the directory.
    _lock: std::fs::File,
}

impl RunningAgents {
    /// Completes when the log has failed. Its state on disk is then unknown until it is reopened.
    pub async fn failed(&self) -> DiskError {
        self.journal.failed().await
    }

    /// Leaves the cell, then saves the load history and flushes the remaining spans.
    pub async fn stop(self) {
        futures_util::future::join_all(self.members.iter().map(Membership::leave)).await;
        self.load.save().await;
        if let Some(outbox) = self.outbox {
            outbox.flush(otlp::FLUSH_WAIT_MAX).await;
        }
    }
}

/// Starts the agents that `plan` names.
pub async fn start(world: &World, plan: &Plan) -> anyhow::Result<RunningAgents> {
    let Plan { home, dir, nodes: names, .. } = plan;
    let lock = lock(world, dir).await?;
    // One ring buffer per process, so a thousand fake nodes retain no more spans than one real node.
    let ring = Ring::new(world, format!("agent/{} nodes", names.len()));
    let retention = Retention::start(&dir.join(bundle_part::DIR), &ring);
    shared_machine::choose_naming(home, dir)?;
    let boot_id = std::fs::read_to_string(&plan.boot_id_file)
        .with_context(|| format!("cannot read the boot id from {}", plan.boot_id_file.display()))?;
    let boot = Boot { id: boot_id.trim().to_owned(), resumes: plan.resume_guests_after_boot };
    let journal = Journal::open(world).await.context("cannot open the agent's log")?;
    let machine = match plan.driver {
        DriverKind::Fake => Some(FakeMachine::open(world, &dir.join("fake"), &boot.id)?),
        DriverKind::Qemu if names.len() > 1 => bail!("a process runs one qemu node"),
        DriverKind::Qemu => None,
    };
    match &machine {
        Some(machine) => machine.faults(|faults| plan.fake.apply(faults)),
        None => plan.fake.require_unset()?,
    }
    let metrics = Metrics::default();
    metrics::count_logs(&metrics, world);
    let health = Health::new(world, RELEASE, vec![Role::Agent.to_string()]);
    let (metrics_at, metrics_tls) = metrics::serve(world, &metrics, &plan.telemetry, plan.rpc_listen.ip()).await?;
    // The first node serves the metrics of the whole process.
    let mut metrics_tls = Some(metrics_tls);
    health.metrics_at(metrics_at.to_string());
    ring.measure(&metrics);
    let outbox = otlp::start(world, &metrics, &health, &plan.telemetry)?;
    outbox.iter().for_each(|outbox| ring.export(outbox.clone()));
    // Node-scoped settings apply only if the process runs a single node.
    let node = if names.len() == 1 { names.first().cloned() } else { None };
    let settings = Settings::new(ConfigLocation { zone: None, roles: [Role::Agent].into(), node });
    plan.logs.follow(world, &settings);
    format::record_in_log(world, &settings, &journal);
    metrics::describe_release(&metrics, &settings);
    let bootstrap = membership::bootstrap(home, &plan.bootstrap)?;
    let refusals = super::signatures::reported_refusals(world, &metrics, &health);
    let footprint = read_footprint(home);
    let process = Process {
        world,
        plan,
        boot,
        journal,
        ring,
        retention,
        metrics,
        health,
        refusals,
        settings,
        bootstrap,
        footprint,
    };
    let (mut members, mut nodes, mut samplers, mut certificates) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for (index, name) in names.iter().enumerate() {
        let driver = match &machine {
            Some(machine) => Driver::new(machine.driver(name).with_boot_time(qemu::host::booted())),
            None => {
                let driver =
                    qemu_driver(world, home, dir, process.boot.id.clone(), plan.share.clone(), &plan.cpu).await?;
                // This path names the running program even after an upgrade has replaced its file.
                let (program, args) = ("/proc/self/exe".into(), vec!["quiesce-watchdog".to_owned()]);
                driver.set_quiesce_watchdog(driver_qemu::WatchdogCommand { program, args });
                if process.footprint.is_some() {
                    driver.use_lease(&home.cell.name).await;
                    if ceph::monitor::exists() {
                        super::ceph_problems::report(&process.health, name)?;
                    }
                }
                super::migration_settings::follow(&process.settings, &driver);
                super::qemu_problems::report(&process.health, &driver);
                super::pool_settings::follow(world, &process.settings, &driver);
                driver.driver()
            }
        };
        let listen = if index == 0 { plan.rpc_listen } else { SocketAddr::new(plan.rpc_listen.ip(), 0) };
        let started = start_node(&process, name, driver, listen, metrics_tls.take()).await?;
        members.push(started.membership);
        nodes.push(started.node);
        samplers.push(started.sampler);
        certificates.push(started.certificates);
    }
    Certificates::follow_files(certificates);
    let recorders = samplers.iter().map(agent::Sampler::recorder).collect();
    let load = agent::LoadRecorders::start(world, dir.join("load"), recorders).await;
    agent::export_stats(&process.metrics, samplers);
    offers_file::follow(world, home, &process.health, nodes)?;
    super::bootstrap_file::report_problems(home, &process.health);
    process.health.serving();
    Ok(RunningAgents { journal: process.journal, outbox, members, load, _lock: lock })
}

/// The host's part of the managed Ceph cluster. `None`: this is not the package's agent, so that is not its concern.
fn read_footprint(home: &Home) -> Option<Footprint> {
    (home.path("") == Path::new(ceph::NODE_HOME)).then(Footprint::read)
}

/// The driver for the guests under `dir`.
pub async fn qemu_driver(
    world: &World,
    home: &Home,
    dir: &Path,
    boot_id: String,
    share: MachineShare,
    cpu: &CpuOptions,
) -> anyhow::Result<QemuDriver> {
    let own = shared_machine::own_name(dir);
    let networking = if rustix::process::geteuid().is_root() {
        Networking::Node(node_net::Config { tag: home.cell.tag.clone(), node: own.clone() })
    } else {
        tracing::warn!("without root: guests get user-mode networking, without security groups, and are not confined");
        Networking::User
    };
    let MachineShare { nodes_per_machine: parts, vcpus, memory_mib, disk_gib, dedicated_cpus, reserved_memory_mib } =
        share;
    let dedicated_cpus = dedicated_cpus.unwrap_or_default();
    let footprint = read_footprint(home).unwrap_or_default();
    let share = Share {
        name: own,
        among: Some(home.path("agents")),
        parts,
        vcpus,
        memory_mib,
        disk_gib,
        dedicated_cpus,
        reserved_memory_mib,
        ceph_disks: footprint.osds,
        ceph_memory_mib: footprint.memory_mib(),
    };
    let config = driver_qemu::Config {
        state_dir: dir.to_path_buf(),
        boot_id,
        tools: Tools::default(),
        networking,
        share,
        acceleration: match cpu.acceleration {
            Acceleration::Auto => qemu::accel::Acceleration::Auto,
            Acceleration::Kvm => qemu::accel::Acceleration::Kvm,
            Acceleration::Tcg => qemu::accel::Acceleration::Tcg,
        },
        processor: cpu.cpu_model.clone(),
        withheld_cpu_flags: cpu.withhold_cpu_flags.clone(),
    };
    QemuDriver::open(world.clone(), config).await.map_err(Into::into)
}

/// One running node.
struct StartedNode {
    membership: Membership,
    node: Arc<Node>,
    sampler: agent::Sampler,
    certificates: Certificates,
}

async fn start_node(
    process: &Process<'_>,
    name: &str,
    driver: Driver,
    listen: SocketAddr,
    metrics_tls: Option<metrics::TlsListener>,
) -> anyhow::Result<StartedNode> {
    let Process { world, plan, boot, journal, metrics, health, settings, .. } = process;
    let Plan { home, dir, .. } = plan;
    let is_first = plan.nodes.first().is_some_and(|first| first == name);
    let credentials = home.credentials(world, Role::Agent, name)?;
    join::refuse_removed(world, settings, &credentials);
    // Simulated nodes share one health report, which would otherwise parse all their certificates for each of them.
    if is_first {
        super::expiry::report_own(health, &credentials);
    }
    let identity = home.identity(Role::Agent, name);
    // Its spans carry its own name, even if the process runs other nodes.
    let ring = process.ring.beside(identity.to_string());
    let tls = TlsPeers::new(world, identity.clone(), &credentials)?;
    // Bind first: the node advertises this address.
    let listener = Listener::bind(listen).await?;
    let membership = membership::join(JoinOptions {
        world,
        ring: &ring,
        own: identity,
        roles: [Role::Agent].into(),
        address: listener.address(),
        zone: String::new(),
        machine: plan.machine.clone().unwrap_or_else(|| name.to_owned()),
        tls: &tls,
        bootstrap: process.bootstrap.clone(),
        watch: WatchFilter::Roles([Role::Coordinator, Role::Api, Role::Liveness].into()),
        settings,
    });
    if is_first {
        membership::remember_instances(world, home, &membership, listener.address());
    }
    let certificates = Certificates::new(world, home, (Role::Agent, name), &credentials);
    if let Some(listener) = metrics_tls {
        listener.serve(world, home, (&credentials, &certificates), settings, &membership)?;
    }
    match home.is_member(Role::Agent, name) {
        true => {
            join::start_renewal(world, home, (Role::Agent, name), &ring, &membership, (&credentials, &certificates))
        }
        false => renew::start_agent_renewal(world, home, name, &credentials),
    }
    // All nodes of a process share its clock, and a home that has joined runs only one.
    if is_first {
        let reconnector = join::Reconnector {
            home: home.clone(),
            client: RejoinClient {
                ring: Arc::clone(&ring),
                cell: home.cell.name.clone(),
                credentials: credentials.clone(),
            },
            membership: membership.clone(),
            certificates: certificates.clone(),
            bootstrap: process.bootstrap.clone(),
            clocks: operator::PeerClocks::default(),
        };
        reconnector.start();
    }
    let keys = super::keys::node_service(&driver);
    let session = Arc::clone(&membership.session);
    let node = Node::start(
        world,
        journal,
        agent::Config {
            name: name.to_owned(),
            endpoint: listener.address().to_string(),
            boot_id: boot.id.clone(),
            resume_after_boot: boot.resumes,
            release: RELEASE.to_owned(),
            driver,
            self_check_interval: agent::SELF_CHECK_INTERVAL,
            peers: Arc::clone(&membership.peers),
            directory: Arc::clone(&membership.directory),
            named: Arc::new(move || {
                let session = Arc::clone(&session);
                Box::pin(async move { session.wait_established().await })
            }),
            images: vec![Target::any(Role::Api)],
            scratch: dir.join("scratch").join(name),
            files: Arc::new(agent::OnDisk),
            verifier: super::signatures::verifier(&credentials),
            refusals: Arc::clone(&process.refusals),
            ring: Arc::clone(&ring),
        },
    );
    let sampler = agent::Sampler::new(&node);
    let diagnostics = process.retention.part(&ring, listener.address(), (health, settings), is_first);
    diagnostics.add(agent::diagnostics_provider(&node));
    let routes = Routes::new(agent::service(&node))
        .add_service(diagnostics.service())
        .add_service(sampler.service())
        .add_service(keys)
        .add_service(super::host_power::service())
        .add_service(super::lan_service::service(home, listener.address().ip()))
        .add_service(super::ceph_service::service(name, process.footprint))
        .add_service(certificates.service())
        .add_service(telemetry::service::service(&ring))
        .add_service(health.service());
    let server = Server::new(&ring, metrics, rpc::Limits::default(), routes.prepare());
    membership::bound_calls(world, settings, &server);
    membership::stamp(&server, settings);
    membership::report_load(world, &membership, &server);
    format::follow_log(world, journal, &server, &membership);
    listener.serve(world, server, &credentials)?;
    membership.serving([]);
    Ok(StartedNode { membership, node, sampler, certificates })
}

/// Renews the lease of the package's node. The unit `mainstay-lease` runs this.
pub fn renew_lease() -> anyhow::Result<()> {
    let home = Home::open(Path::new(ceph::NODE_HOME))?;
    let node = &home.cell.joined.as_ref().context("this host's node has not joined a cell")?.name;
    let own = shared_machine::own_name(&home.path("agents").join(node));
    driver_qemu::renew_forever(&home.cell.name, node, &node_net::Config { tag: home.cell.tag.clone(), node: own })
}
