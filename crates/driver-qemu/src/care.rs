//! Looks after a running guest: reads its console, and handles processors that stop without an order.
//!
//! QEMU reports that the processors stopped, and the reason if it is asked. So a stop while no agent was running is handled in
//! the same way as one that happens now. There are two reasons:
//!
//! - The guest powered itself off. QEMU waits, so that its last output can be read, and is then ended here.
//! - The node's disk is full, or that of a node which lends it a volume. QEMU pauses the guest before its write is lost. The cell is
//!   informed, unused images are removed, and the guest continues when there is space.
//!
//! A volume or network card that the guest's system has let go of, and that it is to keep, is plugged in again.
//!
//! A pause that was ordered is a state of its own in QEMU, but a guest without disk space does not get into it. Then a mark is
//! left in QEMU itself, an unused character device: it lasts as long as the guest runs, whatever happens to the agent.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use driver::{DriverError, GuestId, VolumeId};
use serde_json::{Value, json};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use world::Mono;

use crate::argv::CARD;
use crate::drive::Drive;
use crate::elsewhere::Place;
use crate::guests::{Guests, Stall};
use crate::hardware::Kept;
use crate::qmp::Event;
use crate::running::{COMMAND, Running};

/// How often the console is read of its own accord: a guest that talks, and one that is silent.
const REST_MIN: Duration = Duration::from_millis(50);
const REST_MAX: Duration = Duration::from_secs(2);
/// Free space that is needed before a paused guest continues: otherwise it would stop again at once.
const ROOM_BYTES: u64 = 64 << 20;
/// How soon after something was plugged in again the next can be: a guest may throw them out as often as it likes.
const PLUG_REST: Duration = Duration::from_secs(5);
const NO_ROOM: &str = "the disk of its host is full: the server is paused and continues when there is space";
/// How long a guest must go on until it counts as having room again. Only by trying is it known whether another host has any.
const GOES_ON: Duration = Duration::from_secs(2);
/// How QEMU calls the state of a guest that has no room.
pub(crate) const NO_ROOM_STATUS: &str = "io-error";
/// The mark of one that was to be held besides.
const HELD: &str = "held";

/// Cares for a guest until it has ended or the agent has let go of it.
pub(crate) async fn care(
    guests: Weak<Guests>,
    guest: GuestId,
    running: Weak<Running>,
    mut events: broadcast::Receiver<Event>,
) {
    let (mut rest, mut changed, mut stalled) = (REST_MIN, true, None);
    // It may have let go of one while no agent was there.
    let (mut unplugged, mut plugged_at) = (true, None);
    // It may have been started held by an agent that has ended since.
    let mut is_held = true;
    loop {
        let world = {
            let Some(running) = running.upgrade().filter(|running| !running.is_over()) else { return };
            let Some(guests) = guests.upgrade() else { return };
            if is_held {
                is_held = guests.begin(guest, &running).await;
            }
            if changed || stalled.is_some() {
                stalled = guests.find_out(guest, &running, stalled).await;
            }
            let now = running.world.now();
            if unplugged && plugged_at.is_none_or(|at| now.since(at) >= PLUG_REST) {
                // While something is being taken away, that is how it should be.
                if let Ok(_alone) = running.plugging.try_lock() {
                    (unplugged, plugged_at) = (false, Some(now));
                    for restored in [guests.restore(guest, &running).await, guests.restore_cards(guest, &running).await]
                    {
                        if let Err(error) = restored {
                            tracing::warn!(%guest, %error, "a guest lacks a volume or a network card that it is to have");
                            unplugged = true;
                        }
                    }
                }
            }
            let talks = running.console.pull(&running.monitor).await == Ok(true);
            rest = if talks { REST_MIN } else { (rest * 2).min(REST_MAX) };
            running.world.clone()
        };
        changed = match world.timeout(rest, events.recv()).await {
            Ok(Ok(Event::Changed | Event::Shutdown(_))) => true,
            Ok(Ok(Event::Unplugged(device))) => {
                unplugged |= Drive::is_device(&device) || device.starts_with(CARD);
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

impl Guests {
    /// Lets a guest begin that was started held. Returns whether it still is.
    async fn begin(&self, guest: GuestId, running: &Running) -> bool {
        match self.release(guest, running).await {
            Ok(()) => false,
            Err(error @ DriverError::Failed(_)) => {
                tracing::warn!(%guest, %error, "a guest cannot begin yet");
                true
            }
            Err(error @ DriverError::Refused(_)) => {
                tracing::warn!(%guest, %error, "a guest cannot begin, and is ended");
                let _it_may_have_ended = running.monitor.execute("quit", Value::Null, COMMAND).await;
                false
            }
        }
    }

    /// Asks QEMU how the guest stands, and does what follows from it. `stalled`, and what it returns: when a guest without room was last
    /// let go on.
    async fn find_out(&self, guest: GuestId, running: &Arc<Running>, stalled: Option<Mono>) -> Option<Mono> {
        let Ok(status) = running.monitor.execute("query-status", Value::Null, COMMAND).await else { return stalled };
        let held = status["status"] == NO_ROOM_STATUS && running.is_held().await != Ok(true);
        let now = running.world.now();
        if status["status"] == "shutdown" {
            let _what_is_there_is_kept = running.console.pull(&running.monitor).await;
            running.powered_off.store(true, Ordering::Relaxed);
            let _it_may_have_ended = running.monitor.execute("quit", Value::Null, COMMAND).await;
        }
        if stalled.is_some_and(|since| now.since(since) < GOES_ON) {
            return stalled;
        }
        if held != stalled.is_some() {
            tracing::warn!(%guest, held, "a guest was paused because a disk is full, or continues");
            let why = if held { Some(self.why_no_room(guest, running).await) } else { None };
            self.report_stall(guest, running.run, Stall::Disk, why);
        }
        if held && self.make_room(ROOM_BYTES).unwrap_or(false) {
            let _asked_again_soon = running.monitor.execute("cont", Value::Null, COMMAND).await;
        }
        held.then_some(now)
    }

    /// Which disk is full, for the guest's owner.
    async fn why_no_room(&self, guest: GuestId, running: &Running) -> String {
        let disks = running.tell("query-block", Value::Null).await.unwrap_or_default();
        let is_full = |volume: &VolumeId| {
            let mut all = disks.as_array().into_iter().flatten();
            all.any(|disk| disk["io-status"] == "nospace" && disk["inserted"]["node-name"] == Drive(*volume).top())
        };
        let volumes = Kept::read(&self.layout.guest(guest)).ok().flatten().map_or(Vec::new(), |kept| kept.volumes());
        let is_lent = |volume: &VolumeId| {
            self.layout.elsewhere(*volume).is_ok_and(|by| by.is_some_and(|by| matches!(by.place, Place::Lender { .. })))
        };
        match volumes.into_iter().filter(is_full).find(is_lent) {
            Some(volume) => format!(
                "the disk of the host of its volume {volume} is full: the server is paused and continues when there is space"
            ),
            None => NO_ROOM.to_owned(),
        }
    }
}

impl Running {
    /// Holds or releases the guest's processors.
    pub(crate) async fn pause(&self, paused: bool) -> Result<(), DriverError> {
        let run = async |command, arguments| {
            let done = self.monitor.execute(command, arguments, COMMAND).await;
            done.map_err(|error| DriverError::Failed(format!("cannot {command} the guest: {error}")))
        };
        if !paused {
            // It is there only if the guest was held while it had no room.
            let _may_not_be_there = run("chardev-remove", json!({"id": HELD})).await;
            return run("cont", Value::Null).await.map(drop);
        }
        run("stop", Value::Null).await?;
        if run("query-status", Value::Null).await?["status"] == NO_ROOM_STATUS && !self.is_held().await? {
            let mark = json!({"id": HELD, "backend": {"type": "null", "data": {}}});
            run("chardev-add", mark).await?;
        }
        Ok(())
    }

    /// Whether a guest that has no room was to be held besides.
    pub(crate) async fn is_held(&self) -> Result<bool, DriverError> {
        let all = self.monitor.execute("query-chardev", Value::Null, COMMAND).await;
        let all = all.map_err(|error| DriverError::Failed(format!("cannot look at the guest: {error}")))?;
        Ok(all.as_array().is_some_and(|all| all.iter().any(|one| one["label"] == HELD)))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;

    use async_trait::async_trait;
    use driver::{GuestSpec, ImageFormat, ImageRef, ImageSource, Observed, Run, StopCause, Watcher};
    use tokio::sync::watch;

    use super::*;
    use crate::cgroup::Cgroups;
    use crate::tests_support::{self, outside};

    /// Writes 8 MiB to its disk through the firmware, 32 KiB at a time, then powers itself off.
    const WRITER: [u8; 56] = [
        0x31, 0xc0, 0x8e, 0xd8, 0x8e, 0xd0, 0xbc, 0x00, 0x7c, // segments and stack
        0xbe, 0x28, 0x7c, 0xb8, 0x00, 0x43, 0xb2, 0x80, 0xcd,
        0x13, // write: mov si, what; mov ax, 0x4300; int 0x13
        0x83, 0x06, 0x30, 0x7c, 0x40, // add word [where], 64
        0x81, 0x3e, 0x30, 0x7c, 0x00, 0x48, 0x75, 0xe9, // cmp word [where], 0x4800; jne write
        0xba, 0x04, 0x06, 0xb8, 0x00, 0x20, 0xef, 0xf4, // mov dx, 0x604; mov ax, 0x2000; out dx, ax
        0x10, 0x00, 0x40, 0x00, 0x00, 0x00, 0x00, 0x10, // what: 64 sectors from 0x10000
        0x00, 0x08, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, // where: from sector 2048 on
    ];

    struct Content(Vec<u8>);

    #[async_trait]
    impl ImageSource for Content {
        async fn fetch(&self, _: &ImageRef, into: &Path) -> Result<(), DriverError> {
            std::fs::write(into, &self.0).map_err(|error| DriverError::Failed(error.to_string()))
        }
    }

    #[derive(Default)]
    struct Heard {
        stalled: watch::Sender<Option<String>>,
        ended: watch::Sender<Option<StopCause>>,
    }

    impl Watcher for Heard {
        fn ended(&self, _: GuestId, _: Run, cause: StopCause) {
            self.ended.send_replace(Some(cause));
        }
        fn stalled(&self, _: GuestId, _: Run, why: Option<String>) {
            self.stalled.send_replace(why);
        }
        fn changed(&self) {}
    }

    #[test]
    fn guest_on_a_full_disk_waits_and_goes_on_with_room() {
        let name = "care::tests::guest_on_a_full_disk_waits_and_goes_on_with_room";
        let home = Path::new("/mnt");
        if outside(name, "--mount", "mount -t tmpfs -o size=400m none /mnt") {
            return;
        }
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        runtime.block_on(async {
            let world = world::os::OsHost::world(tokio::runtime::Handle::current(), home);
            let mut guests = tests_support::guests(&world, &home.join("state"));
            (guests.root, guests.cgroups) = (false, Cgroups::default());
            let guests = Arc::new(guests);
            let heard = Arc::new(Heard::default());
            let (mut stalled, mut ended) = (heard.stalled.subscribe(), heard.ended.subscribe());
            guests.watch(heard);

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
            assert_eq!(seen().await, Observed::Running(Run(1)), "nobody wanted it to be held");
            guests.pause(spec.id, true).await.unwrap();
            assert_eq!(seen().await, Observed::Paused(Run(1)), "this is wanted");
            stalled.wait_for(Option::is_none).await.unwrap();
            guests.pause(spec.id, false).await.unwrap();
            stalled.wait_for(Option::is_some).await.unwrap();
            resize(400 << 20);
            assert_eq!(*ended.wait_for(Option::is_some).await.unwrap(), Some(StopCause::PoweredOff));
        });
    }
}
