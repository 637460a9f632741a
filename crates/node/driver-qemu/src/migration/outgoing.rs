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
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use driver::Volume;
use driver::hardware::devices::WATCHDOG_ACTION;
use driver::known_bugs::TCG_MISSES_PAGES;
use driver::{DriverError, FailureCode, GuestId, GuestSpec, MigrationControl, OutgoingMigration, Power, Progress};
use qemu::accel::Accel;
use qemu::commands::{
    BlockdevDel, JobDismiss, Migrate, MigrateContinue, MigrationStats, QueryMigrate, QueryStatus, RunState, Stop,
};
use qemu::files::{remove_synced, write_atomic};
use qemu::{CommandError, Context, Result, Running, failed, qmp_error, refused, tls};

use crate::guest::guests::Guests;
use crate::migration::connection::{CREDENTIALS, POLL_INTERVAL, STALL_TIMEOUT, STALL_TIMEOUT_PAUSED, StallDetector};
use crate::migration::mirror::{self, MIRROR};
use crate::migration::policy::{MigrationSettings, Transfer, Verdict};
use crate::migration::{address, cancel, ciphertext, files};

const SENT: &str = "sent";
pub(super) const POLL_INTERVAL_PAUSED: Duration = Duration::from_millis(1);
/// How long QEMU may take to finish a cancellation.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);

/// The migrations that this node sends.
#[derive(Default)]
pub(crate) struct OutgoingMigrations {
    /// By guest: placement epoch, pending requests and progress.
    all: parking_lot::Mutex<BTreeMap<GuestId, (u64, MigrationControl, Progress)>>,
    settings: OnceLock<Box<dyn Fn() -> MigrationSettings + Send + Sync>>,
}

impl OutgoingMigrations {
    pub(crate) fn follow(&self, settings: impl Fn() -> MigrationSettings + Send + Sync + 'static) {
        let _first_wins = self.settings.set(Box::new(settings));
    }

    /// The node's current settings.
    pub(crate) fn settings(&self) -> MigrationSettings {
        self.settings.get().map_or_else(MigrationSettings::default, |settings| settings())
    }

    pub(crate) fn control_migration(
        &self,
        guest: GuestId,
        placement_epoch: u64,
        control: MigrationControl,
    ) -> Progress {
        let mut all = self.all.lock();
        let Some((_, current, progress)) = all.get_mut(&guest).filter(|(own, ..)| *own == placement_epoch) else {
            return Progress::default();
        };
        *current = MigrationControl { abort: current.abort || control.abort, force: current.force || control.force };
        *progress
    }

    /// Updates the progress and returns the pending requests; fails if an abort was requested.
    pub(super) fn update(&self, guest: GuestId, change: impl FnOnce(&mut Progress)) -> Result<MigrationControl> {
        let mut all = self.all.lock();
        let Some((_, control, progress)) = all.get_mut(&guest) else { return Ok(MigrationControl::default()) };
        change(progress);
        if control.abort { Err(refused!(MigrationAborted, "the migration was aborted")) } else { Ok(*control) }
    }

    pub(crate) fn forget(&self, guest: GuestId) {
        self.all.lock().remove(&guest);
    }
}

/// Nothing is retried during a migration: on failure the guest stays.
pub(super) fn cannot(error: CommandError) -> DriverError {
    refused!(TransferFailed, "cannot send the guest: {error}")
}

/// Refuses to send a guest that its watchdog has just paused, because the destination would resume it.
async fn check_watchdog(running: &Running, spec: &GuestSpec, power: Power) -> Result<()> {
    let may_expire = power == Power::Running && spec.hardware.contains_key(WATCHDOG_ACTION);
    if may_expire && running.state().await.map_err(cannot)? == RunState::Watchdog {
        return Err(refused!("the guest's watchdog expired during the migration: migrate the server again"));
    }
    Ok(())
}

impl Guests {
    pub(crate) async fn send(self: &Arc<Self>, spec: &GuestSpec, to: &OutgoingMigration) -> Result<()> {
        self.outgoing
            .all
            .lock()
            .insert(spec.id, (to.placement_epoch, MigrationControl::default(), Progress::default()));
        // A cell that was restored from a backup does not know of a later adoption. The destination would create a new disk.
        let is_unknown = |it: &&Volume| it.own_disk.is_some() && it.is_local() && !to.volumes.contains(&it.id);
        if let Some(volume) = spec.volumes.iter().find(is_unknown) {
            return Err(refused!("one of its disks is the volume {}, which the cell does not know", volume.id));
        }
        if let Some(network) = self.outgoing.settings().network.filter(|_| to.ports.address.is_some()) {
            address::own_address(&network, "source")?;
        }
        if to.power == Power::Off {
            return Box::pin(files::send_stopped(self, spec, to)).await;
        }
        let running = self.find_running(spec.id).await?;
        let running = running.ok_or_else(|| refused!(ServerNotRunning, "the guest is no longer running"))?;
        let _unquiesced = self.quiesces.exclude_thawed(spec.id, &running).await?;
        let _lock = running.plugging.lock().await;
        let dir = self.layout.guest(spec.id);
        let status = running.execute(QueryMigrate).await.map_err(cannot)?;
        let is_this = std::fs::read_to_string(dir.join(SENT))
            .is_ok_and(|placement_epoch| placement_epoch == to.placement_epoch.to_string());
        if is_this && status.is_completed() {
            return Ok(());
        }
        if status.is_cancelling() {
            return Err(refused!(
                ServerNeedsRestart,
                "the guest's QEMU has not ended an earlier migration: hard-reboot the server, or migrate it cold"
            ));
        }
        if is_this || status.is_in_progress() || !mirror::jobs(&running).await?.is_empty() {
            return Err(refused!(TransferFailed, "the agent of the source host was restarted during the migration"));
        }
        clean_up(&running).await;
        remove_branches(&running).await.map_err(cannot)?;
        let user = self.user(&dir)?;
        running
            .add_key(CREDENTIALS, tls::End::Client, tls::write_key(dir.path(), &to.key, user)?)
            .await
            .map_err(cannot)?;
        let sent = async {
            files::send_lower_layers(self, &running, spec, to).await?;
            mirror::synchronize(&self.outgoing, &running, spec, to).await?;
            self.send_memory(&running, spec, to).await
        };
        let Err(error) = sent.await else { return Ok(()) };
        // Unless the transfer itself has failed, the destination still answers.
        if error.failure().code() != FailureCode::TransferFailed {
            let _forced_by_the_rollback = cancel::request(&running).await;
        }
        disconnect(&running, to);
        Err(error)
    }

    async fn send_memory(&self, running: &Running, spec: &GuestSpec, to: &OutgoingMigration) -> Result<()> {
        let (guest, settings, started) = (spec.id, self.outgoing.settings(), self.world.now());
        let mut on = vec!["return-path", "pause-before-switchover"];
        on.extend(settings.auto_converge.then_some("auto-converge"));
        let channels = Some(to.ports.channels).filter(|channels| *channels > 0);
        running.set_for_migration(&on, CREDENTIALS, channels).await.map_err(cannot)?;
        let mut transfer = Transfer { memory_mib: spec.memory_mib, ..Transfer::default() };
        let mut pace = settings.pace(transfer);
        running.limit_migration(pace.downtime, pace.bytes_per_second).await.map_err(cannot)?;
        let misses_pages =
            self.kvm.accel() == Accel::Tcg && TCG_MISSES_PAGES.affects(running.version().await.map_err(cannot)?);
        let mut events = running.monitor.events();
        let mut paused_at = None;
        if misses_pages {
            running.execute(Stop).await.map_err(cannot)?;
            paused_at = Some(self.world.now());
        }
        check_watchdog(running, spec, to.power).await?;
        let host = if to.host.contains(':') { format!("[{}]", to.host) } else { to.host.clone() };
        running.execute(Migrate { uri: format!("tcp:{host}:{}", to.ports.memory) }).await.map_err(cannot)?;
        let (mut detector, mut is_ending) = (StallDetector::new(self.world.now()), false);
        loop {
            // The monitor does not answer during the switchover, which may take the allowed downtime.
            let patience = STALL_TIMEOUT_PAUSED + if is_ending { pace.downtime } else { Duration::ZERO };
            let info = running.monitor.execute(QueryMigrate, patience).await.map_err(cannot)?;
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
                    return Err(refused!(TransferFailed, "cannot send the guest: {why}"));
                }
                Some("pre-switchover") if !is_ending => {
                    control?;
                    (is_ending, paused_at) = (true, paused_at.or(Some(now)));
                    mirror::complete(running).await?;
                    let marked =
                        write_atomic(&self.layout.guest(guest).join(SENT), to.placement_epoch.to_string().as_bytes());
                    marked.context("cannot record that the guest is sent")?;
                    running.execute(MigrateContinue { state: "pre-switchover" }).await.map_err(cannot)?;
                }
                _ if is_ending => {}
                _ => {
                    check_watchdog(running, spec, to.power).await?;
                    transfer.is_forced |= control?.force;
                    (transfer.elapsed, transfer.passes) = (now.since(started), ram.dirty_sync_count);
                    let next = match self.outgoing.settings().decide(transfer) {
                        Verdict::Abort(reason) => return Err(refused!("{reason}")),
                        Verdict::Continue(next) => next,
                        Verdict::Force(next) => {
                            transfer.is_forced = true;
                            next
                        }
                    };
                    if std::mem::replace(&mut pace, next) != next {
                        running.limit_migration(pace.downtime, pace.bytes_per_second).await.map_err(cannot)?;
                    }
                    // A pause waits for the mirrors, and blocks the TLS handshakes of the setup. The destination serves
                    // no mirror while it waits for such a channel.
                    if transfer.is_forced && paused_at.is_none() && info.status.as_deref() == Some("active") {
                        running.execute(Stop).await.map_err(cannot)?;
                        paused_at = Some(now);
                    }
                }
            }
            detector.check(ram.transferred, now, if paused_at.is_some() { patience } else { STALL_TIMEOUT })?;
            // QEMU emits an event when it pauses the guest.
            let _polled_anyway = self
                .world
                .timeout(if paused_at.is_some() { POLL_INTERVAL_PAUSED } else { POLL_INTERVAL }, events.recv())
                .await;
        }
    }

    pub(crate) async fn roll_back(self: &Arc<Self>, guest: GuestId, power: Power) -> Result<()> {
        self.outgoing.forget(guest);
        remove_synced(&self.layout.guest(guest).join(SENT))?;
        remove_synced(&self.layout.guest(guest).join(files::LAYERS_BEGUN))?;
        let Some(running) = self.find_running(guest).await? else { return Ok(()) };
        if power == Power::Off {
            return running.stop(None).await;
        }
        let cannot = |error| qmp_error("cannot cancel the migration", error);
        // The migration ends first, because QEMU then resumes a guest that it has paused.
        if !cancel::force(&running).await.map_err(cannot)? {
            let status = running.execute(QueryStatus).await.map_err(cannot)?;
            // During the switchover, only the migration thread can release the guest.
            if !status.running && status.status == RunState::Other {
                return Err(failed!("QEMU does not cancel the migration"));
            }
            tracing::error!(%guest, "a cancelled migration does not end: the guest runs, but cannot migrate live until it is restarted");
            running.has_hung_migration.store(true, Ordering::Relaxed);
        }
        let deadline = self.world.now() + CANCEL_TIMEOUT;
        while !mirror::cancel(&running).await.map_err(cannot)? {
            if self.world.now() > deadline {
                return Err(failed!("QEMU does not cancel the mirrors of the migration"));
            }
            self.world.sleep(POLL_INTERVAL).await;
        }
        clean_up(&running).await;
        if power == Power::Running && running.execute(QueryStatus).await.map_err(cannot)?.running {
            // QEMU may have paused and resumed the guest by itself, and only `Running::resume` repeats a lost interrupt.
            running.execute(Stop).await.map_err(cannot)?;
        }
        let state = running.state().await.map_err(cannot)?;
        if state == RunState::Postmigrate || (state == RunState::Paused && power == Power::Running) {
            running.restore_power(power).await.map_err(cannot)?;
        }
        // In any other state it is stopped for an unrelated reason.
        remove_branches(&running).await.map_err(cannot)
    }
}

/// Shuts down the connections of a failed migration. A destination that hangs blocks QEMU's monitor during a TLS
/// handshake and during the switchover, and otherwise prevents the cancellation.
fn disconnect(running: &Running, to: &OutgoingMigration) {
    let Ok(host) = to.host.parse::<IpAddr>() else { return };
    if let Err(error) = running.disconnect(&[to.ports.disks, to.ports.memory].map(|port| SocketAddr::new(host, port))) {
        tracing::warn!(%error, "cannot shut down the connections of a failed migration");
    }
}

/// Fails while a mirror uses a branch, or the guest's disks are inactive.
async fn remove_branches(running: &Running) -> Result<(), CommandError> {
    ciphertext::remove_branches(running, &running.nodes().await?).await
}

/// Removes the leftovers of a finished migration from QEMU.
async fn clean_up(running: &Running) {
    for job in mirror::jobs(running).await.unwrap_or_default() {
        let _has_ended = running.execute(JobDismiss { id: &job.id }).await;
    }
    let nodes = running.nodes().await.unwrap_or_default();
    for node in nodes.iter().filter(|node| node.starts_with(MIRROR)) {
        let _fails_the_next_migration = running.execute(BlockdevDel { node_name: node }).await;
    }
    running.drop_key(CREDENTIALS).await;
}
