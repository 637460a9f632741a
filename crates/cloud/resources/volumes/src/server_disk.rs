//! The volume that holds a server's root disk in a pool.
//!
//! It belongs to the server, not to the block storage API: it is in no list, cannot be looked up, and has no quota.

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

impl VolumeRecord {
    /// Whether it is the root disk of a server that was created from an image.
    pub fn is_server_disk(&self) -> bool {
        self.as_volume().is_some_and(|volume| volume.is_server_disk)
    }
}
