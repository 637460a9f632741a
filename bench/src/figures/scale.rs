//! A large cell: up to 5,000 fake nodes and 500,000 servers in 20,000 projects, each with a network and a router.
//!
//! Everything is created through the API. The filled cell is listed, left idle, and then loses its control process and
//! all its agents.

mod projects;
mod testbed;

use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::ValueEnum;

use super::creates::drain;
use crate::api::Admin;
use crate::http_client::Connection;
use crate::stats::median;
use crate::table::{Aim, Row};
use crate::{Settings, StoreBackend};
use projects::Projects;
use testbed::Testbed;

const NODES: usize = 5_000;
const PROJECTS: usize = 20_000;
const SERVERS: usize = 500_000;
/// The servers are created in this many parts, each until all its servers are ACTIVE.
const PARTS: usize = 5;
const LISTS: usize = 9;
/// The time for pushes, compactions and the audit log to finish before the cell counts as idle.
const SETTLE: Duration = Duration::from_secs(15);
const IDLE: Duration = Duration::from_secs(15);

/// The size and the control processes of a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Layout {
    /// A tenth of the size, with the embedded store.
    Embedded,
    /// A tenth of the size, on etcd with three API processes.
    ThreeApis,
    /// A tenth of the size, on etcd.
    Tenth,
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
        if self == Layout::Full { 1 } else { 10 }
    }

    fn label(self) -> &'static str {
        match self {
            Layout::Embedded => "tenth, embedded",
            Layout::ThreeApis => "tenth, three APIs",
            Layout::Tenth => "tenth",
            Layout::Full => "full",
        }
    }
}

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let (mut rows, mut embedded) = (Vec::new(), None);
    let is_chosen = |layout: &Layout| settings.layout.is_empty() || settings.layout.contains(layout);
    for layout in Layout::value_variants().iter().copied().filter(is_chosen) {
        let mut report = Report { layout, rows: Vec::new() };
        let rate = one(&Settings { store: layout.store(), ..settings.clone() }, &mut report).await?;
        match (layout, embedded) {
            (Layout::Embedded, _) => embedded = Some(rate),
            (Layout::ThreeApis, Some(embedded)) => {
                let row = Row::new("rate beside the embedded store", rate, "/s").aim(Aim::OfPeer(0.5));
                report.add(row.peer(&[rate], &[embedded]));
            }
            (Layout::ThreeApis | Layout::Tenth | Layout::Full, _) => {}
        }
        rows.extend(report.rows);
    }
    Ok(rows)
}

/// The rows of one layout. Each is printed at once, because a run is long.
struct Report {
    layout: Layout,
    rows: Vec<Row>,
}

impl Report {
    fn add(&mut self, row: Row) {
        let row = Row { what: format!("{}: {}", self.layout.label(), row.what), ..row };
        eprintln!("      {}", row.line());
        self.rows.push(row);
    }

    fn seconds(&mut self, what: &str, begun: Instant) {
        self.add(Row::new(what, begun.elapsed().as_secs_f64(), "s"));
    }
}

/// Measures one layout, and returns its creates per second.
async fn one(settings: &Settings, report: &mut Report) -> anyhow::Result<f64> {
    let divisor = report.layout.divisor() * settings.shrink.get();
    let [nodes, projects, servers] = [NODES, PROJECTS, SERVERS].map(|full| full.div_ceil(divisor));
    let mut testbed = Testbed::start(settings, report.layout.apis()).await?;
    let begun = Instant::now();
    testbed.start_agents(nodes).await?;
    report.seconds(&format!("enrolment of {nodes} nodes"), begun);

    let mut admin = Admin::of(testbed.cell()).await?;
    let mut connections = testbed.connect(settings.clients).await?;
    let begun = Instant::now();
    let mut tenants = Projects::create(&mut admin, &mut connections, projects, servers).await?;
    report.seconds(&format!("setup of {projects} projects"), begun);

    let (before, filling) = (testbed.cpu_ms()?, Instant::now());
    let mut rates = Vec::new();
    for part in 1..=PARTS {
        let (begun, count) = (Instant::now(), servers * part / PARTS - servers * (part - 1) / PARTS);
        tenants.create_servers(&mut connections, count).await?;
        drain(&mut admin).await?;
        rates.push(count as f64 / begun.elapsed().as_secs_f64());
        eprintln!("      {:.0}/s up to {} servers", rates[part - 1], servers * part / PARTS);
    }
    let rate = servers as f64 / filling.elapsed().as_secs_f64();
    let how = format!("{servers} servers; first fifth {:.0}/s, last {:.0}/s", rates[0], rates[PARTS - 1]);
    report.add(Row::new("servers created to ACTIVE", rate, "/s").against(how));
    for ((name, before), (_, after)) in before.into_iter().zip(testbed.cpu_ms()?) {
        report.add(Row::new(format!("CPU per create, {name}"), (after - before) / servers as f64, "ms"));
    }

    lists(&admin, &tenants, report).await?;
    idle(&testbed, report).await?;
    recoveries(&mut testbed, &mut admin, &mut tenants, &mut connections[..1], report).await?;
    testbed.end().await?;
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
    testbed.cell().operator(&["status"]).await?;
    report.seconds("`mainstay status`", begun);
    Ok(())
}

/// Kills the control process, and later all agents. Each recovery ends with a new ACTIVE server.
async fn recoveries(
    testbed: &mut Testbed,
    admin: &mut Admin,
    tenants: &mut Projects,
    connections: &mut [Connection],
    report: &mut Report,
) -> anyhow::Result<()> {
    let begun = testbed.restart_control()?;
    admin.first_page().await?;
    report.seconds("control restart: first list", begun);
    testbed.wait_for_all_nodes().await?;
    report.seconds("control restart: all nodes up", begun);
    tenants.create_servers(connections, 1).await?;
    drain(admin).await?;
    report.seconds("control restart: a new server is ACTIVE", begun);

    let begun = testbed.restart_agents().await?;
    testbed.wait_for_all_nodes().await?;
    report.seconds("restart of all agents: all nodes up", begun);
    tenants.create_servers(connections, 1).await?;
    drain(admin).await?;
    report.seconds("restart of all agents: a new server is ACTIVE", begun);
    Ok(())
}
