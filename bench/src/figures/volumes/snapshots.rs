//! Snapshots of a volume that a guest has filled and keeps writing to: their duration, and the longest pause of the writes.
//!
//! The baseline is a guest of bare QEMU with the same script and data. It runs first, so that only one needs space.

use std::time::{Duration, Instant};

use anyhow::Context;
use harness::ceph::POOL;
use serde_json::json;

use super::options::{Backend, size, volume_gib};
use super::testbed::{NODE, Testbed, time_qemu_img_create};
use super::wait_for_output;
use super::writer::Writer;
use crate::Settings;
use crate::figures::real_server::Server;
use crate::peers::qemu::Guest;
use crate::stats::median;
use crate::table::{Aim, Row};

/// How long a guest's writes are watched without a snapshot, and after one.
const WATCHED: Duration = Duration::from_secs(2);
/// The number of readings of a guest's clock, and the pause between them.
const READINGS: usize = 20;
const READING_PAUSE: Duration = Duration::from_millis(13);
pub(super) const WRITE: &str = "bench: at ";

/// A guest that writes to a disk.
pub(super) enum Subject<'a> {
    /// A whole server.
    Server(&'a mut Server),
    Cell(&'a mut Server, &'a str),
    Bare(&'a mut Guest),
}

/// The results of the rounds, in seconds.
#[derive(Default)]
pub(super) struct Rounds {
    pub(super) took: Vec<f64>,
    /// The longest pause of writes from the request until shortly after the snapshot.
    pub(super) pauses: Vec<f64>,
    /// The same without a snapshot.
    pub(super) usual: Vec<f64>,
}

pub(super) async fn measure(settings: &Settings, backend: Backend, data_mib: u64) -> anyhow::Result<Vec<Row>> {
    let (mut testbed, gib) = (Testbed::start(settings, backend, data_mib).await?, volume_gib(data_mib));
    let count = settings.volumes.repeats.get();
    let mut writer = Writer::start(&mut testbed, "fill && write_for_ever", data_mib).await?;
    let bare = baseline(&mut testbed, &writer.server, gib, count).await?;
    let volume = testbed.requests.create("volume", &json!({ "size": gib })).await?;
    writer.attach(&volume).await?;
    writer.server.wait_for_output(WRITE).await?;
    let ours = Subject::Cell(&mut writer.server, &volume).rounds(&mut testbed, count).await?;
    let peer = if testbed.ceph.is_some() { "rbd snap create" } else { "blockdev-snapshot-sync of bare QEMU" };
    testbed.end().await?;

    let name = format!("{}: snapshot of {} under load", backend.name(), size(data_mib));
    let (pause, bare_pause) = (largest(&ours.pauses) * 1000.0, largest(&bare.pauses) * 1000.0);
    Ok(vec![
        // Only the first one finds all data in the layer that it freezes.
        Row::new(format!("{name}, the first"), ours.took[0], "s")
            .aim(Aim::AtMost(0.5))
            .peer(&ours.took[..1], &bare.took[..1])
            .against(peer),
        Row::new(format!("{name}, median of {count}"), median(&ours.took), "s")
            .aim(Aim::AtMost(0.5))
            .peer(&ours.took, &bare.took)
            .against("the same"),
        Row::new(format!("{name}, longest pause of writes"), pause, "ms")
            .aim(Aim::AtMost(100.0))
            .peer(&[pause], &[bare_pause])
            .against(format!("the same; {:.0} ms without a snapshot", largest(&ours.usual) * 1000.0)),
    ])
}

async fn baseline(testbed: &mut Testbed, server: &Server, gib: u64, count: usize) -> anyhow::Result<Rounds> {
    let ((system, config), dir) = (server.files(&testbed.cell, NODE)?, testbed.scratch("bare"));
    let mut guest = Guest::start(&dir, (&system, &config), &["-m", "128M"])?;
    let (bytes, image) = (format!("{gib}G"), format!("{POOL}/bare"));
    let data = if let Some(ceph) = &testbed.ceph {
        testbed.time_rbd(&["create", "--size", &bytes, &image])?;
        json!({ "driver": "rbd", "pool": POOL, "image": "bare", "user": "mainstay", "conf": ceph.conf_anywhere() })
    } else {
        let file = dir.join("layer0");
        time_qemu_img_create(&file, &[&bytes])?;
        let file = json!({ "driver": "file", "filename": file });
        json!({ "driver": "qcow2", "node-name": "layer0", "cache": { "direct": true }, "file": file })
    };
    wait_for_output(&guest, "bench: ready.").await?;
    guest.plug(&data)?;
    wait_for_output(&guest, WRITE).await?;
    let rounds = Subject::Bare(&mut guest).rounds(testbed, count).await?;
    guest.quit()?;
    std::fs::remove_dir_all(dir)?;
    if testbed.ceph.is_some() {
        testbed.remove_from_pool(&image)?;
    }
    Ok(rounds)
}

impl Subject<'_> {
    pub(super) async fn rounds(&mut self, testbed: &mut Testbed, count: usize) -> anyhow::Result<Rounds> {
        let (mut rounds, epoch) = (Rounds::default(), Instant::now());
        for number in 0..count {
            rustix::fs::sync();
            let since = self.last_write().await?;
            tokio::time::sleep(WATCHED).await;
            rounds.usual.push(self.longest_pause(since).await?);
            let (lag, since) = (self.clock_lag(epoch).await?, self.last_write().await?);
            rounds.took.push(self.snapshot(testbed, number).await?);
            tokio::time::sleep(WATCHED).await;
            let pause = self.longest_pause(since).await?;
            // A guest's clock stands still while the guest is paused.
            rounds.pauses.push(pause + (self.clock_lag(epoch).await? - lag).max(0.0));
        }
        Ok(rounds)
    }

    /// Takes a snapshot, and returns its duration.
    async fn snapshot(&mut self, testbed: &mut Testbed, number: usize) -> anyhow::Result<f64> {
        let begun = Instant::now();
        match self {
            Subject::Server(server) => drop(super::servers::take_snapshot(server).await?),
            Subject::Cell(_, volume) => drop(testbed.requests.snapshot(volume).await?),
            Subject::Bare(_) if testbed.ceph.is_some() => {
                testbed.time_rbd(&["snap", "create", "--no-progress", &format!("{POOL}/bare@{number}")])?;
            }
            Subject::Bare(guest) => {
                let next = format!("layer{}", number + 1);
                let arguments = json!({
                    "node-name": format!("layer{number}"), "snapshot-node-name": next,
                    "snapshot-file": testbed.scratch("bare").join(&next), "format": "qcow2",
                });
                guest.execute("blockdev-snapshot-sync", &arguments)?;
            }
        }
        Ok(begun.elapsed().as_secs_f64())
    }

    /// The completion times of the writes, by the guest's clock.
    async fn writes(&mut self) -> anyhow::Result<Vec<f64>> {
        let output = match self {
            Subject::Server(server) | Subject::Cell(server, _) => server.console_log().await?,
            Subject::Bare(guest) => guest.console_output(),
        };
        anyhow::ensure!(!output.contains("bench: ended"), "a write of the guest has failed");
        // The last line may be incomplete.
        let lines = output.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        Ok(lines.filter_map(|line| line.split_once(WRITE)?.1.trim().strip_suffix('.')?.parse().ok()).collect())
    }

    async fn last_write(&mut self) -> anyhow::Result<f64> {
        self.writes().await?.pop().context("the guest does not write")
    }

    async fn longest_pause(&mut self, since: f64) -> anyhow::Result<f64> {
        let writes: Vec<f64> = self.writes().await?.into_iter().filter(|time| *time >= since).collect();
        Ok(writes.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max))
    }

    /// How far the last write's time is behind this machine's clock. It also grows during a pause that has not ended.
    async fn clock_lag(&mut self, epoch: Instant) -> anyhow::Result<f64> {
        let mut least = f64::INFINITY;
        for _ in 0..READINGS {
            let written = self.last_write().await?;
            least = least.min(epoch.elapsed().as_secs_f64() - written);
            tokio::time::sleep(READING_PAUSE).await;
        }
        Ok(least)
    }
}

pub(super) fn largest(values: &[f64]) -> f64 {
    values.iter().copied().fold(0.0, f64::max)
}
