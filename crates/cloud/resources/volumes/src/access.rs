//! Access control for volumes. A volume that the caller may not see is reported as missing.

use auth::{Caller, ProjectId};
use node_spec::VolumeId;
use store::{DecodeError, Reader, Revision};

use crate::error::VolumeError;
use crate::resource::ResourceKind;
use crate::volume::VolumeRecord;

/// The volume with this id, if the caller may see it.
pub fn visible(
    reader: &Reader<'_>,
    caller: &Caller,
    id: &str,
) -> Result<Option<(VolumeRecord, Revision)>, DecodeError> {
    visible_in(reader, caller, (ResourceKind::Volumes, id))
}

/// The volume or snapshot with this id, if the caller may see it.
pub fn visible_in(
    reader: &Reader<'_>,
    caller: &Caller,
    (resource_kind, id): (ResourceKind, &str),
) -> Result<Option<(VolumeRecord, Revision)>, DecodeError> {
    let Ok(id) = id.parse::<VolumeId>() else { return Ok(None) };
    let found = reader.get::<VolumeRecord>(&id)?.filter(|(volume, _)| !volume.is_server_disk());
    Ok(found.filter(|(volume, _)| volume.resource_kind() == resource_kind && caller.may_see(&volume.project)))
}

/// Rejects a caller that has only read access to `project`.
pub(crate) fn permit(caller: &Caller, project: &ProjectId) -> Result<(), VolumeError> {
    if caller.may_change(project) {
        Ok(())
    } else {
        Err(VolumeError::Forbidden("Policy doesn't allow this action: the role member is needed".into()))
    }
}

/// Rejects an owner's deletion of an automatic backup.
pub(crate) fn permit_deletion(caller: &Caller, volume: &VolumeRecord) -> Result<(), VolumeError> {
    if volume.is_automatic_backup() && !caller.is_admin() {
        let text =
            format!("Backup {} is automatic, and expires by the operator's policy. It uses no quota.", volume.id);
        return Err(VolumeError::Forbidden(text));
    }
    Ok(())
}

/// The error for a resource that does not exist, or that the caller may not see.
pub fn missing(resource_kind: ResourceKind, id: &str) -> VolumeError {
    let id = id.chars().take(64).collect();
    match resource_kind {
        ResourceKind::Volumes => VolumeError::NotFound(id),
        ResourceKind::Snapshots => VolumeError::Missing { resource: "Snapshot", id },
        ResourceKind::Backups => VolumeError::Missing { resource: "Backup", id },
    }
}

/// The volume, snapshot or backup with this id, if the caller may change it.
pub fn changeable(
    reader: &Reader<'_>,
    caller: &Caller,
    (resource_kind, id): (ResourceKind, &str),
) -> Result<(VolumeRecord, Revision), VolumeError> {
    let found = visible_in(reader, caller, (resource_kind, id))?.ok_or_else(|| missing(resource_kind, id))?;
    permit(caller, &found.0.project)?;
    Ok(found)
}
