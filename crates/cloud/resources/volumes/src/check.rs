//! Preconditions of requests, each with the error that the tenant sees.

use config::pools::LOCAL;
use node_spec::VolumeId;
use node_spec::pool::display_name;
use store::{Reader, Record};

use crate::attachment::Attachment;
use crate::content;
use crate::error::VolumeError;
use crate::operation::{
    VOLUME_BACKUP, VOLUME_COPY, VOLUME_DELETE, VOLUME_MIGRATE, VOLUME_REIMAGE, VOLUME_RESTORE, VOLUME_RETYPE,
    VOLUME_REVERT,
};
use crate::transfer::Transfer;
use crate::volume::{BY_ORIGINAL, VolumeRecord};
use crate::volume_type::{self, VolumeTypeId};

/// Operations during which a volume's data is incomplete.
const INCOMPLETE_DATA_OPERATIONS: [&str; 8] = [
    VOLUME_REIMAGE,
    VOLUME_COPY,
    VOLUME_BACKUP,
    VOLUME_RESTORE,
    VOLUME_REVERT,
    VOLUME_RETYPE,
    VOLUME_MIGRATE,
    VOLUME_DELETE,
];

/// Rejects a volume with a running operation or a pending transfer.
pub fn require_no_operation(reader: &Reader<'_>, volume: &VolumeRecord) -> Result<(), VolumeError> {
    if reader.entry(&Transfer::key_of(&volume.id)).is_some() {
        let text = format!("Volume {} is awaiting a transfer. Delete the transfer first.", volume.id);
        return Err(VolumeError::Conflict(text));
    }
    match coordinator::record::running(reader, &volume.id.to_string()) {
        Some(_) => Err(busy(volume)),
        None => Ok(()),
    }
}

/// Rejects a change that would prevent the rollback of an import.
pub fn require_committed(volume: &VolumeRecord) -> Result<(), VolumeError> {
    if volume.import.is_none() {
        return Ok(());
    }
    Err(VolumeError::Conflict(format!(
        "The {} {} is being imported from another cloud, and may still return there. Try again when your operator \
         has committed the import.",
        volume.resource_kind().noun(),
        volume.id
    )))
}

/// Rejects a failed copy or a staged import, which have no data.
pub fn require_data(volume: &VolumeRecord) -> Result<(), VolumeError> {
    // A copy of it would be empty.
    if volume.is_staged() {
        return require_committed(volume);
    }
    if !volume.is_failed_copy {
        return Ok(());
    }
    let why = user_error::explain(&volume.fault.clone().unwrap_or_default()).cause;
    Err(VolumeError::Invalid(format!(
        "Volume {} has no data, because it could not be copied. {why}. Delete it.",
        volume.id
    )))
}

pub(crate) fn busy(volume: &VolumeRecord) -> VolumeError {
    VolumeError::Conflict(format!(
        "Another operation is in progress on the volume {}; try again when it has finished",
        volume.id
    ))
}

/// Rejects a volume that is attached, busy, or being imported.
pub fn require_available(reader: &Reader<'_>, volume: &VolumeRecord) -> Result<(), VolumeError> {
    require_committed(volume)?;
    require_no_operation(reader, volume)?;
    match reader.get::<Attachment>(&volume.id)? {
        Some(_) => Err(VolumeError::Invalid(format!(
            "Invalid volume: Volume {} status must be available. Currently in-use",
            volume.id
        ))),
        None => Ok(()),
    }
}

/// Rejects a source with missing or incomplete data.
pub fn require_complete(reader: &Reader<'_>, from: &VolumeRecord) -> Result<(), VolumeError> {
    require_data(from)?;
    if let Some(why) = content::loss(reader, from) {
        let noun = from.resource_kind().noun();
        return Err(VolumeError::Invalid(format!(
            "The {noun} {} cannot be read: {why}. Contact your operator.",
            from.id
        )));
    }
    if from.awaited_snapshot().is_some() {
        return Err(VolumeError::Conflict(format!(
            "Volume {} has no data yet: it is populated when first attached to a server.",
            from.id
        )));
    }
    match coordinator::record::running(reader, &from.id.to_string()) {
        Some((operation, _)) if INCOMPLETE_DATA_OPERATIONS.contains(&operation.kind.as_str()) => {
            require_no_operation(reader, from)
        }
        Some(_) | None => Ok(()),
    }
}

/// Rejects a volume type that differs from the volume in being encrypted or not: the data is not converted.
pub(crate) fn require_same_encryption(
    reader: &Reader<'_>,
    volume: &VolumeRecord,
    volume_type: Option<VolumeTypeId>,
) -> Result<(), VolumeError> {
    let wanted = volume_type::of(reader, volume_type)?.encryption.is_some();
    if wanted == volume.encryption.is_some() {
        return Ok(());
    }
    let (is, are) = if wanted { ("is not", "are") } else { ("is", "are not") };
    Err(VolumeError::Invalid(format!(
        "The data of {} {is} encrypted, and volumes of this type {are}. Copy it to a new volume inside a server.",
        volume.id
    )))
}

/// The error for giving a volume with data, or its copy, a type that uses another backend.
pub(crate) fn backend_mismatch(volume: &VolumeRecord, pool: Option<&str>) -> String {
    let (current, wanted) = (volume.pool.as_deref().map_or(LOCAL, display_name), pool.map_or(LOCAL, display_name));
    format!(
        "The data of {} is on backend {current}, but this type uses backend {wanted}. Create a backup, and restore \
         it to a volume of this type.",
        volume.id
    )
}

/// Rejects an attached volume unless `force` is set.
pub(crate) fn require_detached_or_forced(
    reader: &Reader<'_>,
    volume: &VolumeRecord,
    force: bool,
) -> Result<(), VolumeError> {
    if !force && reader.get::<Attachment>(&volume.id)?.is_some() {
        let text = format!(
            "Invalid volume: Volume {} status must be available, but current status is: in-use. Use force to \
             proceed anyway.",
            volume.id
        );
        return Err(VolumeError::Invalid(text));
    }
    Ok(())
}

/// The snapshots of a volume that are not being deleted.
pub fn snapshots_of(reader: &Reader<'_>, volume: VolumeId) -> Result<Vec<VolumeId>, VolumeError> {
    let mut found = Vec::new();
    for snapshot in reader.by::<VolumeRecord>(BY_ORIGINAL, &volume.to_string()) {
        let (snapshot, _) = snapshot?;
        let running = coordinator::record::running(reader, &snapshot.id.to_string());
        if running.is_none_or(|(operation, _)| operation.kind != VOLUME_DELETE) {
            found.push(snapshot.id);
        }
    }
    Ok(found)
}
