//! Volumes on this node's disk, as qcow2 [layers](crate::layers). Their data appears atomically.
//!
//! Snapshots, clones and volumes from an image share layers with their source, and take constant time.
//! If layers cannot be shared, they are full copies: a QEMU that has the source open makes the copy with
//! copy-before-write, and otherwise the agent ensures that nothing else touches the source meanwhile.
//!
//! Data is never created a second time. Before a volume is attached, its files are checked: QEMU would read zeros from
//! a truncated file, and the guest would overwrite data that could still be recovered. QEMU locks a file that a guest
//! writes to, and the methods here refuse to touch it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use driver::{CaptureId, DriverError, ImageFormat, ImageRef, ImageSource, Volume, VolumeId};
use qemu::{AttachState, Context, Drive, Result, Running, VolumeData};

use crate::backend::{Backend, CopySource, CopyTarget, Writer, image_layer};
use crate::capture::OpenCapture;
use crate::content::conversion;
use crate::layers::Chain;
use crate::qemu_img::{bytes_of, lost, too_small};
use crate::space::Extent;
use crate::storage::NodeStorage;
use crate::verify::DiskName;

pub(super) struct Local<'a> {
    pub(super) storage: &'a NodeStorage,
}

#[async_trait]
impl Backend for Local<'_> {
    async fn ensure(&self, volume: &Volume, images: &dyn ImageSource) -> Result<()> {
        if self.storage.layers.exists(volume.id) {
            return Ok(());
        }
        if !volume.fresh {
            return Err(lost(volume.id));
        }
        let image = volume.image.as_ref().filter(|_| volume.copy_of.is_none());
        let bytes = bytes_of(volume.gib)?;
        if let Some(image) = image.filter(|image| image.virtual_size_bytes > bytes) {
            return Err(too_small(volume, image.virtual_size_bytes));
        }
        if self.share_source(volume, image, images).await? {
            return Ok(());
        }
        self.storage.check_space_for_volume(image.map_or(0, |image| image.size_bytes))?;
        let fresh = self.unfinished(volume.id)?;
        match (image, volume.copy_of) {
            (Some(image), _) => self.storage.copy_image(image, images, &fresh).await?,
            (None, Some(source)) => self.write_copy(None, source, &fresh).await?,
            (None, None) => self.storage.img.create_empty(&fresh, bytes).await?,
        }
        self.storage.encrypt(volume, &fresh, image.is_none()).await?;
        self.commit(&fresh, volume).await
    }

    async fn check(&self, volume: &Volume) -> Result<()> {
        self.storage.layers.grow(volume.id, bytes_of(volume.gib)?).await?;
        self.storage.layout.write_volume_limits(volume)
    }

    async fn has_data(&self, volume: VolumeId) -> Result<bool> {
        Ok(self.storage.layers.exists(volume))
    }

    fn open(&self, volume: VolumeId, _: Option<u32>) -> Result<VolumeData> {
        self.storage.layers.open(volume)
    }

    async fn grow(&self, volume: VolumeId, gib: u64) -> Result<()> {
        let bytes = bytes_of(gib)?;
        match self.storage.exports.exporter(volume).await? {
            Some(exporter) => self.storage.exports.grow_exported(&exporter, volume, bytes).await,
            None => self.storage.layers.grow(volume, bytes).await,
        }
    }

    async fn grow_attached(&self, running: &Running, drive: Drive, bytes: u64, gib: u64) -> Result<()> {
        if bytes >> 30 >= gib {
            return Ok(());
        }
        self.storage.layers.settle(drive.0, running).await?;
        running.resize(drive, gib << 30).await
    }

    async fn copy_within(&self, writer: Writer<'_>, from: VolumeId, to: &Volume) -> Result<()> {
        if !self.prepare_copy(to).await? {
            return Ok(());
        }
        let holder = self.holder(writer, from).await?;
        if self.share(holder.as_deref(), from, to).await? {
            return Ok(());
        }
        let fresh = self.unfinished(to.id)?;
        self.write_copy(holder.as_deref(), from, &fresh).await?;
        self.commit(&fresh, to).await
    }

    async fn copy_from(&self, source: CopySource<'_>, to: &Volume) -> Result<()> {
        if !self.prepare_copy(to).await? {
            return Ok(());
        }
        let fresh = self.unfinished(to.id)?;
        source.write_to(CopyTarget::File(&fresh)).await?;
        self.commit(&fresh, to).await
    }

    async fn write_to(&self, writer: Writer<'_>, volume: VolumeId, target: CopyTarget<'_>) -> Result<()> {
        match target {
            CopyTarget::File(into) => {
                self.write_copy(self.holder(writer, volume).await?.as_deref(), volume, into).await
            }
            CopyTarget::Remote { .. } => {
                let chain = self.storage.layers.read(volume).await?;
                target.fill(self.storage, DiskName::qcow2(&chain.source())).await
            }
        }
    }

    async fn export(&self, writer: Writer<'_>, volume: VolumeId, format: ImageFormat, into: &Path) -> Result<()> {
        let holder = self.holder(writer, volume).await?;
        let used_bytes = self.storage.layers.used_bytes(volume)?;
        let extent = Extent { used_bytes, virtual_bytes: used_bytes };
        if let Some(options) = conversion(format)
            && let Some(chain) = self.stable_content(holder.as_deref(), volume).await?
        {
            let _space = self.storage.reserve_export(extent, 1)?;
            return self.storage.convert_chain(&chain, options, into).await;
        }
        let _space = self.storage.reserve_export(extent, 1 + u64::from(conversion(format).is_some()))?;
        self.storage
            .export_as(format, into, async move |copy| self.write_copy(holder.as_deref(), volume, copy).await)
            .await
    }

    async fn capture(&self, writer: Writer<'_>, volume: VolumeId, id: CaptureId) -> Result<()> {
        self.storage.layers.capture(volume, self.holder(writer, volume).await?.as_deref(), id).await
    }

    async fn open_capture(&self, volume: VolumeId, id: CaptureId, since: Option<CaptureId>) -> Result<OpenCapture> {
        self.storage.layers.open_capture(volume, id, since).await
    }

    async fn retain_captures(&self, volume: VolumeId, keep: &[CaptureId]) -> Result<()> {
        self.storage.layers.retain_captures(volume, keep)
    }

    async fn reclaim(&self, volume: &Volume) -> Result<()> {
        self.storage.exports.reclaim(volume.id, volume.attachment_epoch).await
    }

    /// No other node opens the files, and [`Backend::reclaim`] ends their export.
    async fn acquire(&self, _: &Volume) -> Result<bool> {
        Ok(true)
    }

    /// QEMU's lock on the top layer excludes a second writer.
    async fn confirm(&self, _: &Path, _: &Running, _: VolumeId) -> Result<()> {
        Ok(())
    }

    async fn remove(&self, volume: VolumeId) -> Result<()> {
        self.storage.exports.reclaim(volume, u64::MAX).await?;
        self.storage.layers.remove(volume).await
    }
}

/// The result of an attempt to use layers; `None` if it was refused, so that a full copy is needed.
pub(super) fn unless_refused<T>(volume: VolumeId, attempt: Result<T>) -> Result<Option<T>> {
    match attempt {
        Err(DriverError::Refused(reason)) => {
            tracing::warn!(%volume, %reason, "a volume's layers cannot be shared: it is copied in full");
            Ok(None)
        }
        Ok(_) | Err(DriverError::Failed(_)) => attempt.map(Some),
    }
}

impl Local<'_> {
    /// Ends the export of a volume whose data a copy replaces. Returns false if an earlier attempt has made the copy.
    async fn prepare_copy(&self, to: &Volume) -> Result<bool> {
        if to.fresh {
            return Ok(!self.storage.layers.exists(to.id));
        }
        self.storage.exports.reclaim(to.id, u64::MAX).await.map(|()| true)
    }

    /// The QEMU that has the volume open: its guest's, or its exporter's.
    async fn holder(&self, writer: Writer<'_>, volume: VolumeId) -> Result<Option<Arc<Running>>> {
        if let Some(running) = writer.await?
            && let AttachState::Attached(_) = running.attach_state(Drive(volume)).await?
        {
            return Ok(Some(running));
        }
        self.storage.exports.exporter(volume).await
    }

    /// Creates a fresh volume from the layers of its source. Returns whether that was possible.
    async fn share_source(&self, volume: &Volume, image: Option<&ImageRef>, images: &dyn ImageSource) -> Result<bool> {
        let layers = &self.storage.layers;
        if volume.encryption.is_some_and(|encryption| encryption.encrypts_source) {
            return Ok(false);
        }
        if let Some(source) = volume.copy_of {
            return self.share(None, source, volume).await;
        }
        let Some(image) = image.filter(|image| !image.is_streamed_backup()) else { return Ok(false) };
        let base = image_layer::ensure(self.storage, image, images).await?;
        Ok(unless_refused(volume.id, layers.create_from(volume.id, &base, bytes_of(volume.gib)?).await)?.is_some())
    }

    /// Gives `to` the layers of `from`. Returns whether that was possible.
    async fn share(&self, holder: Option<&Running>, from: VolumeId, to: &Volume) -> Result<bool> {
        let layers = &self.storage.layers;
        self.storage.check_space_for_volume(0)?;
        let Some(chain) = unless_refused(from, layers.freeze(from, holder).await)? else { return Ok(false) };
        Ok(unless_refused(from, layers.create_from(to.id, &chain, bytes_of(to.gib)?).await)?.is_some())
    }

    /// The present content of a volume as files that do not change; `None`: only its holder can copy it.
    async fn stable_content(&self, holder: Option<&Running>, volume: VolumeId) -> Result<Option<Chain>> {
        let layers = &self.storage.layers;
        match holder {
            None => layers.read(volume).await.map(Some),
            Some(running) => {
                let frozen = layers.freeze(volume, holder).await;
                unless_refused(volume, frozen.inspect(|_| running.note_copy_started()))
            }
        }
    }

    /// Writes a point-in-time copy of a volume to `into`, as one qcow2 file.
    async fn write_copy(&self, holder: Option<&Running>, volume: VolumeId, into: &Path) -> Result<()> {
        if self.storage.layout.contains(into) {
            self.storage.check_space_for_volume(self.storage.layers.used_bytes(volume)?)?;
        }
        if let Some(chain) = self.stable_content(holder, volume).await? {
            return match chain.single_file() {
                Some(file) => self.storage.copy_idle_file(file, into).await,
                None => self.storage.convert_chain(&chain, &["-O", "qcow2"], into).await,
            };
        }
        let holder = holder.ok_or_else(|| lost(volume))?;
        let (node, bytes) = holder.stored(Drive(volume)).await?;
        self.storage.img.create_empty(into, bytes).await?;
        holder.export(&node, into).await
    }

    /// The file in which the data of a volume is created.
    fn unfinished(&self, volume: VolumeId) -> Result<PathBuf> {
        std::fs::create_dir_all(self.storage.layout.volume(volume)).context("cannot create the volume")?;
        Ok(self.storage.layout.volume_disk(volume).with_extension("new"))
    }

    /// Extends `fresh` to the volume's size, and makes it the volume's data.
    async fn commit(&self, fresh: &Path, volume: &Volume) -> Result<()> {
        let bytes = bytes_of(volume.gib)?;
        if self.storage.img.volume_bytes(fresh).await? < bytes {
            self.storage.img.grow_volume(fresh, bytes).await?;
        }
        self.storage.layers.install(volume.id, fresh).await
    }
}
