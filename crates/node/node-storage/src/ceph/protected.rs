//! The protected snapshots that Cinder has left on adopted images.
//!
//! `rbd snap purge` skips them without an error. Cinder's clones may have format 1, and their parent can then neither
//! lose its snapshot nor leave the trash by itself. So it is retained under another name, for the cleanup of its pool.

use driver::VolumeId;
use qemu::Result;

use super::image::{ImageInfo, SHARED_VOLUME};
use super::{BUSY, Ceph, INVALID, NOT_FOUND};

/// The prefix of a removed image that clones of format 1 still use, followed by its id in Ceph.
pub(super) const RETAINED: &str = "mainstay-parent-";

/// Whether the image with this name may have been adopted. In other pools, only an operator protects a snapshot.
fn may_be_adopted(name: &str) -> bool {
    name.starts_with(SHARED_VOLUME) || name.starts_with(RETAINED)
}

impl Ceph {
    /// Unprotects Cinder's snapshots of an image. Returns false if one has a clone of format 1.
    pub(super) async fn unprotect_snapshots(&self, image: &str) -> Result<bool> {
        if !image.split_once('/').is_some_and(|(_, name)| may_be_adopted(name)) {
            return Ok(true);
        }
        let mut is_complete = true;
        for snapshot in self.snapshots(image).await? {
            if snapshot.protected == "true" {
                is_complete &= self.unprotect(image, &snapshot.name).await?;
            }
        }
        Ok(is_complete)
    }

    /// Hides an image that cannot be removed yet.
    pub(super) async fn retain_parent(&self, image: &str, info: &ImageInfo) -> Result<()> {
        match image.split_once('/') {
            Some((pool, name)) if !name.starts_with(RETAINED) => {
                self.rename_with_repair(pool, name, &format!("{RETAINED}{}", info.id)).await
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Removes the snapshot that Cinder made for `volume`, whose image was `removed`: `snapshot-ID` or
    /// `volume-ID.clone_snap`. If a crash or another clone prevents that, it is removed with the parent.
    pub(crate) async fn release_cinder_snapshot(&self, volume: VolumeId, removed: &ImageInfo) -> Result<()> {
        // An image that OpenStack still owns is never changed.
        let Some(parent) = removed.parent.as_ref().filter(|parent| may_be_adopted(&parent.image)) else {
            return Ok(());
        };
        let image = format!("{}/{}", parent.pool, parent.image);
        if parent.snapshot.contains(&volume.to_string()) && self.unprotect(&image, &parent.snapshot).await? {
            self.remove_snapshot(&image, &parent.snapshot).await?;
        }
        Ok(())
    }

    /// Returns false if the snapshot has a clone of format 1.
    async fn unprotect(&self, image: &str, snapshot: &str) -> Result<bool> {
        match self.rbd(&["snap", "unprotect", &format!("{image}@{snapshot}")]).await? {
            Ok(_) => Ok(true),
            // It is unprotected or removed already.
            Err(error) if error.is(INVALID) || error.is(NOT_FOUND) => Ok(true),
            Err(error) if error.is(BUSY) => Ok(false),
            Err(error) => Err(error.into_driver_error("cannot unprotect a snapshot in the pool")),
        }
    }
}
