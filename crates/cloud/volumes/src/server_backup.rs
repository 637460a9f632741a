//! The volume backups that belong to the backup of a whole server. That is an image, and they are deleted with it.

use auth::Caller;
use coordinator::Operation;
use images::assembled::BLOCK_DEVICE_MAPPING;
use images::{ChangeError, Image, ImageError, ImageId, needed};
use node_spec::VolumeId;
use prost::Message;
use proto::volume::state::v1::VolumeOperation;
use store::{DecodeError, Reader, Record, Revision, Txn};
use world::Wall;

use crate::charge::{insert, refund};
use crate::check::require_complete;
use crate::create::{Storage, storage};
use crate::error::VolumeError;
use crate::operation::VOLUME_RESTORE;
use crate::resource::{Resource, Volume};
use crate::volume::{BY_ORIGINAL, VolumeRecord, parts_of};
use crate::volume_type;

/// Adds to `txn`, which deletes `image`, the deletion of its volume backups. Those in progress are left to the
/// operation that assembles the image.
pub fn delete_parts(reader: &Reader<'_>, txn: &mut Txn, image: &Image) -> Result<(), ImageError> {
    let is_backup = image.properties.get("image_type").is_some_and(|it| it == "backup");
    if !is_backup && !image.properties.contains_key(BLOCK_DEVICE_MAPPING) {
        return Ok(());
    }
    for part in reader.by::<VolumeRecord>(BY_ORIGINAL, &parts_of(image.id)) {
        let (part, revision) = part?;
        if is_being_restored(reader, part.id) {
            let needed = "a volume is being restored from one of its backups; delete it when that has ended";
            return Err(ChangeError::Status { status: "in use", needed }.into());
        }
        if coordinator::record::running(reader, &part.id.to_string()).is_none() {
            txn.remove(part.key(), revision);
            refund(&part, txn);
        }
    }
    Ok(())
}

/// Whether an operation overwrites a volume with this backup.
pub fn is_being_restored(reader: &Reader<'_>, backup: VolumeId) -> bool {
    let restores = reader.all::<Operation>().flatten().filter(|(operation, _)| operation.kind == VOLUME_RESTORE);
    let mut inputs = restores.filter_map(|(operation, _)| VolumeOperation::decode(operation.input).ok());
    inputs.any(|input| input.source == backup.as_uuid().as_bytes()[..])
}

/// The existing server backup that `backup` belongs to.
fn owner_of(reader: &Reader<'_>, backup: &VolumeRecord) -> Result<Option<ImageId>, DecodeError> {
    let Some(id) = backup.as_backup().and_then(|backup| backup.server_backup) else { return Ok(None) };
    Ok(reader.get::<Image>(&id)?.filter(|(image, _)| !needed::is_retained(image)).map(|_| id))
}

/// Rejects the deletion of a backup without which a server backup would be incomplete.
pub(crate) fn require_independent(reader: &Reader<'_>, backup: &VolumeRecord) -> Result<(), VolumeError> {
    let Some(image) = owner_of(reader, backup)? else { return Ok(()) };
    Err(VolumeError::Invalid(format!(
        "Backup {} belongs to the server backup {image}. Delete that image, which deletes all its backups.",
        backup.id
    )))
}

/// The attributes of a new server's volume that is restored from a backup.
#[derive(Clone, Copy, Debug)]
pub struct RestoredVolume<'a> {
    /// Its id.
    pub id: VolumeId,
    /// Its size in GiB; at least that of the backup.
    pub gib: Option<u64>,
    /// The id or name of its type. If that was deleted, the volume gets the built-in type.
    pub volume_type: Option<&'a str>,
    /// Whether the server boots from it.
    pub is_root: bool,
}

/// Adds to `txn` a volume that is populated from `backup` when it is first attached.
pub fn add_restored_volume(
    reader: &Reader<'_>,
    txn: &mut Txn,
    caller: &Caller,
    (backup, revision): (&VolumeRecord, Revision),
    (new, now): (RestoredVolume<'_>, Wall),
) -> Result<VolumeRecord, VolumeError> {
    require_complete(reader, backup)?;
    txn.unchanged(backup.key(), revision);
    let exists = new.volume_type.map(|named| volume_type::find(reader, named)).transpose()?.flatten().is_some();
    let Storage { volume_type, pool } = storage(reader, txn, caller, new.volume_type.filter(|_| exists), None)?;
    crate::pool::require_space(reader, pool.as_deref())?;
    let source = backup.as_backup();
    let volume = VolumeRecord {
        id: new.id,
        resource: Resource::Volume(Volume::default()),
        user: caller.user_id.clone(),
        name: source.map(|it| it.volume_name.clone()).unwrap_or_default(),
        description: source.and_then(|it| it.volume_description.clone()),
        gib: new.gib.unwrap_or_default().max(backup.gib),
        volume_type,
        pool,
        bootable: backup.bootable || new.is_root,
        encryption: backup.encryption.clone().map(|it| crate::VolumeEncryption { is_new: false, ..it }),
        created: now,
        ..backup.restored_from(backup, now)
    };
    insert(reader, txn, &volume)?;
    Ok(volume)
}
