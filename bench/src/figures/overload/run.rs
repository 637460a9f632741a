//! One run on a fresh cell: idle, warm-up, the measured load, and recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime};

use anyhow::ensure;
use tokio::time::{sleep, sleep_until};

use super::census;
use super::flood::{self, Counts, Demand, Flood};
use super::quiet::{self, Access, QuietTenant, Samples};
use super::testbed::{Fault, Testbed};
use crate::Settings;
use crate::api::Admin;
use crate::{load, probe};

/// How long the quiet tenant is alone, for its idle latency.
const IDLE: Duration = Duration::from_millis(800);
/// The start of the load, which is reported separately.
const WARM_UP: Duration = Duration::from_secs(1);
/// The longest wait for normal latency after the load.
pub const RECOVERY_MAX: Duration = Duration::from_secs(10);
const RECOVERY_POLL: Duration = Duration::from_millis(100);

/// The parameters of a run.
#[derive(Debug, Clone, Copy)]
pub struct Setup {
    /// The number of busy projects.
    pub projects: usize,
    pub fault: Fault,
    pub demand: Demand,
    /// The measured time.
    pub span: Duration,
}

/// All counters at one moment.
pub struct Snapshot {
    at: Instant,
    wall: SystemTime,
    pub counts: Counts,
    pub memory: u64,
    pub cell_cpu_ms: f64,
    pub own_cpu_ms: f64,
    pub machine_cpu_ms: f64,
}

impl Snapshot {
    fn take(testbed: &Testbed, counts: Counts) -> anyhow::Result<Snapshot> {
        Ok(Snapshot {
            at: Instant::now(),
            wall: SystemTime::now(),
            counts,
            cell_cpu_ms: testbed.cpu_ms()?,
            own_cpu_ms: probe::used(std::process::id())?.cpu_ms,
            machine_cpu_ms: probe::busy_ms()?,
            memory: testbed.memory()?,
        })
    }
}

/// The measurements of a run.
pub struct Outcome {
    pub setup: Setup,
    /// At the start, in the middle and at the end of the measured time.
    pub start: Snapshot,
    pub middle: Snapshot,
    pub end: Snapshot,
    /// For each busy project, its servers that became ACTIVE in the measured time.
    pub active: Vec<u64>,
    /// Servers in ERROR.
    pub failed_servers: usize,
    /// The time from the end of the load until its last server was ACTIVE.
    pub drain: Duration,
    /// The quiet tenant before the load, in the warm-up and in the measured time.
    pub idle: Samples,
    pub onset: Samples,
    pub loaded: Samples,
    /// Its creates that were placed on a slow node, and are not in `loaded`.
    pub on_slow_nodes: usize,
    /// The time from the end of the load until its latency was normal.
    pub recovery: Option<Duration>,
}

impl Outcome {
    pub fn seconds(&self) -> f64 {
        (self.end.at - self.start.at).as_secs_f64()
    }

    /// Servers of busy projects that became ACTIVE per second.
    pub fn goodput(&self) -> f64 {
        self.active.iter().sum::<u64>() as f64 / self.seconds()
    }
}

pub async fn once(settings: &Settings, setup: Setup) -> anyhow::Result<Outcome> {
    let mut testbed = Box::pin(Testbed::start(settings, setup.fault)).await?;
    let outcome = Box::pin(within(&mut testbed, setup)).await?;
    testbed.end().await?;
    Ok(outcome)
}

async fn within(testbed: &mut Testbed, setup: Setup) -> anyhow::Result<Outcome> {
    let mut admin = Admin::of(&testbed.cell).await?;
    let network = admin.large_network().await?;
    admin.share_network(&network).await?;
    let (address, server) = (testbed.cell.address(), admin.server(&network));
    let busy = admin.tenants("busy", setup.projects).await?;
    let requests: Vec<_> =
        busy.iter().map(|tenant| flood::request(&address.to_string(), &tenant.token, &server)).collect();
    let token = admin.tenants("quiet", 1).await?.remove(0).token;
    load::create_many(&mut [admin.endpoint.connect(Some(&token)).await?], quiet::LISTED, &server).await?;
    census::built(&mut admin).await?;

    let authority = std::fs::read(testbed.cell.home().join("pki/authority.crt"))?;
    let tenant = QuietTenant::start(Access { address, authority, token, server })?;
    sleep(IDLE).await;
    let idle = tenant.samples();
    ensure!(quiet::median_ms(&idle.lists).is_some(), "the quiet tenant cannot list its servers: {idle:?}");
    ensure!(quiet::median_ms(&idle.creates).is_some(), "the quiet tenant cannot create a server: {idle:?}");

    let open = if setup.fault == Fault::Outage {
        testbed.cell.kill().await?;
        testbed.cell.start().await?;
        Vec::new()
    } else {
        flood::connect(&admin.endpoint, setup.demand.clients).await?
    };
    let pauses = testbed.slow_down()?;
    let begun = Instant::now();
    let flood = Flood::start(&admin.endpoint, &requests, setup.demand, open);
    let mut snapshot_after = async |time: Duration| {
        sleep_until((begun + WARM_UP + time).into()).await;
        testbed.cell.find_agents();
        Snapshot::take(testbed, flood.counts())
    };
    let start = snapshot_after(Duration::ZERO).await?;
    let middle = snapshot_after(setup.span / 2).await?;
    let end = snapshot_after(setup.span).await?;
    drop(pauses);
    flood.stop().await;

    let recovery = recovery(&tenant, &idle, end.at).await;
    census::built(&mut admin).await?;
    let samples = tenant.samples();
    drop(tenant);
    let servers = census::servers(&admin).await?;

    let mut active: BTreeMap<&str, u64> = busy.iter().map(|tenant| (tenant.project.as_str(), 0)).collect();
    let mut last = end.wall;
    for server in &servers {
        if let (Some(count), Some(launched)) = (active.get_mut(server.project.as_str()), server.launched) {
            *count += u64::from((start.wall..end.wall).contains(&launched));
            last = last.max(launched);
        }
    }
    let is_slow = |server: &&census::Server| server.node.as_ref().is_some_and(|node| testbed.slow_nodes.contains(node));
    let slow: BTreeSet<&String> = servers.iter().filter(is_slow).map(|server| &server.id).collect();
    let (onset, mut loaded) = samples.between(begun, end.at).split_at(start.at);
    let creates = loaded.creates.len();
    loaded.creates.retain(|create| !create.server.as_ref().is_some_and(|id| slow.contains(id)));
    Ok(Outcome {
        setup,
        active: active.into_values().collect(),
        failed_servers: servers.iter().filter(|server| server.status == "ERROR").count(),
        drain: last.duration_since(end.wall).unwrap_or_default(),
        idle,
        onset,
        on_slow_nodes: creates - loaded.creates.len(),
        loaded,
        recovery,
        start,
        middle,
        end,
    })
}

/// Waits until the tenant's latency is normal, and returns how long after `ended` it was.
async fn recovery(tenant: &QuietTenant, idle: &Samples, ended: Instant) -> Option<Duration> {
    while ended.elapsed() < RECOVERY_MAX {
        sleep(RECOVERY_POLL).await;
        if let Some(normal) = tenant.samples().between(ended, Instant::now()).normal_since(idle) {
            return Some(normal - ended);
        }
    }
    None
}
