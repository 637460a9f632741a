//! Access control for volumes. A volume that the caller may not see is reported as missing.

use auth::{Caller, ProjectId};
use node_spec::VolumeId;
use store::{DecodeError, Reader, Revision};

use crate::error::VolumeError;
use crate::volume::{ResourceKind, Volume};

/// The volume with this id, if the caller may see it.
pub fn visible(reader: &Reader<'_>, caller: &Caller, id: &str) -> Result<Option<(Volume, Revision)>, DecodeError> {
    visible_in(reader, caller, (ResourceKind::Volumes, id))
}

/// The volume or snapshot with this id, if the caller may see it.
pub fn visible_in(
    reader: &Reader<'_>,
    caller: &Caller,
    (resource_kind, id): (ResourceKind, &str),
) -> Result<Option<(Volume, Revision)>, DecodeError> {
    let Ok(id) = id.parse::<VolumeId>() else { return Ok(None) };
    let found = reader.get::<Volume>(&id)?;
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
