//! Reverting a volume to one of its snapshots.

use auth::Caller;
use proto::volume::state::v1::VolumeOperation;
use store::Record;
use telemetry::Cx;

use crate::access::changeable;
use crate::backup_history::require_no_backup;
use crate::check::{require_available, require_complete};
use crate::encryption::have_same_key;
use crate::operation::{self, VOLUME_RESTORE, VOLUME_REVERT};
use crate::{ResourceKind, VolumeError, Volumes};
use store::fields::bytes;

impl Volumes {
    /// Accepts a request to revert a detached volume to `snapshot`. Its size does not change.
    pub async fn revert(&self, cx: &Cx, caller: &Caller, volume: &str, snapshot: &str) -> Result<(), VolumeError> {
        self.decide(cx, |reader, txn| {
            let (volume, revision) = changeable(reader, caller, (ResourceKind::Volumes, volume))?;
            let (snapshot, snapshot_revision) = changeable(reader, caller, (ResourceKind::Snapshots, snapshot))?;
            if snapshot.snapshot_of() != Some(volume.id) {
                return Err(VolumeError::Invalid(format!("{} is not a snapshot of {}.", snapshot.id, volume.id)));
            }
            require_available(reader, &volume)?;
            require_no_backup(reader, &volume)?;
            require_complete(reader, &snapshot)?;
            // Written, so that a concurrent deletion of the snapshot sees this revert.
            txn.replace(snapshot.key(), snapshot_revision, snapshot.encode());
            let kind = match (&volume.node, &snapshot.node) {
                (None, None) => {
                    txn.replace(volume.key(), revision, volume.restored_from(&snapshot, cx.world().wall()).encode());
                    return Ok(());
                }
                (Some(_), None) => VOLUME_RESTORE,
                (Some(_), Some(_))
                    if (volume.host(), &volume.pool) == (snapshot.host(), &snapshot.pool)
                        && have_same_key(volume.encryption.as_ref(), snapshot.encryption.as_ref()) =>
                {
                    VOLUME_REVERT
                }
                (Some(_) | None, Some(_)) => {
                    return Err(VolumeError::Conflict(format!(
                        "Volume {} was restored or migrated since the snapshot was created. Create a new \
                         volume from the snapshot.",
                        volume.id
                    )));
                }
            };
            txn.unchanged(volume.key(), revision);
            let input = VolumeOperation { source: bytes(snapshot.id.as_uuid()), ..VolumeOperation::default() };
            operation::new(cx, reader, &self.owners, volume.id, kind, &input)?.begin(cx, txn);
            Ok(())
        })
        .await
    }
}
