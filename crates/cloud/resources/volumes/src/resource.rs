//! Volumes, snapshots and backups: the fields that are specific to each. [`crate::VolumeRecord`] has the shared ones.

use std::collections::BTreeMap;

use images::DiskFormat;
use node_spec::VolumeId;
use proto::volume::state::v1 as stored;
use world::Wall;

use store::fields::{bytes, optional_uuid, uuid};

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
    /// Whether it is a root or ephemeral disk of a server, which the block storage API hides.
    pub is_server_disk: bool,
    /// The hosts that it may be allocated on.
    pub hints: Hints,
    /// Whether the last retype that had to migrate its data succeeded; `None` if there was none.
    pub retype_succeeded: Option<bool>,
}

/// A full point-in-time copy of a volume, on the same backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The volume that it was taken of.
    pub volume: VolumeId,
    /// The image of the server snapshot that it belongs to. It then does not depend on its volume.
    pub server_snapshot: Option<images::ImageId>,
}

/// A point-in-time copy of a volume. Its data is that of its image: it is never on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// The volume that was backed up.
    pub volume: VolumeId,
    /// The snapshot that was read instead of the volume's current data.
    pub snapshot: Option<VolumeId>,
    /// The capture that a streamed backup is read from, once it is taken.
    pub capture: Option<node_spec::CaptureId>,
    /// The metadata of its volume, which restored volumes get.
    pub volume_metadata: BTreeMap<String, String>,
    /// The name of its volume, which a new volume gets in a restore. Empty before format 3.
    pub volume_name: String,
    /// The same for the description.
    pub volume_description: Option<String>,
    /// The image of the server backup that it belongs to.
    pub server_backup: Option<images::ImageId>,
    /// Whether it is of a local root disk. That image then shows its data, and the block storage API hides it.
    pub is_server_disk: bool,
    /// When its snapshot was created, which is the age of its data.
    pub snapshot_created: Option<Wall>,
    /// The location that its request named.
    pub location: BackupLocation,
    /// Whether the cell has taken it. It then uses no quota, and its owner cannot delete it.
    pub is_automatic: bool,
}

/// The location of a backup in Cinder's terms. It is only shown: a cell has one backup store, for all zones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupLocation {
    /// The container.
    pub container: Option<String>,
    /// The availability zone.
    pub zone: Option<String>,
}

impl Backup {
    /// The file format of a backup. It is no larger than the data written to the volume.
    pub(crate) const FORMAT: DiskFormat = DiskFormat::Qcow2;

    /// The volume or snapshot that it is read from.
    pub fn source(&self) -> VolumeId {
        self.snapshot.unwrap_or(self.volume)
    }
}

/// Cinder's scheduler hints; [`crate::hints`] has their rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hints {
    /// Volumes, one of which must be on the same host.
    pub same_host: Vec<VolumeId>,
    /// Volumes that must be on other hosts.
    pub different_host: Vec<VolumeId>,
    /// The server whose host must have the volume, and that host at the time of the request.
    pub local_to: Option<(node_spec::GuestId, String)>,
}

impl Hints {
    /// The volumes that they name.
    pub(crate) fn named(&self) -> impl Iterator<Item = VolumeId> {
        self.same_host.iter().chain(&self.different_host).copied()
    }

    pub(crate) fn to_stored(&self) -> Option<stored::SchedulerHints> {
        let ids = |ids: &[VolumeId]| ids.iter().map(|id| bytes(id.as_uuid())).collect();
        (*self != Hints::default()).then(|| stored::SchedulerHints {
            same_host: ids(&self.same_host),
            different_host: ids(&self.different_host),
            server: self.local_to.as_ref().map(|(server, _)| bytes(server.as_uuid())).unwrap_or_default(),
            server_node: self.local_to.as_ref().map(|(_, node)| node.clone()).unwrap_or_default(),
        })
    }

    pub(crate) fn from_stored(stored: stored::SchedulerHints) -> Result<Hints, String> {
        let ids = |ids: &[::bytes::Bytes]| {
            ids.iter().map(|id| uuid(id).map(VolumeId::from_uuid)).collect::<Result<Vec<_>, String>>()
        };
        Ok(Hints {
            same_host: ids(&stored.same_host)?,
            different_host: ids(&stored.different_host)?,
            local_to: optional_uuid(&stored.server)?.map(|id| (node_spec::GuestId::from_uuid(id), stored.server_node)),
        })
    }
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
