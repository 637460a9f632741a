//! Full backups of an attached volume, compared with reading its data into `zstd`, and incremental ones after scattered
//! writes to 1 % of it. A local volume is dropped from the page cache before each of them.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use harness::ceph::POOL;
use rustix::fs::{Advice, fadvise};
use serde_json::json;

use super::options::{Backend, size, volume_gib};
use super::requests::timed;
use super::testbed::{NODE, Testbed};
use super::writer::Writer;
use crate::peers::qemu::tool;
use crate::stats::{median, ratio};
use crate::table::{Aim, Row};
use crate::{Settings, probe};

pub(super) const JOB: &str = "if [ $number = 1 ]; then fill; else change; fi";
/// The interval at which the agent's tools are looked for.
const SAMPLES: Duration = Duration::from_millis(250);
pub(super) const MIB: f64 = 1_048_576.0;

/// The cost of one backup.
struct Cost {
    seconds: f64,
    stored_bytes: f64,
    /// The peak memory of the agent, and of its `qemu-nbd`.
    agent_bytes: u64,
    tool_bytes: u64,
}

pub(super) async fn measure(settings: &Settings, backend: Backend) -> anyhow::Result<Vec<Row>> {
    let data_mib = settings.volumes.backup_mib;
    let mut testbed = Testbed::start(settings, backend, data_mib).await?;
    let mut writer = Writer::start(&mut testbed, JOB, data_mib).await?;
    let volume = testbed.requests.create("volume", &json!({ "size": volume_gib(data_mib) })).await?;
    writer.attach(&volume).await?;
    writer.finish_job().await?;
    let (mut bare, mut full, mut incremental) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..settings.volumes.repeats.get() {
        bare.push(baseline(&testbed, &volume, data_mib)?);
        full.push(back_up(&mut testbed, &volume, false).await?);
        writer.release(&volume).await?;
        writer.attach(&volume).await?;
        writer.finish_job().await?;
        incremental.push(back_up(&mut testbed, &volume, true).await?);
    }
    let peer = if testbed.ceph.is_some() { "rbd export-diff into zstd -1 -T0" } else { "zstd -1 -T0 of its file" };
    testbed.end().await?;

    let all = |costs: &[Cost], which: fn(&Cost) -> f64| costs.iter().map(which).collect::<Vec<_>>();
    let (seconds, bytes) = (all(&full, |cost| cost.seconds), all(&full, |cost| cost.stored_bytes));
    let (later_seconds, later_bytes) =
        (all(&incremental, |cost| cost.seconds), all(&incremental, |cost| cost.stored_bytes));
    let rates: Vec<f64> = seconds.iter().map(|seconds| data_mib as f64 / seconds).collect();
    let peak = full.iter().max_by_key(|cost| cost.agent_bytes + cost.tool_bytes).context("there was no round")?;
    let (agent_mb, tool_mb) = (peak.agent_bytes as f64 / 1e6, peak.tool_bytes as f64 / 1e6);
    let (name, data) = (backend.name(), size(data_mib));
    Ok(vec![
        Row::new(format!("{name}: full backup of {data}"), median(&rates), "MiB/s")
            .aim(Aim::OfPeer(0.8))
            .peer(&rates, &bare)
            .against(peer),
        Row::new(format!("{name}: peak memory during it"), agent_mb + tool_mb, "MB")
            .aim(Aim::AtMost(200.0))
            .against(format!("resident: the agent {agent_mb:.0} MB, its qemu-nbd {tool_mb:.0} MB")),
        Row::new(format!("{name}: incremental after 1 % changed, time"), 100.0 * ratio(&later_seconds, &seconds), "%")
            .aim(Aim::AtMost(5.0))
            .against(format!("{:.2} s, and the full one {:.1} s", median(&later_seconds), median(&seconds))),
        Row::new(format!("{name}: the same, stored bytes"), 100.0 * ratio(&later_bytes, &bytes), "%")
            .aim(Aim::AtMost(5.0))
            .against(format!(
                "{:.1} MiB, and the full one {:.0} MiB",
                median(&later_bytes) / MIB,
                median(&bytes) / MIB
            )),
    ])
}

async fn back_up(testbed: &mut Testbed, volume: &str, is_incremental: bool) -> anyhow::Result<Cost> {
    let (agent, blobs) = (testbed.agent()?, testbed.cell.home().join("images/blobs"));
    uncached_files(testbed, volume);
    probe::reset_peak(agent)?;
    let (before, mut tool_bytes) = (probe::size(&blobs), 0);
    let sample = async {
        loop {
            let tools = probe::children(agent, "qemu-nbd").into_iter();
            tool_bytes = tool_bytes.max(tools.filter_map(|pid| probe::peak(pid).ok()).sum());
            tokio::time::sleep(SAMPLES).await;
        }
    };
    let (_, seconds) = tokio::select! {
        ended = timed(testbed.requests.back_up(volume, is_incremental)) => ended?,
        never = sample => never,
    };
    let stored_bytes = probe::size(&blobs).saturating_sub(before) as f64;
    Ok(Cost { seconds, stored_bytes, agent_bytes: probe::peak(agent)?, tool_bytes })
}

/// The MiB per second at which bare tools read and compress the volume's data, with all processors.
fn baseline(testbed: &Testbed, volume: &str, data_mib: u64) -> anyhow::Result<f64> {
    let mut zstd = Command::new("zstd");
    zstd.args(["-1", "-T0", "-q", "-c"]).stdout(Stdio::null());
    if testbed.ceph.is_none() {
        let largest = uncached_files(testbed, volume).into_iter().max_by_key(|file| probe::size(file));
        let file = File::open(largest.context("the volume has no file")?)?;
        let (mib, begun) = (file.metadata()?.len() as f64 / MIB, Instant::now());
        tool(zstd.stdin(file))?;
        return Ok(mib / begun.elapsed().as_secs_f64());
    }
    let mut export = testbed.rbd(&["export-diff", "--no-progress", &format!("{POOL}/volume-{volume}"), "-"])?;
    let begun = Instant::now();
    let mut export = export.stdout(Stdio::piped()).spawn()?;
    let compressed = tool(zstd.stdin(export.stdout.take().context("it has a pipe")?));
    // Closes the pipe, in case `zstd` has failed.
    drop(zstd);
    let exported = export.wait()?;
    compressed?;
    ensure!(exported.success(), "rbd export-diff exited with {exported}");
    Ok(data_mib as f64 / begun.elapsed().as_secs_f64())
}

/// Drops the files of a local volume from the page cache, and returns them.
fn uncached_files(testbed: &Testbed, volume: &str) -> Vec<PathBuf> {
    let dir = testbed.cell.home().join("agents").join(NODE).join("volumes").join(volume);
    let files = [files_in(&dir), files_in(&dir.join("layers"))].concat();
    drop_from_cache(&files);
    files
}

pub(super) fn drop_from_cache(files: &[PathBuf]) {
    rustix::fs::sync();
    // A merge may have removed a file.
    for file in files.iter().filter_map(|file| File::open(file).ok()) {
        let _only_advice = fadvise(&file, 0, None, Advice::DontNeed);
    }
}

fn files_in(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_file()).collect()
}
