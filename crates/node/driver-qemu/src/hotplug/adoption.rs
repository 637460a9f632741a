//! Makes the file of a root or ephemeral disk a local volume, without a copy and without a restart of its guest.
//!
//! A running guest is paused while its QEMU closes the file, and opens it again as the volume. This shares the record of a
//! [relocation](super::relocation): every failure before the switch is a refusal, and every later one is retried.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use driver::{DriverError, GuestSpec, ImageFormat, ImageSource, OwnDisk, Volume};
use node_storage::{Chain, ensure_image_layer};
use qemu::files::off_thread;
use qemu::relocation::VolumeMirror;
use qemu::{Context, Drive, Result, Running, refused};

use super::relocation::{AttachedVolume, Record, Stage, pause, resume};
use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;
use crate::guest::{disk_header, scsi};
use crate::layout::GuestDir;

const CANNOT: &str = "cannot make the disk a volume";

/// The adoption of one disk.
pub(crate) struct Adoption<'a> {
    pub(crate) guests: &'a Arc<Guests>,
    /// It has the volume already.
    pub(crate) spec: &'a GuestSpec,
    pub(crate) volume: &'a Volume,
    pub(crate) disk: OwnDisk,
}

impl Adoption<'_> {
    pub(crate) async fn execute(&self, images: &dyn ImageSource) -> Result<()> {
        let Err(error) = self.advance(images).await else { return Ok(()) };
        let record = Record::read(&self.dir(), self.volume.id)?;
        if self.has_volume() || record.as_ref().is_some_and(|record| record.stage != Stage::Copying) {
            return Err(error.into_retryable());
        }
        if let Some(record) = &record {
            if let Some(running) = self.guests.find_running(self.spec.id).await? {
                resume(&running, record).await?;
            }
            Record::remove(&self.dir())?;
        }
        Err(DriverError::Refused(error.failure().clone()))
    }

    async fn advance(&self, images: &dyn ImageSource) -> Result<()> {
        let guests = self.guests;
        let base = if self.has_volume() { None } else { self.prepare(images).await? };
        let record = Record::read(&self.dir(), self.volume.id)?;
        match guests.find_running(self.spec.id).await? {
            Some(running) if record.is_some() || !self.has_volume() => {
                self.switch(&running, record, base.as_ref()).await?;
            }
            Some(_) | None => self.move_file(base.as_ref()).await?,
        }
        Record::remove(&self.dir())?;
        // A disk can have the size of its image, but a volume has whole GiB.
        guests.grow(Some(self.spec.id), &self.volume.location(), self.volume.gib).await
    }

    /// Checks the file, and returns the layer of its base image. The guest still runs.
    async fn prepare(&self, images: &dyn ImageSource) -> Result<Option<Chain>> {
        let file = self.file();
        if !file.try_exists().context(CANNOT)? {
            return Err(refused!(DataMissing, "{CANNOT}: {} is missing", file.display()));
        }
        if disk_header::check_root(&self.dir(), &file)?.is_some() != self.is_overlay() {
            return Err(refused!("{CANNOT}: its header does not match its image"));
        }
        if HardwareRecord::read(&self.dir())?.is_none() {
            return Err(refused!(HotPlugUnavailable, "the server was started by an earlier release: restart it"));
        }
        let storage = &self.guests.storage;
        // A pause that lacked the space for its records could not end.
        storage.check_space_for_volume(0)?;
        super::raise_limits(self.guests, self.spec, Some(self.volume))?;
        let base = match self.is_overlay() {
            true => Some(ensure_image_layer(storage, &self.spec.image, images).await?),
            false => None,
        };
        // The pause waits for QEMU's own flush, which then has little to do.
        off_thread("flush a disk", move || File::open(file).and_then(|it| it.sync_data()).context(CANNOT)).await?;
        Ok(base)
    }

    async fn switch(&self, running: &Arc<Running>, record: Option<Record>, base: Option<&Chain>) -> Result<()> {
        let attached = AttachedVolume::new(self.guests, self.spec.id, self.volume);
        let mut record = match record {
            Some(record) => record,
            None => attached.begin(self.volume, Some(running)).await?,
        };
        let _quiesces = self.guests.quiesces.exclude(self.spec.id, running).await?;
        let _plugging = running.plugging.lock().await;
        if record.stage == Stage::Copying {
            pause(running).await?;
            record.stage = Stage::Switched;
            record.write(&self.dir())?;
        }
        if record.stage == Stage::Switched {
            let nodes = VolumeMirror { running, drive: Drive(self.volume.id), is_read_only: false };
            let base_node = self.is_overlay().then_some("base");
            qemu::adoption::close_file(nodes, &self.name(), base_node).await.context(CANNOT)?;
            self.move_file(base).await?;
            nodes.reopen(attached.destination(self.volume).await?).await.context(CANNOT)?;
            record.stage = Stage::Opened;
            record.write(&self.dir())?;
        }
        resume(running, &record).await
    }

    async fn move_file(&self, base: Option<&Chain>) -> Result<()> {
        let dir = self.dir();
        self.guests.storage.layers.adopt_file(self.volume.id, &self.file(), base).await?;
        self.guests.record(&dir, self.spec).await?;
        let Some(mut recorded) = HardwareRecord::read(&dir)? else { return Ok(()) };
        scsi::record_boot_volume(&mut recorded, self.volume.id);
        recorded.write(&dir)
    }

    fn has_volume(&self) -> bool {
        self.guests.storage.layers.exists(self.volume.id)
    }

    fn is_overlay(&self) -> bool {
        self.disk == OwnDisk::Root && !self.spec.is_flat && self.spec.image.format != ImageFormat::Iso
    }

    fn dir(&self) -> GuestDir {
        self.guests.layout.guest(self.spec.id)
    }

    /// The name of its file and of its block node.
    fn name(&self) -> String {
        if self.disk == OwnDisk::Root { "disk".to_owned() } else { self.disk.to_string() }
    }

    fn file(&self) -> PathBuf {
        self.dir().join(&self.name()).with_extension("qcow2")
    }
}
