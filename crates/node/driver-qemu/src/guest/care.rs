//! Supervises a running guest: reads its console, and handles vCPUs that stop without a command.
//!
//! QEMU reports that the vCPUs stopped, and the reason can be queried. So a stop while no agent was running is handled
//! like any other. There are three reasons:
//!
//! - Its [watchdog](super::watchdog) has expired.
//! - The guest powered itself off. QEMU waits so that its last output can be read, and is then terminated here.
//! - The disk of this node, or of a node that exports one of its volumes, is full. QEMU pauses the guest before the
//!   write is lost. The cell is informed, unused images are removed, and the guest continues when there is space.
//!   Any other failed write to a file, as at a quota, pauses it too, and is repeated until it succeeds.
//!
//! An attached volume or NIC that the guest OS ejects is plugged in again.
//!
//! A commanded pause is a separate state in QEMU, but a guest without disk space cannot enter it. In that case an
//! unused character device in QEMU serves as a marker: it lasts as long as the guest runs, regardless of agent
//! restarts.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use driver::{DriverError, Failure, FailureCode, GuestId, StopCause, VolumeId, failure};
use qemu::commands::{QueryBlock, QueryMigrate, Quit, RunState};
use qemu::{Drive, Event, Running};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use world::Mono;

use crate::guest::argv::NIC_ID_PREFIX;
use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;
use crate::guest::reports::Stall;
use crate::guest::throttle;
use crate::guest::watchdog::WatchdogState;

/// The console polling interval for a guest with output, and for a silent one.
const CONSOLE_POLL_MIN: Duration = Duration::from_millis(50);
const CONSOLE_POLL_MAX: Duration = Duration::from_secs(2);
/// Free space needed before a paused guest continues; with less it would stop again at once.
const RESUME_FREE_BYTES: u64 = 64 << 20;
/// The minimum interval between re-plugs: a guest can eject devices as often as it likes.
const REPLUG_INTERVAL: Duration = Duration::from_secs(5);
const DISK_FULL: &str = "the disk of its host is full: the server is paused and continues when there is space";
/// How long a guest must run before it counts as having space again. Free space on another host can only be detected by
/// trying.
const RECOVERED_AFTER: Duration = Duration::from_secs(2);

/// Supervises a guest until it ends or the agent stops managing it.
pub(crate) async fn care(
    guests: Weak<Guests>,
    guest: GuestId,
    running: Weak<Running>,
    mut events: broadcast::Receiver<Event>,
) {
    let (mut interval, mut changed, mut stalled) = (CONSOLE_POLL_MIN, true, None);
    // It may have ejected a device while no agent was running.
    let (mut unplugged, mut plugged_at) = (true, None);
    // It may have been started paused by an agent that has since exited.
    let mut is_paused = true;
    let mut watchdog = WatchdogState::default();
    loop {
        let world = {
            let Some(running) = running.upgrade().filter(|running| !running.is_over()) else { return };
            let Some(guests) = guests.upgrade() else { return };
            if is_paused {
                is_paused = guests.resume_prelaunch(guest, &running).await;
            }
            refresh_version_facts(&running).await;
            if changed || stalled.is_some() {
                stalled = guests.check_status(guest, &running, stalled).await;
            }
            watchdog.is_outdated |= changed;
            watchdog.check(guest, &running, &guests.reports).await;
            let now = running.world.now();
            if unplugged && plugged_at.is_none_or(|at| now.since(at) >= REPLUG_INTERVAL) {
                // During a detach, a missing device is expected.
                if let Ok(_lock) = running.plugging.try_lock() {
                    (unplugged, plugged_at) = (false, Some(now));
                    for restored in [guests.restore(guest, &running).await, guests.restore_nics(guest, &running).await]
                    {
                        if let Err(error) = restored {
                            tracing::warn!(%guest, %error, "a guest lacks an attached volume or NIC");
                            unplugged = true;
                        }
                    }
                    // A root disk in a pool is plugged in again as a new device, without its limits.
                    unplugged |= throttle::limit_disks(&guests.layout.guest(guest), &running).await.is_err();
                }
            }
            let has_output = running.console.pull(&running.monitor).await == Ok(true);
            interval = if has_output { CONSOLE_POLL_MIN } else { (interval * 2).min(CONSOLE_POLL_MAX) };
            running.world.clone()
        };
        changed = match world.timeout(interval, events.recv()).await {
            Ok(Ok(Event::Changed | Event::Shutdown(_))) => true,
            Ok(Ok(Event::Unplugged(device))) => {
                unplugged |= Drive::is_device(&device) || device.starts_with(NIC_ID_PREFIX);
                false
            }
            Ok(Ok(Event::WatchdogReset)) => {
                watchdog.has_reset = true;
                false
            }
            Ok(Err(RecvError::Lagged(_))) => {
                unplugged = true;
                true
            }
            Ok(Ok(Event::JobEnded(..) | Event::Other(_))) | Err(_) => false,
            Ok(Err(RecvError::Closed)) => return,
        };
    }
}

/// Queries a process that is new to this agent, or whose migration hangs.
async fn refresh_version_facts(running: &Running) {
    if (running.known_version().is_none() || running.has_hung_migration.load(Ordering::Relaxed))
        && let Ok(migration) = running.execute(QueryMigrate).await
    {
        running.has_hung_migration.store(migration.is_cancelling(), Ordering::Relaxed);
        let _repeated_next_time = running.version().await;
    }
}

impl Guests {
    /// Resumes a guest that was started paused. Returns whether it is still paused.
    async fn resume_prelaunch(&self, guest: GuestId, running: &Running) -> bool {
        match self.resume_after_confirm(guest, running).await {
            Ok(()) => false,
            Err(error @ DriverError::Failed(_)) => {
                tracing::warn!(%guest, %error, "a guest cannot start yet");
                true
            }
            Err(error @ DriverError::Refused(_)) => {
                tracing::warn!(%guest, %error, "a guest cannot start, and is terminated");
                let _it_may_have_ended = running.execute(Quit).await;
                false
            }
        }
    }

    /// Queries the guest's status and reacts to it. `stalled` and the result: when a guest without disk space was last
    /// resumed.
    async fn check_status(&self, guest: GuestId, running: &Arc<Running>, stalled: Option<Mono>) -> Option<Mono> {
        let Ok(state) = running.state().await else {
            return stalled;
        };
        let is_stalled = state == RunState::IoError && running.has_pause_marker().await != Ok(true);
        let now = running.world.now();
        if state == RunState::Shutdown {
            running.quit(StopCause::PoweredOff).await;
        }
        if stalled.is_some_and(|since| now.since(since) < RECOVERED_AFTER) {
            return stalled;
        }
        if is_stalled != stalled.is_some() {
            tracing::warn!(%guest, is_stalled, "a guest was paused because a write has failed, or continues");
            let why = if is_stalled { Some(self.describe_stall(guest, running).await) } else { None };
            self.reports.lock().report_stall(guest, running.run, Stall::Disk, why);
        }
        if is_stalled && self.storage.ensure_free_space(RESUME_FREE_BYTES).unwrap_or(false) {
            if let Err(error) = running.bypass_detached_volumes().await {
                tracing::warn!(%guest, ?error, "a force-detached volume may pause its guest again");
            }
            let _retried_soon = running.resume().await;
        }
        is_stalled.then_some(now)
    }

    /// Describes which disk is full or failing, for the guest's owner.
    async fn describe_stall(&self, guest: GuestId, running: &Running) -> Failure {
        let disks = running.execute(QueryBlock).await.unwrap_or_default();
        let is_full = |volume: &VolumeId| {
            let mut full = disks.iter().filter(|disk| disk.io_status.as_deref() == Some("nospace"));
            full.any(|disk| disk.inserted.as_ref().is_some_and(|node| node.node_name == Drive(*volume).top()))
        };
        let volumes = HardwareRecord::volumes_in(&self.layout.guest(guest)).unwrap_or_default();
        // QEMU distinguishes only `ENOSPC` from other errors.
        if let Some(disk) = disks.iter().find(|disk| disk.io_status.as_deref() == Some("failed")) {
            let is_failing =
                |volume: &&VolumeId| disk.inserted.as_ref().is_some_and(|node| node.node_name == Drive(**volume).top());
            let name =
                volumes.iter().find(is_failing).map_or_else(|| "disk".to_owned(), |volume| format!("volume {volume}"));
            return failure!(
                PausedForWriteError,
                "the storage of its {name} has reached a quota or has an I/O error: the server is paused and continues when the write succeeds"
            );
        }
        let is_on_mount =
            |volume: &&VolumeId| self.storage.recorded(**volume).is_ok_and(|backend| backend.is_on_mount());
        if let Some(volume) = volumes.iter().filter(is_on_mount).find(|volume| is_full(volume)) {
            return failure!(
                PausedForSpace,
                "the pool of its volume {volume} is full: the server is paused and continues when there is space"
            );
        }
        let is_remote = |volume: &VolumeId| self.layout.storage.is_on_another_node(*volume) == Ok(true);
        match volumes.into_iter().filter(is_full).find(is_remote) {
            Some(volume) => failure!(
                PausedForSpace,
                "the disk of the host of its volume {volume} is full: the server is paused and continues when there is space"
            ),
            None => Failure::new(FailureCode::PausedForSpace, DISK_FULL),
        }
    }
}

#[cfg(test)]
mod tests {
    use qemu::Cgroups;

    use std::path::Path;
    use std::process::Command;

    use async_trait::async_trait;
    use driver::{GuestSpec, ImageFormat, ImageRef, ImageSource, ObservedState, Run, Watcher};
    use tokio::sync::watch;

    use super::*;
    use crate::tests_support::{self, rerun_in_namespaces};

    /// Writes 8 MiB to its disk through the firmware, 32 KiB at a time, then powers itself off.
    const WRITER: [u8; 56] = [
        0x31, 0xc0, 0x8e, 0xd8, 0x8e, 0xd0, 0xbc, 0x00, 0x7c, // segments and stack
        0xbe, 0x28, 0x7c, 0xb8, 0x00, 0x43, 0xb2, 0x80, 0xcd,
        0x13, // write: mov si, packet; mov ax, 0x4300; int 0x13
        0x83, 0x06, 0x30, 0x7c, 0x40, // add word [where], 64
        0x81, 0x3e, 0x30, 0x7c, 0x00, 0x48, 0x75, 0xe9, // cmp word [where], 0x4800; jne write
        0xba, 0x04, 0x06, 0xb8, 0x00, 0x20, 0xef, 0xf4, // mov dx, 0x604; mov ax, 0x2000; out dx, ax
        0x10, 0x00, 0x40, 0x00, 0x00, 0x00, 0x00, 0x10, // packet: 64 sectors from 0x10000
        0x00, 0x08, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, // where: from sector 2048 on
    ];

    struct Content(Vec<u8>);

    #[async_trait]
    impl ImageSource for Content {
        async fn fetch(&self, _: &ImageRef, into: &Path) -> Result<(), DriverError> {
            std::fs::write(into, &self.0).map_err(|error| DriverError::Failed(error.to_string().into()))
        }
    }

    #[derive(Default)]
    struct RecordingWatcher {
        stalled: watch::Sender<Option<String>>,
        ended: watch::Sender<Option<StopCause>>,
    }

    impl Watcher for RecordingWatcher {
        fn ended(&self, _: GuestId, _: Run, cause: StopCause) {
            self.ended.send_replace(Some(cause));
        }
        fn stalled(&self, _: GuestId, _: Run, why: Option<Failure>) {
            assert!(why.iter().all(|why| why.code() == FailureCode::PausedForSpace));
            let why = why.map(|why| why.to_string());
            self.stalled.send_replace(why);
        }
        fn changed(&self) {}
    }

    #[test]
    fn guest_on_a_full_disk_pauses_until_space_is_free() {
        let name = "guest::care::tests::guest_on_a_full_disk_pauses_until_space_is_free";
        let home = Path::new("/mnt");
        if rerun_in_namespaces(name, "--mount", "mount -t tmpfs -o size=400m none /mnt") {
            return;
        }
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        runtime.block_on(async {
            let world = world::os::OsHost::world(tokio::runtime::Handle::current(), home);
            let mut guests = tests_support::guests(&world, &home.join("state"));
            (guests.root, guests.cgroups) = (false, Cgroups::default());
            let guests = Arc::new(guests);
            let watcher = Arc::new(RecordingWatcher::default());
            let (mut stalled, mut ended) = (watcher.stalled.subscribe(), watcher.ended.subscribe());
            guests.reports.lock().watch(watcher);

            let mut disk = vec![0; 1 << 20];
            disk[..WRITER.len()].copy_from_slice(&WRITER);
            disk[510..512].copy_from_slice(&[0x55, 0xaa]);
            let bytes = disk.len() as u64;
            let sha256 = hex::encode(ring::digest::digest(&ring::digest::SHA256, &disk));
            let image = ImageRef {
                sha256,
                size_bytes: bytes,
                virtual_size_bytes: bytes,
                format: ImageFormat::Raw,
                ..tests_support::spec().image
            };
            let spec = GuestSpec { image, nics: Vec::new(), ..tests_support::spec() };
            guests.prepare(&spec, &Content(disk)).await.unwrap();
            let resize = |bytes: u64| {
                let size = format!("remount,size={bytes}");
                assert!(Command::new("mount").args(["-o", &size]).arg(home).status().unwrap().success());
            };
            let stat = rustix::fs::statvfs(home).unwrap();
            resize((stat.f_blocks - stat.f_bfree) * stat.f_frsize + (3 << 20));

            let seen = async || guests.find().await.unwrap()[0].observed;
            guests.run(&spec, Run(1)).await.unwrap();
            stalled.wait_for(Option::is_some).await.unwrap();
            assert_eq!(seen().await, ObservedState::Running(Run(1)), "no pause was commanded");
            guests.pause(spec.id, true).await.unwrap();
            assert_eq!(seen().await, ObservedState::Paused(Run(1)), "the pause was commanded");
            stalled.wait_for(Option::is_none).await.unwrap();
            guests.pause(spec.id, false).await.unwrap();
            stalled.wait_for(Option::is_some).await.unwrap();
            resize(400 << 20);
            assert_eq!(*ended.wait_for(Option::is_some).await.unwrap(), Some(StopCause::PoweredOff));
        });
    }
}
