//! A guest that goes to another node, which [receives](crate::arrive) it.
//!
//! One that does not run is copied by `qemu-img`. One that runs has its disks mirrored until they are equal; then its memory is sent while it
//! runs, and the rest while it is held. The file `sent` names the seat from just before the last bytes go: only with it does "completed"
//! speak of this move. An agent that finds a move half way gives it up, and the guest stays.
//!
//! Without virtualization, QEMU before 9.0 misses pages that change while they are sent. There the guest is held for all of its memory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use driver::{Departure, DriverError, GuestId, GuestSpec, Power, Progress, Wish};
use serde_json::{Value, json};
use world::Mono;

use crate::accel::Accel;
use crate::arrive::{DISK, NVRAM};
use crate::disk::not_text;
use crate::drive::Drive;
use crate::guests::Guests;
use crate::layout::{failed, forget, write_whole};
use crate::migration::is_under_way;
use crate::monitor::CommandError;
use crate::plug::unsure;
use crate::running::Running;
use crate::tls;

const SENT: &str = "sent";
const CREDENTIALS: &str = "departure";
/// Before a number, the name of a mirror and of the node that it writes to.
const MIRROR: &str = "departure-";
/// The first release of QEMU that sends all pages of a guest without virtualization.
const SOUND_WITHOUT_KVM: u64 = 9;
/// For how long a guest may be held for the rest of its memory, in milliseconds, unless somebody forces it.
const HOLD_MS: u64 = 300;
/// A move is given up after so long without a byte; sooner while the guest is held.
const STALLED: Duration = Duration::from_secs(60);
const STALLED_HELD: Duration = Duration::from_secs(10);
/// And when its memory was sent so often: the guest changes it faster than it goes, though it is slowed down.
const PASSES_MAX: u64 = 30;
/// Between two looks while the guest runs, and while it is held.
const LOOK: Duration = Duration::from_millis(20);
const LOOK_HELD: Duration = Duration::from_millis(1);
/// How long QEMU may take to end what was cancelled.
const CANCELLED_WITHIN: Duration = Duration::from_secs(10);

/// The moves that are under way, by guest: the seat, what is wished, and how far each is.
#[derive(Default)]
pub(crate) struct Sending(parking_lot::Mutex<BTreeMap<GuestId, (u64, Wish, Progress)>>);

impl Sending {
    pub(crate) fn steer(&self, guest: GuestId, seat: u64, wish: Wish) -> Progress {
        let mut all = self.0.lock();
        let Some((_, wished, progress)) = all.get_mut(&guest).filter(|(own, ..)| *own == seat) else {
            return Progress::default();
        };
        *wished = Wish { abort: wished.abort || wish.abort, force: wished.force || wish.force };
        *progress
    }

    /// Notes how far it is, and tells what is wished; an error if that is to give it up.
    fn note(&self, guest: GuestId, change: impl FnOnce(&mut Progress)) -> Result<Wish, DriverError> {
        let mut all = self.0.lock();
        let Some((_, wish, progress)) = all.get_mut(&guest) else { return Ok(Wish::default()) };
        change(progress);
        if wish.abort { Err(DriverError::Refused("the move was aborted".into())) } else { Ok(*wish) }
    }

    pub(crate) fn forget(&self, guest: GuestId) {
        self.0.lock().remove(&guest);
    }
}

/// Notices that nothing goes on.
struct Watch {
    bytes: u64,
    since: Mono,
}

impl Watch {
    fn check(&mut self, bytes: u64, now: Mono, patience: Duration) -> Result<(), DriverError> {
        if bytes != self.bytes {
            *self = Watch { bytes, since: now };
        }
        match now.since(self.since) > patience {
            true => {
                Err(DriverError::Refused(format!("the destination has taken nothing for {} s", patience.as_secs())))
            }
            false => Ok(()),
        }
    }
}

/// Nothing is tried again in the middle of a move: the guest stays.
fn cannot(error: CommandError) -> DriverError {
    DriverError::Refused(format!("cannot send the guest: {error}"))
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

impl Guests {
    pub(crate) async fn send(self: &Arc<Self>, spec: &GuestSpec, to: &Departure) -> Result<(), DriverError> {
        self.sending.0.lock().insert(spec.id, (to.seat, Wish::default(), Progress::default()));
        if to.power == Power::Off {
            return self.send_files(spec, to).await;
        }
        let running = self.look(spec.id).await?;
        let running = running.ok_or_else(|| DriverError::Refused("the guest does not run any more".into()))?;
        let _alone = running.plugging.lock().await;
        let dir = self.layout.guest(spec.id);
        let status = running.tell("query-migrate", Value::Null).await.map_err(cannot)?["status"].take();
        let is_this = std::fs::read_to_string(dir.join(SENT)).is_ok_and(|seat| seat == to.seat.to_string());
        if is_this && status == "completed" {
            return Ok(());
        }
        if is_this || is_under_way(&status) || !mirrors(&running).await?.is_empty() {
            return Err(DriverError::Refused("the agent of its host was restarted in the middle".into()));
        }
        tidy(&running).await;
        let user = dir.record()?.map(|record| record.uid).filter(|_| self.root);
        running.add_key(CREDENTIALS, tls::End::Client, tls::keep(dir.path(), &to.key, user)?).await.map_err(cannot)?;
        self.mirror(&running, spec, to).await?;
        self.send_memory(&running, spec.id, to).await
    }

    /// Copies the disks of a guest that does not run.
    async fn send_files(&self, spec: &GuestSpec, to: &Departure) -> Result<(), DriverError> {
        let dir = self.layout.guest(spec.id);
        tls::keep(dir.path(), &to.key, None)?;
        let mut files: Vec<(String, PathBuf, &str)> = Vec::new();
        let disk = if to.is_earlier && dir.earlier_disk().exists() { dir.earlier_disk() } else { dir.disk() };
        files.extend(spec.has_disk().then(|| (DISK.to_owned(), disk, "qcow2")));
        files.extend(dir.nvram().exists().then(|| (NVRAM.to_owned(), dir.nvram(), "raw")));
        for volume in &to.volumes {
            self.check_file(*volume).await?;
            files.push((volume.to_string(), self.layout.volume_disk(*volume), "qcow2"));
        }
        let size = |file: &Path| std::fs::metadata(file).map_or(0, |file| file.len());
        self.sending.note(spec.id, |progress| progress.disk_total = files.iter().map(|it| size(&it.1)).sum())?;
        let keys = tls::credentials_in(CREDENTIALS, dir.path().to_str().ok_or_else(not_text)?);
        for (name, file, format) in &files {
            let mut words = ["convert", "-q", "-n", "-t", "writeback", "-f", format].map(String::from).to_vec();
            words.extend(["--object".to_owned(), keys.clone(), "--target-image-opts".to_owned()]);
            match name.as_str() {
                // Only what lies over the image: the destination has that too.
                DISK if !to.is_whole && crate::disk::lies_over_image(spec) => {
                    words.extend(["-B", "image"].map(String::from))
                }
                NVRAM => {}
                _ => words.push("--target-is-zero".to_owned()),
            }
            let (host, port) = (&to.host, to.reception.disks);
            let target = format!(
                "driver=nbd,server.type=inet,server.host={host},server.port={port},server.keep-alive=on,export={name},tls-creds={CREDENTIALS}"
            );
            let paths = [file.as_path(), Path::new(&target)];
            let mut copy = std::pin::pin!(self.tools.image_tool("cannot send the guest's disks", words, &paths));
            loop {
                match self.world.timeout(LOOK, copy.as_mut()).await {
                    Ok(copied) => break copied.map(drop)?,
                    Err(_) => drop(self.sending.note(spec.id, |_| {})?),
                }
            }
            self.sending.note(spec.id, |progress| progress.disk_sent += size(file))?;
        }
        Ok(())
    }

    /// Mirrors the disks of a guest that runs, until each is equal to its copy and stays so.
    async fn mirror(&self, running: &Running, spec: &GuestSpec, to: &Departure) -> Result<(), DriverError> {
        let own = spec.has_disk().then(|| (DISK.to_owned(), DISK.to_owned(), if to.is_whole { "full" } else { "top" }));
        let volumes = to.volumes.iter().map(|volume| (volume.to_string(), Drive(*volume).top(), "full"));
        for (number, (name, node, sync)) in own.into_iter().chain(volumes).enumerate() {
            let id = format!("{MIRROR}{number}");
            let server = json!({"type": "inet", "host": to.host, "port": to.reception.disks.to_string()});
            let target = json!({
                "driver": "nbd", "node-name": id, "server": server, "export": name, "tls-creds": CREDENTIALS, "discard": "unmap",
            });
            running.tell("blockdev-add", target).await.map_err(cannot)?;
            // The guest's writes wait for both disks, so a mirror comes to its end however fast the guest writes.
            let job = json!({
                "job-id": id, "device": node, "target": id, "sync": sync, "copy-mode": "write-blocking", "auto-dismiss": false,
            });
            running.tell("blockdev-mirror", job).await.map_err(cannot)?;
        }
        let mut watch = Watch { bytes: 0, since: self.world.now() };
        loop {
            let jobs = sound(mirrors(running).await?)?;
            let sum = |name: &str| jobs.iter().map(|job| number(&job[name])).sum();
            let (sent, total) = (sum("current-progress"), sum("total-progress"));
            self.sending.note(spec.id, |progress| (progress.disk_sent, progress.disk_total) = (sent, total))?;
            if jobs.iter().all(|job| job["status"] == "ready") {
                return Ok(());
            }
            watch.check(sent, self.world.now(), STALLED)?;
            self.world.sleep(LOOK).await;
        }
    }

    async fn send_memory(&self, running: &Running, guest: GuestId, to: &Departure) -> Result<(), DriverError> {
        let on = ["return-path", "pause-before-switchover", "auto-converge"];
        running
            .set_for_migration(&on, json!({"tls-creds": CREDENTIALS, "downtime-limit": HOLD_MS}))
            .await
            .map_err(cannot)?;
        let misses_pages = self.kvm.accel() == Accel::Tcg && self.version.0 < SOUND_WITHOUT_KVM;
        let mut events = running.monitor.events();
        let mut held = None;
        if misses_pages {
            running.tell("stop", Value::Null).await.map_err(cannot)?;
            held = Some(self.world.now());
        }
        let host = if to.host.contains(':') { format!("[{}]", to.host) } else { to.host.clone() };
        running.tell("migrate", json!({"uri": format!("tcp:{host}:{}", to.reception.memory)})).await.map_err(cannot)?;
        let (mut watch, mut is_ending) = (Watch { bytes: 0, since: self.world.now() }, false);
        loop {
            let told = running.tell("query-migrate", Value::Null).await.map_err(cannot)?;
            let (now, ram) = (self.world.now(), &told["ram"]);
            let held_ms = held.map(|since| u64::try_from(now.since(since).as_millis()).unwrap_or(u64::MAX));
            let wish = self.sending.note(guest, |progress| {
                (progress.memory_total, progress.memory_sent) = (number(&ram["total"]), number(&ram["transferred"]));
                progress.memory_left = number(&ram["remaining"]);
                progress.hold_ms = held_ms.unwrap_or(number(&told["expected-downtime"]));
            });
            match told["status"].as_str() {
                // With the return path, the destination has said that it has everything.
                Some("completed") => return Ok(()),
                Some("failed" | "cancelled") => {
                    let why = told["error-desc"].as_str().unwrap_or("the destination could not read its memory");
                    return Err(DriverError::Refused(format!("cannot send the guest: {why}")));
                }
                Some("pre-switchover") if !is_ending => {
                    wish?;
                    (is_ending, held) = (true, held.or(Some(now)));
                    self.end_mirrors(running).await?;
                    let marked = write_whole(&self.layout.guest(guest).join(SENT), to.seat.to_string().as_bytes());
                    marked.map_err(|error| failed("cannot note that the guest is sent", &error))?;
                    running.tell("migrate-continue", json!({"state": "pre-switchover"})).await.map_err(cannot)?;
                }
                _ if is_ending => {}
                _ if wish?.force && held.is_none() => {
                    running.tell("stop", Value::Null).await.map_err(cannot)?;
                    held = Some(now);
                }
                _ if number(&ram["dirty-sync-count"]) > PASSES_MAX
                    && number(&ram["transferred"]) > PASSES_MAX * number(&ram["total"]) =>
                {
                    let text =
                        "the guest changes its memory faster than that is sent: force the move, or stop the guest";
                    return Err(DriverError::Refused(text.into()));
                }
                _ => {}
            }
            watch.check(number(&ram["transferred"]), now, if held.is_some() { STALLED_HELD } else { STALLED })?;
            // QEMU says when it holds the guest.
            let _looked_at_anyway =
                self.world.timeout(if held.is_some() { LOOK_HELD } else { LOOK }, events.recv()).await;
        }
    }

    /// Ends the mirrors of a guest that is held, when the copies have its last write.
    async fn end_mirrors(&self, running: &Running) -> Result<(), DriverError> {
        for job in sound(mirrors(running).await?)? {
            running.tell("block-job-cancel", json!({"device": job["id"]})).await.map_err(cannot)?;
        }
        let mut watch = Watch { bytes: 0, since: self.world.now() };
        while sound(mirrors(running).await?)?.iter().any(|job| job["status"] != "concluded") {
            watch.check(0, self.world.now(), STALLED_HELD)?;
            self.world.sleep(LOOK_HELD).await;
        }
        Ok(())
    }

    pub(crate) async fn stay(self: &Arc<Self>, guest: GuestId, power: Power) -> Result<(), DriverError> {
        self.sending.forget(guest);
        forget(&self.layout.guest(guest).join(SENT))?;
        let Some(running) = self.look(guest).await? else { return Ok(()) };
        if power == Power::Off {
            return running.stop(None).await;
        }
        let cannot = |error| unsure("cannot end the move", error);
        running.tell("migrate_cancel", Value::Null).await.map_err(cannot)?;
        let deadline = self.world.now() + CANCELLED_WITHIN;
        loop {
            let mut open = mirrors(&running).await?;
            open.retain(|job| job["status"] != "concluded");
            for job in &open {
                // The destination may not answer any more.
                let connection = json!({"instances": [{"type": "block-node", "node-name": job["id"]}]});
                let _may_be_closed = running.tell("yank", connection).await;
                let _may_have_ended = running.tell("job-cancel", json!({"id": job["id"]})).await;
            }
            let status = running.tell("query-migrate", Value::Null).await.map_err(cannot)?["status"].take();
            if open.is_empty() && !is_under_way(&status) {
                break;
            }
            if self.world.now() > deadline {
                return Err(DriverError::Failed("QEMU does not end the move".into()));
            }
            self.world.sleep(LOOK).await;
        }
        tidy(&running).await;
        let status = running.tell("query-status", Value::Null).await.map_err(cannot)?["status"].take();
        match status.as_str() {
            Some("postmigrate") => running.stand(power).await.map_err(cannot),
            Some("paused") if power == Power::Running => running.stand(power).await.map_err(cannot),
            // It runs, or stands still for a reason of its own.
            _ => Ok(()),
        }
    }
}

/// The mirrors of a move, as QEMU tells of its jobs.
async fn mirrors(running: &Running) -> Result<Vec<Value>, DriverError> {
    let Value::Array(mut jobs) = running.tell("query-jobs", Value::Null).await.map_err(cannot)? else {
        return Ok(Vec::new());
    };
    jobs.retain(|job| job["id"].as_str().is_some_and(|id| id.starts_with(MIRROR)));
    Ok(jobs)
}

/// Refuses if one of them has failed.
fn sound(jobs: Vec<Value>) -> Result<Vec<Value>, DriverError> {
    match jobs.iter().find_map(|job| job["error"].as_str()) {
        Some(error) => Err(DriverError::Refused(format!("cannot send the guest's disks: {error}"))),
        None => Ok(jobs),
    }
}

/// Removes what a move that has ended has left in QEMU.
async fn tidy(running: &Running) {
    for job in mirrors(running).await.unwrap_or_default() {
        let _has_ended = running.tell("job-dismiss", json!({"id": job["id"]})).await;
    }
    let nodes = running.nodes().await.unwrap_or_default();
    for node in nodes.iter().filter(|node| node.starts_with(MIRROR)) {
        let _the_next_move_says_so = running.tell("blockdev-del", json!({"node-name": node})).await;
    }
    running.drop_key(CREDENTIALS).await;
}
