//! Reverting a volume to one of its snapshots.

use auth::Caller;
use proto::release::Format;
use proto::volume::state::v1::VolumeOperation;
use store::{Reader, Record, Txn};
use telemetry::Cx;

use crate::access::changeable;
use crate::attachment::{Attachment, Phase};
use crate::backup_history::require_no_backup;
use crate::check::{busy, require_committed, require_complete, require_no_operation};
use crate::encryption::have_same_key;
use crate::operation::{self, VOLUME_RESTORE, VOLUME_REVERT};
use crate::{ResourceKind, VolumeError, VolumeRecord, Volumes};
use store::fields::bytes;

impl Volumes {
    /// Accepts a request to revert a volume to `snapshot`. It is detached, or its server is stopped. Its size does not change.
    pub async fn revert(&self, cx: &Cx, caller: &Caller, volume: &str, snapshot: &str) -> Result<(), VolumeError> {
        self.decide(cx, |reader, txn| {
            let (volume, revision) = changeable(reader, caller, (ResourceKind::Volumes, volume))?;
            let (snapshot, snapshot_revision) = changeable(reader, caller, (ResourceKind::Snapshots, snapshot))?;
            if snapshot.snapshot_of() != Some(volume.id) {
                return Err(VolumeError::Invalid(format!("{} is not a snapshot of {}.", snapshot.id, volume.id)));
            }
            require_committed(&volume)?;
            require_no_operation(reader, &volume)?;
            require_no_backup(reader, &volume)?;
            require_complete(reader, &snapshot)?;
            if let Some(attachment) = self.hold_server(reader, &volume, &snapshot, txn)? {
                txn.merge(self.servers.begin_action(reader, cx, caller, attachment.server, "revert_volume")?);
            }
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

    /// Makes `txn` conditional on the volume's attachment, or on its absence. Rejects a volume that its guest may open.
    fn hold_server(
        &self,
        reader: &Reader<'_>,
        volume: &VolumeRecord,
        snapshot: &VolumeRecord,
        txn: &mut Txn,
    ) -> Result<Option<Attachment>, VolumeError> {
        let Some((attachment, revision)) = reader.get::<Attachment>(&volume.id)? else {
            txn.absent(Attachment::key_of(&volume.id));
            return Ok(None);
        };
        let server = self.servers.find(reader, attachment.server)?.filter(|_| attachment.phase == Phase::Attached);
        let server = server.ok_or_else(|| busy(volume))?;
        let obstacle = if !store_format::mark::has_format(reader, Format::V5) {
            Some("Detach it first: the cloud's upgrade is not finished")
        } else if !server.has_node {
            Some("Detach it first, or unshelve and stop its server")
        } else if attachment.export.is_some() {
            Some("Detach it first: it is on another host than its server")
        } else if snapshot.node.is_none() {
            Some("Detach it first: the snapshot precedes its first attachment")
        } else if !server.stays_stopped {
            Some("Stop its server first")
        } else {
            None
        };
        if let Some(fix) = obstacle {
            return Err(VolumeError::Invalid(format!(
                "Invalid volume: Volume {} status must be available. Currently in-use. {fix}.",
                volume.id
            )));
        }
        // Written, so that a concurrent start sees the operation.
        txn.replace(server.key, server.revision, server.encoded);
        txn.unchanged(attachment.key(), revision);
        Ok(Some(attachment))
    }
}
