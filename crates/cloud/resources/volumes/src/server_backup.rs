//! The volume backups and snapshots that belong to those of a whole server. That is an image, and they are deleted with it.

use auth::{Caller, ProjectId, UserId};
use images::deleted::Retention;
use images::{ChangeError, Deletion, Image, ImageError, ImageId};
use node_spec::VolumeId;
use store::{DecodeError, Op, Reader, Record, Revision, Txn};
use world::Wall;

use crate::attachment::Attachment;
use crate::charge::{insert, refund};
use crate::check::require_complete;
use crate::create::{Storage, storage};
use crate::error::VolumeError;
use crate::resource::{Resource, Volume};
use crate::volume::{BY_ORIGINAL, VolumeRecord, parts_of};
use crate::{content, volume_type};

/// The volume backups that one transaction deletes.
const DELETED_AT_ONCE: usize = 24;
/// A transaction beyond these sizes may lack the space for the next entry of the recycle bin, whose deletion would be final.
const BATCH_OPERATIONS_MAX: usize = 64;
const BATCH_BYTES_MAX: usize = 96 << 10;

/// Adds to `txn`, which deletes `image`, the deletion of its volume backups. Those in progress are left to the
/// operation that assembles the image.
pub fn delete_parts(
    reader: &Reader<'_>,
    txn: &mut Txn,
    image: &Image,
    retention: Option<&Retention<'_>>,
) -> Result<Deletion, ImageError> {
    let mut parts = parts(reader, image)?;
    if parts.iter().any(|(part, _)| content::restore_from(reader, part.id).is_some()) {
        let needed = "a volume is being restored from one of its backups; delete it when that has ended";
        return Err(ChangeError::Status { status: "in use", needed }.into());
    }
    for (part, _) in parts.iter().filter(|(part, _)| part.server_snapshot().is_some() && image.content().is_some()) {
        if is_awaited(reader, part.id)? {
            let needed = "a server is being reverted to it or cloned from it; delete it when that has ended. If that \
                          server was deleted meanwhile, first attach or delete its volumes";
            return Err(ChangeError::Status { status: "in use", needed }.into());
        }
        if coordinator::record::running(reader, &part.id.to_string()).is_some() {
            let needed = "its data is moving to another host; delete it when that has ended";
            return Err(ChangeError::Status { status: "in use", needed }.into());
        }
    }
    parts.retain(|(part, _)| coordinator::record::running(reader, &part.id.to_string()).is_none());
    for (part, revision) in parts.iter().take(DELETED_AT_ONCE) {
        // The image itself has the data of a root disk.
        let is_retained = match retention.filter(|_| !part.is_server_disk()) {
            Some(retention) => crate::deleted::retain(retention.world, reader, txn, part, *revision, retention.cause)?,
            None => false,
        };
        if !is_retained && part.node.is_some() {
            crate::deleted::discard(reader, txn, part, *revision)?;
        } else if !is_retained {
            txn.remove(part.key(), *revision);
            refund(part, txn);
        }
        // Also after the last part, since the image's entry follows.
        if is_full(txn) {
            return Ok(Deletion::Partial);
        }
    }
    Ok(if parts.len() > DELETED_AT_ONCE { Deletion::Partial } else { Deletion::Complete })
}

/// Whether a volume still has to be populated from `snapshot`.
fn is_awaited(reader: &Reader<'_>, snapshot: VolumeId) -> Result<bool, DecodeError> {
    for found in reader.by::<VolumeRecord>(BY_ORIGINAL, &crate::volume::clones_of(snapshot)) {
        let (clone, _) = found?;
        if clone.node.is_none() || reader.get::<Attachment>(&clone.id)?.is_some_and(|(it, _)| it.is_fresh) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_full(txn: &Txn) -> bool {
    let written: usize = txn.ops.iter().map(|op| if let Op::Put(_, value) = op { value.len() } else { 0 }).sum();
    txn.operations() > BATCH_OPERATIONS_MAX || written > BATCH_BYTES_MAX
}

/// Whether `image` and `backup` have one owner. An id does not prove that: another project may reuse that of a deleted image.
fn has_same_owner(image: &Image, backup: &VolumeRecord) -> bool {
    image.owner.as_str() == backup.project.as_str()
}

/// The volume backups of a server backup, or the volume snapshots of a server snapshot.
fn parts(reader: &Reader<'_>, image: &Image) -> Result<Vec<(VolumeRecord, Revision)>, DecodeError> {
    let mut parts = reader.by::<VolumeRecord>(BY_ORIGINAL, &parts_of(image.id)).collect::<Result<Vec<_>, _>>()?;
    // No other request could delete a hidden part, after the image has changed its owner.
    parts.retain(|(part, _)| has_same_owner(image, part) || part.is_server_disk());
    Ok(parts)
}

/// Why a disk of a complete server backup is lost, if the records show that.
pub fn loss(reader: &Reader<'_>, image: ImageId) -> Result<Option<&'static str>, DecodeError> {
    let Some((image, _)) = reader.get::<Image>(&image)? else { return Ok(None) };
    if images::verify::is_lost(reader, &image) {
        return Ok(Some(content::CONTENT_LOST));
    }
    Ok(parts(reader, &image)?.iter().find_map(|(part, _)| content::loss(reader, part)))
}

/// The condition of all disks of a server backup. It uses a cache, so it is not for steps.
pub fn condition(reader: &Reader<'_>, image: &Image) -> Option<images::verify::Condition> {
    let parts = parts(reader, image).ok()?;
    let volumes = parts.iter().filter_map(|(part, _)| content::condition(reader, part));
    volumes.chain(images::verify::condition(reader, image)).min()
}

/// Adds to `txn` that an attached volume, whose data was erased, is populated from `backup` when its server is placed.
/// That may also be a snapshot.
pub fn reset_to_backup(
    reader: &Reader<'_>,
    txn: &mut Txn,
    volume: VolumeId,
    backup: &VolumeRecord,
    now: Wall,
) -> Result<(), DecodeError> {
    if let Some((volume, revision)) = reader.get::<VolumeRecord>(&volume)? {
        placement::claim::release(reader, volume.consumer(), txn)?;
        // The source is a copy of encrypted data, or else describes a plain image.
        let is_new = backup.as_volume().is_some();
        let encryption = backup.encryption.clone().map(|it| crate::VolumeEncryption { is_new, ..it });
        let reset = VolumeRecord { encryption, ..volume.restored_from(backup, now).with_source(backup) };
        txn.replace(reset.key(), revision, reset.encode());
    }
    if let Some((attachment, revision)) = reader.get::<Attachment>(&volume)? {
        txn.replace(attachment.key(), revision, Attachment { export: None, ..attachment }.encode());
    }
    Ok(())
}

/// The existing server backup or server snapshot that `backup` belongs to.
fn owner_of(reader: &Reader<'_>, backup: &VolumeRecord) -> Result<Option<ImageId>, DecodeError> {
    let Some(id) = backup.part_of() else { return Ok(None) };
    Ok(reader.get::<Image>(&id)?.filter(|(image, _)| has_same_owner(image, backup)).map(|_| id))
}

/// Rejects the deletion of a backup without which a server backup would be incomplete.
pub(crate) fn require_independent(reader: &Reader<'_>, backup: &VolumeRecord) -> Result<(), VolumeError> {
    let Some(image) = owner_of(reader, backup)? else { return Ok(()) };
    let noun = backup.resource_kind().noun();
    let title = if backup.as_backup().is_some() { "Backup" } else { "Snapshot" };
    Err(VolumeError::Invalid(format!(
        "{title} {} belongs to the server {noun} {image}. Delete that image, which deletes all its {noun}s.",
        backup.id
    )))
}

/// The volume backup of `project` with this id, or that of the root disk in its server backup with this id.
pub fn find_disk(
    reader: &Reader<'_>,
    project: &ProjectId,
    id: &str,
) -> Result<Option<(VolumeRecord, Revision)>, DecodeError> {
    let Ok(id) = id.parse::<ImageId>() else { return Ok(None) };
    let found = match reader.get::<VolumeRecord>(&VolumeId::from_uuid(*id.as_uuid()))? {
        Some(record) => Some(record),
        None => {
            let image = reader.get::<Image>(&id)?.filter(|(image, _)| image.owner.as_str() == project.as_str());
            let all = image.map(|(image, _)| parts(reader, &image)).transpose()?.unwrap_or_default();
            all.into_iter().find(|(part, _)| part.is_server_disk())
        }
    };
    Ok(found.filter(|(record, _)| record.as_backup().is_some() && record.project == *project))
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
    /// The user that creates it.
    pub user: &'a UserId,
}

/// Adds to `txn` a volume that is populated from `backup` when it is first attached. Without a `caller`, the
/// access to its type was checked before.
pub fn add_restored_volume(
    reader: &Reader<'_>,
    txn: &mut Txn,
    caller: Option<&Caller>,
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
        user: new.user.clone(),
        name: source.map(|it| it.volume_name.clone()).unwrap_or_default(),
        description: source.and_then(|it| it.volume_description.clone()),
        metadata: source.map(|it| it.volume_metadata.clone()).unwrap_or_default(),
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use images::{Content, DiskFormat, Project, Status, needed};
    use proto::volume::state::v1 as stored;
    use store::{Store, View};

    use super::*;
    use crate::volume::Origin;
    use store::fields::bytes;

    /// A server backup of the project `blue`, whose only part has lost its data.
    async fn damaged_backup() -> (Arc<View>, Image, VolumeRecord) {
        let world = world_sim::world();
        let active = |content| Image {
            status: Status::Active(content),
            ..needed::new_retained(ImageId::random(&world), DiskFormat::Qcow2, world.wall())
        };
        let (data, mut image) = (active(Content { size_bytes: 1, ..Content::empty() }), active(Content::empty()));
        image.owner = Project::new("blue");
        image.properties.insert("image_type".into(), "backup".into());
        let mut part = VolumeRecord::from_stored(stored::Volume {
            id: bytes(data.id.as_uuid()),
            project: "blue".into(),
            user: "anna".into(),
            gib: 1,
            backup_of: bytes(VolumeId::random(&world).as_uuid()),
            server_backup: bytes(image.id.as_uuid()),
            ..<_>::default()
        })
        .unwrap();
        part.image = Some(Origin::pending(data.id, DiskFormat::Qcow2, <_>::default()));
        let (store, mut txn): (Arc<dyn Store>, _) = (Arc::new(store::memory::open(&world)), Txn::new());
        txn.create(data.key(), data.encode()).create(image.key(), image.encode()).create(part.key(), part.encode());
        store.commit(txn).await.unwrap();
        (View::open(&world, store, [images::indexes(), crate::indexes()].concat()).await.unwrap(), image, part)
    }

    #[test]
    fn image_deletes_only_backups_of_its_own_project() {
        world_sim::run(async {
            let (view, image, part) = damaged_backup().await;
            for (owner, is_deleted) in [("blue", true), ("red", false)] {
                let (image, mut txn) = (Image { owner: Project::new(owner), ..image.clone() }, Txn::new());
                view.try_complete().unwrap().peek(|reader| delete_parts(reader, &mut txn, &image, None)).unwrap();
                assert_eq!(txn.ops.iter().any(|op| *op.key() == part.key()), is_deleted, "{owner}");
            }
        });
    }

    #[test]
    fn server_backup_is_lost_with_any_part() {
        world_sim::run(async {
            let (view, image, _) = damaged_backup().await;
            assert_eq!(
                view.try_complete().unwrap().peek(|reader| loss(reader, image.id)),
                Ok(Some(content::CONTENT_LOST))
            );
        });
    }
}
