//! Server migration: live migration of one real guest, alternating with a manual one under plain QEMU, and the drain of
//! a fake node.
//!
//! Both guests print ticks on their consoles. Downtime is the time from the last tick at the source to the first at the
//! destination, as seen by the host.

use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use http::Method;
use serde_json::{Value, json};

use super::real_server::{OUTPUT_WITHIN, PAUSE, Server};
use crate::Settings;
use crate::api::{Admin, text};
use crate::cell::{Cell, Plan};
use crate::peers::qemu::Guest;
use crate::stats::{median, quantile};
use crate::table::{Aim, Row};

const ROUNDS: usize = 5;
const MEMORY_MIB: u32 = 256;
/// Number of servers on the drained node, and of timed migrations of a fake server.
const DRAINED: usize = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const SCRIPT: &str = "#!/bin/sh\n(echo bench: ready.; while usleep 20000; do echo .; done) > /dev/ttyS0 2>&1 &\n";

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let mut rows = fake(settings).await?;
    rows.extend(real(settings).await?);
    Ok(rows)
}

async fn hosts(cell: &Cell) -> anyhow::Result<[String; 2]> {
    let nodes = cell.operator(&["node", "list"]).await?;
    Ok([text(&nodes, "/0/name")?, text(&nodes, "/1/name")?])
}

/// Live-migrates a server, and returns the milliseconds from the request until it is on `host`.
async fn live_migrate(server: &mut Server, host: &str) -> anyhow::Result<f64> {
    let path = format!("/compute/v2.1/servers/{}", server.id);
    let begun = Instant::now();
    let action = json!({ "os-migrateLive": { "host": host, "block_migration": "auto" } });
    server.ask(Method::POST, &format!("{path}/action"), &action).await?;
    while server.ask(Method::GET, &path, &Value::Null).await?["server"]["OS-EXT-SRV-ATTR:host"] != host {
        if begun.elapsed() > OUTPUT_WITHIN {
            bail!("the server did not migrate to {host}");
        }
        // Console output only reaches its file promptly while a client reads it. A paused guest may have no console to
        // read.
        let _ticks = server.console_log().await;
        tokio::time::sleep(PAUSE).await;
    }
    let took = begun.elapsed().as_secs_f64() * 1000.0;
    server.becomes(&path, "/server/status", "ACTIVE").await?;
    Ok(took)
}

/// Waits until the cleanup after a migration has finished.
async fn cleared(cell: &Cell) -> anyhow::Result<()> {
    while cell.operator(&["work", "list"]).await?.as_array().is_some_and(|operations| !operations.is_empty()) {
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

async fn fake(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let cell = Cell::settled(settings, Plan::fake(2)).await?;
    let (mut admin, hosts) = (Admin::of(&cell).await?, hosts(&cell).await?);
    admin.lift_quotas().await?;
    let mut server = Server::start(&mut admin, (&hosts[0], "m1.tiny"), "").await?;
    let mut took = Vec::new();
    for round in 1..=DRAINED {
        took.push(live_migrate(&mut server, &hosts[round % 2]).await?);
        cleared(&cell).await?;
    }
    let network = admin.large_network().await?;
    let mut body: Value = serde_json::from_slice(&admin.server(&network))?;
    body["server"]["availability_zone"] = json!(format!("nova:{}", hosts[0]));
    for _ in 1..DRAINED {
        server.ask(Method::POST, "/compute/v2.1/servers", &body).await?;
    }
    cleared(&cell).await?;
    if admin.servers("ACTIVE").await?.len() != DRAINED {
        bail!("the node does not have {DRAINED} servers: {}", admin.fault().await?);
    }
    let begun = Instant::now();
    cell.operator(&["node", "drain", &hosts[0], "--at-once", "8"]).await?;
    let drain = begun.elapsed().as_secs_f64();
    cell.end().await?;
    let middle = format!("median {:.0} ms of {DRAINED} migrations of a fake server", median(&took));
    Ok(vec![
        Row::new("workflow overhead of a live migration, p99", quantile(&mut took, 0.99), "ms").against(middle),
        Row::new(format!("drain of a fake node with {DRAINED} servers"), drain, "s").against("eight at a time"),
    ])
}

/// Watches two consoles, and returns the milliseconds in which neither had a tick.
fn watch_downtime(from: PathBuf, to: PathBuf) -> JoinHandle<anyhow::Result<f64>> {
    let size = |path: &Path| std::fs::metadata(path).map_or(0, |it| it.len());
    std::thread::spawn(move || {
        let (begun, mut last, mut ticks) = (Instant::now(), Instant::now(), size(&from));
        while size(&to) == 0 {
            if size(&from) > ticks {
                (last, ticks) = (Instant::now(), size(&from));
            }
            if begun.elapsed() > OUTPUT_WITHIN {
                bail!("the guest does not tick on the destination");
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(last.elapsed().as_secs_f64() * 1000.0)
    })
}

async fn real(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let (mut cell, _) = Cell::new(settings, Plan::qemu(2)).await?;
    cell.nodes_up().await?;
    let (mut admin, hosts) = (Admin::of(&cell).await?, hosts(&cell).await?);
    let flavor = json!({ "flavor": { "name": "moved", "vcpus": 1, "ram": MEMORY_MIB, "disk": 1 } });
    admin.connect().await?.ask(Method::POST, "/compute/v2.1/flavors", flavor.to_string().into()).await?.is(200)?;
    let mut server = Server::start(&mut admin, (&hosts[0], "moved"), SCRIPT).await?;
    let (dir, (system, own)) = (cell.home().with_file_name("bare"), server.files(&cell, &hosts[0])?);
    let (config, memory) = (dir.join("config.iso"), format!("{MEMORY_MIB}M"));
    std::fs::create_dir_all(&dir)?;
    std::fs::copy(own, &config)?;
    let mut bare = Guest::start(&dir.join("0"), (&system, &config), &["-m", &memory])?;
    server.wait_for_output("bench: ready.").await?;
    super::volumes::wait_for_output(&bare, "bench: ready.").await?;
    let id = server.id.clone();
    let console = |host: &str| cell.home().join("agents").join(host).join("guests").join(&id).join("console.log");
    let ended = |watch: JoinHandle<anyhow::Result<f64>>| {
        watch.join().map_err(|_| anyhow!("the watcher thread has panicked"))?
    };
    let (mut total, mut downtime, mut bare_total, mut bare_downtime) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for round in 1..=ROUNDS {
        let watch = watch_downtime(console(&hosts[(round - 1) % 2]), console(&hosts[round % 2]));
        total.push(live_migrate(&mut server, &hosts[round % 2]).await?);
        while !watch.is_finished() {
            server.console_log().await?;
        }
        downtime.push(ended(watch)?);
        cleared(&cell).await?;

        let begun = Instant::now();
        let mut next = Guest::start(
            &dir.join(round.to_string()),
            (&system, &config),
            &["-m", &memory, "-S", "-incoming", "defer"],
        )?;
        let watch = watch_downtime(bare.console(), next.console());
        bare.migrate_to(&mut next)?;
        bare_total.push(begun.elapsed().as_secs_f64() * 1000.0);
        bare_downtime.push(ended(watch)?);
        bare = next;
    }
    drop(bare);
    std::fs::remove_dir_all(&dir)?;
    cell.end().await?;
    let times = |ours: &[f64], bare: &[f64], label: &str, aim| {
        let against = format!("{:.0} ms, and {:.0} ms with plain QEMU", median(ours), median(bare));
        Row::new(format!("live migration of {MEMORY_MIB} MiB: {label}"), median(ours) / median(bare), "x")
            .aim(Aim::AtMost(aim))
            .against(against)
    };
    Ok(vec![times(&total, &bare_total, "in all", 1.15), times(&downtime, &bare_downtime, "held", 1.3)])
}
