//! Snapshots, clones, reverts and migrations of volumes in pools.
//!
//! Each is an image of its own, which is built under a temporary name. It is a clone of an RBD snapshot
//! of its source. It is a full copy if the source is in another location, or lacks the feature `layering`.

use driver::{Volume, VolumeId};
use futures_util::future::{ready, try_join};
use qemu::{Result, failed, refused};

use super::Rbd;
use crate::backend::{CopySource, CopyTarget, Writer};
use crate::ceph::cleanup::new_pin;
use crate::ceph::clones::{BASE, COPY, CloneBase, DEPTH_MAX};
use crate::ceph::image::{ImageInfo, replaced, unfinished};
use crate::qemu_img::bytes_of;
use crate::verify::DiskName;

/// An RBD snapshot that is being copied.
struct Source<'a> {
    image: &'a str,
    snapshot: &'a str,
    base: CloneBase,
}

/// Creates `to` from one of the cloud's snapshots, which is an image that never changes.
pub(super) async fn from_snapshot(rbd: &Rbd<'_>, from: VolumeId, to: &Volume) -> Result<()> {
    let info = rbd.info(from).await?;
    if !can_clone(&info) {
        return from_volume(rbd, Box::pin(ready(Ok(None))), from, to).await;
    }
    let ((ceph, image), (_, source)) = (rbd.image(to.id)?, rbd.image(from)?);
    let base = ceph.create_snapshot(&source, &info, BASE).await?;
    clone(rbd, &Source { image: &source, snapshot: BASE, base }, to).await?;
    ceph.finish(&image).await
}

/// Creates `to` as a point-in-time copy of a volume in the same pool. If `to` is not fresh, its data is replaced.
pub(super) async fn from_volume(rbd: &Rbd<'_>, writer: Writer<'_>, from: VolumeId, to: &Volume) -> Result<()> {
    let (ceph, image) = rbd.image(to.id)?;
    let (_, source) = rbd.image(from)?;
    // Named after the copy, so that after a crash the next agent continues with the same snapshot.
    let (snapshot, fresh) = (format!("{COPY}{}", to.id), unfinished(&image));
    let (existing, info) = try_join(ceph.info(&image), ceph.info(&source)).await?;
    if existing.is_some() && to.fresh {
        return ceph.remove_snapshot(&source, &snapshot).await;
    }
    let info = info.ok_or_else(|| rbd.missing(from))?;
    rbd.schedule_cleanup()?;
    let base = rbd.snapshot(writer, from, &info, &snapshot).await?;
    let copied = async {
        if can_clone(&info) {
            return clone(rbd, &Source { image: &source, snapshot: &snapshot, base }, to).await;
        }
        ceph.copy_snapshot(&source, &snapshot, &fresh).await?;
        let img = ceph.authorize(&rbd.storage.img).await?;
        let original = ceph.address(&format!("{source}@{snapshot}"));
        img.compare(DiskName::raw(&original), DiskName::raw(&ceph.address(&fresh))).await?;
        ceph.grow(&fresh, to.gib).await.map(drop)
    };
    let copied = copied.await;
    let installed = async {
        copied?;
        if to.fresh { ceph.finish(&image).await } else { replace(rbd, to.id, existing.is_some()).await }
    };
    let (installed, removed) = tokio::join!(installed, ceph.remove_snapshot(&source, &snapshot));
    installed.and(removed)
}

/// The same for a volume outside the pool.
pub(super) async fn from_other_location(rbd: &Rbd<'_>, source: CopySource<'_>, to: &Volume) -> Result<()> {
    let (ceph, image) = rbd.image(to.id)?;
    let exists = ceph.info(&image).await?.is_some();
    if exists && to.fresh {
        return Ok(());
    }
    rbd.schedule_cleanup()?;
    let fresh = unfinished(&image);
    ceph.remove(&fresh).await?;
    let img = ceph.authorize(&rbd.storage.img).await?;
    source.write_to(CopyTarget::Remote { address: &ceph.address(&fresh), img: &img }).await?;
    ceph.grow(&fresh, to.gib).await?;
    if to.fresh { ceph.finish(&image).await } else { replace(rbd, to.id, exists).await }
}

fn can_clone(source: &ImageInfo) -> bool {
    source.has_feature("layering")
}

/// Builds the unfinished image of `to` as a clone, and schedules its flatten if it is too deep.
async fn clone(rbd: &Rbd<'_>, source: &Source<'_>, to: &Volume) -> Result<()> {
    let (ceph, image) = rbd.image(to.id)?;
    let fresh = unfinished(&image);
    let pin = (source.base.depth + 1 >= DEPTH_MAX).then(|| new_pin(&rbd.storage.world, &rbd.pool, to.id));
    for into in pin.iter().chain([&fresh]) {
        if !ceph.clone_snapshot(source.image, source.snapshot, into).await? {
            return Err(failed!("cannot copy the volume: the snapshot of {} was removed", source.image));
        }
    }
    if source.base.bytes_min < bytes_of(to.gib)? {
        ceph.grow(&fresh, to.gib).await?;
    }
    if let Some(pin) = pin {
        rbd.storage.pool_tasks.schedule_flatten(ceph, &rbd.pool, to.id, pin);
    }
    Ok(())
}

/// Replaces the image of a volume with its unfinished one. A stale writer is fenced first, and stays fenced.
async fn replace(rbd: &Rbd<'_>, volume: VolumeId, exists: bool) -> Result<()> {
    let (ceph, image) = rbd.image(volume)?;
    let (fresh, old) = (unfinished(&image), replaced(&image));
    if exists {
        let epoch = match rbd.attachment_epoch {
            0 => ceph.attachment_epoch(&image).await?.saturating_add(1),
            // The volume stays attached to a stopped guest.
            own => own,
        };
        if !ceph.acquire(&image, epoch).await? {
            return Err(refused!(VolumeInUse, "the volume {volume} has since been attached to another server"));
        }
        ceph.inherit_epoch(&fresh, &image, epoch).await?;
        // A removal may empty the image before it fails, so the image is renamed first.
        if ceph.info(&old).await?.is_some() {
            ceph.remove(&old).await?;
        }
        ceph.rename(&image, &old).await?;
    } else if ceph.info(&old).await?.is_some() {
        ceph.inherit_epoch(&fresh, &image, ceph.attachment_epoch(&old).await?).await?;
    }
    ceph.finish(&image).await?;
    ceph.remove(&old).await
}
