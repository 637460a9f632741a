//! The recycle bin: its cost for a cycle of create and delete, and the time of an undo.
//!
//! Two cells run the same rounds in turn, one of them without a retention.

use std::time::Instant;

use anyhow::ensure;
use serde_json::{Value, json};

use super::cycles::{self, CycleClient, ROUND};
use crate::Settings;
use crate::api::Admin;
use crate::cell::{Cell, Plan};
use crate::stats::median;
use crate::table::{Aim, Row};

/// Their entries stay below a project's limit, beyond which deletions are not retained.
const ROUNDS: usize = 12;
const UNDONE_SERVERS: usize = 100;
const UNDO_SECONDS_MAX: f64 = 10.0;

pub(super) async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let undo = Box::pin(measure_undo(settings)).await?.printed();
    Ok([vec![undo], Box::pin(measure_cycles(settings)).await?].concat())
}

async fn measure_cycles(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let with_bin = Cell::settled(settings, Plan::fake(settings.nodes())).await?;
    let without_bin = Cell::settled(settings, Plan::fake(settings.nodes())).await?;
    without_bin.disable_bin().await?;
    let mut clients =
        [CycleClient::connect(&with_bin, settings).await?, CycleClient::connect(&without_bin, settings).await?];
    let mut rates = [Vec::new(), Vec::new()];
    for round in 0..ROUNDS {
        for side in [round % 2, 1 - round % 2] {
            rates[side].push(ROUND as f64 / clients[side].run_round(ROUND).await?.as_secs_f64());
        }
    }
    let [ours, peers] = rates;
    let retained = count_retained(&with_bin, "server").await?;
    ensure!(retained == ROUNDS * ROUND, "the recycle bin has only {retained} servers");
    let begun = Instant::now();
    with_bin.run(&["bin", "purge", "--all", "--yes"]).await?;
    cycles::empty(&with_bin, &mut Admin::of(&with_bin).await?).await?;
    let released = retained as f64 / begun.elapsed().as_secs_f64();
    with_bin.end().await?;
    without_bin.end().await?;
    Ok(vec![
        Row::new("creates and deletes with the recycle bin", median(&ours), "/s")
            .peer(&ours, &peers)
            .aim(Aim::OfPeer(0.9))
            .against(format!("the same without a retention; {ROUNDS} rounds of {ROUND} servers")),
        Row::new("later releases of those servers", released, "/s").against("a purge, until their disks are erased"),
    ])
}

async fn measure_undo(settings: &Settings) -> anyhow::Result<Row> {
    let cell = Cell::settled(settings, Plan::fake(settings.nodes())).await?;
    let mut client = CycleClient::connect(&cell, settings).await?;
    client.admin.lift_volume_quotas().await?;
    let mut body: Value = serde_json::from_slice(&client.body)?;
    body["server"]["block_device_mapping_v2"] = json!([{
        "source_type": "blank", "destination_type": "volume", "volume_size": 1, "delete_on_termination": true,
    }]);
    client.body = body.to_string().into();
    client.run_round(UNDONE_SERVERS).await?;
    let retained = count_retained(&cell, "volume").await?;
    ensure!(retained == UNDONE_SERVERS, "the recycle bin has only {retained} volumes");

    let begun = Instant::now();
    cell.run(&["undo", "--project", "admin", "--since", "1h", "--yes"]).await?;
    let seconds = begun.elapsed().as_secs_f64();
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
