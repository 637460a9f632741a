//! The volumes that hold a server's root and ephemeral disks.
//!
//! They belong to the server, not to the block storage API: they are in no list, cannot be looked up, and have no quota. One
//! on a node's disk is always on its server's node, under the claim of that server.

use auth::Caller;
use node_spec::VolumeId;
use store::{Reader, Record, Txn};
use world::Wall;

use crate::create::{origin, usable};
use crate::error::VolumeError;
use crate::resource::{Resource, Volume};
use crate::volume::{GIB_MAX, VolumeRecord};

const GIB: u64 = 1 << 30;

/// A request for a server's root disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewServerDisk<'a> {
    /// The id of its image.
    pub image: &'a str,
    /// Its size in GiB; 0 for the smallest that the image allows.
    pub gib: u64,
    /// Its pool.
    pub pool: String,
}

/// Adds to `txn` a server's root disk with this id, in the project that the caller's token is scoped to.
pub fn new_server_disk(
    reader: &Reader<'_>,
    txn: &mut Txn,
    caller: &Caller,
    new: NewServerDisk<'_>,
    (id, now): (VolumeId, Wall),
) -> Result<VolumeRecord, VolumeError> {
    let project = caller.project().map_err(|error| VolumeError::Forbidden(error.to_string()))?.clone();
    crate::pool::require_space(reader, Some(new.pool.as_str()))?;
    let (image, revision) = usable(reader, caller, &project, new.image)?;
    images::needed::need(&image, revision, txn);
    let origin = origin(&image, GIB_MAX)?;
    let gib = new.gib.max(origin.virtual_bytes.div_ceil(GIB)).max(image.min_disk_gib.into()).max(1);
    let volume = VolumeRecord {
        resource: Resource::Volume(Volume { is_server_disk: true, ..Volume::default() }),
        name: "root disk".to_owned(),
        bootable: true,
        image: Some(origin),
        pool: Some(new.pool),
        zone: Some(crate::zone::for_new_volume(reader)),
        ..VolumeRecord::minimal(id, project, caller.user_id.clone(), gib, now)
    };
    txn.create(volume.key(), volume.encode());
    Ok(volume)
}

/// A server's disk with this id that is populated from `source`, a snapshot or a backup, when the server is placed.
pub fn describe_server_disk(id: VolumeId, source: &VolumeRecord, pool: Option<String>, now: Wall) -> VolumeRecord {
    let empty = VolumeRecord {
        resource: Resource::Volume(Volume { is_server_disk: true, ..Volume::default() }),
        name: "server disk".to_owned(),
        pool,
        zone: source.zone.clone(),
        ..VolumeRecord::minimal(id, source.project.clone(), source.user.clone(), source.gib, now)
    };
    empty.restored_from(source, now).with_source(source)
}

impl VolumeRecord {
    /// Whether it is a root or ephemeral disk that is on the disk of its server's node, or will be.
    pub fn is_local_server_disk(&self) -> bool {
        self.as_volume().is_some_and(|volume| volume.is_server_disk) && self.pool.is_none()
    }

    /// Whether it is a root or ephemeral disk of a server, or the backup of a local one.
    pub fn is_server_disk(&self) -> bool {
        match &self.resource {
            Resource::Volume(volume) => volume.is_server_disk,
            Resource::Backup(backup) => backup.is_server_disk,
            Resource::Snapshot(_) => false,
        }
    }
}
