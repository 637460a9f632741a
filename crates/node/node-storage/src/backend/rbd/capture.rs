//! Captures of volumes in pools: RBD snapshots named `capture-ID`.
//!
//! A revert or a restore replaces the image, and the new one has no snapshots. So an earlier capture that still exists
//! is always a state of the same data.

use driver::{CaptureId, DriverError, VolumeId};
use qemu::{Result, refused};

use super::Rbd;
use crate::backend::Writer;
use crate::capture::OpenCapture;
use crate::ceph::clones::CAPTURE;

fn name(id: CaptureId) -> String {
    format!("{CAPTURE}{id}")
}

fn missing(rbd: &Rbd<'_>, volume: VolumeId, id: CaptureId) -> DriverError {
    refused!(DataMissing, "the capture {id} of the volume {volume} is not in the pool {}", rbd.pool)
}

pub(super) async fn create(rbd: &Rbd<'_>, writer: Writer<'_>, volume: VolumeId, id: CaptureId) -> Result<()> {
    rbd.snapshot(writer, volume, &rbd.info(volume).await?, &name(id)).await.map(drop)
}

pub(super) async fn open(
    rbd: &Rbd<'_>,
    volume: VolumeId,
    id: CaptureId,
    since: Option<CaptureId>,
) -> Result<OpenCapture> {
    let (ceph, image) = rbd.image(volume)?;
    let snapshots = ceph.snapshots(&image).await?;
    let find = |id: CaptureId| snapshots.iter().find(|snapshot| snapshot.name == name(id));
    let Some(snapshot) = find(id) else {
        return Err(missing(rbd, volume, id));
    };
    let changed = match since.and_then(find) {
        Some(since) => ceph.changed(&image, since, snapshot).await?,
        None => None,
    };
    let (allocated, disk) = (ceph.allocated(&image, snapshot).await?, ceph.tool_disk(&image, Some(&snapshot.name)));
    Ok(OpenCapture { bytes: snapshot.bytes, disk, allocated, changed, guard: None })
}

/// Ceph may return zeros for a snapshot that another node deletes while it is read.
pub(super) async fn confirm(rbd: &Rbd<'_>, volume: VolumeId, id: CaptureId) -> Result<()> {
    let (ceph, image) = rbd.image(volume)?;
    let exists = ceph.snapshots(&image).await?.iter().any(|snapshot| snapshot.name == name(id));
    if exists { Ok(()) } else { Err(missing(rbd, volume, id)) }
}

pub(super) async fn retain(rbd: &Rbd<'_>, volume: VolumeId, keep: &[CaptureId]) -> Result<()> {
    let (ceph, image) = rbd.image(volume)?;
    for snapshot in ceph.snapshots(&image).await? {
        let id = snapshot.name.strip_prefix(CAPTURE).and_then(|id| id.parse::<CaptureId>().ok());
        if id.is_some_and(|id| !keep.contains(&id)) {
            ceph.remove_snapshot(&image, &snapshot.name).await?;
        }
    }
    Ok(())
}
