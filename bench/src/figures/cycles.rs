//! Endless server creation and deletion: the residue in the store and in its files.
//!
//! Each round creates servers until ACTIVE and deletes them all. After each tenth of the rounds a backup is taken,
//! whose size is that of the store's contents. A store that leaks grows by the same amount with every tenth.

use std::cell::RefCell;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use http::Method;

use super::creates;
use crate::Settings;
use crate::api::Admin;
use crate::cell::{Cell, Plan};
use crate::http_client::Connection;
use crate::load;
use crate::table::{Aim, Row};

/// Number of servers per round.
pub(super) const ROUND: usize = 500;
const POINTS: usize = 10;
const EMPTY_WITHIN: Duration = Duration::from_secs(120);
/// Below a hundredth of a round.
const DELETION_POLL: Duration = Duration::from_millis(3);
const OPERATION_POLL: Duration = Duration::from_millis(100);
/// The archive takes entries from the store in batches, at a shorter interval than this.
const ARCHIVED_WITHIN: Duration = Duration::from_secs(3);

/// The store's size after a number of cycles.
struct Point {
    cycles: usize,
    stored_bytes: u64,
    files: u64,
}

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let cell = Cell::settled(settings, Plan::fake(settings.nodes())).await?;
    // Retained deletions would hide a leak. The benchmark `undo` measures their cost.
    cell.disable_bin().await?;
    let (points, seconds) = points(&cell, settings).await?;
    cell.end().await?;
    let (first, last) = points.first().zip(points.last()).context("nothing was measured")?;
    let cycles = (last.cycles - first.cycles).max(1) as f64;
    let growth = |of: fn(&Point) -> u64| (of(last) as f64 - of(first) as f64) / cycles;
    let kilo = |of: fn(&Point) -> u64| {
        let all: Vec<String> = points.iter().map(|point| format!("{:.0}", of(point) as f64 / 1e3)).collect();
        format!("after each tenth of {}: {} kB", last.cycles, all.join(", "))
    };
    let pace = format!("{} clients, {ROUND} servers at a time", settings.clients);
    Ok(vec![
        Row::new("creates to ACTIVE and deletes until gone", last.cycles as f64 / seconds, "/s").against(pace),
        Row::new("residue of a cycle in the store", growth(|at| at.stored_bytes), "B")
            .aim(Aim::AtMost(1.0))
            .against(format!("the size of a backup, {}; the first tenth is the baseline", kilo(|at| at.stored_bytes))),
        Row::new("growth of the store's files for each", growth(|at| at.files), "B").against(kilo(|at| at.files)),
    ])
}

/// The clients that create and delete servers in one cell.
pub(super) struct CycleClient<'a> {
    pub(super) cell: &'a Cell,
    pub(super) admin: Admin,
    /// The request for a server.
    pub(super) body: Bytes,
    clients: usize,
}

impl<'a> CycleClient<'a> {
    pub(super) async fn connect(cell: &'a Cell, settings: &Settings) -> anyhow::Result<CycleClient<'a>> {
        let mut admin = Admin::of(cell).await?;
        admin.lift_quotas().await?;
        let network = admin.large_network().await?;
        Ok(CycleClient { cell, body: admin.server(&network), admin, clients: settings.clients })
    }

    /// Creates `count` servers until ACTIVE, deletes them, and returns the time until they are gone.
    pub(super) async fn run_round(&mut self, count: usize) -> anyhow::Result<Duration> {
        self.admin.reconnect().await?;
        let mut connections = load::connect(&self.admin.endpoint, Some(&self.admin.token), self.clients).await?;
        let begun = Instant::now();
        let ids = load::create_many(&mut connections, count, &self.body).await?;
        creates::drain(&mut self.admin).await?;
        delete(&mut connections, ids).await?;
        wait_for_deletions(&mut self.admin).await?;
        let took = begun.elapsed();
        // Not timed, because it starts a process.
        wait_for_operations(self.cell).await?;
        Ok(took)
    }
}

async fn points(cell: &Cell, settings: &Settings) -> anyhow::Result<(Vec<Point>, f64)> {
    let mut client = CycleClient::connect(cell, settings).await?;
    let rounds = settings.cycles.div_ceil(ROUND).max(POINTS);
    let (mut points, mut spent) = (Vec::new(), Duration::ZERO);
    for round in 1..=rounds {
        spent += client.run_round(ROUND).await?;
        if round * POINTS / rounds > (round - 1) * POINTS / rounds {
            let stored_bytes = stored_bytes(cell).await?;
            points.push(Point { cycles: round * ROUND, stored_bytes, files: cell.store_bytes() });
        }
    }
    Ok((points, spent.as_secs_f64()))
}

async fn delete(connections: &mut [Connection], ids: Vec<String>) -> anyhow::Result<()> {
    let left = RefCell::new(ids);
    let one = async |connection: &mut Connection| -> anyhow::Result<()> {
        loop {
            let Some(id) = left.borrow_mut().pop() else { return Ok(()) };
            connection.ask(Method::DELETE, &format!("/compute/v2.1/servers/{id}"), Bytes::new()).await?.is(204)?;
        }
    };
    futures_util::future::try_join_all(connections.iter_mut().map(one)).await?;
    Ok(())
}

async fn wait_for_deletions(admin: &mut Admin) -> anyhow::Result<()> {
    let begun = Instant::now();
    loop {
        let servers = admin.get("/compute/v2.1/servers?limit=1").await?;
        if servers["servers"].as_array().is_some_and(Vec::is_empty) {
            return Ok(());
        }
        ensure!(begun.elapsed() < EMPTY_WITHIN, "servers remain {EMPTY_WITHIN:?} after the deletes: {servers}");
        tokio::time::sleep(DELETION_POLL).await;
    }
}

/// Waits until no operation is left.
pub(super) async fn wait_for_operations(cell: &Cell) -> anyhow::Result<()> {
    let begun = Instant::now();
    while !cell.operator(&["work", "list"]).await?.as_array().is_some_and(Vec::is_empty) {
        ensure!(begun.elapsed() < EMPTY_WITHIN, "operations remain after {EMPTY_WITHIN:?}");
        tokio::time::sleep(OPERATION_POLL).await;
    }
    Ok(())
}

/// The size of the store's contents, once the audit log's entries have moved into segments.
pub async fn stored_bytes(cell: &Cell) -> anyhow::Result<u64> {
    let mut last = backup_bytes(cell).await?;
    loop {
        tokio::time::sleep(ARCHIVED_WITHIN).await;
        let bytes = backup_bytes(cell).await?;
        if bytes >= last {
            return Ok(bytes);
        }
        last = bytes;
    }
}

async fn backup_bytes(cell: &Cell) -> anyhow::Result<u64> {
    let to = cell.home().with_file_name("backup");
    cell.run(&["backup", "--to", path(&to)?]).await?;
    let bytes = std::fs::metadata(&to)?.len();
    std::fs::remove_file(&to)?;
    Ok(bytes)
}

fn path(path: &Path) -> anyhow::Result<&str> {
    path.to_str().context("the directory's path is not UTF-8")
}
