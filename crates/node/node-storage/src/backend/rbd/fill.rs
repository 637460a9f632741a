//! Volumes whose data comes from images and backups.
//!
//! A pool caches each image, and unencrypted volumes are clones of it. A node that finds no copy writes
//! one under a name of its own, and marks it as complete with the snapshot [`BASE`]. So nodes need no lock, and never
//! wait for a node that has died. If several finish at once, all use the first by name and remove the others. Abandoned
//! and unused copies are evicted by [`crate::ceph::cleanup`].

use driver::{ImageRef, ImageSource, Volume};
use qemu::{Result, failed};

use super::Rbd;
use crate::ceph::clones::BASE;
use crate::ceph::image::{CACHED, in_pool, unfinished};
use crate::qemu_img::{bytes_of, too_small};
use crate::verify::DiskName;

/// Creates a volume from its image or backup, or an empty one that is encrypted.
pub(super) async fn from_image(rbd: &Rbd<'_>, volume: &Volume, images: &dyn ImageSource) -> Result<()> {
    let source = volume.image.as_ref();
    if let Some(source) = source.filter(|source| Some(source.virtual_size_bytes) > bytes_of(volume.gib).ok()) {
        return Err(too_small(volume, source.virtual_size_bytes));
    }
    let (ceph, image) = rbd.image(volume.id)?;
    let fresh = unfinished(&image);
    let encrypts = volume.encryption.is_some_and(|encryption| encryption.encrypts_source);
    match source {
        Some(backup) if backup.is_streamed_backup() && !encrypts => {
            ceph.remove(&fresh).await?;
            if !ceph.create(&fresh, volume.gib).await? {
                return Err(failed!("another process is creating the volume {}", volume.id));
            }
            rbd.storage.restore_backup(backup, images, ceph.tool_disk(&fresh, None)).await?;
        }
        Some(source) if volume.encryption.is_none() => {
            clone_image(rbd, volume, source, images, &fresh).await?;
            if source.virtual_size_bytes < bytes_of(volume.gib)? {
                ceph.grow_smaller(&fresh, volume.gib).await?;
            } else {
                ceph.grow(&fresh, volume.gib).await?;
            }
            ceph.acquire_unfinished(&fresh, volume.attachment_epoch).await?;
            return ceph.finish(&image).await;
        }
        Some(_) | None => {
            ceph.remove(&fresh).await?;
            write(rbd, volume, images, &fresh).await?;
        }
    }
    ceph.grow(&fresh, volume.gib).await?;
    ceph.finish(&image).await
}

/// The beginning of the names of an image's copies. The same file is another disk in another format.
fn cache_prefix(image: &ImageRef) -> String {
    let packed = if image.packed { "-packed" } else { "" };
    format!("{CACHED}{}-{:?}{packed}.", image.sha256, image.format).to_lowercase()
}

/// Creates the image `into` as a clone of the pool's copy of `source`, which is written first if there is none.
async fn clone_image(
    rbd: &Rbd<'_>,
    volume: &Volume,
    source: &ImageRef,
    images: &dyn ImageSource,
    into: &str,
) -> Result<()> {
    let (ceph, prefix) = (rbd.storage.ceph()?, cache_prefix(source));
    if clone_cached(rbd, &prefix, into).await? {
        return Ok(());
    }
    let name = in_pool(&rbd.pool, &prefix);
    let lock = rbd.storage.images.lock(&name).await;
    if first_complete(rbd, &prefix).await?.is_none() {
        let own = format!("{name}{:016x}", u64::from_le_bytes(rbd.storage.world.random()));
        let filled = async {
            write(rbd, volume, images, &own).await?;
            if first_complete(rbd, &prefix).await?.is_none() {
                ceph.create_root_snapshot(&own, BASE).await?;
            }
            first_complete(rbd, &prefix).await
        };
        let first = filled.await;
        if !matches!(&first, Ok(Some(first)) if *first == own)
            && let Err(error) = ceph.remove(&own).await
        {
            tracing::info!(image = own, %error, "an unused copy of an image is left to the cleanup of its pool");
        }
        first?;
    }
    drop(lock);
    if clone_cached(rbd, &prefix, into).await? {
        return Ok(());
    }
    Err(failed!(StorageBackendFailed, "the image was evicted from the pool {} before it was cloned", rbd.pool))
}

/// Clones the first complete copy. Returns false if there is none.
async fn clone_cached(rbd: &Rbd<'_>, prefix: &str, into: &str) -> Result<bool> {
    for copy in copies(rbd, prefix).await? {
        if rbd.storage.ceph()?.clone_snapshot(&copy, BASE, into).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn first_complete(rbd: &Rbd<'_>, prefix: &str) -> Result<Option<String>> {
    for copy in copies(rbd, prefix).await? {
        if rbd.storage.ceph()?.snapshots(&copy).await?.iter().any(|snapshot| snapshot.name == BASE) {
            return Ok(Some(copy));
        }
    }
    Ok(None)
}

/// The pool's copies of an image, complete or not, by name.
async fn copies(rbd: &Rbd<'_>, prefix: &str) -> Result<Vec<String>> {
    let mut names = rbd.storage.ceph()?.names(&rbd.pool).await?;
    names.retain(|name| name.starts_with(prefix));
    names.sort_unstable();
    Ok(names.iter().map(|name| in_pool(&rbd.pool, name)).collect())
}

/// Writes a volume's initial content to the new image `into`.
async fn write(rbd: &Rbd<'_>, volume: &Volume, images: &dyn ImageSource, into: &str) -> Result<()> {
    let staged = rbd.storage.stage(volume, images).await?;
    let ceph = rbd.storage.ceph()?;
    let img = ceph.authorize(&rbd.storage.img).await?;
    let content = DiskName::qcow2(&staged.path);
    img.copy("cannot write the volume to its pool", content, &["-O", "raw"], &ceph.address(into)).await
}
