//! Volume backups and restores.
//!
//! A backup's data is an image retained for it. A volume created from a backup starts from that image like any
//! image-backed volume: it has no storage until it is attached to a server.

use auth::Caller;
use images::{Image, ImageId, needed};
use node_spec::VolumeId;
use proto::volume::state::v1::VolumeOperation;
use store::{Reader, Record, Revision};
use telemetry::Cx;
use world::Wall;

use super::copies::{NewSnapshot, new_copy_record};
use crate::access::changeable;
use crate::charge::insert;
use crate::check::{require_available, require_complete, require_detached_or_forced};
use crate::fields::bytes;
use crate::operation::{self, VOLUME_BACKUP, VOLUME_RESTORE};
use crate::resource::{Backup, Resource, ResourceKind};
use crate::volume::{BY_ORIGINAL, Origin, VolumeRecord, backups_of};
use crate::{VolumeError, Volumes, zone};

impl Volumes {
    /// Accepts a backup of a volume or snapshot. A volume without data needs no operation. An incremental backup uses
    /// only the space of the changes since the volume's latest other backup; without one, it is a full backup.
    pub async fn back_up(
        &self,
        cx: &Cx,
        caller: &Caller,
        named: (ResourceKind, &str),
        new: &NewSnapshot,
        is_incremental: bool,
    ) -> Result<VolumeRecord, VolumeError> {
        let id = VolumeId::random(cx.world());
        self.decide(cx, |reader, txn| {
            let (from, revision) = changeable(reader, caller, named)?;
            require_complete(reader, &from)?;
            require_detached_or_forced(reader, &from, new.force)?;
            txn.unchanged(from.key(), revision);
            let resource = Resource::Backup(Backup {
                volume: from.snapshot_of().unwrap_or(from.id),
                snapshot: from.snapshot_of().map(|_| from.id),
                volume_metadata: from.metadata.clone(),
            });
            let mut backup = VolumeRecord {
                name: new.name.clone(),
                description: new.description.clone(),
                metadata: new.metadata.clone(),
                volume_type: None,
                zone: Some(zone::of(reader, &from)?),
                node: None,
                pool: None,
                ..new_copy_record(cx, caller, id, &from, resource)
            };
            if from.node.is_some() {
                let mut image = needed::new_retained(image_of(id), Backup::FORMAT, cx.world().wall());
                image.layout.is_incremental = is_incremental;
                let original = backup.backup_of().filter(|_| is_incremental);
                if let Some((earlier, revision)) = original.map(|of| latest(reader, of)).transpose()?.flatten() {
                    image.share(&earlier, revision, txn);
                }
                txn.create(image.key(), image.encode());
                let image_metadata = from.image.map(|image| image.image_metadata).unwrap_or_default();
                backup.image = Some(Origin::pending(image.id, Backup::FORMAT, image_metadata));
                let input = VolumeOperation {
                    source: bytes(from.id.as_uuid()),
                    image: bytes(image.id.as_uuid()),
                    format: Backup::FORMAT.name().to_owned(),
                    ..VolumeOperation::default()
                };
                operation::new(cx, reader, &self.owners, backup.id, VOLUME_BACKUP, &input)?.begin(cx, txn);
            }
            insert(reader, txn, &backup)?;
            Ok(backup)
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

/// The image with the data of a backup.
fn image_of(backup: VolumeId) -> ImageId {
    ImageId::from_uuid(*backup.as_uuid())
}

/// The image of the volume's latest backup that has data.
fn latest(reader: &Reader<'_>, volume: VolumeId) -> Result<Option<(Image, Revision)>, VolumeError> {
    let mut latest: Option<(Wall, (Image, Revision))> = None;
    for backup in reader.by::<VolumeRecord>(BY_ORIGINAL, &backups_of(volume)) {
        let (backup, _) = backup?;
        if latest.as_ref().is_none_or(|(created, _)| *created < backup.created)
            && let Some(found) = reader.get::<Image>(&image_of(backup.id))?
            && found.0.content().is_some()
            && !images::verify::is_lost(reader, &found.0)
        {
            latest = Some((backup.created, found));
        }
    }
    Ok(latest.map(|(_, found)| found))
}
