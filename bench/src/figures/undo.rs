//! The recycle bin: its cost for a cycle of create and delete, and the time of an undo.
//!
//! Two cells run the same rounds in turn, one of them without a retention: while the bin fills, and then at its limit.
//! CPU time is that of all daemons during a whole phase, so it includes releases between the rounds.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::{Value, json};

use super::cycles::{self, CycleClient, ROUND};
use crate::Settings;
use crate::cell::{Cell, Plan};
use crate::stats::median;
use crate::table::{Aim, Row};

const SHARE_MIN: f64 = 0.9;
const UNDONE_SERVERS: usize = 100;
const UNDO_SECONDS_MAX: f64 = 10.0;
/// A slow build or machine starts no further rounds of a phase after this time.
const PHASE_TIME: Duration = Duration::from_secs(20);

/// Consecutive rounds with one state of the bin.
#[derive(Clone, Copy)]
struct Phase {
    name: &'static str,
    rounds_max: usize,
}

/// With the warm-up, its entries stay below the default limit of a project.
const FILLING: Phase = Phase { name: "bin fills", rounds_max: 18 };
const FULL: Phase = Phase { name: "bin is full", rounds_max: 10 };
const FULL_WITH_VOLUMES: Phase = Phase { name: "bin is full, servers have a volume", rounds_max: 6 };

/// The two cells, and their results.
struct Comparison<'a> {
    with_bin: CycleClient<'a>,
    without_bin: CycleClient<'a>,
    round_servers: usize,
    rows: Vec<Row>,
}

impl Comparison<'_> {
    /// Returns the number of servers that each cell has deleted.
    async fn run_phase(&mut self, phase: Phase) -> anyhow::Result<usize> {
        let begun = Instant::now();
        let our_start_ms = read_cpu_ms(self.with_bin.cell)?;
        let peer_start_ms = read_cpu_ms(self.without_bin.cell)?;
        let mut ours = Vec::new();
        let mut peers = Vec::new();
        while ours.len() < phase.rounds_max && begun.elapsed() < PHASE_TIME {
            // This order cancels a drift of the machine's speed.
            ours.push(measure_rate(&mut self.with_bin, self.round_servers).await?);
            peers.push(measure_rate(&mut self.without_bin, self.round_servers).await?);
            peers.push(measure_rate(&mut self.without_bin, self.round_servers).await?);
            ours.push(measure_rate(&mut self.with_bin, self.round_servers).await?);
        }
        let servers = ours.len() * self.round_servers;
        let our_ms = (read_cpu_ms(self.with_bin.cell)? - our_start_ms) / servers as f64;
        let peer_ms = (read_cpu_ms(self.without_bin.cell)? - peer_start_ms) / servers as f64;
        let rate = Row::new(format!("{}: cycles of create and delete", phase.name), median(&ours), "/s")
            .peer(&ours, &peers)
            .aim(Aim::OfPeer(SHARE_MIN))
            .against(format!("the same without a retention; {} rounds of {} servers", ours.len(), self.round_servers));
        let cpu = Row::new(format!("{}: CPU per cycle", phase.name), our_ms, "ms")
            .peer(&[our_ms], &[peer_ms])
            .aim(Aim::AtMost(peer_ms / SHARE_MIN));
        self.rows.extend([rate.printed(), cpu.printed()]);
        Ok(servers)
    }
}

pub(super) async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let undo = Box::pin(measure_undo(settings)).await?.printed();
    let with_bin = Cell::settled(settings, Plan::fake(settings.nodes())).await?;
    let without_bin = Cell::settled(settings, Plan::fake(settings.nodes())).await?;
    without_bin.disable_bin().await?;
    let comparison = Comparison {
        with_bin: CycleClient::connect(&with_bin, settings).await?,
        without_bin: CycleClient::connect(&without_bin, settings).await?,
        round_servers: settings.cycles.div_ceil(FILLING.rounds_max).clamp(1, ROUND),
        rows: vec![undo],
    };
    let rows = Box::pin(measure_cycles(comparison)).await?;
    ensure!(count_retained(&without_bin, "server").await? == 0, "the baseline has retained servers");
    with_bin.end().await?;
    without_bin.end().await?;
    Ok(rows)
}

async fn measure_cycles(mut comparison: Comparison<'_>) -> anyhow::Result<Vec<Row>> {
    let cell = comparison.with_bin.cell;
    // The warm-up opens the connections to the nodes, and sends them the image.
    comparison.with_bin.run_round(comparison.round_servers).await?;
    comparison.without_bin.run_round(comparison.round_servers).await?;
    let deleted = comparison.round_servers + comparison.run_phase(FILLING).await?;
    let retained = count_retained(cell, "server").await?;
    ensure!(retained == deleted, "the recycle bin has {retained} of {deleted} servers");

    cell.operator(&["config", "set", "bin.project_entries", &retained.to_string()]).await?;
    comparison.run_phase(FULL).await?;
    add_volume(&mut comparison.with_bin).await?;
    add_volume(&mut comparison.without_bin).await?;
    comparison.run_phase(FULL_WITH_VOLUMES).await?;
    let at_limit = count_retained(cell, "server").await?;
    ensure!(at_limit == retained, "the recycle bin has {at_limit} servers, and a limit of {retained}");

    comparison.rows.extend(measure_purge(cell, retained).await?);
    Ok(comparison.rows)
}

/// The cost that a retained deletion defers.
async fn measure_purge(cell: &Cell, servers: usize) -> anyhow::Result<[Row; 2]> {
    let begun = Instant::now();
    let start_ms = read_cpu_ms(cell)?;
    cell.run(&["bin", "purge", "--all", "--yes"]).await?;
    cycles::wait_for_operations(cell).await?;
    let rate = servers as f64 / begun.elapsed().as_secs_f64();
    Ok([
        Row::new("later release of the retained servers", rate, "/s").against("a purge, until their disks are erased"),
        Row::new("CPU per released server", (read_cpu_ms(cell)? - start_ms) / servers as f64, "ms"),
    ])
}

async fn measure_rate(client: &mut CycleClient<'_>, servers: usize) -> anyhow::Result<f64> {
    Ok(servers as f64 / client.run_round(servers).await?.as_secs_f64())
}

fn read_cpu_ms(cell: &Cell) -> anyhow::Result<f64> {
    let (control, agents) = cell.used()?;
    Ok(control.cpu_ms + agents.cpu_ms + cell.store_used()?.cpu_ms)
}

/// Gives each later server a volume that is deleted with it.
async fn add_volume(client: &mut CycleClient<'_>) -> anyhow::Result<()> {
    client.admin.reconnect().await?;
    client.admin.lift_volume_quotas().await?;
    let mut body: Value = serde_json::from_slice(&client.body)?;
    body["server"]["block_device_mapping_v2"] = json!([{
        "source_type": "blank", "destination_type": "volume", "volume_size": 1, "delete_on_termination": true,
    }]);
    client.body = body.to_string().into();
    Ok(())
}

async fn measure_undo(settings: &Settings) -> anyhow::Result<Row> {
    let cell = Cell::settled(settings, Plan::fake(settings.nodes())).await?;
    let mut client = CycleClient::connect(&cell, settings).await?;
    add_volume(&mut client).await?;
    client.run_round(UNDONE_SERVERS).await?;
    let retained = count_retained(&cell, "volume").await?;
    ensure!(retained == UNDONE_SERVERS, "the recycle bin has only {retained} volumes");

    let begun = Instant::now();
    cell.run(&["undo", "--project", "admin", "--since", "1h", "--yes"]).await?;
    let seconds = begun.elapsed().as_secs_f64();
    client.admin.reconnect().await?;
    let active = client.admin.servers("ACTIVE").await?.len();
    let attached =
        client.admin.get("/volume/v3/volumes?status=in-use").await?["volumes"].as_array().map_or(0, Vec::len);
    ensure!([active, attached] == [UNDONE_SERVERS; 2], "{active} servers are active, with {attached} volumes");
    cell.end().await?;
    Ok(Row::new(format!("undo {UNDONE_SERVERS} servers with a volume each"), seconds, "s")
        .aim(Aim::AtMost(UNDO_SECONDS_MAX))
        .against("the whole command, until all are ACTIVE on fake nodes"))
}

async fn count_retained(cell: &Cell, kind: &str) -> anyhow::Result<usize> {
    let listed = cell.operator(&["bin", "list"]).await?;
    Ok(listed["entries"].as_array().into_iter().flatten().filter(|entry| entry["kind"] == kind).count())
}
