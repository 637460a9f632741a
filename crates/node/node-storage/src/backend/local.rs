//! Volumes on this node's disk: one qcow2 file each, which appears atomically, by a rename.
//!
//! A volume created from an image has a full copy of it, unlike a guest's root disk, which is an overlay on the cached
//! image. A volume outlives its guests, and often the image's record in the cloud: a damaged or lost cache file could
//! then not be fetched again, and the volume would be lost with it. The copy runs in the same confinement as
//! conversions.
//!
//! Data is never created a second time. Before a volume is attached, its file is checked: QEMU would read zeros from a
//! truncated file, and the guest would overwrite data that could still be recovered. QEMU locks a file that a guest has
//! open, and the tools here refuse to touch it.
//!
//! A copy is point-in-time. If a guest is writing to the volume, its QEMU makes the copy with copy-before-write.
//! Otherwise the file is copied, and the agent ensures that nothing else touches the volume meanwhile.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use async_trait::async_trait;
use driver::{DriverError, ImageFormat, ImageSource, Volume, VolumeId, VolumeLocation};
use qemu::{AttachState, Context, Drive, Result, VolumeData, io_error};

use crate::backend::{Backend, Writer};
use crate::content::conversion;
use crate::qemu_img::{bytes_of, commit_file, lost, too_small};
use crate::storage::NodeStorage;

pub(super) struct Local<'a> {
    pub(super) storage: &'a NodeStorage,
}

#[async_trait]
impl Backend for Local<'_> {
    async fn ensure(&self, volume: &Volume, images: &dyn ImageSource) -> Result<()> {
        let path = self.storage.layout.volume_disk(volume.id);
        if path.exists() {
            return Ok(());
        }
        if !volume.fresh {
            return Err(lost(volume.id));
        }
        let cannot = |error: std::io::Error| io_error("cannot create the volume", &error);
        let fresh = path.with_extension("new");
        let bytes = bytes_of(volume.gib)?;
        let image = volume.image.as_ref().filter(|_| volume.copy_of.is_none());
        self.storage.check_space_for_volume(image.map_or(0, |image| image.size_bytes))?;
        std::fs::create_dir_all(self.storage.layout.volume(volume.id)).map_err(cannot)?;
        match image {
            None if let Some(source) = volume.copy_of => self.copy_file(source, &fresh).await?,
            None => self.storage.img.create_empty(&fresh, bytes).await?,
            Some(image) if image.virtual_size_bytes > bytes => {
                return Err(too_small(volume, image.virtual_size_bytes));
            }
            Some(image) => self.storage.copy_image(image, images, &fresh).await?,
        }
        self.storage.encrypt(volume, &fresh, image.is_none()).await?;
        self.commit(&fresh, &path, bytes, cannot).await
    }

    async fn check(&self, volume: &Volume) -> Result<()> {
        let path = self.storage.layout.volume_disk(volume.id);
        let (found, wanted) = (self.storage.img.check_file(&path, volume.id).await?, bytes_of(volume.gib)?);
        self.storage.layout.write_volume_limits(volume)?;
        if found < wanted { self.storage.img.grow_volume(&path, wanted).await } else { Ok(()) }
    }

    fn open(&self, volume: VolumeId, _: Option<u32>) -> Result<VolumeData> {
        let file = File::options().read(true).write(true).open(self.storage.layout.volume_disk(volume));
        file.map(VolumeData::File).context("cannot open the volume")
    }

    async fn grow(&self, volume: VolumeId, gib: u64) -> Result<()> {
        let (path, bytes) = (self.storage.layout.volume_disk(volume), bytes_of(gib)?);
        if !path.exists() {
            return Err(lost(volume));
        }
        if let Some(exporter) = self.storage.exports.exporter(volume).await? {
            return self.storage.exports.grow_exported(&exporter, volume, bytes).await;
        }
        if self.storage.img.volume_bytes(&path).await? >= bytes {
            return Ok(());
        }
        self.storage.img.grow_volume(&path, bytes).await
    }

    async fn copy(&self, writer: Writer<'_>, from: &VolumeLocation, to: &Volume) -> Result<()> {
        let path = self.storage.layout.volume_disk(to.id);
        if !to.fresh {
            self.storage.exports.reclaim(to.id, u64::MAX).await?;
        } else if path.exists() {
            return Ok(());
        }
        let cannot = |error: std::io::Error| io_error("cannot copy the volume", &error);
        let (fresh, bytes) = (path.with_extension("new"), bytes_of(to.gib)?);
        std::fs::create_dir_all(self.storage.layout.volume(to.id)).map_err(cannot)?;
        self.storage.at(from).write_to(writer, from.volume, &fresh).await?;
        self.commit(&fresh, &path, bytes, cannot).await
    }

    async fn write_to(&self, writer: Writer<'_>, volume: VolumeId, into: &Path) -> Result<()> {
        if let Some(running) = writer.await?
            && let AttachState::Attached(_) = running.attach_state(Drive(volume)).await?
        {
            self.check_space_for_copy(volume)?;
            let (node, bytes) = running.stored(Drive(volume)).await?;
            self.storage.img.create_empty(into, bytes).await?;
            return running.export(&node, into).await;
        }
        if let Some(exporter) = self.storage.exports.exporter(volume).await? {
            self.check_space_for_copy(volume)?;
            let (top, bytes) = exporter.size(Drive(volume)).await?;
            self.storage.img.create_empty(into, bytes).await?;
            return exporter.export(&top, into).await;
        }
        self.copy_file(volume, into).await
    }

    async fn export(&self, writer: Writer<'_>, volume: VolumeId, format: ImageFormat, into: &Path) -> Result<()> {
        let disk =
            Some(self.storage.layout.volume_disk(volume)).filter(|disk| disk.exists()).ok_or_else(|| lost(volume))?;
        let copies = 1 + u64::from(conversion(format).is_some());
        let _space = self.storage.reserve_export(self.storage.img.extent(&disk).await?, (format, copies))?;
        self.storage.export_as(format, into, async move |copy| self.write_to(writer, volume, copy).await).await
    }

    async fn reclaim(&self, volume: &Volume) -> Result<()> {
        self.storage.exports.reclaim(volume.id, volume.attachment_epoch).await
    }

    async fn remove(&self, volume: VolumeId) -> Result<()> {
        self.storage.exports.reclaim(volume, u64::MAX).await?;
        let path = self.storage.layout.volume_disk(volume);
        if path.exists()
            && let Err(error @ DriverError::Failed(_)) = self.storage.img.volume_bytes(&path).await
        {
            return Err(error);
        }
        let cannot = |error: std::io::Error| io_error("cannot remove the volume", &error);
        match std::fs::remove_dir_all(self.storage.layout.volume(volume)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(cannot(error)),
            Ok(()) | Err(_) => {}
        }
        self.storage.layout.sync_volumes().map_err(cannot)
    }
}

impl Local<'_> {
    /// Extends `fresh` to `bytes`, and durably renames it to `path`.
    async fn commit(
        &self,
        fresh: &Path,
        path: &Path,
        bytes: u64,
        cannot: fn(std::io::Error) -> DriverError,
    ) -> Result<()> {
        if self.storage.img.volume_bytes(fresh).await? < bytes {
            self.storage.img.grow_volume(fresh, bytes).await?;
        }
        commit_file(fresh, path)?;
        self.storage.layout.sync_volumes().map_err(cannot)
    }

    fn check_space_for_copy(&self, volume: VolumeId) -> Result<()> {
        let file = std::fs::metadata(self.storage.layout.volume_disk(volume)).map_err(|_| lost(volume))?;
        self.storage.check_space_for_volume(file.blocks() * 512)
    }

    /// Writes an unattached volume to `into`.
    async fn copy_file(&self, volume: VolumeId, into: &Path) -> Result<()> {
        self.check_space_for_copy(volume)?;
        let path = self.storage.layout.volume_disk(volume);
        // Refuses a volume that is open elsewhere or damaged.
        self.storage.img.volume_bytes(&path).await?;
        self.storage.img.check_volume(&path).await?;
        self.storage.copy_idle_file(&path, into).await
    }
}
