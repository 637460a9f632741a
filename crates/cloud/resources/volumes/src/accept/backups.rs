//! Volume backups and restores.
//!
//! A backup's data is an image retained for it. A volume created from a backup starts from that image like any
//! image-backed volume: it has no storage until it is attached to a server.

use std::collections::BTreeMap;

use auth::{Caller, UserId};
use coordinator::OperationId;
use dispatch::Owners;
use images::{Image, packs};
use node_spec::VolumeId;
use proto::volume::state::v1::VolumeOperation;
use store::{Reader, Record, Revision, Txn};
use telemetry::Cx;

use super::copies::{NewSnapshot, new_copy_record};
use crate::access::changeable;
use crate::backup_history::{image_of, latest, require_no_backup, require_none_running, streaming_operation};
use crate::charge::insert;
use crate::check::{require_available, require_complete, require_detached_or_forced};
use crate::deleted::DeletionCause;
use crate::operation::{self, VOLUME_BACKUP, VOLUME_DELETE, VOLUME_RESTORE};
use crate::resource::{Backup, BackupLocation, Resource, ResourceKind};
use crate::volume::{Origin, VolumeRecord};
use crate::{VolumeError, Volumes, zone};
use store::fields::bytes;

const CANCELLED: &str = "the backup was cancelled";

/// A backup to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewBackup {
    /// Its id.
    pub id: VolumeId,
    /// The user that creates it.
    pub user: UserId,
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: Option<String>,
    /// Metadata.
    pub metadata: BTreeMap<String, String>,
    /// Whether it shares the data of the volume's latest backup.
    pub is_incremental: bool,
    /// The operation that takes its capture and [sets](crate::workflow::backup::set_capture) it; `None`: the backup takes
    /// its own. The backup fails if that operation ends first.
    pub captured_by: Option<OperationId>,
    /// The image of the server backup that it belongs to.
    pub server_backup: Option<images::ImageId>,
    /// See [`Backup::is_automatic`].
    pub is_automatic: bool,
    /// The location that its request names.
    pub location: BackupLocation,
}

/// The attributes of a request for a backup that one for a snapshot lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupOptions {
    /// See [`NewBackup::is_incremental`].
    pub is_incremental: bool,
    /// See [`NewBackup::location`].
    pub location: BackupLocation,
}

impl Volumes {
    /// Accepts a backup of a volume or snapshot. A volume without data needs no operation. An incremental backup uses
    /// only the space of the changes since the volume's latest other backup; without one, it is a full backup.
    pub async fn back_up(
        &self,
        cx: &Cx,
        caller: &Caller,
        named: (ResourceKind, &str),
        new: &NewSnapshot,
        options: BackupOptions,
    ) -> Result<VolumeRecord, VolumeError> {
        let backup = NewBackup {
            id: VolumeId::random(cx.world()),
            user: caller.user_id.clone(),
            name: new.name.clone(),
            description: new.description.clone(),
            metadata: new.metadata.clone(),
            is_incremental: options.is_incremental,
            location: options.location,
            captured_by: None,
            server_backup: None,
            is_automatic: false,
        };
        self.decide(cx, |reader, txn| {
            let (from, revision) = changeable(reader, caller, named)?;
            require_complete(reader, &from)?;
            require_detached_or_forced(reader, &from, new.force)?;
            add_backup(cx, reader, &self.owners, txn, (&from, revision), &backup)
        })
        .await
    }

    /// [`Volumes::delete_volume`] that also cancels a running streamed backup. The deletion begins when that is undone.
    pub async fn force_delete(&self, cx: &Cx, caller: &Caller, named: (ResourceKind, &str)) -> Result<(), VolumeError> {
        self.decide(cx, |reader, txn| {
            let (backup, revision) = changeable(reader, caller, named)?;
            crate::access::permit_deletion(caller, &backup)?;
            let Some(running) = streaming_operation(reader, backup.id) else {
                return self.add_deletion(cx, reader, txn, &backup, revision, DeletionCause::Request);
            };
            if coordinator::record::waits(reader, &backup.id.to_string()) {
                return Ok(());
            }
            crate::server_backup::require_independent(reader, &backup)?;
            txn.unchanged(backup.key(), revision);
            if let Some((image, revision)) = reader.get::<Image>(&image_of(backup.id))? {
                packs::fence(&image, revision, txn);
            }
            let input = VolumeOperation::default();
            let deletion = operation::new(cx, reader, &self.owners, backup.id, VOLUME_DELETE, &input)?;
            deletion.supersede(cx, &running, CANCELLED, txn);
            Ok(())
        })
        .await
    }

    /// Accepts restoring a backup over the data of an unattached volume. Returns the volume's previous state.
    pub async fn restore(
        &self,
        cx: &Cx,
        caller: &Caller,
        backup: &str,
        volume: &str,
    ) -> Result<VolumeRecord, VolumeError> {
        self.decide(cx, |reader, txn| {
            let (backup, seen) = changeable(reader, caller, (ResourceKind::Backups, backup))?;
            require_complete(reader, &backup)?;
            let (volume, revision) = changeable(reader, caller, (ResourceKind::Volumes, volume))?;
            require_available(reader, &volume)?;
            require_no_backup(reader, &volume)?;
            if volume.gib < backup.gib {
                return Err(VolumeError::Invalid(format!(
                    "Invalid volume: the volume has {} GiB, which is too small for a backup of {} GiB.",
                    volume.gib, backup.gib
                )));
            }
            // Written, so that a concurrent deletion of the backup sees this restore.
            txn.replace(backup.key(), seen, backup.encode());
            // This volume may be the last user of another backup's content.
            let has_other_content = volume.backing_image().is_some_and(|own| Some(own) != backup.backing_image());
            if volume.node.is_none() && !has_other_content {
                let next = volume.restored_from(&backup, cx.world().wall());
                txn.replace(next.key(), revision, next.encode());
            } else {
                txn.unchanged(volume.key(), revision);
                let input = VolumeOperation { source: bytes(backup.id.as_uuid()), ..VolumeOperation::default() };
                operation::new(cx, reader, &self.owners, volume.id, VOLUME_RESTORE, &input)?.begin(cx, txn);
            }
            Ok(volume)
        })
        .await
    }
}

/// Adds to `txn` a backup of `from`, a volume or a snapshot, with its quota charges and its operation. The caller has
/// checked permissions.
pub fn add_backup(
    cx: &Cx,
    reader: &Reader<'_>,
    owners: &Owners,
    txn: &mut Txn,
    (from, revision): (&VolumeRecord, Revision),
    new: &NewBackup,
) -> Result<VolumeRecord, VolumeError> {
    require_complete(reader, from)?;
    let volume = from.snapshot_of().unwrap_or(from.id);
    require_none_running(reader, volume)?;
    if from.node.is_some() {
        // Written, so that a concurrent request for the volume sees this backup.
        txn.replace(from.key(), revision, from.encode());
    } else {
        txn.unchanged(from.key(), revision);
    }
    let location = new.location.clone();
    let resource = Resource::Backup(Backup {
        server_backup: new.server_backup,
        is_automatic: new.is_automatic,
        location,
        ..Backup::of(reader, from)
    });
    let mut backup = VolumeRecord {
        name: new.name.clone(),
        description: new.description.clone(),
        metadata: new.metadata.clone(),
        volume_type: None,
        zone: Some(zone::of(reader, from)?),
        node: None,
        pool: None,
        ..new_copy_record(cx, &new.user, new.id, from, resource)
    };
    if let Some(writer) = &from.node {
        let (id, now, is_incremental) = (image_of(new.id), cx.world().wall(), new.is_incremental);
        let earlier = if is_incremental { latest(reader, volume)? } else { None };
        let parent = earlier.as_ref().map(|earlier| (&earlier.image, earlier.image_revision));
        packs::begin(&packs::NewBackup { id, volume_bytes: from.gib << 30, writer, is_incremental, parent }, now, txn);
        let image_metadata = from.image.as_ref().map(|image| image.image_metadata.clone()).unwrap_or_default();
        backup.image = Some(Origin::pending(id, Backup::FORMAT, image_metadata));
        let input = VolumeOperation {
            source: bytes(from.id.as_uuid()),
            image: bytes(id.as_uuid()),
            format: Backup::FORMAT.name().to_owned(),
            captured_by: new.captured_by.map(|owner| bytes(owner.as_uuid())).unwrap_or_default(),
            ..VolumeOperation::default()
        };
        operation::new(cx, reader, owners, backup.id, VOLUME_BACKUP, &input)?.begin(cx, txn);
    }
    insert(reader, txn, &backup)?;
    Ok(backup)
}
