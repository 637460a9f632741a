//! Volumes in NFS pools: one qcow2 file each, in a directory that all nodes have mounted ([`crate::nfs`]).
//!
//! NFS cannot fence a writer, so the cell starts another attachment only after a confirmed detach or a fenced host. Two
//! more checks protect against a fenced host that returns, and against a restored cell's outdated records:
//!
//! - QEMU locks the file, so no second process on any node can write to it.
//! - The latest attachment epoch is stored beside the data. A new attachment raises it before QEMU opens the file. A guest
//!   starts paused, and checks it afterwards. So a guest whose volume has moved on never writes to it.
//!
//! Snapshots, clones and captures are full copies. Shared layers would need a lock for their merges that spans nodes.
//!
//! Every access to the share runs in [`blocking`].

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use driver::pool::display_name;
use driver::{CaptureId, DriverError, ImageFormat, ImageSource, Volume, VolumeId, VolumeLocation};
use qemu::{AttachState, Context, Drive, Result, Running, VolumeData, failed, refused};

use crate::backend::{Backend, Writer};
use crate::blocking;
use crate::capture::{OpenCapture, ToolDisk};
use crate::content::conversion;
use crate::nfs::{StoredEpoch, VolumeDir, data_ranges};
use crate::qemu_img::{bytes_of, too_small};
use crate::storage::NodeStorage;

/// How long a new attachment waits for locks. An NFS server releases those of a dead host after its lease, usually 90 s.
const LOCK_TIMEOUT: Duration = Duration::from_secs(180);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(250);
const CAPTURE_PREFIX: &str = "capture-";

pub(super) struct Nfs<'a> {
    pub(super) storage: &'a NodeStorage,
    pub(super) pool: String,
    /// The epoch that [`Backend::confirm`] requires.
    pub(super) attachment_epoch: u64,
}

fn capture_name(id: CaptureId) -> String {
    format!("{CAPTURE_PREFIX}{id}.qcow2")
}

fn epoch(number: u64) -> StoredEpoch {
    StoredEpoch { number, has_ended: false }
}

#[async_trait]
impl Backend for Nfs<'_> {
    async fn ensure(&self, volume: &Volume, images: &dyn ImageSource) -> Result<()> {
        blocking::wait(async {
            let dir = self.dir(volume.id).await?;
            if !dir.has_data()? {
                if !volume.fresh {
                    return Err(self.missing(volume.id));
                }
                let fresh = self.begin(&dir, &dir.disk())?;
                let written = async {
                    self.fill(volume, images, &fresh).await?;
                    self.extend(&fresh, volume.gib).await?;
                    dir.raise_epoch(epoch(volume.attachment_epoch))?;
                    dir.commit(&fresh, &dir.disk(), false)
                };
                discard_on_error(&fresh, written.await)?;
            }
            self.storage.layout.write_remote_volume(volume)
        })
        .await
    }

    async fn check(&self, volume: &Volume) -> Result<()> {
        self.storage.layout.write_remote_volume(volume)?;
        self.storage.layout.write_volume_limits(volume)?;
        blocking::wait(async {
            let dir = self.existing(volume.id).await?;
            // During a live migration, the source still has it open.
            if !self.take_over(&dir, volume).await? || dir.is_in_use()? {
                return Ok(());
            }
            self.storage.img.check_file(&dir.disk(), volume.id).await?;
            self.extend(&dir.disk(), volume.gib).await
        })
        .await
    }

    async fn has_data(&self, volume: VolumeId) -> Result<bool> {
        blocking::wait(async { self.dir(volume).await?.has_data() }).await
    }

    fn open(&self, volume: VolumeId, _: Option<u32>) -> Result<VolumeData> {
        blocking::call(|| {
            let dir = VolumeDir::open(self.storage.pools.share(&self.pool)?, volume)?;
            File::options()
                .read(true)
                .write(true)
                .open(dir.disk())
                .map(VolumeData::File)
                .context("cannot open the volume")
        })
    }

    fn is_on_nfs(&self) -> bool {
        true
    }

    async fn grow(&self, volume: VolumeId, gib: u64) -> Result<()> {
        blocking::wait(async {
            let dir = self.existing(volume).await?;
            self.extend(&dir.disk(), gib).await
        })
        .await
    }

    async fn copy(&self, writer: Writer<'_>, from: &VolumeLocation, to: &Volume) -> Result<()> {
        blocking::wait(async {
            let dir = self.dir(to.id).await?;
            if to.fresh && dir.has_data()? {
                return Ok(());
            }
            let (source, fresh) = (self.storage.at(from), self.begin(&dir, &dir.disk())?);
            let written = async {
                if from.pool.is_none() {
                    // Any remote guest has already detached it.
                    self.storage.exports.reclaim(from.volume, u64::MAX).await?;
                }
                source.write_to(writer, from.volume, &fresh).await.map_err(|error| self.in_pool(error))?;
                self.extend(&fresh, to.gib).await?;
                if !to.fresh && dir.has_data()? {
                    self.wait_until_unused(&dir, to.id).await?;
                    dir.raise_epoch(StoredEpoch { has_ended: true, ..dir.epoch()? })?;
                }
                dir.commit(&fresh, &dir.disk(), !to.fresh)
            };
            discard_on_error(&fresh, written.await)
        })
        .await
    }

    async fn write_to(&self, writer: Writer<'_>, volume: VolumeId, into: &Path) -> Result<()> {
        blocking::wait(async {
            let dir = self.existing(volume).await?;
            if let Some(running) = writer.await?
                && let AttachState::Attached(_) = running.attach_state(Drive(volume)).await?
            {
                let (node, bytes) = running.stored(Drive(volume)).await?;
                self.storage.img.create_empty(into, bytes).await?;
                return running.export(&node, into).await;
            }
            self.storage.img.check_file(&dir.disk(), volume).await?;
            if self.storage.layout.contains(into) {
                self.storage.check_space_for_volume(self.storage.img.extent(&dir.disk()).await?.used_bytes)?;
            }
            // Unlike a copy of the file, this holds the lock that excludes a writer on another node.
            self.storage.img.flatten(&dir.disk(), into).await
        })
        .await
    }

    async fn export(&self, writer: Writer<'_>, volume: VolumeId, format: ImageFormat, into: &Path) -> Result<()> {
        let measured = blocking::wait(async {
            let dir = self.existing(volume).await?;
            self.storage.img.extent(&dir.disk()).await
        });
        let _space = self.storage.reserve_export(measured.await?, 1 + u64::from(conversion(format).is_some()))?;
        self.storage.export_as(format, into, async move |copy| self.write_to(writer, volume, copy).await).await
    }

    async fn capture(&self, writer: Writer<'_>, volume: VolumeId, id: CaptureId) -> Result<()> {
        blocking::wait(async {
            let dir = self.existing(volume).await?;
            let target = dir.join(&capture_name(id));
            if target.try_exists().context("cannot inspect the capture")? {
                return Ok(());
            }
            let fresh = self.begin(&dir, &target)?;
            let written = self.write_to(writer, volume, &fresh).await.map_err(|error| self.in_pool(error));
            discard_on_error(&fresh, written.and_then(|()| dir.commit(&fresh, &target, false)))
        })
        .await
    }

    async fn open_capture(&self, volume: VolumeId, id: CaptureId, _since: Option<CaptureId>) -> Result<OpenCapture> {
        blocking::wait(async {
            let dir = self.existing(volume).await?;
            let path = dir.join(&capture_name(id));
            if !path.try_exists().context("cannot inspect the capture")? {
                return Err(refused!("the capture of the volume {volume} is not in the pool {}", self.name()));
            }
            let bytes = self.storage.img.volume_bytes(&path).await?;
            let allocated = data_ranges(&self.storage.img, &path).await?;
            let disk = ToolDisk::qcow2(File::open(&path).context("cannot open the capture")?);
            Ok(OpenCapture { bytes, disk, allocated, changed: None, guard: None })
        })
        .await
    }

    async fn retain_captures(&self, volume: VolumeId, keep: &[CaptureId]) -> Result<()> {
        let is_unwanted =
            |name: &str| name.starts_with(CAPTURE_PREFIX) && keep.iter().all(|id| capture_name(*id) != name);
        blocking::wait(async { self.dir(volume).await?.remove_files(is_unwanted) }).await
    }

    async fn remove(&self, volume: VolumeId) -> Result<()> {
        blocking::wait(async {
            let dir = self.dir(volume).await?;
            if dir.has_data()? && dir.is_in_use()? {
                return Err(failed!("a process on some node still has the volume {volume} open"));
            }
            dir.remove()?;
            self.storage.layout.remove_remote_volume(volume)
        })
        .await
    }

    async fn acquire(&self, volume: &Volume) -> Result<bool> {
        blocking::wait(async {
            let dir = self.existing(volume.id).await?;
            self.take_over(&dir, volume).await
        })
        .await
    }

    async fn confirm(&self, _guest_dir: &Path, _: &Running, volume: VolumeId) -> Result<()> {
        let stored = blocking::wait(async { self.existing(volume).await?.epoch() }).await?;
        if stored != epoch(self.attachment_epoch) {
            return Err(refused!("the volume {volume} has since been attached to another server"));
        }
        Ok(())
    }
}

impl Nfs<'_> {
    fn name(&self) -> &str {
        display_name(&self.pool)
    }

    fn missing(&self, volume: VolumeId) -> DriverError {
        refused!("the volume {volume} is not in the pool {}", self.name())
    }

    /// Corrects the error of a tool that has written to the pool.
    fn in_pool(&self, error: DriverError) -> DriverError {
        match error {
            DriverError::Refused(text) if text.ends_with("no space left on the node's disk") => self.full(),
            DriverError::Refused(_) | DriverError::Failed(_) => error,
        }
    }

    fn full(&self) -> DriverError {
        refused!("no space left in the pool {}", self.name())
    }

    async fn dir(&self, volume: VolumeId) -> Result<VolumeDir> {
        self.storage.pools.configured().await;
        VolumeDir::open(self.storage.pools.share(&self.pool)?, volume)
    }

    /// The directory of a volume that has data. The caller runs in [`blocking`].
    pub(super) async fn existing(&self, volume: VolumeId) -> Result<VolumeDir> {
        let dir = self.dir(volume).await?;
        if dir.has_data()? { Ok(dir) } else { Err(self.missing(volume)) }
    }

    /// The temporary path of a new file. The rest of a full pool is left to existing volumes.
    fn begin(&self, dir: &VolumeDir, target: &Path) -> Result<PathBuf> {
        dir.remove_attempts(target)?;
        if dir.share.space()?.is_full() {
            return Err(self.full());
        }
        dir.begin(target, u64::from_le_bytes(self.storage.world.random()))
    }

    async fn extend(&self, file: &Path, gib: u64) -> Result<()> {
        let (img, bytes) = (&self.storage.img, bytes_of(gib)?);
        if img.volume_bytes(file).await? >= bytes {
            return Ok(());
        }
        img.grow_volume(file, bytes).await.map_err(|error| self.in_pool(error))
    }

    /// Writes a new volume's content to `fresh`.
    async fn fill(&self, volume: &Volume, images: &dyn ImageSource, fresh: &Path) -> Result<()> {
        let (storage, bytes) = (self.storage, bytes_of(volume.gib)?);
        let encrypts = volume.encryption.is_some_and(|encryption| encryption.encrypts_source);
        let written = match (volume.copy_of, &volume.image) {
            (Some(source), _) => self.write_to(Box::pin(std::future::ready(Ok(None))), source, fresh).await,
            (None, Some(image)) if image.virtual_size_bytes > bytes => Err(too_small(volume, image.virtual_size_bytes)),
            (None, None) if !encrypts => storage.img.create_empty(fresh, bytes).await,
            (None, Some(image)) if image.is_streamed_backup() && !encrypts => {
                storage.copy_image(image, images, fresh).await
            }
            (None, _) => {
                let staged = storage.stage(volume, images).await?;
                storage.img.flatten(&staged.path, fresh).await
            }
        };
        written.map_err(|error| self.in_pool(error))
    }

    /// Stores the epoch of this attachment. Returns false if a later one owns the volume. A guest that still has the
    /// volume open retains its epoch.
    async fn take_over(&self, dir: &VolumeDir, volume: &Volume) -> Result<bool> {
        let (stored, own) = (dir.epoch()?, epoch(volume.attachment_epoch));
        if stored >= own {
            return Ok(stored == own);
        }
        self.wait_until_unused(dir, volume.id).await?;
        Ok(dir.raise_epoch(own)? == own)
    }

    async fn wait_until_unused(&self, dir: &VolumeDir, volume: VolumeId) -> Result<()> {
        let world = &self.storage.world;
        let deadline = world.now() + LOCK_TIMEOUT;
        while dir.is_in_use()? {
            if world.now() >= deadline {
                return Err(refused!(
                    "the volume {volume} is locked in the pool {}: it is being copied, a guest on another node has it open, or \
                     the NFS server retains the locks of a dead host",
                    self.name()
                ));
            }
            world.sleep(LOCK_POLL_INTERVAL).await;
        }
        Ok(())
    }
}

fn discard_on_error(fresh: &Path, written: Result<()>) -> Result<()> {
    if written.is_err() {
        let _removed_by_the_next_attempt = std::fs::remove_file(fresh);
    }
    written
}
