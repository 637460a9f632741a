//! A large cell: up to 5,000 fake nodes and 500,000 servers in 20,000 projects, each with a network and a router.
//!
//! Everything is created through the API. The filled cell is listed, left idle, and then loses its control process and
//! all its agents, and finally one of three control processes. A run is long, so each figure is printed at once, and a
//! phase that fails does not end the others.

mod failover;
mod fill;
mod projects;
mod restart;
mod tenant;
mod testbed;

use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::ValueEnum;

use crate::api::Admin;
use crate::stats::median;
use crate::table::{Aim, Row};
use crate::{Settings, StoreBackend};
use projects::Projects;
use testbed::Testbed;

const NODES: usize = 5_000;
const PROJECTS: usize = 20_000;
const SERVERS: usize = 500_000;
/// The most servers for which the manual plans a cell.
const SUPPORTED_SERVERS: usize = 200_000;
const LISTS: usize = 9;
/// The time for pushes, compactions and the audit log to finish before the cell counts as idle.
const SETTLE: Duration = Duration::from_secs(15);
const IDLE: Duration = Duration::from_secs(15);

/// A measurement of the filled cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Phase {
    /// The times of lists.
    Lists,
    /// CPU, memory and disk space without requests.
    Idle,
    /// Restarts of the only control process.
    Restart,
    /// A restart of all agents.
    Agents,
    /// Tenants' requests while one of three control processes is killed and restarted. It needs etcd.
    Failover,
}

/// The size and the control processes of a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Layout {
    /// A tenth of the size, with the embedded store.
    Embedded,
    /// A tenth of the size, on etcd with three API processes.
    ThreeApis,
    /// A tenth of the size, on etcd.
    Tenth,
    /// All nodes and projects with 200,000 servers, on etcd: the largest cell that the manual describes.
    Largest,
    /// The full size, on etcd.
    Full,
}

impl Layout {
    fn store(self) -> StoreBackend {
        if self == Layout::Embedded { StoreBackend::Embedded } else { StoreBackend::Etcd }
    }

    fn apis(self) -> usize {
        if self == Layout::ThreeApis { 3 } else { 1 }
    }

    fn divisor(self) -> usize {
        match self {
            Layout::Embedded | Layout::ThreeApis | Layout::Tenth => 10,
            Layout::Largest | Layout::Full => 1,
        }
    }

    /// The number of servers, before the division.
    fn servers(self) -> usize {
        if self == Layout::Largest { SUPPORTED_SERVERS } else { SERVERS }
    }

    fn label(self) -> &'static str {
        match self {
            Layout::Embedded => "tenth, embedded",
            Layout::ThreeApis => "tenth, three APIs",
            Layout::Tenth => "tenth",
            Layout::Largest => "largest",
            Layout::Full => "full",
        }
    }
}

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    // Children inherit this: if memory runs out, the kernel kills a process of the cell, and no other program.
    let _best_effort = std::fs::write("/proc/self/oom_score_adj", "1000");
    let mut rows = Vec::new();
    let mut embedded = None;
    let mut failed_phases = Vec::new();
    let is_chosen = |layout: &Layout| settings.layout.is_empty() || settings.layout.contains(layout);
    for layout in Layout::value_variants().iter().copied().filter(is_chosen) {
        let mut report = Report { layout, rows: Vec::new(), has_failed: false, failed_phases: Vec::new() };
        let measured = Box::pin(one(&Settings { store: layout.store(), ..settings.clone() }, &mut report)).await;
        match (layout, report.check("the setup", measured).flatten(), embedded) {
            (Layout::Embedded, rate, _) => embedded = rate,
            (Layout::ThreeApis, Some(rate), Some(embedded)) => {
                let row = Row::new("rate beside the embedded store", rate, "/s").aim(Aim::OfPeer(0.5));
                report.add(row.peer(&[rate], &[embedded]));
            }
            (Layout::ThreeApis | Layout::Tenth | Layout::Largest | Layout::Full, _, _) => {}
        }
        rows.extend(report.rows);
        failed_phases.extend(report.failed_phases);
    }
    ensure!(failed_phases.is_empty(), "{} failed; the other figures are above", failed_phases.join(" and "));
    Ok(rows)
}

/// The rows of one layout.
struct Report {
    layout: Layout,
    rows: Vec<Row>,
    has_failed: bool,
    failed_phases: Vec<String>,
}

impl Report {
    fn add(&mut self, row: Row) {
        self.rows.push(Row { what: format!("{}: {}", self.layout.label(), row.what), ..row }.printed());
    }

    fn add_failures(&mut self, what: &str, count: usize, reason: &str) {
        self.has_failed = true;
        self.add(Row::new(format!("failures of {what}"), count as f64, "").aim(Aim::AtMost(0.0)).against(reason));
    }

    /// Adds a row if the phase `what` has failed.
    fn check<T>(&mut self, what: &str, result: anyhow::Result<T>) -> Option<T> {
        self.failed_phases.extend(result.is_err().then(|| what.to_owned()));
        result.map_err(|error| self.add_failures(what, 1, &format!("{error:#}"))).ok()
    }

    fn seconds(&mut self, what: &str, begun: Instant) {
        self.add(Row::new(what, begun.elapsed().as_secs_f64(), "s"));
    }
}

/// Measures one layout, and returns its creates per second.
async fn one(settings: &Settings, report: &mut Report) -> anyhow::Result<Option<f64>> {
    let divisor = report.layout.divisor() * settings.shrink.get();
    let [nodes, projects, servers] = [NODES, PROJECTS, report.layout.servers()].map(|full| full.div_ceil(divisor));
    let mut testbed = Testbed::start(settings, report.layout.apis()).await?;
    let begun = Instant::now();
    testbed.start_agents(nodes).await?;
    report.seconds(&format!("enrolment of {nodes} nodes"), begun);

    let mut admin = Admin::of(testbed.cell()).await?;
    let mut connections = testbed.connect(settings.clients).await?;
    let begun = Instant::now();
    let tenants = Projects::create(&mut admin, &mut connections, projects, servers).await?;
    report.seconds(&format!("setup of {projects} projects"), begun);

    let limit = settings.seconds.map(Duration::from_secs);
    let rate = fill::measure(&testbed, &mut admin, &tenants, &mut connections, (servers, limit), report).await;
    let rate = report.check("the creates", rate);
    drop(connections);
    let is_chosen = |phase: &&Phase| settings.phase.is_empty() || settings.phase.contains(phase);
    for phase in Phase::value_variants().iter().filter(is_chosen) {
        let measured = match phase {
            Phase::Lists => lists(&admin, &tenants, report).await,
            Phase::Idle => idle(&testbed, report).await,
            Phase::Restart => {
                Box::pin(restart::measure_control(&mut testbed, &tenants, settings.restarts.get(), report)).await
            }
            Phase::Agents => Box::pin(restart::measure_agents(&mut testbed, &tenants, report)).await,
            Phase::Failover if settings.store == StoreBackend::Embedded => continue,
            Phase::Failover => Box::pin(failover::measure(&mut testbed, &tenants, report)).await,
        };
        report.check(&format!("the phase {phase:?}"), measured);
    }
    // A dropped testbed retains its logs.
    if !report.has_failed {
        testbed.end().await?;
    }
    Ok(rate)
}

async fn lists(admin: &Admin, tenants: &Projects, report: &mut Report) -> anyhow::Result<()> {
    let all = [
        ("servers of a median project", tenants.median_token(), "/compute/v2.1/servers/detail", "servers"),
        ("servers of the largest project", tenants.largest_token(), "/compute/v2.1/servers/detail", "servers"),
        ("ports of a median project", tenants.median_token(), "/network/v2.0/ports", "ports"),
        ("servers of all projects", admin.token.as_str(), "/compute/v2.1/servers/detail?all_tenants=1", "servers"),
        ("hypervisors", admin.token.as_str(), "/compute/v2.1/os-hypervisors/detail", "hypervisors"),
    ];
    for (what, token, path, field) in all {
        let mut connection = admin.endpoint.connect(Some(token)).await?;
        let (mut took_ms, mut entries) = (Vec::new(), 0);
        for _ in 0..LISTS {
            let begun = Instant::now();
            let answer = connection.get(path).await?.is(200)?;
            took_ms.push(begun.elapsed().as_secs_f64() * 1e3);
            entries = answer.json()?[field].as_array().map_or(0, Vec::len);
        }
        ensure!(entries > 0, "the list of {what} is empty");
        report.add(Row::new(format!("list of {what}"), median(&took_ms), "ms").against(format!("{entries} entries")));
    }
    Ok(())
}

async fn idle(testbed: &Testbed, report: &mut Report) -> anyhow::Result<()> {
    tokio::time::sleep(SETTLE).await;
    let (before, begun) = (testbed.cpu_ms()?, Instant::now());
    tokio::time::sleep(IDLE).await;
    for ((name, before), (_, after)) in before.into_iter().zip(testbed.cpu_ms()?) {
        let share = (after - before) / 10.0 / begun.elapsed().as_secs_f64();
        report.add(Row::new(format!("idle CPU, {name}"), share, "%").against("of one CPU"));
    }
    for (name, bytes) in testbed.memory()? {
        report.add(Row::new(format!("memory, {name}"), bytes / 1e6, "MB").against("PSS"));
    }
    report.add(Row::new("files of the store", testbed.cell().store_bytes() as f64 / 1e6, "MB"));
    let begun = Instant::now();
    let status = testbed.cell().operator(&["status"]).await?;
    report.seconds("`mainstay status`", begun);
    if let Some(bytes) = status["store"]["bytes"].as_f64() {
        report.add(Row::new("records of the store", bytes / 1e6, "MB").against("as `store.size_limit_mib` counts"));
    }
    Ok(())
}
