//! The backups of one volume: the latest one, which the next builds on, and the one in progress.

use coordinator::Operation;
use images::{Image, ImageId};
use node_spec::VolumeId;
use store::{DecodeError, Reader, Record, Revision};

use crate::error::VolumeError;
use crate::operation::{BACKUP_STREAMED, VOLUME_BACKUP};
use crate::volume::{BY_ORIGINAL, VolumeRecord, backups_of};

/// A backup that has data, with its image.
pub(crate) struct StoredBackup {
    pub(crate) record: VolumeRecord,
    pub(crate) image: Image,
    pub(crate) image_revision: Revision,
}

/// The image with the data of a backup.
pub(crate) fn image_of(backup: VolumeId) -> ImageId {
    ImageId::from_uuid(*backup.as_uuid())
}

/// The volume's latest backup that has data.
pub(crate) fn latest(reader: &Reader<'_>, volume: VolumeId) -> Result<Option<StoredBackup>, DecodeError> {
    let mut backups = Vec::new();
    for backup in reader.by::<VolumeRecord>(BY_ORIGINAL, &backups_of(volume)) {
        backups.push(backup?.0);
    }
    backups.sort_by_key(|backup| {
        std::cmp::Reverse(store_format::mark::creation_order(reader, &backup.key(), backup.created))
    });
    for record in backups.into_iter().filter(|backup| !backup.is_failed_copy) {
        if let Some((image, image_revision)) = reader.get::<Image>(&image_of(record.id))?
            && image.content().is_some()
            && !images::verify::is_lost(reader, &image)
        {
            return Ok(Some(StoredBackup { record, image, image_revision }));
        }
    }
    Ok(None)
}

/// The id of the volume's latest backup that has data.
pub fn find_latest_backup(reader: &Reader<'_>, volume: VolumeId) -> Result<Option<VolumeId>, DecodeError> {
    Ok(latest(reader, volume)?.map(|backup| backup.record.id))
}

/// The operation that is creating the streamed backup `backup`.
pub(crate) fn streaming_operation(reader: &Reader<'_>, backup: VolumeId) -> Option<(Operation, Revision)> {
    let operation = coordinator::record::running(reader, &backup.to_string());
    operation.filter(|(it, _)| it.kind == VOLUME_BACKUP && it.version >= BACKUP_STREAMED)
}

/// The running streamed backup of a volume, or of one of its snapshots.
fn running(reader: &Reader<'_>, volume: VolumeId) -> Result<Option<VolumeRecord>, VolumeError> {
    for backup in reader.by::<VolumeRecord>(BY_ORIGINAL, &backups_of(volume)) {
        let (backup, _) = backup?;
        if streaming_operation(reader, backup.id).is_some() {
            return Ok(Some(backup));
        }
    }
    Ok(None)
}

/// Rejects a second backup of a volume or of its snapshots while one is running.
pub(crate) fn require_none_running(reader: &Reader<'_>, volume: VolumeId) -> Result<(), VolumeError> {
    running(reader, volume)?.map_or(Ok(()), |backup| Err(in_progress_error(volume, backup.id)))
}

fn in_progress_error(volume: VolumeId, backup: VolumeId) -> VolumeError {
    VolumeError::Conflict(format!(
        "Volume {volume} is being backed up to {backup}. Try again when that backup has ended."
    ))
}

/// Rejects a volume or snapshot whose data a backup is reading.
pub fn require_no_backup(reader: &Reader<'_>, source: &VolumeRecord) -> Result<(), VolumeError> {
    let is_source = |backup: &VolumeRecord| backup.as_backup().is_some_and(|it| it.source() == source.id);
    match running(reader, source.snapshot_of().unwrap_or(source.id))?.filter(is_source) {
        Some(backup) => Err(in_progress_error(source.id, backup.id)),
        None => Ok(()),
    }
}
