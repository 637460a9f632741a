//! Snapshots and clones of RBD images, and the bound on the depth of clones.
//!
//! Clones have format 2, so a snapshot or an image can be removed while it has clones: Ceph hides it until the last
//! one is removed.
//!
//! **An image is flattened only while it has no snapshots.** A client that has a snapshot or a clone of it open does
//! not reload the snapshot's object map, and would read zeros after the flatten. So an image at [`DEPTH_MAX`] is
//! flattened before it gets its first snapshot, and no other image ever is. The rule needs no lock and no record, since
//! the depth of an image changes only by its own flatten.

use qemu::{Result, failed};
use serde::Deserialize;

use super::image::{CACHED, ImageInfo};
use super::{Ceph, EXISTS, NOT_FOUND, read};

/// The number of ancestors at which an image is flattened, without a cached image at the root. A snapshot and a revert
/// to it add one each. The number is even, so that the reverted volume is flattened, and not each of its snapshots.
pub(crate) const DEPTH_MAX: usize = 8;
/// The snapshot that all clones of an immutable image share.
pub(crate) const BASE: &str = "base";
/// The prefixes of the snapshots from which backups, copies and uploads are read.
pub(crate) const CAPTURE: &str = "capture-";
pub(crate) const COPY: &str = "copy-";
pub(crate) const EXPORT: &str = "export-";
const CANNOT_COPY: &str = "cannot copy the volume";

#[derive(Deserialize)]
pub(crate) struct Snapshot {
    /// Later snapshots have higher ids.
    pub(crate) id: u64,
    pub(crate) name: String,
    #[serde(rename = "size")]
    pub(crate) bytes: u64,
    /// `true` or `false`.
    #[serde(default)]
    pub(super) protected: String,
}

/// The properties of a snapshot that its clones need.
#[derive(Clone, Copy)]
pub(crate) struct CloneBase {
    /// The depth of its image.
    pub(crate) depth: usize,
    /// A lower bound of its size: 0 if it already existed, since its image may have grown.
    pub(crate) bytes_min: u64,
}

impl Ceph {
    /// Creates a snapshot of the image that `info` describes, unless it exists.
    pub(crate) async fn create_snapshot(&self, image: &str, info: &ImageInfo, name: &str) -> Result<CloneBase> {
        let depth = self.limit_depth(image, info).await?;
        let is_new = self.create_root_snapshot(image, name).await?;
        Ok(CloneBase { depth, bytes_min: if is_new { info.bytes } else { 0 } })
    }

    /// The same for an image that is not a clone. Returns false if the snapshot exists.
    pub(crate) async fn create_root_snapshot(&self, image: &str, name: &str) -> Result<bool> {
        let snapshot = format!("{image}@{name}");
        Ok(self.unless(CANNOT_COPY, EXISTS, &["snap", "create", "--no-progress", &snapshot]).await?.is_some())
    }

    pub(crate) async fn remove_snapshot(&self, image: &str, name: &str) -> Result<()> {
        let snapshot = format!("{image}@{name}");
        self.ensure("cannot remove a snapshot in the pool", NOT_FOUND, &["snap", "rm", "--no-progress", &snapshot])
            .await
    }

    /// The snapshots of an image; none if it does not exist.
    pub(crate) async fn snapshots(&self, image: &str) -> Result<Vec<Snapshot>> {
        let list = ["snap", "ls", "--format", "json", image];
        let listed = self.unless("cannot list the snapshots in the pool", NOT_FOUND, &list).await?;
        listed.map_or(Ok(Vec::new()), |text| read(&text))
    }

    /// Replaces the image `into` with a full copy of a snapshot.
    pub(crate) async fn copy_snapshot(&self, image: &str, name: &str, into: &str) -> Result<()> {
        self.remove(into).await?;
        self.require(CANNOT_COPY, &["copy", "--no-progress", &format!("{image}@{name}"), into]).await.map(drop)
    }

    /// Replaces the image `into` with a clone of a snapshot. Returns false if the snapshot does not exist.
    pub(crate) async fn clone_snapshot(&self, image: &str, name: &str, into: &str) -> Result<bool> {
        let snapshot = format!("{image}@{name}");
        let clone = ["clone", "--rbd-default-clone-format", "2", &snapshot, into];
        let mut result = self.rbd(&clone).await?;
        if result.as_ref().is_err_and(|error| error.is(EXISTS)) {
            // An interrupted clone may lack its parent.
            self.remove(into).await?;
            result = self.rbd(&clone).await?;
        }
        match result {
            Ok(_) => Ok(true),
            Err(error) if error.is(NOT_FOUND) => Ok(false),
            Err(error) => Err(error.into_driver_error(CANNOT_COPY)),
        }
    }

    /// Flattens the image that `info` describes if it is at [`DEPTH_MAX`]. Returns its depth afterwards.
    pub(super) async fn limit_depth(&self, image: &str, info: &ImageInfo) -> Result<usize> {
        let depth = self.depth(info).await?;
        // Only an operator or Cinder creates a snapshot at this depth.
        if depth < DEPTH_MAX || info.snapshot_count > 0 {
            return Ok(depth);
        }
        tracing::info!(image, "flattening a clone");
        let flattened = self.require("cannot flatten the volume", &["flatten", "--no-progress", image]).await;
        // The tool fails if another process has flattened the image.
        match self.info(image).await? {
            Some(info) if info.parent.is_none() => Ok(0),
            Some(_) | None => flattened.and(Err(failed!("the volume {image} was replaced while it was flattened"))),
        }
    }

    /// Counts the ancestors of an image, up to [`DEPTH_MAX`].
    async fn depth(&self, info: &ImageInfo) -> Result<usize> {
        let (mut depth, mut next) = (0, info.parent.clone());
        while let Some(parent) = next.filter(|parent| !parent.image.starts_with(CACHED)) {
            depth += 1;
            if depth == DEPTH_MAX {
                break;
            }
            let found = self.inspect(&["--pool", &parent.pool, "--image-id", &parent.id]).await?;
            next = found.ok_or_else(|| failed!("the parent {} of a volume was just removed", parent.image))?.parent;
        }
        Ok(depth)
    }
}
