//! Backups of volumes, and volumes that get their data back.
//!
//! The data of a backup is an image that is kept for it. A volume that starts from a backup starts from that image, as others do from
//! theirs: it has no place until a server has it.

use identity::Caller;
use images::{DiskFormat, Image, ImageId, needed};
use proto::volume::state::v1::VolumeWork;
use store::{Reader, Record, Revision};
use telemetry::Cx;
use volumes::volume::{BY_ORIGINAL, backups_of};
use volumes::{CopyOf, Origin, Shelf, Volume, VolumeId};
use world::Wall;

use super::copies::{complete, copied, free_or_forced};
use super::volumes::{idle, own};
use super::{AcceptError, NewSnapshot, Servers};
use crate::fields::bytes;
use crate::operation::{VOLUME_BACKUP, VOLUME_RESTORE};

/// What the file of a backup is: it has no more bytes than were written to the volume.
pub(crate) const FORMAT: DiskFormat = DiskFormat::Qcow2;

impl Servers {
    /// Accepts that a backup of a volume or a snapshot shall be made. One of a volume without data costs no work. An incremental one
    /// takes as much room as has changed since the latest other backup of the volume; if there is none, it is like all others.
    pub async fn back_up(
        &self,
        cx: &Cx,
        caller: &Caller,
        named: (Shelf, &str),
        new: &NewSnapshot,
        is_incremental: bool,
    ) -> Result<Volume, AcceptError> {
        let id = VolumeId::random(cx.world());
        self.decide(cx, |reader, txn| {
            let (from, revision) = own(reader, caller, named)?;
            complete(reader, &from)?;
            free_or_forced(reader, &from, new.force)?;
            txn.unchanged(from.key(), revision);
            let mut backup = Volume {
                name: new.name.clone(),
                description: new.description.clone(),
                metadata: new.metadata.clone(),
                backup_of: Some(from.snapshot_of.unwrap_or(from.id)),
                copy_of: from.snapshot_of.map(|_| CopyOf::Snapshot(from.id)),
                kept_metadata: from.metadata.clone(),
                kind: None,
                zone: Some(volumes::zone::of(reader, &from)?),
                node: None,
                pool: None,
                ..copied(cx, caller, id, &from)
            };
            if from.node.is_some() {
                let mut image = needed::kept(image_of(id), FORMAT, cx.world().wall());
                image.layout.is_incremental = is_incremental;
                let original = backup.backup_of.filter(|_| is_incremental);
                if let Some((earlier, revision)) = original.map(|of| latest(reader, of)).transpose()?.flatten() {
                    image.share(&earlier, revision, txn);
                }
                txn.create(image.key(), image.encode());
                let shown = from.image.map(|image| image.shown).unwrap_or_default();
                backup.image = Some(Origin::to_come(image.id, FORMAT, shown));
                let input = VolumeWork {
                    source: bytes(from.id.as_uuid()),
                    image: bytes(image.id.as_uuid()),
                    format: FORMAT.name().to_owned(),
                    ..VolumeWork::default()
                };
                self.on_volume(cx, reader, &backup, VOLUME_BACKUP, &input)?.begin(cx, txn);
            }
            volumes::enter(reader, txn, &backup)?;
            Ok(backup)
        })
        .await
    }

    /// Accepts that a volume that no server has shall have the data of a backup in place of its own. Returns it as it was.
    pub async fn restore(&self, cx: &Cx, caller: &Caller, backup: &str, volume: &str) -> Result<Volume, AcceptError> {
        self.decide(cx, |reader, txn| {
            let (backup, seen) = own(reader, caller, (Shelf::Backups, backup))?;
            complete(reader, &backup)?;
            let (volume, revision) = own(reader, caller, (Shelf::Volumes, volume))?;
            idle(reader, &volume)?;
            if volume.gib < backup.gib {
                return Err(AcceptError::Invalid(format!(
                    "Invalid volume: the volume has {} GiB, which is too small for a backup of {} GiB.",
                    volume.gib, backup.gib
                )));
            }
            // Written, so that a concurrent deletion of the backup sees this restore.
            txn.replace(backup.key(), seen, backup.encode());
            // The content of another backup may have no other user than this volume.
            let has_other_content = volume.backing_image().is_some_and(|own| Some(own) != backup.backing_image());
            if volume.node.is_none() && !has_other_content {
                let next = restored(&volume, &backup, cx.world().wall());
                txn.replace(next.key(), revision, next.encode());
            } else {
                txn.unchanged(volume.key(), revision);
                let input = VolumeWork { source: bytes(backup.id.as_uuid()), ..VolumeWork::default() };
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

/// The data of the latest backup of a volume that has some.
fn latest(reader: &Reader<'_>, volume: VolumeId) -> Result<Option<(Image, Revision)>, AcceptError> {
    let mut latest: Option<(Wall, (Image, Revision))> = None;
    for backup in reader.by::<Volume>(BY_ORIGINAL, &backups_of(volume)) {
        let (backup, _) = backup?;
        if latest.as_ref().is_none_or(|(made, _)| *made < backup.created)
            && let Some(found) = reader.get::<Image>(&image_of(backup.id))?
            && found.0.content().is_some()
            && !images::verify::is_lost(reader, &found.0)
        {
            latest = Some((backup.created, found));
        }
    }
    Ok(latest.map(|(_, found)| found))
}

/// A volume without a place, which starts from what is in a backup, or in a snapshot without data.
pub(crate) fn restored(volume: &Volume, backup: &Volume, now: Wall) -> Volume {
    Volume {
        image: backup.image.clone(),
        sealed: backup.sealed.clone(),
        bootable: backup.bootable,
        properties: backup.properties.clone(),
        metadata: if backup.shelf() == Shelf::Backups { &backup.kept_metadata } else { &volume.metadata }.clone(),
        node: None,
        awaits: None,
        is_void: false,
        fault: None,
        updated: now,
        ..volume.clone()
    }
}
