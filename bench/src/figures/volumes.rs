//! Volumes, through the API of real cells, beside the bare tools. Each part in [`Options`] starts its own cells.
//!
//! This file has the creation rate, and write throughput and attach and detach latency with a real guest. The baseline is a
//! guest of bare QEMU with the same image, script and kind of storage. Both guests time their writes with their own clocks,
//! and report on their consoles when a disk appears and disappears. They run alternately.

mod backups;
mod images;
mod options;
mod requests;
mod root_backups;
mod servers;
mod site;
mod snapshots;
mod sparse;
mod storage;
mod testbed;
mod writer;

use std::time::{Duration, Instant};

use anyhow::bail;
use http::Method;
use serde_json::json;

pub use self::options::Options;
use self::options::{Backend, Part};
use self::storage::Storage;
use super::real_server::{OUTPUT_WITHIN, PAUSE, Server};
use crate::Settings;
use crate::api::{Admin, text};
use crate::cell::{Cell, Plan};
use crate::load;
use crate::peers::qemu::Guest;
use crate::stats::median;
use crate::table::{Aim, Row};

/// Duration of the volume creation test.
const CREATES: Duration = Duration::from_secs(10);
/// Number of attach and detach cycles, alternating with the other guest.
const ROUNDS: usize = 5;
/// Polling interval while a guest writes: polling takes CPU time from it.
const WRITES: Duration = Duration::from_secs(1);
/// MiB that a guest writes in each round: in 4 KiB blocks, and as a stream.
const SMALL_MIB: f64 = 8.0;
const STREAM_MIB: f64 = 512.0;

/// Each time a disk appears, the guest writes to it and reports the duration.
const SCRIPT: &str = r#"#!/bin/sh
(
say() { echo "bench: $*." > /dev/ttyS0; }
now() { cut -d ' ' -f 1 /proc/uptime; }
say ready
number=0
while :; do
  number=$((number + 1))
  until [ -b /dev/vdc ]; do sleep 0.01; done
  say "came $number"
  if [ $number = 1 ]; then dd if=/dev/zero of=/dev/vdc bs=1M count=512 oflag=direct; fi
  begun=$(now)
  dd if=/dev/zero of=/dev/vdc bs=4k count=2048 oflag=direct
  small=$(now)
  dd if=/dev/zero of=/dev/vdc bs=1M count=512 oflag=direct
  say "wrote $begun $small $(now)"
  while [ -b /dev/vdc ]; do sleep 0.01; done
  say "went $number"
done
) > /dev/null 2>&1 &
"#;

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let (selected, mut rows) = (settings.volumes.selected(), Vec::new());
    anyhow::ensure!(!selected.is_empty(), "none of these parts is measured on that storage");
    let mut add = |measured: Vec<Row>| rows.extend(measured.into_iter().map(Row::printed));
    for (part, backend) in selected {
        match part {
            Part::Creates => add(vec![creates(settings).await?]),
            Part::Attach => add(attachments(settings, backend).await?),
            Part::Snapshots => {
                for data_mib in &settings.volumes.data_mib {
                    add(snapshots::measure(settings, backend, *data_mib).await?);
                }
            }
            Part::Servers => {
                for data_mib in &settings.volumes.data_mib {
                    add(servers::measure(settings, *data_mib).await?);
                }
            }
            Part::Images => {
                for data_mib in &settings.volumes.data_mib {
                    add(images::measure(settings, backend, *data_mib).await?);
                }
            }
            Part::Backups => add(backups::measure(settings, backend).await?),
            Part::RootBackups => add(root_backups::measure(settings).await?),
            Part::Site => add(site::measure(settings).await?),
            Part::SitePlan => add(vec![site::measure_plan(settings).await?]),
            Part::Sparse => add(sparse::measure(settings, backend).await?),
        }
    }
    Ok(rows)
}

async fn attachments(settings: &Settings, backend: Backend) -> anyhow::Result<Vec<Row>> {
    let dir = tempfile::Builder::new().prefix("storage-").tempdir_in(&settings.dir)?;
    let storage = match backend {
        Backend::Local => Storage::disk(dir.path())?,
        Backend::Exported => Storage::exported(dir.path())?,
        Backend::Ceph => Storage::pool(dir.path())?,
    };
    let (mut cell, _) = Cell::with(settings, Plan::qemu(2), storage.environment()).await?;
    cell.nodes_up().await?;
    let rows = with_a_guest(&mut cell, &storage, backend).await?;
    cell.end().await?;
    Ok(rows)
}

async fn creates(settings: &Settings) -> anyhow::Result<Row> {
    let cell = Cell::settled(settings, Plan::fake(1)).await?;
    let mut admin = Admin::of(&cell).await?;
    admin.lift_volume_quotas().await?;
    let mut connections = load::connect(&admin.endpoint, Some(&admin.token), settings.clients).await?;
    let body = json!({ "volume": { "size": 1 } }).to_string().into();
    let request = (Method::POST, "/volume/v3/volumes", &body);
    let load = load::run(&mut connections, CREATES, request, |answer| answer.is(202).map(drop)).await?;
    cell.end().await?;
    let how = format!("{} clients, {} s", settings.clients, CREATES.as_secs());
    Ok(Row::new("volumes created", load.rate(), "/s").aim(Aim::AtLeast(500.0)).against(how))
}

async fn with_a_guest(cell: &mut Cell, storage: &Storage, backend: Backend) -> anyhow::Result<Vec<Row>> {
    let mut admin = Admin::of(cell).await?;
    let nodes = cell.operator(&["node", "list"]).await?;
    let (host, other) = (text(&nodes, "/0/name")?, text(&nodes, "/1/name")?);
    let volume = storage.volume(cell, &mut admin, &other).await?;
    let mut server = Server::start(&mut admin, (&host, "m1.tiny"), SCRIPT).await?;
    let (system, config) = server.files(cell, &host)?;
    let dir = cell.home().with_file_name("bare");
    let mut bare = Guest::start(&dir, (&system, &config), &["-m", "128M"])?;
    server.wait_for_output("bench: ready.").await?;
    wait_for_output(&bare, "bench: ready.").await?;
    let data = storage.bare(&mut bare)?;
    let (mut attach_ms, mut detach_ms, mut bare_attach_ms, mut bare_detach_ms) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for number in 1..=ROUNDS {
        let (attached_marker, detached_marker) = (format!("bench: came {number}."), format!("bench: went {number}."));
        let begun = Instant::now();
        server.attach(&volume).await?;
        server.wait_for_output(&attached_marker).await?;
        attach_ms.push(begun.elapsed().as_secs_f64() * 1000.0);
        while server.console_log().await?.matches("bench: wrote").count() < number {
            tokio::time::sleep(WRITES).await;
        }
        // One guest's writeback must not burden the other guest or the cell's store.
        rustix::fs::sync();
        let begun = Instant::now();
        server.detach(&volume).await?;
        server.wait_for_output(&detached_marker).await?;
        detach_ms.push(begun.elapsed().as_secs_f64() * 1000.0);
        server.volume_is(&volume, "available").await?;

        let begun = Instant::now();
        bare.plug(&data)?;
        wait_for_output(&bare, &attached_marker).await?;
        bare_attach_ms.push(begun.elapsed().as_secs_f64() * 1000.0);
        while bare.console_output().matches("bench: wrote").count() < number {
            tokio::time::sleep(WRITES).await;
        }
        rustix::fs::sync();
        let begun = Instant::now();
        bare.unplug()?;
        wait_for_output(&bare, &detached_marker).await?;
        bare_detach_ms.push(begun.elapsed().as_secs_f64() * 1000.0);
    }
    let (ours, theirs) = (written(&server.console_log().await?)?, written(&bare.console_output())?);
    drop(bare);

    let rates = |rounds: &[(f64, f64)], which: fn(&(f64, f64)) -> f64| rounds.iter().map(which).collect::<Vec<_>>();
    let (small, bare_small) = (rates(&ours, |round| round.0), rates(&theirs, |round| round.0));
    let (stream, bare_stream) = (rates(&ours, |round| round.1), rates(&theirs, |round| round.1));
    let added = |ours: &[f64], bare: &[f64]| median(ours) - median(bare);
    let (name, peer) = (backend.name(), storage.baseline());
    let mut rows = vec![
        Row::new(format!("{name}: writes of 4 KiB"), median(&small), "/s")
            .aim(Aim::OfPeer(0.9))
            .peer(&small, &bare_small)
            .against(peer),
        Row::new(format!("{name}: a stream"), median(&stream), "MiB/s")
            .aim(Aim::OfPeer(0.9))
            .peer(&stream, &bare_stream)
            .against("the same"),
        Row::new(
            format!("{name}: attach until the guest sees it, on top of bare QEMU"),
            added(&attach_ms, &bare_attach_ms),
            "ms",
        )
        .aim(Aim::AtMost(300.0))
        .against(format!("which takes {:.0} ms", median(&bare_attach_ms))),
        Row::new(
            format!("{name}: detach until it has lost it, on top of bare QEMU"),
            added(&detach_ms, &bare_detach_ms),
            "ms",
        )
        .aim(Aim::AtMost(300.0))
        .against(format!("which takes {:.0} ms", median(&bare_detach_ms))),
    ];
    if backend == Backend::Ceph {
        let row = Row::new(format!("{name}: attach until the guest sees it"), median(&attach_ms), "ms");
        rows.push(row.aim(Aim::AtMost(400.0)).peer(&attach_ms, &bare_attach_ms).against(peer));
    }
    std::fs::remove_dir_all(&dir)?;
    Ok(rows)
}

pub(super) async fn wait_for_output(bare: &Guest, expected: &str) -> anyhow::Result<String> {
    let begun = Instant::now();
    while begun.elapsed() < OUTPUT_WITHIN {
        let output = bare.console_output();
        if output.contains(expected) {
            return Ok(output);
        }
        tokio::time::sleep(PAUSE).await;
    }
    bail!("the guest of bare QEMU did not print `{expected}`: {}", bare.console_output())
}

/// 4 KiB writes per second and MiB per second of each round, parsed from a guest's console.
fn written(output: &str) -> anyhow::Result<Vec<(f64, f64)>> {
    let round = |line: &str| -> anyhow::Result<(f64, f64)> {
        let times: Result<Vec<f64>, _> = line.trim().trim_end_matches('.').split(' ').map(str::parse).collect();
        let [begun, small, stream] = times?[..] else { bail!("`{line}` is not a round") };
        Ok((SMALL_MIB * 256.0 / (small - begun), STREAM_MIB / (stream - small)))
    };
    output.lines().filter_map(|line| line.split_once("bench: wrote ")).map(|(_, times)| round(times)).collect()
}
