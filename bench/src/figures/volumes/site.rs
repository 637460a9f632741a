//! The backup of a server to a directory outside the cell and its recovery, beside `zstd` and restic; and the plan for a large cell.
//!
//! The recovery is a rehearsal, so its time includes the start of a cell and the guest's boot. It needs root.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::json;

use super::backups::{JOB, MIB, drop_from_cache};
use super::options::{Backend, size, volume_gib};
use super::testbed::{NODE, Testbed};
use super::writer::Writer;
use crate::api::{Admin, text};
use crate::cell::{Cell, Plan};
use crate::figures::creates::fill;
use crate::table::{Aim, Row};
use crate::{Settings, probe};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
const CLIENTS: usize = 16;
/// In MiB per second, far above any disk.
const NO_RATE_LIMIT: &str = "100000";

struct Cost {
    seconds: f64,
    peak_mb: f64,
}

/// Runs a command after dropping `input` from the page cache. Its time includes the sync of its output.
fn measure_command(command: &mut Command, input: &Path) -> anyhow::Result<Cost> {
    drop_from_cache(&list_files(input));
    let begun = Instant::now();
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn()?;
    let mut peak_bytes = 0;
    let status = loop {
        peak_bytes = probe::peak(child.id()).unwrap_or_default().max(peak_bytes);
        if let Some(status) = child.try_wait()? {
            break status;
        }
        std::thread::sleep(SAMPLE_INTERVAL);
    };
    ensure!(status.success(), "{command:?} exited with {status}");
    rustix::fs::sync();
    Ok(Cost { seconds: begun.elapsed().as_secs_f64(), peak_mb: peak_bytes as f64 / 1e6 })
}

fn list_files(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| list_files(&entry.path())).collect(),
        Err(_) => path.is_file().then(|| path.to_owned()).into_iter().collect(),
    }
}

/// The destination of a cell's backups.
struct Destination {
    binary: PathBuf,
    dir: PathBuf,
    key: PathBuf,
}

impl Destination {
    /// Sets backups up, and copies the cell's images, but no server yet.
    async fn set_up(settings: &Settings, cell: &Cell) -> anyhow::Result<Destination> {
        let dir = cell.home().with_file_name("destination");
        let key = dir.with_extension("key");
        let set_up = ["backup", "setup", &dir.to_string_lossy(), "--policy", "off", "--rate", NO_RATE_LIMIT];
        std::fs::write(&key, text(&cell.operator(&set_up).await?, "/recovery_key")?)?;
        cell.run(&["backup", "now"]).await?;
        Ok(Destination { binary: settings.binary.clone(), dir, key })
    }

    /// Backs up all servers, and waits until the destination has them.
    async fn back_up(&self, cell: &Cell) -> anyhow::Result<Cost> {
        cell.run(&["backup", "setup", &self.dir.to_string_lossy(), "--policy", "daily, keep 7"]).await?;
        measure_command(Command::new(&self.binary).args(["backup", "now", "--home"]).arg(cell.home()), cell.home())
    }

    fn recover(&self, mode: &str) -> anyhow::Result<Cost> {
        let mut command = Command::new(&self.binary);
        command.args(["recover", mode]).arg(&self.dir).arg("--recovery-key").arg(&self.key);
        measure_command(command.stderr(File::create(self.dir.with_extension("log"))?), &self.dir)
    }
}

/// The seconds that another tool takes to store a file in a directory, and to return it.
struct Baseline {
    backup: Cost,
    recovery: Cost,
}

fn measure_zstd(disk: &Path, scratch: &Path) -> anyhow::Result<Baseline> {
    let compressed = scratch.with_extension("zst");
    let backup =
        measure_command(Command::new("zstd").args(["-q", "-1", "-T0"]).arg(disk).arg("-o").arg(&compressed), disk)?;
    let recovery =
        measure_command(Command::new("zstd").args(["-q", "-d"]).arg(&compressed).arg("-o").arg(scratch), &compressed)?;
    std::fs::remove_file(compressed)?;
    std::fs::remove_file(scratch)?;
    Ok(Baseline { backup, recovery })
}

fn measure_restic(disk: &Path, scratch: &Path) -> anyhow::Result<Baseline> {
    let repository = scratch.with_extension("restic");
    let restic = |action: &str| {
        let mut command = Command::new("restic");
        command.args([action, "--quiet", "--no-cache", "--repo"]).arg(&repository).env("RESTIC_PASSWORD", "benchmark");
        command
    };
    measure_command(&mut restic("init"), &repository)?;
    let backup = measure_command(restic("backup").arg(disk), disk)?;
    let recovery = measure_command(restic("restore").args(["latest", "--target"]).arg(scratch), &repository)?;
    std::fs::remove_dir_all(repository)?;
    std::fs::remove_dir_all(scratch)?;
    Ok(Baseline { backup, recovery })
}

pub(super) async fn measure(settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let data_mib = settings.volumes.backup_mib;
    let mut testbed = Testbed::start(settings, Backend::Local, data_mib).await?;
    let mut writer = Writer::on_root_disk(&mut testbed, JOB, data_mib, volume_gib(data_mib) + 1).await?;
    let trigger = testbed.requests.create("volume", &json!({ "size": 1 })).await?;
    writer.attach(&trigger).await?;
    writer.release(&trigger).await?;
    testbed.requests.delete("volume", &trigger).await?;

    let files = list_files(&testbed.cell.home().join("agents").join(NODE));
    let disk = files.into_iter().max_by_key(|file| probe::size(file)).context("the server has no disk")?;
    let zstd = measure_zstd(&disk, &testbed.scratch("disk"))?;
    let restic = measure_restic(&disk, &testbed.scratch("disk"))?;
    let destination = Destination::set_up(settings, &testbed.cell).await?;
    let backup = destination.back_up(&testbed.cell).await?;
    let full_bytes = probe::size(&destination.dir);
    destination.back_up(&testbed.cell).await?;
    let unchanged_bytes = probe::size(&destination.dir) - full_bytes;
    let recovery = destination.recover("--rehearse")?;
    testbed.end().await?;

    let rate = |cost: &Cost| data_mib as f64 / cost.seconds;
    let compare = |name: &str, ours: &Cost, zstd: &Cost, restic: &Cost| {
        Row::new(format!("outside the site: {name} of a server with {}", size(data_mib)), rate(ours), "MiB/s")
            .aim(Aim::OfPeer(0.8))
            .peer(&[rate(ours)], &[rate(zstd)])
            .against(format!("zstd between files; restic: {:.0} MiB/s, in {:.0} MB", rate(restic), restic.peak_mb))
    };
    Ok(vec![
        compare("full backup", &backup, &zstd.backup, &restic.backup),
        compare("recovery and boot", &recovery, &zstd.recovery, &restic.recovery),
        Row::new("outside the site: peak memory of the upload", backup.peak_mb, "MB").aim(Aim::AtMost(200.0)),
        Row::new("outside the site: peak memory of the download", recovery.peak_mb, "MB").aim(Aim::AtMost(200.0)),
        Row::new("outside the site: another backup of the unchanged server", unchanged_bytes as f64 / MIB, "MiB")
            .aim(Aim::AtMost(1.0))
            .against("with the records and keys of its snapshot"),
    ])
}

pub(super) async fn measure_plan(settings: &Settings) -> anyhow::Result<Row> {
    let cell = Cell::settled(settings, Plan::fake(settings.nodes())).await?;
    let mut admin = Admin::of(&cell).await?;
    admin.lift_quotas().await?;
    let network = admin.large_network().await?;
    let body = admin.server(&network);
    fill(&mut admin, CLIENTS, &body, settings.servers).await?;
    let destination = Destination::set_up(settings, &cell).await?;
    let backup = destination.back_up(&cell).await?;
    let plan = destination.recover("--plan")?;
    cell.end().await?;
    Ok(Row::new(format!("outside the site: plan for {} servers", settings.servers), plan.seconds, "s")
        .aim(Aim::AtMost(10.0))
        .against(format!("in {:.0} MB; their backups on fake nodes took {:.0} s", plan.peak_mb, backup.seconds)))
}
