//! A volume gets the data of one of its snapshots back.

use identity::Caller;
use node_spec::orders::Level;
use proto::volume::state::v1::VolumeWork;
use store::Record;
use telemetry::Cx;
use volumes::Shelf;

use super::backups::restored;
use super::copies::complete;
use super::volumes::{idle, own};
use super::{AcceptError, Servers};
use crate::fields::bytes;
use crate::operation::{VOLUME_RESTORE, VOLUME_REVERT};
use crate::reach;

impl Servers {
    /// Accepts that a volume that no server has shall be as it was when `snapshot` was made. It keeps its size.
    pub async fn revert(&self, cx: &Cx, caller: &Caller, volume: &str, snapshot: &str) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (volume, revision) = own(reader, caller, (Shelf::Volumes, volume))?;
            let (snapshot, seen) = own(reader, caller, (Shelf::Snapshots, snapshot))?;
            if snapshot.snapshot_of != Some(volume.id) {
                return Err(AcceptError::Invalid(format!("{} is no snapshot of {}.", snapshot.id, volume.id)));
            }
            idle(reader, &volume)?;
            complete(reader, &snapshot)?;
            // Written, so that a concurrent deletion of the snapshot sees this revert.
            txn.replace(snapshot.key(), seen, snapshot.encode());
            let kind = match (&volume.node, &snapshot.node) {
                (None, None) => {
                    txn.replace(volume.key(), revision, restored(&volume, &snapshot, cx.world().wall()).encode());
                    return Ok(());
                }
                (Some(_), None) => VOLUME_RESTORE,
                (Some(node), Some(_))
                    if (volume.host(), &volume.pool) == (snapshot.host(), &snapshot.pool)
                        && volume.sealed.as_ref().map(|it| &it.key) == snapshot.sealed.as_ref().map(|it| &it.key) =>
                {
                    reach::understands(reader, node, Level::Volumes).map_err(AcceptError::Conflict)?;
                    VOLUME_REVERT
                }
                (Some(_) | None, Some(_)) => {
                    return Err(AcceptError::Conflict(format!(
                        "the volume {} was restored or moved since the snapshot was made: make a new volume from the snapshot",
                        volume.id
                    )));
                }
            };
            txn.unchanged(volume.key(), revision);
            let input = VolumeWork { source: bytes(snapshot.id.as_uuid()), ..VolumeWork::default() };
            self.on_volume(cx, reader, &volume, kind, &input)?.begin(cx, txn);
            Ok(())
        })
        .await
    }
}
