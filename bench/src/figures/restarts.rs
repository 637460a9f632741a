//! Kills an agent with many real guests: how long it is down, and whether any guest is affected.
//!
//! Each guest prints a boot marker, and then its uptime every two seconds. A restarted guest prints the marker again,
//! and a paused one leaves a gap.

use std::time::{Duration, Instant};

use super::real_server::Server;
use crate::Settings;
use crate::api::{Admin, text};
use crate::cell::{Cell, Plan};
use crate::stats::median;
use crate::table::{Aim, Row};

const GUESTS: usize = 50;
const ROUNDS: usize = 3;
const BEAT: Duration = Duration::from_secs(2);
const READY: &str = "bench: ready.";
/// It sleeps with a shell builtin: fifty emulated guests that spawn `sleep` would saturate two CPUs.
const SCRIPT: &str = "#!/bin/sh\nmkfifo /tmp/never\n(echo bench: ready.; while :; do read -t 2 _ <> /tmp/never; \
                      read up _ < /proc/uptime; echo \"up $up\"; done) > /dev/ttyS0 2>&1 &\n";

async fn server_action(server: &mut Server, verb: &str) -> anyhow::Result<()> {
    let path = format!("/compute/v2.1/servers/{}/action", server.id);
    server.ask(http::Method::POST, &path, &serde_json::json!({ verb: null })).await.map(drop)
}

/// The uptimes that a guest has printed, in seconds; empty unless it booted exactly once.
async fn beats(server: &mut Server) -> anyhow::Result<Vec<f64>> {
    let output = server.console_log().await?;
    let lines = output.lines().filter(|_| output.matches(READY).count() == 1);
    Ok(lines.filter_map(|line| line.trim().strip_prefix("up ")?.parse().ok()).collect())
}

pub(super) async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let (mut cell, _) = Cell::new(settings, Plan::qemu(1)).await?;
    cell.nodes_up().await?;
    cell.operator(&["config", "set", "compute.vcpu_ratio", &GUESTS.to_string()]).await?;
    let (mut admin, host) = (Admin::of(&cell).await?, text(&cell.operator(&["node", "list"]).await?, "/0/name")?);
    admin.lift_quotas().await?;
    let flavor = serde_json::json!({ "flavor": { "name": "many", "vcpus": 1, "ram": 128, "disk": 0 } });
    admin
        .connect()
        .await?
        .ask(http::Method::POST, "/compute/v2.1/flavors", flavor.to_string().into())
        .await?
        .is(200)?;
    let empty = restarts(&mut cell).await?;
    let mut ids = Vec::new();
    while ids.len() < GUESTS {
        let mut pair = [
            Server::start(&mut admin, (&host, "many"), SCRIPT).await?,
            Server::start(&mut admin, (&host, "many"), SCRIPT).await?,
        ];
        for server in &mut pair {
            server.wait_for_output(READY).await?;
            // Pause it so that the others boot faster.
            server_action(server, "pause").await?;
            ids.push(server.id.clone());
        }
    }
    let (mut one, mut before) = (Server::connected(&mut admin).await?, Vec::new());
    tokio::time::sleep(BEAT).await;
    for id in &ids {
        one.id.clone_from(id);
        server_action(&mut one, "unpause").await?;
    }
    tokio::time::sleep(5 * BEAT).await;
    for id in &ids {
        one.id.clone_from(id);
        before.push(beats(&mut one).await?.len());
    }
    let full = restarts(&mut cell).await?;
    tokio::time::sleep(2 * BEAT).await;
    let mut disturbed = 0_u32;
    for (id, before) in ids.iter().zip(before) {
        one.id.clone_from(id);
        let all = beats(&mut one).await?;
        let since = all.get(before.saturating_sub(1)..).unwrap_or_default();
        let is_steady = since.len() > 1 && since.windows(2).all(|two| two[1] - two[0] < 2.0 * BEAT.as_secs_f64());
        disturbed += u32::from(!is_steady);
    }
    cell.end().await?;
    Ok(vec![
        Row::new(format!("an agent with {GUESTS} guests, from its kill until it is back"), full, "s")
            .against(format!("{empty:.2} s without guests")),
        Row::new("guests that were restarted, or missed a beat", f64::from(disturbed), "guests").aim(Aim::AtMost(0.0)),
    ])
}

/// The median, in seconds.
async fn restarts(cell: &mut Cell) -> anyhow::Result<f64> {
    let mut took = Vec::new();
    for _ in 0..ROUNDS {
        let begun = Instant::now();
        cell.restart_agents().await?;
        took.push(begun.elapsed().as_secs_f64());
        tokio::time::sleep(BEAT).await;
    }
    Ok(median(&took))
}
