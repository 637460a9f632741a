//! Volumes: how many are made in a second, and with a real guest what it writes to one, how soon it sees and loses one, and what copies
//! take. Beside it stands a guest of bare QEMU, with the same system and the same script, and the same kind of storage.
//!
//! Both guests measure by their own clocks what they write, and say on their consoles when a disk comes and goes. They take turns.

mod copies;
mod storage;

use std::time::{Duration, Instant};

use anyhow::bail;
use http::Method;
use serde_json::json;

use self::storage::Storage;
use super::real_server::{PAUSE, SAYS_WITHIN, Server};
use crate::Settings;
use crate::api::{Admin, text};
use crate::cell::{Cell, Plan};
use crate::load;
use crate::peers::qemu::Guest;
use crate::stats::median;
use crate::table::{Aim, Row};

/// How long volumes are made.
const CREATES: Duration = Duration::from_secs(10);
/// Times that a disk is plugged in and out, by turns with the other guest.
const ROUNDS: usize = 5;
/// Between two looks whether a guest still writes: looking takes processors from it.
const WRITES: Duration = Duration::from_secs(1);
/// What a guest writes in each round, in MiB: by 4 KiB, and as a stream.
const SMALL_MIB: f64 = 8.0;
const STREAM_MIB: f64 = 512.0;

/// Each time that a disk comes, it is written to, and the guest says how long that took. The sixth time, it is filled with data, and the
/// guest says when each further write has ended.
const SCRIPT: &str = r#"#!/bin/sh
(
say() { echo "bench: $*." > /dev/ttyS0; }
now() { cut -d ' ' -f 1 /proc/uptime; }
tr '\0' x < /dev/zero | dd of=/tmp/block bs=1M count=1 iflag=fullblock
say ready
number=0
while :; do
  number=$((number + 1))
  until [ -b /dev/vdc ]; do sleep 0.01; done
  say "came $number"
  if [ $number = 6 ]; then break; fi
  if [ $number = 1 ]; then dd if=/dev/zero of=/dev/vdc bs=1M count=512 oflag=direct; fi
  begun=$(now)
  dd if=/dev/zero of=/dev/vdc bs=4k count=2048 oflag=direct
  small=$(now)
  dd if=/dev/zero of=/dev/vdc bs=1M count=512 oflag=direct
  say "wrote $begun $small $(now)"
  while [ -b /dev/vdc ]; do sleep 0.01; done
  say "went $number"
done
for at in $(seq 0 1023); do cat /tmp/block; done | dd of=/dev/vdc bs=1M iflag=fullblock oflag=direct
say "filled"
at=0
while dd if=/tmp/block of=/dev/vdc bs=4k count=1 seek=$at oflag=direct; do
  read -r time rest < /proc/uptime
  say "at $time"
  at=$(((at + 4099) % 262144))
done
) > /dev/null 2>&1 &
"#;

pub async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let mut rows = vec![creates(settings).await?];
    let dir = tempfile::Builder::new().prefix("storage-").tempdir_in(&settings.dir)?;
    for start in [Storage::disk, Storage::lent, Storage::pool] {
        let storage = start(dir.path())?;
        let (mut cell, _) = Cell::with(settings, Plan { driver: "qemu", nodes: 2 }, storage.environment()).await?;
        cell.nodes_up().await?;
        rows.extend(with_a_guest(&mut cell, &storage).await?);
        cell.end().await?;
    }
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
    Ok(Row::new("volumes made", load.rate(), "/s").aim(Aim::AtLeast(500.0)).against(how))
}

async fn with_a_guest(cell: &mut Cell, storage: &Storage) -> anyhow::Result<Vec<Row>> {
    let mut admin = Admin::of(cell).await?;
    let nodes = cell.operator(&["node", "list"]).await?;
    let (host, other) = (text(&nodes, "/0/name")?, text(&nodes, "/1/name")?);
    let volume = storage.volume(cell, &mut admin, &other).await?;
    let mut server = Server::start(&mut admin, (&host, "m1.tiny"), SCRIPT).await?;
    let (system, config) = server.files(cell, &host)?;
    let dir = cell.home().with_file_name("bare");
    let mut bare = Guest::start(&dir, (&system, &config), &["-m", "128M"])?;
    server.says("bench: ready.").await?;
    says(&bare, "bench: ready.").await?;
    let data = storage.bare(&mut bare)?;
    let (mut came, mut went, mut bare_came, mut bare_went) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for number in 1..=ROUNDS {
        let (comes, goes) = (format!("bench: came {number}."), format!("bench: went {number}."));
        let begun = Instant::now();
        server.attach(&volume).await?;
        server.says(&comes).await?;
        came.push(begun.elapsed().as_secs_f64() * 1000.0);
        while server.said().await?.matches("bench: wrote").count() < number {
            tokio::time::sleep(WRITES).await;
        }
        // What one has left to the kernel to write must not be the other's burden, nor that of the cell's store.
        rustix::fs::sync();
        let begun = Instant::now();
        server.detach(&volume).await?;
        server.says(&goes).await?;
        went.push(begun.elapsed().as_secs_f64() * 1000.0);
        server.volume_is(&volume, "available").await?;

        let begun = Instant::now();
        bare.plug(&data)?;
        says(&bare, &comes).await?;
        bare_came.push(begun.elapsed().as_secs_f64() * 1000.0);
        while bare.said().matches("bench: wrote").count() < number {
            tokio::time::sleep(WRITES).await;
        }
        rustix::fs::sync();
        let begun = Instant::now();
        bare.unplug()?;
        says(&bare, &goes).await?;
        bare_went.push(begun.elapsed().as_secs_f64() * 1000.0);
    }
    let (ours, theirs) = (written(&server.said().await?)?, written(&bare.said())?);
    drop(bare);

    let rates = |rounds: &[(f64, f64)], which: fn(&(f64, f64)) -> f64| rounds.iter().map(which).collect::<Vec<_>>();
    let (small, bare_small) = (rates(&ours, |round| round.0), rates(&theirs, |round| round.0));
    let (stream, bare_stream) = (rates(&ours, |round| round.1), rates(&theirs, |round| round.1));
    let added = |ours: &[f64], bare: &[f64]| median(ours) - median(bare);
    let (name, peer) = storage.names();
    let mut rows = vec![
        Row::new(format!("{name}: writes of 4 KiB"), median(&small), "/s")
            .aim(Aim::OfPeer(0.9))
            .peer(&small, &bare_small)
            .against(peer),
        Row::new(format!("{name}: a stream"), median(&stream), "MiB/s")
            .aim(Aim::OfPeer(0.9))
            .peer(&stream, &bare_stream)
            .against("the same"),
        Row::new(format!("{name}: attach until the guest sees it, beyond bare QEMU"), added(&came, &bare_came), "ms")
            .aim(Aim::AtMost(300.0))
            .against(format!("which takes {:.0} ms", median(&bare_came))),
        Row::new(format!("{name}: detach until it has lost it, beyond bare QEMU"), added(&went, &bare_went), "ms")
            .aim(Aim::AtMost(300.0))
            .against(format!("which takes {:.0} ms", median(&bare_went))),
    ];
    if matches!(storage, Storage::Disk(_)) {
        let file = cell.home().join("agents").join(&host).join("volumes").join(&volume).join("disk.qcow2");
        rows.extend(copies::measure(&mut server, &volume, (&file, &dir)).await?);
    }
    std::fs::remove_dir_all(&dir)?;
    Ok(rows)
}

pub(super) async fn says(bare: &Guest, what: &str) -> anyhow::Result<String> {
    let begun = Instant::now();
    while begun.elapsed() < SAYS_WITHIN {
        let said = bare.said();
        if said.contains(what) {
            return Ok(said);
        }
        tokio::time::sleep(PAUSE).await;
    }
    bail!("the guest of bare QEMU did not say `{what}`: {}", bare.said())
}

/// Writes of 4 KiB a second and MiB a second of each round, as a guest has said.
fn written(said: &str) -> anyhow::Result<Vec<(f64, f64)>> {
    let round = |line: &str| -> anyhow::Result<(f64, f64)> {
        let times: Result<Vec<f64>, _> = line.trim().trim_end_matches('.').split(' ').map(str::parse).collect();
        let [begun, small, stream] = times?[..] else { bail!("`{line}` is no round") };
        Ok((SMALL_MIB * 256.0 / (small - begun), STREAM_MIB / (stream - small)))
    };
    said.lines().filter_map(|line| line.split_once("bench: wrote ")).map(|(_, times)| round(times)).collect()
}
