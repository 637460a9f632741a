//! Server creates in consecutive rounds in one cell: whether the rate and the cost stay the same as the cell fills.
//!
//! Each round lasts until all its servers are ACTIVE. The filled cell is then searched, killed and listed again.

use std::cell::Cell as Counter;
use std::time::{Duration, Instant};

use anyhow::ensure;
use futures_util::future::try_join;
use serde_json::json;

use super::creates::drain;
use crate::Settings;
use crate::api::{self, Admin};
use crate::cell::{Cell, Plan};
use crate::http_client::Connection;
use crate::stats::median;
use crate::table::{Aim, Row};
use crate::{load, probe};

pub(super) const NODES: usize = 50;
pub(super) const ROUND_SECONDS: u64 = 10;
/// Idle time before memory is measured.
const REST: Duration = Duration::from_secs(3);
const SEARCHES: usize = 21;

/// The results of one round. CPU times are per create.
pub(super) struct Round {
    servers: usize,
    refused: usize,
    seconds: f64,
    pub(super) control_ms: f64,
    pub(super) etcd_ms: f64,
    pub(super) agents_ms: f64,
}

impl Round {
    pub(super) fn rate(&self) -> f64 {
        self.servers as f64 / self.seconds
    }
}

/// Clients that create numbered servers in one project and one network.
pub(super) struct CreateLoad {
    admin: Admin,
    connections: Vec<Connection>,
    template: String,
    span: Duration,
    /// The servers of all rounds so far.
    servers: usize,
}

impl CreateLoad {
    pub(super) async fn connect(cell: &Cell, settings: &Settings) -> anyhow::Result<CreateLoad> {
        let mut admin = Admin::of(cell).await?;
        admin.lift_quotas().await?;
        let networks =
            if settings.no_network { json!("none") } else { json!([{ "uuid": admin.large_network().await? }]) };
        let template = admin.server_template(&networks);
        let mut connections = load::connect(&admin.endpoint, Some(&admin.token), settings.clients).await?;
        if settings.no_network {
            // The first microversion that accepts "none".
            let version = http::HeaderValue::from_static("compute 2.37");
            connections
                .iter_mut()
                .for_each(|connection| connection.set_header("openstack-api-version", version.clone()));
        }
        let span = Duration::from_secs(settings.seconds.unwrap_or(ROUND_SECONDS));
        ensure!(!span.is_zero(), "--seconds must be at least 1");
        Ok(CreateLoad { admin, connections, template, span, servers: 0 })
    }

    /// Creates servers for the time of a round, and waits until all are ACTIVE.
    pub(super) async fn run_round(&mut self, cell: &Cell) -> anyhow::Result<Round> {
        let next = Counter::new(self.servers);
        let refused = Counter::new(0);
        let (control_before, agents_before) = cell.used()?;
        let etcd_before = cell.store_used()?;
        let begun = Instant::now();
        let template = &self.template;
        let create = async |_, connection: &mut Connection| {
            let body = api::numbered(template, next.replace(next.get() + 1));
            let refusals = load::create_patiently(connection, &body).await?;
            refused.set(refused.get() + refusals);
            Ok(())
        };
        load::each(&mut self.connections, self.span, create).await?;
        drain(&mut self.admin).await?;
        let seconds = begun.elapsed().as_secs_f64();
        let (control, agents) = cell.used()?;
        let servers = next.get() - self.servers;
        self.servers += servers;
        Ok(Round {
            servers,
            refused: refused.get(),
            seconds,
            control_ms: control.since(control_before).cpu_ms / servers as f64,
            etcd_ms: cell.store_used()?.since(etcd_before).cpu_ms / servers as f64,
            agents_ms: agents.since(agents_before).cpu_ms / servers as f64,
        })
    }

    /// Fails unless the API lists as many ACTIVE servers as it has accepted.
    pub(super) async fn check_all_active(&mut self) -> anyhow::Result<()> {
        let active = self.admin.servers("ACTIVE").await?.len();
        ensure!(active == self.servers, "{} servers were accepted, but {active} are ACTIVE", self.servers);
        Ok(())
    }
}

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let mut cell = Cell::settled(settings, Plan::fake(settings.nodes.unwrap_or(NODES))).await?;
    let mut load = CreateLoad::connect(&cell, settings).await?;
    let empty = probe::memory(cell.control()?)?;
    let mut rounds = Vec::new();
    while rounds.len() < settings.rounds.get() || load.servers < settings.until.unwrap_or_default() {
        let round = load.run_round(&cell).await?;
        let servers = load.servers;
        eprintln!(
            "    {:.0}/s up to {servers} servers, {} refusals; control {:.2} ms, agents {:.2} ms",
            round.rate(),
            round.refused,
            round.control_ms + round.etcd_ms,
            round.agents_ms
        );
        rounds.push(round);
    }
    let CreateLoad { mut admin, connections, span, servers, .. } = load;
    drop(connections);
    let mut rows = Vec::new();
    let mut add = |row: Row| rows.push(row.printed());
    rates(&rounds, settings, span).into_iter().for_each(&mut add);
    add(Row::new("servers at the end", servers as f64, ""));
    tokio::time::sleep(REST).await;
    let grown = probe::memory(cell.control()?)?.saturating_sub(empty);
    let agents: u64 = cell.agents().iter().map(|pid| probe::memory(*pid)).sum::<anyhow::Result<_>>()?;
    add(Row::new("memory of the agents per server", agents as f64 / servers as f64 / 1e3, "kB").against("PSS"));
    let row = Row::new("memory of the control process per server", grown as f64 / servers as f64 / 1e3, "kB");
    add(row.aim(Aim::AtMost(4.0)).against("growth of its PSS, including buffers of fixed size"));
    let name = api::server_name(servers / 2);
    let exact_ms = search(&mut admin, &format!("%5E{name}$")).await?;
    add(Row::new("search by exact name", exact_ms, "ms").aim(Aim::AtMost(2.0)));
    add(Row::new("search by part of a name", search(&mut admin, &name).await?, "ms"));
    let row = Row::new("first list after a restart", first_list(&mut cell, &admin).await?, "s");
    add(row.aim(Aim::AtMost(0.5)).against("from exec, after kill -9 of all daemons"));
    cell.nodes_up().await?;
    cell.end().await?;
    Ok(rows)
}

fn rates(rounds: &[Round], settings: &Settings, span: Duration) -> Vec<Row> {
    let (Some(first), Some(last)) = (rounds.first(), rounds.last()) else { return Vec::new() };
    let how = format!(
        "{} clients, {} fake nodes, {} rounds of {} s",
        settings.clients,
        settings.nodes.unwrap_or(NODES),
        rounds.len(),
        span.as_secs()
    );
    let target = if settings.no_network { 4000.0 } else { 3000.0 };
    let mut rows = vec![
        Row::new("first round: servers created to ACTIVE", first.rate(), "/s").aim(Aim::AtLeast(target)).against(how),
        Row::new("last round: servers created to ACTIVE", last.rate(), "/s"),
        Row::new("last round to first", 100.0 * last.rate() / first.rate(), "%").aim(Aim::AtLeast(90.0)),
    ];
    for (name, round) in [("first", first), ("last", last)] {
        rows.push(Row::new(
            format!("{name} round: CPU of control and store per create"),
            round.control_ms + round.etcd_ms,
            "ms",
        ));
        rows.push(Row::new(format!("{name} round: CPU of the agents per create"), round.agents_ms, "ms"));
    }
    rows
}

/// The median time of a search that finds one server, in milliseconds.
async fn search(admin: &mut Admin, pattern: &str) -> anyhow::Result<f64> {
    let mut took_ms = Vec::new();
    for _ in 0..SEARCHES {
        let begun = Instant::now();
        let found = admin.get(&format!("/compute/v2.1/servers?name={pattern}")).await?;
        took_ms.push(begun.elapsed().as_secs_f64() * 1e3);
        ensure!(found["servers"].as_array().map(Vec::len) == Some(1), "the search for {pattern} found {found}");
    }
    Ok(median(&took_ms))
}

/// Seconds from exec to the first page of servers.
async fn first_list(cell: &mut Cell, admin: &Admin) -> anyhow::Result<f64> {
    cell.kill().await?;
    let begun = Instant::now();
    let listed = async { admin.first_page().await.map(|()| begun.elapsed().as_secs_f64()) };
    Ok(try_join(listed, cell.start()).await?.0)
}
