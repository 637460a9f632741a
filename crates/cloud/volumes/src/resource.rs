//! Volumes, snapshots and backups: the fields that are specific to each. [`crate::VolumeRecord`] has the shared ones.

use std::collections::BTreeMap;

use images::DiskFormat;
use node_spec::VolumeId;

/// A disk that can be attached to a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    /// The source that it was copied from.
    pub copy_of: Option<CopyOf>,
    /// The snapshot that it is populated from when a node creates its data. It was never attached, and is deleted if
    /// its first server fails to boot.
    pub pending_snapshot: Option<VolumeId>,
    /// Whether it is read-only; `None` if its owner never set that.
    pub is_read_only: Option<bool>,
}

/// A full point-in-time copy of a volume, on the same backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The volume that it was taken of.
    pub volume: VolumeId,
}

/// A point-in-time copy of a volume. Its data is that of its image: it is never on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// The volume that was backed up.
    pub volume: VolumeId,
    /// The snapshot that was read instead of the volume's current data.
    pub snapshot: Option<VolumeId>,
    /// The metadata of its source, which restored volumes get.
    pub volume_metadata: BTreeMap<String, String>,
}

impl Backup {
    /// The file format of a backup. It is no larger than the data written to the volume.
    pub(crate) const FORMAT: DiskFormat = DiskFormat::Qcow2;
}

/// The resource that a record stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resource {
    /// A volume.
    Volume(Volume),
    /// A snapshot.
    Snapshot(Snapshot),
    /// A backup.
    Backup(Backup),
}

/// The variant of a [`Resource`], for lookups and lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceKind {
    /// Disks that can be attached to servers.
    Volumes,
    /// Point-in-time copies of volumes.
    Snapshots,
    /// Point-in-time copies that are stored separately, as images.
    Backups,
}

impl ResourceKind {
    /// The singular noun for this kind of resource.
    pub fn noun(self) -> &'static str {
        match self {
            ResourceKind::Volumes => "volume",
            ResourceKind::Snapshots => "snapshot",
            ResourceKind::Backups => "backup",
        }
    }
}

/// The source of a copied volume. The copy does not depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyOf {
    /// Another volume.
    Volume(VolumeId),
    /// A snapshot.
    Snapshot(VolumeId),
}

impl CopyOf {
    /// The source, if it is a volume.
    pub fn volume(self) -> Option<VolumeId> {
        if let CopyOf::Volume(id) = self { Some(id) } else { None }
    }

    /// The source, if it is a snapshot.
    pub fn snapshot(self) -> Option<VolumeId> {
        if let CopyOf::Snapshot(id) = self { Some(id) } else { None }
    }
}
