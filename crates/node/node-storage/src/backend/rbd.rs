//! Volumes in Ceph pools, which other nodes can reach too.
//!
//! A guest owns such a volume by its attachment epoch ([`crate::ceph`]). Another guest may have acquired it while this
//! node was unreachable; this guest then starts without it.
//!
//! A guest with such volumes starts paused until their ownership is confirmed, because QEMU must open them first.
//!
//! Ceph forgets a silent watcher after 30 seconds, and a writer need not hold the exclusive lock: it has just migrated,
//! or the image lacks that feature. So the addresses of a guest's QEMU are registered in the image's metadata, and the
//! next attachment blocklists them. Each copy of a guest has its own key, and removes it after it has closed the image,
//! so that the blocklist grows only with failures.
//!
//! `copy` has snapshots, clones, reverts and migrations, `fill` volumes from images and backups, and `capture` the sources of
//! backups.

mod capture;
mod copy;
mod fill;

use std::path::Path;
use std::sync::OnceLock;

use async_trait::async_trait;
use driver::{CaptureId, DriverError, FailureCode, ImageFormat, ImageSource, Volume, VolumeId};
use futures_util::future::try_join;
use qemu::commands::BlockResize;
use qemu::{AttachState, Context, Drive, Result, Running, VolumeData, files, refused};

use crate::backend::{Backend, CopySource, CopyTarget, Writer};
use crate::capture::OpenCapture;
use crate::ceph::Ceph;
use crate::ceph::clones::{CloneBase, EXPORT};
use crate::ceph::fencing::Ownership;
use crate::ceph::image::{ImageInfo, image_of, replaced, unfinished};
use crate::content::conversion;
use crate::qemu_img::bytes_of;
use crate::space::Extent;
use crate::storage::NodeStorage;
use crate::verify::DiskName;

/// The file, in the guest's directory, with the name of this copy of the guest.
const COPY_NAME: &str = "ceph-client.json";

pub(super) struct Rbd<'a> {
    storage: &'a NodeStorage,
    pool: String,
    /// The epoch that [`Backend::confirm`] requires.
    attachment_epoch: u64,
    /// The volume that [`Backend::ensure`] has found, and its size, which saves [`Backend::check`] a query.
    ensured: OnceLock<(VolumeId, u64)>,
}

#[async_trait]
impl Backend for Rbd<'_> {
    async fn ensure(&self, volume: &Volume, images: &dyn ImageSource) -> Result<()> {
        self.ensure_image(volume, images).await?;
        self.storage.layout.write_remote_volume(volume)
    }

    async fn check(&self, volume: &Volume) -> Result<()> {
        self.storage.layout.write_remote_volume(volume)?;
        self.storage.layout.write_volume_limits(volume)?;
        let wanted = bytes_of(volume.gib)?;
        if self.ensured.get().is_some_and(|(id, bytes)| *id == volume.id && *bytes >= wanted) {
            return Ok(());
        }
        self.grow(volume.id, volume.gib).await
    }

    async fn has_data(&self, volume: VolumeId) -> Result<bool> {
        let (ceph, image) = self.image(volume)?;
        Ok(ceph.info(&image).await?.is_some())
    }

    fn open(&self, volume: VolumeId, _: Option<u32>) -> Result<VolumeData> {
        Ok(VolumeData::Pool(self.storage.ceph()?.rbd_image(&self.pool, volume)))
    }

    async fn grow(&self, volume: VolumeId, gib: u64) -> Result<()> {
        let (ceph, image) = self.image(volume)?;
        if ceph.grow(&image, gib).await? { Ok(()) } else { Err(self.missing(volume)) }
    }

    /// Fences any stale writer first.
    async fn remove(&self, volume: VolumeId) -> Result<()> {
        let (ceph, image) = self.image(volume)?;
        let info = ceph.info(&image).await?;
        if info.is_none() {
            ceph.remove(&image).await?;
        } else if self.storage.pools.is_full(&self.pool) && self.blocks_writes().await? {
            ceph.remove_from_full_pool(&image).await?;
        } else {
            match ceph.acquire(&image, u64::MAX).await {
                Ok(_) => ceph.remove(&image).await?,
                // The node's report saves that query in a pool with space, but it lags, and needs a manager daemon.
                Err(_) if self.blocks_writes().await? => ceph.remove_from_full_pool(&image).await?,
                Err(error) => return Err(error),
            }
        }
        if let Some(info) = info {
            ceph.release_cinder_snapshot(volume, &info).await?;
        }
        let (fresh, old) = (unfinished(&image), replaced(&image));
        try_join(ceph.remove(&fresh), ceph.remove(&old)).await?;
        self.schedule_cleanup()?;
        self.storage.layout.remove_remote_volume(volume)
    }

    async fn copy_within(&self, writer: Writer<'_>, from: VolumeId, to: &Volume) -> Result<()> {
        copy::from_volume(self, writer, from, to).await
    }

    async fn copy_from(&self, source: CopySource<'_>, to: &Volume) -> Result<()> {
        copy::from_other_location(self, source, to).await
    }

    async fn capture(&self, writer: Writer<'_>, volume: VolumeId, id: CaptureId) -> Result<()> {
        capture::create(self, writer, volume, id).await
    }

    async fn open_capture(&self, volume: VolumeId, id: CaptureId, since: Option<CaptureId>) -> Result<OpenCapture> {
        capture::open(self, volume, id, since).await
    }

    async fn confirm_capture(&self, volume: VolumeId, id: CaptureId) -> Result<()> {
        capture::confirm(self, volume, id).await
    }

    async fn retain_captures(&self, volume: VolumeId, keep: &[CaptureId]) -> Result<()> {
        capture::retain(self, volume, keep).await
    }

    async fn write_to(&self, writer: Writer<'_>, volume: VolumeId, target: CopyTarget<'_>) -> Result<()> {
        let (into, options) = target.describe();
        // A copy to another pool succeeds also on a node whose own disk is full.
        let _space = match self.storage.layout.contains(into) {
            true => Some(self.storage.reserve("the volume", self.extent(volume).await?.used_bytes)?),
            false => None,
        };
        self.export_snapshot(writer, volume, options, into).await
    }

    async fn export(&self, writer: Writer<'_>, volume: VolumeId, format: ImageFormat, into: &Path) -> Result<()> {
        let _space = self.storage.reserve_export(self.extent(volume).await?, 1)?;
        self.export_snapshot(writer, volume, conversion(format).unwrap_or(&["-O", "qcow2"]), into).await
    }

    async fn ceph_key(&self) -> Result<Option<String>> {
        self.storage.ceph()?.key().await.map(Some)
    }

    async fn acquire(&self, volume: &Volume) -> Result<bool> {
        let (ceph, image) = self.image(volume.id)?;
        ceph.acquire(&image, volume.attachment_epoch).await
    }

    /// The image is extended last: that would wait for an unfenced writer.
    async fn prepare_attach(&self, volume: &Volume, images: &dyn ImageSource) -> Result<bool> {
        let (ceph, image) = self.image(volume.id)?;
        let ownership = if self.ensure_image(volume, images).await? {
            Ownership::default()
        } else {
            ceph.ownership(&image).await?
        };
        if !ceph.acquire_from(&image, volume.attachment_epoch, ownership).await? {
            return Ok(false);
        }
        self.check(volume).await.map(|()| true)
    }

    async fn register(&self, guest_dir: &Path, volume: VolumeId) -> Result<()> {
        let file = guest_dir.join(COPY_NAME);
        let name = match files::read::<String>(&file)? {
            Some(name) => name,
            None => {
                let name = format!("{:016x}", u64::from_le_bytes(self.storage.world.random()));
                files::write(&file, &name)
                    .context_as(FailureCode::StorageBackendFailed, "cannot register the guest with Ceph")?;
                name
            }
        };
        let (ceph, image) = self.image(volume)?;
        ceph.register(&image, &name).await
    }

    /// QEMU's address is registered first, and it takes the exclusive lock: a later attachment fences it by either, even
    /// if this node is partitioned from the pool by then.
    async fn confirm(&self, guest_dir: &Path, running: &Running, volume: VolumeId) -> Result<()> {
        // A read-only guest takes no lock and needs no fencing.
        if !self.storage.layout.is_read_only(volume) {
            self.register(guest_dir, volume).await?;
            let (top, size) = running.size(Drive(volume)).await?;
            // A resize to the same size changes nothing, but requires the lock.
            let locked = running.execute(BlockResize { node_name: &top, size }).await;
            locked.context("cannot lock the volume")?;
        }
        let (ceph, image) = self.image(volume)?;
        if ceph.attachment_epoch(&image).await? != self.attachment_epoch {
            return Err(refused!(VolumeInUse, "the volume {volume} has since been attached to another server"));
        }
        Ok(())
    }

    async fn unregister(&self, guest_dir: &Path, volume: VolumeId) -> Result<()> {
        let Some(name) = files::read::<String>(&guest_dir.join(COPY_NAME))? else { return Ok(()) };
        let (ceph, image) = self.image(volume)?;
        if self.storage.pools.is_full(&self.pool) && self.blocks_writes().await? {
            // The attempt would delay the deletion of a server until its timeout.
            return Err(refused!(NoSpace, "no space left in the pool {}", self.pool));
        }
        ceph.unregister(&image, &name).await
    }
}

impl<'a> Rbd<'a> {
    pub(super) fn new(storage: &'a NodeStorage, pool: String, attachment_epoch: u64) -> Rbd<'a> {
        Rbd { storage, pool, attachment_epoch, ensured: OnceLock::new() }
    }

    fn image(&self, volume: VolumeId) -> Result<(&Ceph, String)> {
        Ok((self.storage.ceph()?, image_of(&self.pool, volume)))
    }

    /// Whether Ceph has marked the pool as full.
    async fn blocks_writes(&self) -> Result<bool> {
        let name = driver::pool::display_name(&self.pool);
        Ok(self.storage.ceph()?.full_pools().await?.contains(name))
    }

    fn missing(&self, volume: VolumeId) -> DriverError {
        refused!(DataMissing, "the volume {volume} is not in the pool {}", self.pool)
    }

    /// Creates the image of a fresh volume, and refuses a missing one. Returns whether it has created an empty image.
    async fn ensure_image(&self, volume: &Volume, images: &dyn ImageSource) -> Result<bool> {
        let (ceph, image) = self.image(volume.id)?;
        let is_blank = volume.copy_of.is_none()
            && volume.image.is_none()
            && volume.encryption.is_none_or(|encryption| !encryption.encrypts_source);
        let is_new_and_empty = volume.fresh && is_blank && ceph.create(&image, volume.gib).await?;
        let bytes = if is_new_and_empty {
            bytes_of(volume.gib)?
        } else if let Some(bytes) = ceph.read_size(&image).await? {
            bytes
        } else if volume.fresh && !is_blank {
            self.schedule_cleanup()?;
            match volume.copy_of {
                Some(snapshot) => Box::pin(copy::from_snapshot(self, snapshot, volume)).await?,
                None => Box::pin(fill::from_image(self, volume, images)).await?,
            }
            bytes_of(volume.gib)?
        } else {
            return Err(self.missing(volume.id));
        };
        self.ensured.get_or_init(|| (volume.id, bytes));
        Ok(is_new_and_empty)
    }

    /// Describes the image of a volume, which must exist.
    async fn info(&self, volume: VolumeId) -> Result<ImageInfo> {
        let (ceph, image) = self.image(volume)?;
        ceph.info(&image).await?.ok_or_else(|| self.missing(volume))
    }

    fn schedule_cleanup(&self) -> Result<()> {
        self.storage.pool_tasks.schedule_cleanup(self.storage.ceph()?, &self.pool);
        Ok(())
    }

    /// Creates an RBD snapshot with all writes that QEMU has acknowledged.
    async fn snapshot(&self, writer: Writer<'_>, volume: VolumeId, info: &ImageInfo, name: &str) -> Result<CloneBase> {
        // Otherwise the holder of the lock takes the snapshot, and flushes its cache first.
        if !info.has_feature("exclusive-lock")
            && let Some(running) = writer.await?
            && let AttachState::Attached(_) = running.attach_state(Drive(volume)).await?
        {
            running.flush(Drive(volume)).await?;
        }
        let (ceph, image) = self.image(volume)?;
        ceph.create_snapshot(&image, info, name).await
    }

    async fn extent(&self, volume: VolumeId) -> Result<Extent> {
        let ((ceph, image), info) = (self.image(volume)?, self.info(volume).await?);
        Ok(Extent { used_bytes: ceph.used_bytes(&image, &info).await?.min(info.bytes), virtual_bytes: info.bytes })
    }

    /// Writes a point-in-time copy of a volume to `into`, with these options of `qemu-img convert`.
    async fn export_snapshot(&self, writer: Writer<'_>, volume: VolumeId, options: &[&str], into: &Path) -> Result<()> {
        let (ceph, image) = self.image(volume)?;
        let img = ceph.authorize(&self.storage.img).await?;
        let name = format!("{EXPORT}{:08x}", u32::from_le_bytes(self.storage.world.random()));
        self.snapshot(writer, volume, &self.info(volume).await?, &name).await?;
        let source = ceph.address(&format!("{image}@{name}"));
        let written = img.copy("cannot export the volume", DiskName::raw(&source), options, into).await;
        ceph.remove_snapshot(&image, &name).await?;
        written
    }
}
