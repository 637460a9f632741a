//! Volume backups and restores.
//!
//! A backup's data is an image retained for it. A volume created from a backup starts from that image like any
//! image-backed volume: it has no storage until it is attached to a server.

use auth::Caller;
use images::{DiskFormat, Image, ImageId, needed};
use proto::volume::state::v1::VolumeOperation;
use store::{Reader, Record, Revision};
use telemetry::Cx;
use volumes::volume::{BY_ORIGINAL, backups_of};
use volumes::{CopyOf, Origin, ResourceKind, Volume, VolumeId};
use world::Wall;

use super::copies::{new_copy_record, require_complete, require_detached_or_forced};
use super::volumes::{own, require_available};
use super::{AcceptError, NewSnapshot, Servers};
use crate::fields::bytes;
use crate::operation::{VOLUME_BACKUP, VOLUME_RESTORE};

/// The file format of a backup. It is no larger than the data written to the volume.
pub(crate) const FORMAT: DiskFormat = DiskFormat::Qcow2;

impl Servers {
    /// Accepts a backup of a volume or snapshot. A volume without data needs no operation. An incremental backup uses
    /// only the space of the changes since the volume's latest other backup; without one, it is a full backup.
    pub async fn back_up(
        &self,
        cx: &Cx,
        caller: &Caller,
        named: (ResourceKind, &str),
        new: &NewSnapshot,
        is_incremental: bool,
    ) -> Result<Volume, AcceptError> {
        let id = VolumeId::random(cx.world());
        self.decide(cx, |reader, txn| {
            let (from, revision) = own(reader, caller, named)?;
            require_complete(reader, &from)?;
            require_detached_or_forced(reader, &from, new.force)?;
            txn.unchanged(from.key(), revision);
            let mut backup = Volume {
                name: new.name.clone(),
                description: new.description.clone(),
                metadata: new.metadata.clone(),
                backup_of: Some(from.snapshot_of.unwrap_or(from.id)),
                copy_of: from.snapshot_of.map(|_| CopyOf::Snapshot(from.id)),
                source_metadata: from.metadata.clone(),
                volume_type: None,
                zone: Some(volumes::zone::of(reader, &from)?),
                node: None,
                pool: None,
                ..new_copy_record(cx, caller, id, &from)
            };
            if from.node.is_some() {
                let mut image = needed::new_retained(image_of(id), FORMAT, cx.world().wall());
                image.layout.is_incremental = is_incremental;
                let original = backup.backup_of.filter(|_| is_incremental);
                if let Some((earlier, revision)) = original.map(|of| latest(reader, of)).transpose()?.flatten() {
                    image.share(&earlier, revision, txn);
                }
                txn.create(image.key(), image.encode());
                let shown = from.image.map(|image| image.image_metadata).unwrap_or_default();
                backup.image = Some(Origin::pending(image.id, FORMAT, shown));
                let input = VolumeOperation {
                    source: bytes(from.id.as_uuid()),
                    image: bytes(image.id.as_uuid()),
                    format: FORMAT.name().to_owned(),
                    ..VolumeOperation::default()
                };
                self.on_volume(cx, reader, &backup, VOLUME_BACKUP, &input)?.begin(cx, txn);
            }
            volumes::insert(reader, txn, &backup)?;
            Ok(backup)
        })
        .await
    }

    /// Accepts restoring a backup over the data of an unattached volume. Returns the volume's previous state.
    pub async fn restore(&self, cx: &Cx, caller: &Caller, backup: &str, volume: &str) -> Result<Volume, AcceptError> {
        self.decide(cx, |reader, txn| {
            let (backup, seen) = own(reader, caller, (ResourceKind::Backups, backup))?;
            require_complete(reader, &backup)?;
            let (volume, revision) = own(reader, caller, (ResourceKind::Volumes, volume))?;
            require_available(reader, &volume)?;
            if volume.gib < backup.gib {
                return Err(AcceptError::Invalid(format!(
                    "Invalid volume: the volume has {} GiB, which is too small for a backup of {} GiB.",
                    volume.gib, backup.gib
                )));
            }
            // Written, so that a concurrent deletion of the backup sees this restore.
            txn.replace(backup.key(), seen, backup.encode());
            // This volume may be the last user of another backup's content.
            let has_other_content = volume.backing_image().is_some_and(|own| Some(own) != backup.backing_image());
            if volume.node.is_none() && !has_other_content {
                let next = restored(&volume, &backup, cx.world().wall());
                txn.replace(next.key(), revision, next.encode());
            } else {
                txn.unchanged(volume.key(), revision);
                let input = VolumeOperation { source: bytes(backup.id.as_uuid()), ..VolumeOperation::default() };
                self.on_volume(cx, reader, &volume, VOLUME_RESTORE, &input)?.begin(cx, txn);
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
fn latest(reader: &Reader<'_>, volume: VolumeId) -> Result<Option<(Image, Revision)>, AcceptError> {
    let mut latest: Option<(Wall, (Image, Revision))> = None;
    for backup in reader.by::<Volume>(BY_ORIGINAL, &backups_of(volume)) {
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

/// A volume without allocated storage that starts from a backup, or from a snapshot without data.
pub(crate) fn restored(volume: &Volume, backup: &Volume, now: Wall) -> Volume {
    Volume {
        image: backup.image.clone(),
        encryption: backup.encryption.clone(),
        bootable: backup.bootable,
        properties: backup.properties.clone(),
        metadata: if backup.resource_kind() == ResourceKind::Backups {
            &backup.source_metadata
        } else {
            &volume.metadata
        }
        .clone(),
        node: None,
        pending_snapshot: None,
        is_failed_copy: false,
        fault: None,
        updated: now,
        ..volume.clone()
    }
}
