//! Migrates an attached volume to a pool or to this node's disk: by a mirror if its guest runs, else by a copy.
//!
//! A record in the guest's directory decides which location has the data. It changes to the new one while the guest is
//! paused and both are equal. Before that, every failure is a refusal, which the agent undoes. After it, every failure is
//! retried. The agent runs no other action on the guest meanwhile.

use std::sync::Arc;
use std::time::Duration;

use driver::{DriverError, GuestId, ImageSource, ObservedState, Volume, VolumeId, VolumeLocation};
use node_storage::Relocation;
use qemu::commands::{QueryStatus, RunState, Stop};
use qemu::relocation::{Destination, MirrorState, VolumeMirror};
use qemu::{Context, Drive, Result, Running, failed, files, refused};
use serde::{Deserialize, Serialize};
use world::blocking;

use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;
use crate::guest::io::NFS_IO;
use crate::layout::GuestDir;

const FILE: &str = "relocation.json";
const CANNOT: &str = "cannot migrate the volume";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// QEMU reports no progress while it searches a volume for data.
const STALL_TIMEOUT: Duration = Duration::from_secs(1800);
/// How long a process that has closed its monitor may take to exit.
const EXIT_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stage {
    /// The old location has the data.
    Copying,
    /// The new location has it. QEMU may still have the old one open, and the guest must stay paused.
    Switched,
    /// The guest uses the new location.
    Opened,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    volume: String,
    /// The new location.
    pool: Option<String>,
    attachment_epoch: u64,
    pub(super) stage: Stage,
    /// The run that was not paused when the migration began, and so is resumed after each pause.
    resumes: Option<u64>,
}

impl Record {
    pub(super) fn read(dir: &GuestDir, volume: VolumeId) -> Result<Option<Record>> {
        Ok(files::read::<Record>(&dir.join(FILE))?.filter(|record| record.volume == volume.to_string()))
    }

    pub(super) fn write(&self, dir: &GuestDir) -> Result<()> {
        files::write(&dir.join(FILE), self).context("cannot record the migration of the volume")
    }

    pub(super) fn remove(dir: &GuestDir) -> Result<()> {
        files::remove_synced(&dir.join(FILE))
    }
}

/// Fails while the block nodes and the records of this volume belong to a migration.
pub(crate) fn require_settled(dir: &GuestDir, volume: VolumeId) -> Result<()> {
    match Record::read(dir, volume)? {
        Some(record) if record.stage != Stage::Opened => Err(failed!("the volume {volume} is migrating")),
        Some(_) | None => Ok(()),
    }
}

/// The guest's power state. The pause of a migration is none.
pub(crate) fn power_state(dir: &GuestDir, observed: ObservedState) -> ObservedState {
    let ObservedState::Paused(run) = observed else { return observed };
    let record = files::read::<Record>(&dir.join(FILE)).ok().flatten();
    if record.is_some_and(|record| record.resumes == Some(run.0)) { ObservedState::Running(run) } else { observed }
}

/// One guest's volume, in the location that the agent has logged.
pub(crate) struct AttachedVolume<'a> {
    guests: &'a Arc<Guests>,
    guest: GuestId,
    dir: GuestDir,
    volume: &'a Volume,
}

impl<'a> AttachedVolume<'a> {
    pub(crate) fn new(guests: &'a Arc<Guests>, guest: GuestId, volume: &'a Volume) -> AttachedVolume<'a> {
        AttachedVolume { guests, guest, dir: guests.layout.guest(guest), volume }
    }

    /// Migrates the volume to the location of `to`.
    pub(crate) async fn relocate(&self, to: &Volume, images: &dyn ImageSource) -> Result<()> {
        let Err(error) = self.advance(to, images).await else { return Ok(()) };
        let has_switched = self.record(to).map(|record| record.is_some_and(|it| it.stage != Stage::Copying));
        if has_switched != Ok(false) || (matches!(error, DriverError::Failed(_)) && self.has_exited(to).await) {
            return Err(error.into_retryable());
        }
        // A write to a full pool only times out.
        if self.data(self.volume).is_full_ceph_pool(&to.location()).await {
            return Err(refused!(NoSpace, "{CANNOT}: no space left in the new location"));
        }
        Err(DriverError::Refused(error.failure().clone()))
    }

    /// Ends an unfinished migration, and deletes the copy in `unused`.
    pub(crate) async fn remove_copy(&self, unused: &VolumeLocation) -> Result<()> {
        // A migration from an export leaves its record, which says nothing about a later attachment.
        let record = Record::read(&self.dir, self.volume.id)?;
        let record = record.filter(|record| record.attachment_epoch >= self.volume.attachment_epoch);
        if record.as_ref().is_some_and(|it| it.pool == unused.pool && it.stage != Stage::Copying) {
            return Err(failed!("the guest has switched to this copy of the volume {}", unused.volume));
        }
        let running = self.guests.find_running(self.guest).await?;
        if let (Some(running), Some(record)) = (&running, &record) {
            self.remove_mirror(running, record).await?;
        }
        // The volume is not plugged in again while its records are incomplete.
        let _plugging = match &running {
            Some(running) => Some(running.plugging.lock().await),
            None => None,
        };
        let _costs_a_blocklist_entry = self.guests.storage.at(unused).unregister(self.dir.path(), unused.volume).await;
        match self.data(self.volume).remove(unused).await {
            Err(error) if record.as_ref().is_some_and(|it| it.stage == Stage::Copying) => {
                // A pool that this node cannot use must not block the guest's commands. `audit` reports the copy.
                if !matches!(error, DriverError::Refused(_)) && !self.data(self.volume).is_full_ceph_pool(unused).await
                {
                    return Err(error);
                }
                tracing::warn!(volume = %unused.volume, %error, "an unfinished copy of a volume may remain");
                self.data(self.volume).record()?;
            }
            removed => removed?,
        }
        if record.is_some() { Record::remove(&self.dir) } else { Ok(()) }
    }

    async fn advance(&self, to: &Volume, images: &dyn ImageSource) -> Result<()> {
        let running = self.guests.find_running(self.guest).await?;
        let mut record = match self.record(to)? {
            Some(record) => record,
            None => self.begin(to, running.as_ref()).await?,
        };
        let Some(running) = running else {
            if record.stage == Stage::Copying {
                self.data(self.volume).copy_idle(to).await?;
                Record { stage: Stage::Switched, ..record.clone() }.write(&self.dir)?;
            }
            self.data(to).record()?;
            return Record { stage: Stage::Opened, resumes: None, ..record }.write(&self.dir);
        };
        if record.stage == Stage::Copying {
            self.synchronize(&running, &record, to, images).await?;
        }
        let _quiesces = self.guests.quiesces.exclude(self.guest, &running).await?;
        let _plugging = running.plugging.lock().await;
        if record.stage == Stage::Copying {
            pause(&running).await?;
            self.mirror(&running).complete().await.context(CANNOT)?;
            record.stage = Stage::Switched;
            record.write(&self.dir)?;
        }
        let mut closed = Vec::new();
        if record.stage == Stage::Switched {
            closed = blocking::wait(Box::pin(self.reopen(&running, to))).await?;
            record.stage = Stage::Opened;
            record.write(&self.dir)?;
        }
        resume(&running, &record).await?;
        self.mirror(&running).release(closed).await;
        Record { resumes: None, ..record }.write(&self.dir)
    }

    pub(super) async fn begin(&self, to: &Volume, running: Option<&Arc<Running>>) -> Result<Record> {
        let mut resumes = None;
        if let Some(running) = running {
            let _quiesces = self.guests.quiesces.exclude(self.guest, running).await?;
            resumes = (running.state().await.context(CANNOT)? != RunState::Paused).then_some(running.run.0);
        }
        let (volume, pool, attachment_epoch) = (to.id.to_string(), to.pool.clone(), to.attachment_epoch);
        let record = Record { volume, pool, attachment_epoch, stage: Stage::Copying, resumes };
        record.write(&self.dir).map(|()| record)
    }

    /// Starts the mirror, or adopts that of an earlier agent, and waits until it is ready.
    async fn synchronize(
        &self,
        running: &Arc<Running>,
        record: &Record,
        to: &Volume,
        images: &dyn ImageSource,
    ) -> Result<()> {
        let (mirror, world) = (self.mirror(running), &running.world);
        // An agent that has left the guest paused may have begun to end the job.
        let is_interrupted = is_paused_by(running, record).await?;
        if is_interrupted || !mirror.is_active().await.context(CANNOT)? {
            self.remove_mirror(running, record).await?;
            let (_, bytes) = running.stored(mirror.drive).await?;
            self.data(self.volume).create_empty(to, bytes, images).await?;
            let destination = self.destination(to).await?;
            blocking::wait(Box::pin(mirror.open_copy(destination))).await.context(CANNOT)?;
            let _quiesces = self.guests.quiesces.exclude(self.guest, running).await?;
            let _plugging = running.plugging.lock().await;
            pause(running).await?;
            mirror.start(self.guests.outgoing.settings().bytes_per_second()).await.context(CANNOT)?;
            resume(running, record).await?;
        }
        let (mut last, mut changed_at) = (None, world.now());
        while let MirrorState::Copying(progress) = mirror.state().await.context(CANNOT)? {
            if last.replace(progress) != Some(progress) {
                changed_at = world.now();
            } else if world.now().since(changed_at) >= STALL_TIMEOUT {
                return Err(refused!("{CANNOT}: the copy makes no progress"));
            }
            world.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn remove_mirror(&self, running: &Arc<Running>, record: &Record) -> Result<()> {
        let mirror = self.mirror(running);
        if mirror.exists().await.context(CANNOT)? {
            let _quiesces = self.guests.quiesces.exclude(self.guest, running).await?;
            let _plugging = running.plugging.lock().await;
            running.execute(Stop).await.context(CANNOT)?;
            mirror.remove().await.context(CANNOT)?;
        }
        resume(running, record).await?;
        mirror.release_copy().await.context(CANNOT)
    }

    /// Returns the descriptor sets to release once the guest runs.
    async fn reopen(&self, running: &Running, to: &Volume) -> Result<Vec<u64>> {
        let mirror = self.mirror(running);
        let closed = mirror.close().await.context(CANNOT)?;
        self.data(to).record()?;
        mirror.reopen(self.destination(to).await?).await.context(CANNOT)?;
        self.guests.storage.backend(to).confirm(self.dir.path(), running, to.id).await?;
        Ok(closed)
    }

    pub(super) async fn destination(&self, to: &Volume) -> Result<Destination> {
        let backend = self.guests.storage.backend(to);
        let profile = HardwareRecord::read(&self.dir)?.and_then(|recorded| self.guests.io.disk_io(&recorded));
        let ceph_key = backend.ceph_key().await?;
        let disk_io = if to.is_on_mount() { Some(NFS_IO) } else { profile };
        Ok(Destination { data: backend.open(to.id, self.guests.user(&self.dir)?)?, ceph_key, disk_io })
    }

    /// Whether the guest ran when the migration began, and has ended since. The next attempt then makes a plain copy.
    async fn has_exited(&self, to: &Volume) -> bool {
        let Ok(Some(record @ Record { resumes: Some(_), .. })) = self.record(to) else { return false };
        let has_exited = match self.guests.find_running(self.guest).await {
            Ok(Some(running)) => running.ended(EXIT_TIMEOUT).await.is_some(),
            Ok(None) => true,
            Err(_) => false,
        };
        has_exited && Record { resumes: None, ..record }.write(&self.dir).is_ok()
    }

    /// The record of the migration to `to`.
    fn record(&self, to: &Volume) -> Result<Option<Record>> {
        let record = Record::read(&self.dir, to.id)?;
        Ok(record.filter(|record| record.pool == to.pool && record.attachment_epoch == to.attachment_epoch))
    }

    fn data<'b>(&'b self, current: &'b Volume) -> Relocation<'b> {
        Relocation { storage: &self.guests.storage, current }
    }

    fn mirror<'b>(&self, running: &'b Running) -> VolumeMirror<'b> {
        VolumeMirror { running, drive: Drive(self.volume.id), is_read_only: self.volume.is_read_only }
    }
}

/// Pauses the guest, which completes and flushes its writes. A guest that waits for space could resume at any moment.
pub(super) async fn pause(running: &Running) -> Result<()> {
    running.execute(Stop).await.context(CANNOT)?;
    match running.execute(QueryStatus).await.context(CANNOT)?.status {
        RunState::Paused => Ok(()),
        RunState::Watchdog => Err(refused!("{CANNOT}: its server was paused by its watchdog")),
        RunState::IoError => Err(refused!("{CANNOT}: its server is waiting for free space")),
        RunState::Prelaunch
        | RunState::Inmigrate
        | RunState::Postmigrate
        | RunState::Shutdown
        | RunState::InternalError
        | RunState::Other => Err(failed!("{CANNOT}: its server is starting or stopping")),
    }
}

async fn is_paused_by(running: &Running, record: &Record) -> Result<bool> {
    Ok(record.resumes == Some(running.run.0) && running.state().await.context(CANNOT)? == RunState::Paused)
}

pub(super) async fn resume(running: &Running, record: &Record) -> Result<()> {
    if is_paused_by(running, record).await? { running.resume().await.context(CANNOT) } else { Ok(()) }
}
