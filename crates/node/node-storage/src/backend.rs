//! The operations on a volume's data, and the choice of the backend that implements them.

mod copy;
mod image_layer;
mod local;
mod nbd;
mod nfs;
mod rbd;
mod unknown;

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use driver::pool::PoolKind;
use driver::{CaptureId, Exporter, ImageFormat, ImageSource, Volume, VolumeId, VolumeLocation};
use futures_util::future::BoxFuture;
use qemu::{Drive, Result, Running, VolumeData};

pub use self::copy::{CopySource, CopyTarget};
pub use self::image_layer::ensure as ensure_image_layer;
use crate::capture::OpenCapture;
use crate::qemu_img::lost;
use crate::remote_volume::{RemoteLocation, RemoteVolume};
use crate::storage::NodeStorage;

/// Finds the local guest that may be writing to a volume. Awaited only by a backend that needs its QEMU.
pub type Writer<'a> = BoxFuture<'a, Result<Option<Arc<Running>>>>;

/// One kind of volume data. Every method is idempotent. `guest_dir` identifies one copy of a guest to the backend.
#[async_trait]
pub trait Backend: Send + Sync {
    /// Creates the data of a fresh volume, and refuses a volume whose data is missing.
    async fn ensure(&self, volume: &Volume, images: &dyn ImageSource) -> Result<()>;

    /// Ensures that an unattached volume's data is intact and has the described size, and stores its limits.
    async fn check(&self, volume: &Volume) -> Result<()>;

    /// Whether it stores data of this volume.
    async fn has_data(&self, _: VolumeId) -> Result<bool> {
        Ok(false)
    }

    /// Opens the data for a QEMU that runs as `user`.
    fn open(&self, volume: VolumeId, user: Option<u32>) -> Result<VolumeData>;

    /// Whether the opened file is on a network mount. Its users then run in [`world::blocking`], and QEMU bypasses the page
    /// cache, which would be stale after a migration.
    fn is_on_mount(&self) -> bool {
        false
    }

    /// Extends a volume that no local guest uses to at least this size.
    async fn grow(&self, volume: VolumeId, gib: u64) -> Result<()>;

    /// Extends a volume of `bytes` through the QEMU that has it attached.
    async fn grow_attached(&self, running: &Running, drive: Drive, bytes: u64, gib: u64) -> Result<()> {
        // QEMU would shrink it on request.
        if bytes >> 30 >= gib { Ok(()) } else { running.resize(drive, gib << 30).await }
    }

    /// [`NodeStorage::copy`] from a volume in the same location.
    async fn copy_within(&self, writer: Writer<'_>, from: VolumeId, to: &Volume) -> Result<()>;

    /// The destination's part of a copy between two locations.
    async fn copy_from(&self, _: CopySource<'_>, to: &Volume) -> Result<()> {
        Err(lost(to.id))
    }

    /// The source's part: writes a point-in-time copy to the target, and verifies it.
    async fn write_to(&self, _: Writer<'_>, volume: VolumeId, _: CopyTarget<'_>) -> Result<()> {
        Err(lost(volume))
    }

    /// Writes a point-in-time copy to `into`, for upload as an image.
    async fn export(&self, _: Writer<'_>, volume: VolumeId, _: ImageFormat, _into: &Path) -> Result<()> {
        Err(lost(volume))
    }

    /// Takes a durable, immutable, point-in-time capture of the stored bytes, unless one with this id exists.
    async fn capture(&self, _: Writer<'_>, volume: VolumeId, _: CaptureId) -> Result<()> {
        Err(lost(volume))
    }

    /// Opens a capture for reading, with the changes since an earlier one. It and the reading overlap any other call.
    async fn open_capture(&self, volume: VolumeId, _: CaptureId, _since: Option<CaptureId>) -> Result<OpenCapture> {
        Err(lost(volume))
    }

    /// Fails if reads of an open capture may have returned wrong data, because it was deleted meanwhile. Open files cannot.
    async fn confirm_capture(&self, _: VolumeId, _: CaptureId) -> Result<()> {
        Ok(())
    }

    /// Deletes the captures of a volume, except those in `keep`. It overlaps any other call.
    async fn retain_captures(&self, _: VolumeId, _keep: &[CaptureId]) -> Result<()> {
        Ok(())
    }

    /// Removes the data, damaged or not, unless a local guest has it open.
    async fn remove(&self, volume: VolumeId) -> Result<()> {
        Err(lost(volume))
    }

    /// The key with which QEMU authenticates to Ceph, in base64, if it needs one.
    async fn ceph_key(&self) -> Result<Option<String>> {
        Ok(None)
    }

    /// Ends the export of a volume that a local guest is about to use.
    async fn reclaim(&self, _: &Volume) -> Result<()> {
        Ok(())
    }

    /// Fences other clients of shared storage before QEMU opens the volume. Returns false if a later attachment owns it.
    async fn acquire(&self, volume: &Volume) -> Result<bool>;

    /// Ensures that a volume exists, and that only the guest about to attach it can write to it. Returns false if a later
    /// attachment owns it.
    async fn prepare_attach(&self, volume: &Volume, images: &dyn ImageSource) -> Result<bool> {
        self.reclaim(volume).await?;
        self.ensure(volume, images).await?;
        self.check(volume).await?;
        self.acquire(volume).await
    }

    /// Registers the present clients of a volume. The guest's QEMU has opened it, and has not written yet.
    async fn register(&self, _guest_dir: &Path, _: VolumeId) -> Result<()> {
        Ok(())
    }

    /// Confirms that the guest owns a volume that QEMU has opened, before the guest accesses it.
    async fn confirm(&self, guest_dir: &Path, running: &Running, volume: VolumeId) -> Result<()>;

    /// Removes the registration of a guest that has closed the volume.
    async fn unregister(&self, _guest_dir: &Path, _: VolumeId) -> Result<()> {
        Ok(())
    }
}

impl NodeStorage {
    /// The backend of a volume as a command describes it.
    pub fn backend(&self, volume: &Volume) -> Box<dyn Backend + '_> {
        self.select(RemoteVolume::of(volume))
    }

    /// The backend of a volume as it was recorded at its attachment.
    pub fn recorded(&self, volume: VolumeId) -> Result<Box<dyn Backend + '_>> {
        Ok(self.select(self.layout.remote_volume(volume)?))
    }

    /// The backend that stores the data at `location`, which is never an export.
    pub fn at(&self, location: &VolumeLocation) -> Box<dyn Backend + '_> {
        self.select(
            location
                .pool
                .clone()
                .map(|pool| RemoteVolume { location: RemoteLocation::Pool(pool), attachment_epoch: 0 }),
        )
    }

    /// The backend through which this node extends a volume: its export, if a local guest uses one.
    pub fn for_growing(&self, location: &VolumeLocation) -> Result<Box<dyn Backend + '_>> {
        if self.layout.is_on_another_node(location.volume)? {
            self.recorded(location.volume)
        } else {
            Ok(self.at(location))
        }
    }

    fn select(&self, remote: Option<RemoteVolume>) -> Box<dyn Backend + '_> {
        let Some(RemoteVolume { location, attachment_epoch }) = remote else {
            return Box::new(local::Local { storage: self });
        };
        match location {
            RemoteLocation::Pool(pool) => match PoolKind::of(&pool) {
                PoolKind::Ceph => Box::new(rbd::Rbd::new(self, pool, attachment_epoch)),
                PoolKind::Nfs => Box::new(nfs::Nfs { storage: self, pool, attachment_epoch }),
                PoolKind::Unknown => Box::new(unknown::Unknown(pool)),
            },
            RemoteLocation::Export { node, host, port, key } => {
                Box::new(nbd::Nbd { storage: self, exporter: Exporter { node, host, port, key } })
            }
        }
    }
}
