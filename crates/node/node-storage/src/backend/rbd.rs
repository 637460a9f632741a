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

use std::path::Path;

use async_trait::async_trait;
use driver::{DriverError, ImageFormat, ImageSource, Volume, VolumeId, VolumeLocation};
use qemu::commands::BlockResize;
use qemu::{Context, Drive, Result, Running, VolumeData, files, refused};

use crate::backend::{Backend, Writer};
use crate::ceph::{Ceph, unfinished};
use crate::content::conversion;
use crate::qemu_img::{bytes_of, too_small};
use crate::space::Extent;
use crate::storage::NodeStorage;

/// The file, in the guest's directory, with the name of this copy of the guest.
const COPY_NAME: &str = "ceph-client.json";

pub(super) struct Rbd<'a> {
    pub(super) storage: &'a NodeStorage,
    pub(super) pool: String,
    /// The epoch that [`Backend::confirm`] requires.
    pub(super) attachment_epoch: u64,
}

#[async_trait]
impl Backend for Rbd<'_> {
    async fn ensure(&self, volume: &Volume, images: &dyn ImageSource) -> Result<()> {
        let (ceph, image) = self.image(volume.id)?;
        if ceph.bytes(&image).await?.is_none() {
            if !volume.fresh {
                return Err(self.missing(volume.id));
            }
            match &volume.image {
                _ if let Some(source) = volume.copy_of => self.copy_in_pool(&self.pool, source, volume).await?,
                None if volume.encryption.is_none_or(|encryption| !encryption.encrypts_source) => {
                    ceph.create(&image, volume.gib).await?
                }
                Some(_) | None => self.fill(volume, &image, images).await?,
            }
        }
        self.storage.layout.write_remote_volume(volume)
    }

    async fn check(&self, volume: &Volume) -> Result<()> {
        self.storage.layout.write_remote_volume(volume)?;
        self.storage.layout.write_volume_limits(volume)?;
        self.grow(volume.id, volume.gib).await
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
        if ceph.bytes(&image).await?.is_some() {
            ceph.acquire(&image, u64::MAX).await?;
            ceph.remove(&image).await?;
        }
        ceph.remove(&unfinished(&image)).await?;
        self.storage.layout.remove_remote_volume(volume)
    }

    async fn copy(&self, _: Writer<'_>, from: &VolumeLocation, to: &Volume) -> Result<()> {
        match &from.pool {
            Some(source_pool) => self.copy_in_pool(source_pool, from.volume, to).await,
            None => self.copy_to_pool(from.volume, to).await,
        }
    }

    /// The volume is detached, so the copy is compared with it.
    async fn write_to(&self, _: Writer<'_>, volume: VolumeId, into: &Path) -> Result<()> {
        let _space = self.storage.reserve("the volume", self.extent(volume).await?.used_bytes)?;
        self.export_snapshot(volume, ImageFormat::Qcow2, into).await?;
        let (ceph, image) = self.image(volume)?;
        self.storage.img.compare(into, &ceph.address(&image)).await
    }

    async fn export(&self, _: Writer<'_>, volume: VolumeId, format: ImageFormat, into: &Path) -> Result<()> {
        let _space = self.storage.reserve_export(self.extent(volume).await?, (format, 1))?;
        self.export_snapshot(volume, format, into).await
    }

    async fn ceph_key(&self) -> Result<Option<String>> {
        self.storage.ceph()?.key().await.map(Some)
    }

    async fn acquire(&self, volume: &Volume) -> Result<bool> {
        let (ceph, image) = self.image(volume.id)?;
        ceph.acquire(&image, volume.attachment_epoch).await
    }

    async fn register(&self, guest_dir: &Path, volume: VolumeId) -> Result<()> {
        let file = guest_dir.join(COPY_NAME);
        let name = match files::read::<String>(&file)? {
            Some(name) => name,
            None => {
                let name = format!("{:016x}", u64::from_le_bytes(self.storage.world.random()));
                files::write(&file, &name).context("cannot register the guest with Ceph")?;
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
        if ceph.attachment_epoch(&image).await?.number != self.attachment_epoch {
            return Err(refused!("the volume {volume} has since been attached to another server"));
        }
        Ok(())
    }

    async fn unregister(&self, guest_dir: &Path, volume: VolumeId) -> Result<()> {
        let Some(name) = files::read::<String>(&guest_dir.join(COPY_NAME))? else { return Ok(()) };
        let (ceph, image) = self.image(volume)?;
        ceph.unregister(&image, &name).await
    }
}

impl Rbd<'_> {
    fn image(&self, volume: VolumeId) -> Result<(&Ceph, String)> {
        Ok((self.storage.ceph()?, crate::ceph::image(&self.pool, volume)))
    }

    fn missing(&self, volume: VolumeId) -> DriverError {
        refused!("the volume {volume} is not in the pool {}", self.pool)
    }

    /// Writes a volume's source to the pool. The data is staged on this node's disk, so the process that reads tenant
    /// files never has the Ceph key.
    async fn fill(&self, volume: &Volume, image: &str, images: &dyn ImageSource) -> Result<()> {
        let source = volume.image.as_ref();
        if let Some(source) = source.filter(|source| Some(source.virtual_size_bytes) > bytes_of(volume.gib).ok()) {
            return Err(too_small(volume, source.virtual_size_bytes));
        }
        let (ceph, fresh) = (self.storage.ceph()?, unfinished(image));
        let here = self.storage.layout.volume(volume.id).join("image.new");
        std::fs::create_dir_all(self.storage.layout.volume(volume.id)).context("cannot create the volume")?;
        ceph.remove(&fresh).await?;
        self.storage.check_space_for_volume(source.map_or(0, |source| source.size_bytes))?;
        let written = async {
            match source {
                Some(source) => self.storage.copy_image(source, images, &here).await?,
                None => self.storage.img.create_empty(&here, bytes_of(volume.gib)?).await?,
            }
            self.storage.encrypt(volume, &here, source.is_none()).await?;
            let words = ["convert", "-q", "-f", "qcow2", "-O", "raw"];
            self.storage
                .img
                .image_tool("cannot write the volume to its pool", &words, &[&here, &ceph.address(&fresh)])
                .await
        };
        let written = written.await;
        let _may_not_exist = std::fs::remove_file(&here);
        written?;
        ceph.grow(&fresh, volume.gib).await?;
        ceph.finish(image).await
    }

    /// Creates `to` as a point-in-time copy of a volume in this pool or another.
    async fn copy_in_pool(&self, source_pool: &str, from: VolumeId, to: &Volume) -> Result<()> {
        let ((ceph, image), from) = (self.image(to.id)?, crate::ceph::image(source_pool, from));
        let exists = ceph.bytes(&image).await?.is_some();
        if exists && to.fresh {
            return Ok(());
        }
        let fresh = unfinished(&image);
        ceph.remove(&fresh).await?;
        // Named after the copy, so that after a crash the next agent continues with the same snapshot.
        let snapshot = ceph.create_snapshot(&from, &format!("copy-{}", to.id)).await?;
        let copied = async {
            ceph.copy(&snapshot, &fresh).await?;
            ceph.grow(&fresh, to.gib).await?;
            if exists {
                // Fence any stale writer first; it stays fenced on the new image.
                let epoch = ceph.attachment_epoch(&image).await?.number + 1;
                ceph.acquire(&image, epoch).await?;
                ceph.acquire(&fresh, epoch).await?;
                ceph.remove(&image).await?;
            }
            ceph.finish(&image).await
        };
        let copied = copied.await;
        ceph.remove_snapshot(&snapshot).await?;
        copied
    }

    /// Creates `to` as a copy of an unattached volume on this node's disk.
    async fn copy_to_pool(&self, from: VolumeId, to: &Volume) -> Result<()> {
        let (ceph, image) = self.image(to.id)?;
        if ceph.bytes(&image).await?.is_some() {
            return Ok(());
        }
        let fresh = unfinished(&image);
        ceph.remove(&fresh).await?;
        // Any remote guest has already detached it.
        self.storage.exports.reclaim(from, u64::MAX).await?;
        self.storage.img.check_file(&self.storage.layout.volume_disk(from), from).await?;
        let words = ["convert", "-q", "-f", "qcow2", "-O", "raw"];
        let (file, image_there) = (self.storage.layout.volume_disk(from), ceph.address(&fresh));
        self.storage.img.image_tool("cannot write the volume to its pool", &words, &[&file, &image_there]).await?;
        self.storage.img.compare(&file, &image_there).await?;
        ceph.grow(&fresh, to.gib).await?;
        ceph.finish(&image).await
    }

    async fn extent(&self, volume: VolumeId) -> Result<Extent> {
        let (ceph, image) = self.image(volume)?;
        let virtual_bytes = ceph.bytes(&image).await?.ok_or_else(|| self.missing(volume))?;
        Ok(Extent { used_bytes: ceph.used_bytes(&image).await?.min(virtual_bytes), virtual_bytes })
    }

    /// Writes a point-in-time copy of a volume to the file `into`.
    async fn export_snapshot(&self, volume: VolumeId, format: ImageFormat, into: &Path) -> Result<()> {
        let (ceph, image) = self.image(volume)?;
        ceph.bytes(&image).await?.ok_or_else(|| self.missing(volume))?;
        let snapshot = ceph
            .create_snapshot(&image, &format!("export-{:08x}", u32::from_le_bytes(self.storage.world.random())))
            .await?;
        let words = [&["convert", "-q", "-f", "raw"], conversion(format).unwrap_or(&["-O", "qcow2"])].concat();
        let written =
            self.storage.img.image_tool("cannot export the volume", &words, &[&ceph.address(&snapshot), into]).await;
        ceph.remove_snapshot(&snapshot).await?;
        written.map(drop)
    }
}
