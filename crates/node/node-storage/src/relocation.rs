//! The data and the records of an attached volume that migrates to another location.
//!
//! The backends share one directory of records per volume. Creating or removing a copy changes it, so every method
//! here ends by recording the location that is in use.

use driver::pool::{PoolKind, display_name};
use driver::{ImageSource, Volume, VolumeLocation};
use qemu::{Context, Result, refused};

use crate::storage::NodeStorage;

/// Removes what an earlier migration has left in the location to which a detached volume migrates: it may be incomplete or
/// outdated. It is retained if the source is missing, because the records of a restored cell may precede that migration.
pub async fn remove_outdated_copy(storage: &NodeStorage, from: &VolumeLocation, to: &Volume) -> Result<()> {
    if !to.fresh || to.id != from.volume || to.pool == from.pool {
        return Ok(());
    }
    let (source, destination) = (storage.at(from), storage.at(&to.location()));
    if destination.has_data(to.id).await? && source.has_data(to.id).await? {
        destination.remove(to.id).await?;
    }
    Ok(())
}

/// Operations on the copies of an attached volume.
pub struct Relocation<'a> {
    /// The node's storage.
    pub storage: &'a NodeStorage,
    /// The volume, in the location that its guest uses.
    pub current: &'a Volume,
}

impl Relocation<'_> {
    /// Creates an empty copy of `bytes` in the location of `to`, and takes its ownership.
    pub async fn create_empty(&self, to: &Volume, bytes: u64, images: &dyn ImageSource) -> Result<()> {
        self.remove(&to.location()).await?;
        let gib = bytes.div_ceil(1 << 30);
        let empty = Volume {
            gib,
            fresh: true,
            image: None,
            copy_of: None,
            foreign_source: None,
            encryption: None,
            ..to.clone()
        };
        let backend = self.storage.backend(&empty);
        backend.ensure(&empty, images).await?;
        if !backend.acquire(&empty).await? {
            return Err(refused!(VolumeInUse, "the volume {} has since been attached to another server", to.id));
        }
        self.record()
    }

    /// Copies the volume of a guest that does not run to the location of `to`.
    pub async fn copy_idle(&self, to: &Volume) -> Result<()> {
        let exporter = self.current.exporter.clone();
        if exporter.is_some() && to.pool.is_some() {
            return Err(refused!(
                "a volume on another host migrates to a pool only while its server runs: start the server, or detach the volume"
            ));
        }
        self.remove(&to.location()).await?;
        let copy = Volume { fresh: true, exporter, ..to.clone() };
        let no_writer = Box::pin(std::future::ready(Ok(None)));
        self.storage.copy(no_writer, &self.current.location(), &copy).await?;
        self.record()
    }

    /// Whether `location` is a Ceph pool that is known to block writes.
    pub async fn is_full_ceph_pool(&self, location: &VolumeLocation) -> bool {
        let pool = location.pool.as_deref().filter(|pool| PoolKind::of(pool) == PoolKind::Ceph);
        let (Some(pool), Ok(ceph)) = (pool, self.storage.ceph()) else { return false };
        ceph.full_pools().await.is_ok_and(|full| full.contains(display_name(pool)))
    }

    /// Removes the copy in `location`, which must not be the one in use.
    pub async fn remove(&self, location: &VolumeLocation) -> Result<()> {
        if self.current.is_stored_in(location.pool.as_deref()) {
            return Err(refused!("the guest uses this copy of the volume {}", location.volume));
        }
        self.storage.backups.stop_readers(location.volume).await;
        self.storage.at(location).remove(location.volume).await?;
        self.record()
    }

    /// Records the location in use, from which the volume is plugged in again and extended.
    pub fn record(&self) -> Result<()> {
        let (layout, volume) = (&self.storage.layout, self.current);
        std::fs::create_dir_all(layout.volume(volume.id)).context("cannot record the location of a volume")?;
        layout.write_volume_limits(volume)?;
        if volume.is_local() { layout.remove_remote_volume(volume.id) } else { layout.write_remote_volume(volume) }
    }
}
