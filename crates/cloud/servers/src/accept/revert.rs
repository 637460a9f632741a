//! Reverting a volume to one of its snapshots.

use auth::Caller;
use node_spec::commands::Level;
use proto::volume::state::v1::VolumeOperation;
use store::Record;
use telemetry::Cx;
use volumes::ResourceKind;

use super::backups::restored;
use super::copies::require_complete;
use super::volumes::{own, require_available};
use super::{AcceptError, Servers};
use crate::fields::bytes;
use crate::operation::{VOLUME_RESTORE, VOLUME_REVERT};
use crate::reach;

impl Servers {
    /// Accepts a request to revert a detached volume to `snapshot`. Its size does not change.
    pub async fn revert(&self, cx: &Cx, caller: &Caller, volume: &str, snapshot: &str) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (volume, revision) = own(reader, caller, (ResourceKind::Volumes, volume))?;
            let (snapshot, snapshot_revision) = own(reader, caller, (ResourceKind::Snapshots, snapshot))?;
            if snapshot.snapshot_of != Some(volume.id) {
                return Err(AcceptError::Invalid(format!("{} is not a snapshot of {}.", snapshot.id, volume.id)));
            }
            require_available(reader, &volume)?;
            require_complete(reader, &snapshot)?;
            // Written, so that a concurrent deletion of the snapshot sees this revert.
            txn.replace(snapshot.key(), snapshot_revision, snapshot.encode());
            let kind = match (&volume.node, &snapshot.node) {
                (None, None) => {
                    txn.replace(volume.key(), revision, restored(&volume, &snapshot, cx.world().wall()).encode());
                    return Ok(());
                }
                (Some(_), None) => VOLUME_RESTORE,
                (Some(node), Some(_))
                    if (volume.host(), &volume.pool) == (snapshot.host(), &snapshot.pool)
                        && volume.encryption.as_ref().map(|it| &it.key)
                            == snapshot.encryption.as_ref().map(|it| &it.key) =>
                {
                    reach::require_level(reader, node, Level::Volumes).map_err(AcceptError::Conflict)?;
                    VOLUME_REVERT
                }
                (Some(_) | None, Some(_)) => {
                    return Err(AcceptError::Conflict(format!(
                        "the volume {} was restored or moved since the snapshot was created: create a new \
                         volume from the snapshot",
                        volume.id
                    )));
                }
            };
            txn.unchanged(volume.key(), revision);
            let input = VolumeOperation { source: bytes(snapshot.id.as_uuid()), ..VolumeOperation::default() };
            self.on_volume(cx, reader, &volume, kind, &input)?.begin(cx, txn);
            Ok(())
        })
        .await
    }
}
