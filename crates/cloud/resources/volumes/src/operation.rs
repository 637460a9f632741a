//! The operations on volumes: their stored names and versions.

use coordinator::Operation;
use dispatch::{AssignedOperation, OperationRequest, Owners, VERSION};
use node_spec::VolumeId;
use prost::Message;
use proto::volume::state::v1::VolumeOperation;
use store::{Reader, Terms};
use telemetry::Cx;

use crate::error::VolumeError;
use store::fields::uuid;

/// Attaches a volume to a server.
pub const VOLUME_ATTACH: &str = "volume.attach";
/// Detaches a volume from a server.
pub const VOLUME_DETACH: &str = "volume.detach";
/// Extends a volume.
pub const VOLUME_EXTEND: &str = "volume.extend";
/// Creates a volume or a snapshot as a copy of another.
pub const VOLUME_COPY: &str = "volume.copy";
/// Uploads a volume as an image.
pub const VOLUME_UPLOAD: &str = "volume.upload";
/// Creates a backup of a volume or a snapshot.
pub const VOLUME_BACKUP: &str = "volume.backup";
/// Overwrites a volume with the data of a backup.
pub const VOLUME_RESTORE: &str = "volume.restore";
/// Overwrites a volume with an image.
pub const VOLUME_REIMAGE: &str = "volume.reimage";
/// Reverts a volume to one of its snapshots.
pub const VOLUME_REVERT: &str = "volume.revert";
/// Migrates a volume to the backend of its new type.
pub const VOLUME_RETYPE: &str = "volume.move"; // The released name, for compatibility.
/// Migrates a volume or a snapshot from the disk of one node to that of another.
pub const VOLUME_MIGRATE: &str = "volume.migrate";
/// Executes a step of the adoption of an RBD image.
pub const VOLUME_IMPORT: &str = "volume.import";
/// Notifies nodes that an attachment has ended.
pub const VOLUME_FORGET: &str = "volume.forget";
/// Deletes a volume or a snapshot with its data.
pub const VOLUME_DELETE: &str = "volume.delete";
/// Erases a volume or a snapshot that the recycle bin releases.
pub const VOLUME_ERASE: &str = "volume.erase";

/// The version of restores that verify the backup before they erase the volume.
pub(crate) const RESTORE_VERIFIED: u32 = 2;

/// The version of backups that are streamed from a capture.
pub(crate) const BACKUP_STREAMED: u32 = 2;

/// The version of retypes and migrations whose volume is attached.
pub(crate) const RELOCATES_ATTACHED: u32 = 2;

/// An operation on `volume`, assigned to one of `owners`.
pub fn new(
    cx: &Cx,
    reader: &Reader<'_>,
    owners: &Owners,
    volume: VolumeId,
    kind: &'static str,
    input: &VolumeOperation,
) -> Result<AssignedOperation, VolumeError> {
    let version = match kind {
        VOLUME_RESTORE => RESTORE_VERIFIED,
        VOLUME_BACKUP => BACKUP_STREAMED,
        _ => VERSION,
    };
    let request = OperationRequest { version, ..OperationRequest::new(kind, volume, input).covering(&input.source) };
    request.assign(cx, reader, owners).map_err(|error| VolumeError::Busy(error.to_string()))
}

/// The image of a reimage operation, for [`images::needed`].
pub(crate) fn needed_image(operation: &Operation, terms: &mut Terms) {
    if operation.kind == VOLUME_REIMAGE
        && let Ok(input) = VolumeOperation::decode(operation.input.clone())
        && let Ok(image) = uuid(&input.image)
    {
        terms.add(image);
    }
}
