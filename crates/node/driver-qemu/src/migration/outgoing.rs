//! The source side of a migration; the destination [receives](super::incoming) the guest.
//!
//! A stopped guest is copied by `qemu-img`. A running guest has its disks mirrored until they are in sync; then its
//! memory is sent while it runs, and the remainder while it is paused. The file `sent` records the placement epoch just
//! before the switchover: only with it does the status "completed" refer to this migration. An agent that finds a
//! half-finished migration aborts it, and the guest stays.
//!
//! Under TCG, QEMU before 9.0 misses pages that change while they are sent. There the guest is paused for the whole
//! memory transfer.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use driver::{DriverError, GuestId, GuestSpec, MigrationControl, OutgoingMigration, Power, Progress};
use node_storage::is_overlay;
use qemu::accel::Accel;
use qemu::commands::{
    BlockJobCancel, BlockdevAdd, BlockdevDel, BlockdevMirror, JobCancel, JobDismiss, JobInfo, Migrate, MigrateCancel,
    MigrateContinue, MigrationStats, QueryJobs, QueryMigrate, RunState, Stop, Yank,
};
use qemu::files::{remove_synced, write_atomic};
use qemu::{CommandError, Context, Drive, Result, Running, failed, path_not_utf8, qmp_error, refused, tls};
use serde_json::json;
use world::Mono;

use crate::guest::guests::Guests;
use crate::migration::incoming::{DISK, NVRAM};

const SENT: &str = "sent";
const CREDENTIALS: &str = "departure";
/// The name prefix of a mirror job and its target block node, followed by a number.
const MIRROR: &str = "departure-";
/// The first QEMU release that migrates all dirty pages under TCG.
const TCG_LIVE_MIGRATION_MIN: u64 = 9;
/// The downtime limit in milliseconds, unless completion is forced.
const DOWNTIME_LIMIT_MS: u64 = 300;
/// A migration is aborted after this long without progress; sooner while the guest is paused.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const STALL_TIMEOUT_PAUSED: Duration = Duration::from_secs(10);
/// It is also aborted after this many memory passes: the guest dirties memory faster than it is sent, despite
/// throttling.
const PASSES_MAX: u64 = 30;
/// The polling intervals while the guest runs, and while it is paused.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const POLL_INTERVAL_PAUSED: Duration = Duration::from_millis(1);
/// How long QEMU may take to finish a cancellation.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);

/// The migrations in progress, by guest: placement epoch, pending requests and progress.
#[derive(Default)]
pub(crate) struct OutgoingMigrations(parking_lot::Mutex<BTreeMap<GuestId, (u64, MigrationControl, Progress)>>);

impl OutgoingMigrations {
    pub(crate) fn control_migration(
        &self,
        guest: GuestId,
        placement_epoch: u64,
        control: MigrationControl,
    ) -> Progress {
        let mut all = self.0.lock();
        let Some((_, current, progress)) = all.get_mut(&guest).filter(|(own, ..)| *own == placement_epoch) else {
            return Progress::default();
        };
        *current = MigrationControl { abort: current.abort || control.abort, force: current.force || control.force };
        *progress
    }

    /// Updates the progress and returns the pending requests; fails if an abort was requested.
    fn update(&self, guest: GuestId, change: impl FnOnce(&mut Progress)) -> Result<MigrationControl> {
        let mut all = self.0.lock();
        let Some((_, control, progress)) = all.get_mut(&guest) else { return Ok(MigrationControl::default()) };
        change(progress);
        if control.abort { Err(refused!("the migration was aborted")) } else { Ok(*control) }
    }

    pub(crate) fn forget(&self, guest: GuestId) {
        self.0.lock().remove(&guest);
    }
}

/// Detects a lack of progress.
struct StallDetector {
    bytes: u64,
    since: Mono,
}

impl StallDetector {
    fn check(&mut self, bytes: u64, now: Mono, timeout: Duration) -> Result<()> {
        if bytes != self.bytes {
            *self = StallDetector { bytes, since: now };
        }
        match now.since(self.since) > timeout {
            true => Err(refused!("the destination has accepted no data for {} s", timeout.as_secs())),
            false => Ok(()),
        }
    }
}

/// Nothing is retried during a migration: on failure the guest stays.
fn cannot(error: CommandError) -> DriverError {
    refused!("cannot send the guest: {error}")
}

impl Guests {
    pub(crate) async fn send(self: &Arc<Self>, spec: &GuestSpec, to: &OutgoingMigration) -> Result<()> {
        self.outgoing.0.lock().insert(spec.id, (to.placement_epoch, MigrationControl::default(), Progress::default()));
        if to.power == Power::Off {
            return self.send_files(spec, to).await;
        }
        let running = self.find_running(spec.id).await?;
        let running = running.ok_or_else(|| refused!("the guest is no longer running"))?;
        let _lock = running.plugging.lock().await;
        let dir = self.layout.guest(spec.id);
        let status = running.execute(QueryMigrate).await.map_err(cannot)?;
        let is_this = std::fs::read_to_string(dir.join(SENT))
            .is_ok_and(|placement_epoch| placement_epoch == to.placement_epoch.to_string());
        if is_this && status.is_completed() {
            return Ok(());
        }
        if is_this || status.is_in_progress() || !mirrors(&running).await?.is_empty() {
            return Err(refused!("the agent of the source host was restarted during the migration"));
        }
        clean_up(&running).await;
        let user = self.user(&dir)?;
        running
            .add_key(CREDENTIALS, tls::End::Client, tls::write_key(dir.path(), &to.key, user)?)
            .await
            .map_err(cannot)?;
        self.mirror(&running, spec, to).await?;
        self.send_memory(&running, spec.id, to).await
    }

    /// Copies the disks of a stopped guest.
    async fn send_files(&self, spec: &GuestSpec, to: &OutgoingMigration) -> Result<()> {
        let dir = self.layout.guest(spec.id);
        tls::write_key(dir.path(), &to.key, None)?;
        let mut files: Vec<(String, PathBuf, &str)> = Vec::new();
        let disk =
            if to.sends_pre_resize_disk && dir.pre_resize_disk().exists() { dir.pre_resize_disk() } else { dir.disk() };
        files.extend(spec.has_disk().then(|| (DISK.to_owned(), disk, "qcow2")));
        files.extend(dir.nvram().exists().then(|| (NVRAM.to_owned(), dir.nvram(), "raw")));
        for volume in &to.volumes {
            let disk = self.storage.layout.volume_disk(*volume);
            self.storage.img.check_file(&disk, *volume).await?;
            files.push((volume.to_string(), disk, "qcow2"));
        }
        let size = |file: &Path| std::fs::metadata(file).map_or(0, |file| file.len());
        self.outgoing.update(spec.id, |progress| progress.disk_total = files.iter().map(|it| size(&it.1)).sum())?;
        let keys = tls::credentials_in(CREDENTIALS, dir.path().to_str().ok_or_else(path_not_utf8)?);
        for (name, file, format) in &files {
            let mut words = vec!["convert", "-q", "-n", "-t", "writeback", "-f", format];
            words.extend(["--object", &keys, "--target-image-opts"]);
            match name.as_str() {
                // Only the overlay: the destination has the base image too.
                DISK if !to.includes_base_image && is_overlay(spec) => words.extend(["-B", "image"]),
                NVRAM => {}
                _ => words.push("--target-is-zero"),
            }
            let (host, port) = (&to.host, to.ports.disks);
            let target = format!(
                "driver=nbd,server.type=inet,server.host={host},server.port={port},server.keep-alive=on,export={name},tls-creds={CREDENTIALS}"
            );
            let paths = [file.as_path(), Path::new(&target)];
            let mut copy = std::pin::pin!(self.storage.img.image_tool("cannot send the guest's disks", &words, &paths));
            loop {
                match self.world.timeout(POLL_INTERVAL, copy.as_mut()).await {
                    Ok(copied) => break copied.map(drop)?,
                    Err(_) => drop(self.outgoing.update(spec.id, |_| {})?),
                }
            }
            self.outgoing.update(spec.id, |progress| progress.disk_sent += size(file))?;
        }
        Ok(())
    }

    /// Mirrors the disks of a running guest until each is in sync with its copy and stays so.
    async fn mirror(&self, running: &Running, spec: &GuestSpec, to: &OutgoingMigration) -> Result<()> {
        let own = spec
            .has_disk()
            .then(|| (DISK.to_owned(), DISK.to_owned(), if to.includes_base_image { "full" } else { "top" }));
        let volumes = to.volumes.iter().map(|volume| (volume.to_string(), Drive(*volume).top(), "full"));
        for (number, (name, node, sync)) in own.into_iter().chain(volumes).enumerate() {
            let id = format!("{MIRROR}{number}");
            let server = json!({"type": "inet", "host": to.host, "port": to.ports.disks.to_string()});
            let target = json!({
                "driver": "nbd", "node-name": id, "server": server, "export": name, "tls-creds": CREDENTIALS, "discard": "unmap",
            });
            running.execute(BlockdevAdd(target)).await.map_err(cannot)?;
            // Guest writes wait for both disks, so a mirror converges however fast the guest writes.
            let (job_id, copy_mode) = (id.as_str(), "write-blocking");
            let job = BlockdevMirror { job_id, device: &node, target: job_id, sync, copy_mode, auto_dismiss: false };
            running.execute(job).await.map_err(cannot)?;
        }
        let mut detector = StallDetector { bytes: 0, since: self.world.now() };
        loop {
            let jobs = check_jobs(mirrors(running).await?)?;
            let sent = jobs.iter().map(|job| job.current_progress).sum();
            let total = jobs.iter().map(|job| job.total_progress).sum();
            self.outgoing.update(spec.id, |progress| (progress.disk_sent, progress.disk_total) = (sent, total))?;
            if jobs.iter().all(|job| job.status == "ready") {
                return Ok(());
            }
            detector.check(sent, self.world.now(), STALL_TIMEOUT)?;
            self.world.sleep(POLL_INTERVAL).await;
        }
    }

    async fn send_memory(&self, running: &Running, guest: GuestId, to: &OutgoingMigration) -> Result<()> {
        let on = ["return-path", "pause-before-switchover", "auto-converge"];
        running.set_for_migration(&on, CREDENTIALS, Some(DOWNTIME_LIMIT_MS)).await.map_err(cannot)?;
        let misses_pages = self.kvm.accel() == Accel::Tcg && self.version.lock().0 < TCG_LIVE_MIGRATION_MIN;
        let mut events = running.monitor.events();
        let mut paused_at = None;
        if misses_pages {
            running.execute(Stop).await.map_err(cannot)?;
            paused_at = Some(self.world.now());
        }
        let host = if to.host.contains(':') { format!("[{}]", to.host) } else { to.host.clone() };
        running.execute(Migrate { uri: format!("tcp:{host}:{}", to.ports.memory) }).await.map_err(cannot)?;
        let (mut detector, mut is_ending) = (StallDetector { bytes: 0, since: self.world.now() }, false);
        loop {
            let info = running.execute(QueryMigrate).await.map_err(cannot)?;
            let now = self.world.now();
            // QEMU reports no statistics during the setup.
            let ram =
                info.ram.unwrap_or(MigrationStats { total: 0, transferred: 0, remaining: 0, dirty_sync_count: 0 });
            let expected_ms = info.expected_downtime.and_then(|ms| u64::try_from(ms).ok()).unwrap_or(0);
            let paused_ms = paused_at.map(|since| u64::try_from(now.since(since).as_millis()).unwrap_or(u64::MAX));
            let control = self.outgoing.update(guest, |progress| {
                (progress.memory_total, progress.memory_sent) = (ram.total, ram.transferred);
                progress.memory_remaining = ram.remaining;
                progress.downtime_ms = paused_ms.unwrap_or(expected_ms);
            });
            match info.status.as_deref() {
                // With the return path, this means that the destination has confirmed receipt.
                Some("completed") => return Ok(()),
                Some("failed" | "cancelled") => {
                    let why = info.error_desc.as_deref().unwrap_or("the destination could not read its memory");
                    return Err(refused!("cannot send the guest: {why}"));
                }
                Some("pre-switchover") if !is_ending => {
                    control?;
                    (is_ending, paused_at) = (true, paused_at.or(Some(now)));
                    self.end_mirrors(running).await?;
                    let marked =
                        write_atomic(&self.layout.guest(guest).join(SENT), to.placement_epoch.to_string().as_bytes());
                    marked.context("cannot record that the guest is sent")?;
                    running.execute(MigrateContinue { state: "pre-switchover" }).await.map_err(cannot)?;
                }
                _ if is_ending => {}
                _ if control?.force && paused_at.is_none() => {
                    running.execute(Stop).await.map_err(cannot)?;
                    paused_at = Some(now);
                }
                _ if ram.dirty_sync_count > PASSES_MAX && ram.transferred > PASSES_MAX * ram.total => {
                    let text = "the guest dirties its memory faster than it is sent: force the migration to complete, \
                         or stop the guest";
                    return Err(DriverError::Refused(text.into()));
                }
                _ => {}
            }
            detector.check(
                ram.transferred,
                now,
                if paused_at.is_some() { STALL_TIMEOUT_PAUSED } else { STALL_TIMEOUT },
            )?;
            // QEMU emits an event when it pauses the guest.
            let _polled_anyway = self
                .world
                .timeout(if paused_at.is_some() { POLL_INTERVAL_PAUSED } else { POLL_INTERVAL }, events.recv())
                .await;
        }
    }

    /// Completes the mirrors of a paused guest, once the copies have its last write.
    async fn end_mirrors(&self, running: &Running) -> Result<()> {
        for job in check_jobs(mirrors(running).await?)? {
            running.execute(BlockJobCancel { device: &job.id, force: false }).await.map_err(cannot)?;
        }
        let mut detector = StallDetector { bytes: 0, since: self.world.now() };
        while check_jobs(mirrors(running).await?)?.iter().any(|job| job.status != "concluded") {
            detector.check(0, self.world.now(), STALL_TIMEOUT_PAUSED)?;
            self.world.sleep(POLL_INTERVAL_PAUSED).await;
        }
        Ok(())
    }

    pub(crate) async fn roll_back(self: &Arc<Self>, guest: GuestId, power: Power) -> Result<()> {
        self.outgoing.forget(guest);
        remove_synced(&self.layout.guest(guest).join(SENT))?;
        let Some(running) = self.find_running(guest).await? else { return Ok(()) };
        if power == Power::Off {
            return running.stop(None).await;
        }
        let cannot = |error| qmp_error("cannot cancel the migration", error);
        running.execute(MigrateCancel).await.map_err(cannot)?;
        let deadline = self.world.now() + CANCEL_TIMEOUT;
        loop {
            let mut open = mirrors(&running).await?;
            open.retain(|job| job.status != "concluded");
            for job in &open {
                // The destination may not answer any more.
                let _may_be_closed = running.execute(Yank::block_node(&job.id)).await;
                let _may_have_ended = running.execute(JobCancel { id: &job.id }).await;
            }
            let status = running.execute(QueryMigrate).await.map_err(cannot)?;
            if open.is_empty() && !status.is_in_progress() {
                break;
            }
            if self.world.now() > deadline {
                return Err(failed!("QEMU does not cancel the migration"));
            }
            self.world.sleep(POLL_INTERVAL).await;
        }
        clean_up(&running).await;
        let state = running.state().await.map_err(cannot)?;
        if state == RunState::Postmigrate || (state == RunState::Paused && power == Power::Running) {
            return running.restore_power(power).await.map_err(cannot);
        }
        // It runs, or is stopped for an unrelated reason.
        Ok(())
    }
}

/// The mirror jobs of a migration, as QEMU reports them.
async fn mirrors(running: &Running) -> Result<Vec<JobInfo>> {
    let mut jobs = running.execute(QueryJobs).await.map_err(cannot)?;
    jobs.retain(|job| job.id.starts_with(MIRROR));
    Ok(jobs)
}

/// Fails if any job has failed.
fn check_jobs(jobs: Vec<JobInfo>) -> Result<Vec<JobInfo>> {
    match jobs.iter().find_map(|job| job.error.as_ref()) {
        Some(error) => Err(refused!("cannot send the guest's disks: {error}")),
        None => Ok(jobs),
    }
}

/// Removes the leftovers of a finished migration from QEMU.
async fn clean_up(running: &Running) {
    for job in mirrors(running).await.unwrap_or_default() {
        let _has_ended = running.execute(JobDismiss { id: &job.id }).await;
    }
    let nodes = running.nodes().await.unwrap_or_default();
    for node in nodes.iter().filter(|node| node.starts_with(MIRROR)) {
        let _fails_the_next_migration = running.execute(BlockdevDel { node_name: node }).await;
    }
    running.drop_key(CREDENTIALS).await;
}
