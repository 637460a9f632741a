//! Images of whole servers, whose disks are all copied at one moment.
//!
//! A server backup is an image with the local root disk as its data, and a backup of each volume. The image of a server
//! that boots from a volume has no data, and a snapshot of each volume. In both, the property `block_device_mapping`
//! names those copies, so a server that is created from the image gets all disks.
//!
//! The root disk is backed up as a hidden volume, whose packs the image then shares. It is uploaded as a file instead during an
//! upgrade, or if its node cannot make it a volume.
//!
//! A server snapshot has the manifest of a backup, and a snapshot of every disk. Those are deleted with its image.
//!
//! - `accept`: the requests.
//! - `capture`, `snapshots`: the operations on the server, which fix the moment. `adopt` and `quiesce` have
//!   their common steps.
//! - `assemble`: the operation that follows either. It waits for the copies, and then activates the image or deletes
//!   everything. The server is free meanwhile.

mod accept;
mod adopt;
mod assemble;
mod capture;
mod quiesce;
mod snapshots;
mod step;

use auth::ProjectId;
use coordinator::Workflow;
use images::assembled::BLOCK_DEVICE_MAPPING;
use images::deleted::Retention;
use images::{ChangeError, Deletion, Image, ImageError, ImageId, needed};
use recycle_bin::DeletionCause;
use store::{DecodeError, Reader, Record, Revision, Txn};
use world::World;

pub use self::accept::{NewBackup, NewImage, SNAPSHOT_PROPERTY, accept};
pub(crate) use self::step::wait_for;
use crate::accept::error::AcceptError;
use crate::action::Action;
use crate::backup_manifest::BackupManifest;
use crate::firmware_state::{self, FirmwareStateRecord};
use crate::server::ServerId;
use crate::step::Context;

pub(crate) fn workflows(context: &Context) -> [Workflow; 5] {
    [
        capture::workflow(context),
        capture::streaming_workflow(context),
        snapshots::workflow(context),
        snapshots::server_workflow(context),
        assemble::workflow(),
    ]
}

/// The state of a server backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupState {
    /// It is being created.
    Running,
    /// It can be restored.
    Complete,
    /// It has failed, or was deleted.
    Absent,
}

/// The state of the server backup with this image.
pub fn state(reader: &Reader<'_>, image: ImageId) -> Result<BackupState, DecodeError> {
    Ok(match reader.get::<Image>(&image)?.filter(|(image, _)| !needed::is_retained(image)) {
        Some((image, _)) if image.content().is_some() => BackupState::Complete,
        Some(_) => BackupState::Running,
        None => BackupState::Absent,
    })
}

/// Why the server's latest finished backup has failed, if it has. The text is for operators.
pub fn last_failure(reader: &Reader<'_>, server: ServerId) -> Option<String> {
    let actions = reader.range(Action::of(server)).filter_map(|(_, entry)| Some(Action::decode_entry(entry).ok()?.0));
    let finished = actions.filter(|action| action.action == accept::CREATE_BACKUP && action.finish.is_some());
    finished.max_by_key(|action| action.start.sort_key())?.message.map(|failure| failure.to_string())
}

/// The complete backups of a server, newest first.
pub fn of_server(
    reader: &Reader<'_>,
    project: &ProjectId,
    server: ServerId,
) -> Result<Vec<(Image, Revision)>, DecodeError> {
    let mut found: Vec<_> =
        reader.by::<Image>(images::list::BACKUPS_BY_SERVER, &server.to_string()).collect::<Result<_, _>>()?;
    found.retain(|(image, _)| image.content().is_some() && image.owner.as_str() == project.as_str());
    found.sort_by_key(|(image, _)| {
        std::cmp::Reverse(store_format::mark::creation_order(reader, &image.key(), image.created))
    });
    Ok(found)
}

/// Adds to `txn` the deletion of a complete server backup, with its volume backups, or else of the next batch of those.
/// They enter the recycle bin, or a tenant could erase backups by lowering their number.
pub fn delete(
    world: &World,
    reader: &Reader<'_>,
    txn: &mut Txn,
    image: &Image,
    revision: Revision,
    cause: DeletionCause<'_>,
) -> Result<(), AcceptError> {
    let mut retention = Retention::prepare(world, reader, image, cause);
    if delete_parts(reader, txn, image, retention.as_mut()).map_err(accept::image_error)? == Deletion::Partial {
        txn.unchanged(image.key(), revision);
        return Ok(());
    }
    let mut data = needed::disowned(Image { protected: false, ..image.clone() }, world.wall());
    // It names deleted backups, and can be too large to share a transaction with the entry.
    data.properties.remove(BLOCK_DEVICE_MAPPING);
    txn.replace(data.key(), revision, data.encode());
    if let Some(retention) = retention {
        retention.finish(reader, txn, image);
    }
    Ok(())
}

/// Adds to `txn`, which deletes `image`, the deletion of its volume backups, its manifest and its firmware state.
pub fn delete_parts(
    reader: &Reader<'_>,
    txn: &mut Txn,
    image: &Image,
    retention: Option<&mut Retention<'_>>,
) -> Result<Deletion, ImageError> {
    if let Some((manifest, _)) = reader.get::<BackupManifest>(&image.id)?
        && let Some(needed) = find_use(reader, &manifest)?
    {
        return Err(ChangeError::Status { status: "in use", needed }.into());
    }
    let deletion = volumes::server_backup::delete_parts(reader, txn, image, retention.as_deref())?;
    if deletion == Deletion::Complete {
        delete_manifest(reader, image.id, txn);
        if let Some(Retention { entry, .. }) = retention
            && let Some((manifest, _)) = reader.get::<BackupManifest>(&image.id)?
        {
            entry.save(&manifest);
            if let Some((state, revision)) =
                reader.get::<FirmwareStateRecord>(&firmware_state::id_in_backup(image.id))?
            {
                // A rotation of the secrets key must not miss the copy.
                txn.unchanged(state.key(), revision);
                entry.save(&state);
            }
        }
    }
    Ok(if deletion == Deletion::Complete && has_only_foreign_volumes(reader, image) {
        Deletion::RetainingData
    } else {
        deletion
    })
}

/// Why its server still needs a backup.
fn find_use(reader: &Reader<'_>, manifest: &BackupManifest) -> Result<Option<&'static str>, DecodeError> {
    Ok(if crate::change::restore::is_reading(reader, manifest) {
        Some("its server is being restored from it; delete it when that has ended")
    } else if crate::reconcile::unwritten::may_need(reader, manifest)? {
        Some("its server's volumes may still have to be written from it; start or delete that server first")
    } else {
        None
    })
}

/// Whether volumes of other projects still have to read `image`, and nothing else does.
fn has_only_foreign_volumes(reader: &Reader<'_>, image: &Image) -> bool {
    let is_foreign = |key: &store::Key| {
        let entry = reader.entry(key).filter(|_| key.as_bytes().starts_with(volumes::VolumeRecord::TABLE.as_bytes()));
        let volume = entry.and_then(|entry| volumes::VolumeRecord::decode_entry(entry).ok());
        volume.is_some_and(|(volume, _)| volume.project.as_str() != image.owner.as_str())
    };
    let id = image.id.to_string();
    let mut needing = reader.keys_by(images::needed::NEEDED, &id).peekable();
    !images::needed::is_retained(image) && needing.peek().is_some() && needing.all(is_foreign)
}

fn delete_manifest(reader: &Reader<'_>, image: ImageId, txn: &mut Txn) {
    let key = BackupManifest::key_of(&image);
    // Without a manifest, a tenant may have chosen the id of a server for the image.
    if let Some(entry) = reader.entry(&key) {
        txn.remove(key, entry.modified);
        txn.delete(FirmwareStateRecord::key_of(&firmware_state::id_in_backup(image)));
    }
}
