//! Extending and deleting volumes.

use auth::Caller;
use placement::quota;
use proto::volume::state::v1::VolumeOperation;
use store::{Hookable, Record};
use telemetry::Cx;

use crate::access::changeable;
use crate::backup_history::require_no_backup;
use crate::charge::{check_size, refund};
use crate::check::{busy, require_available, require_committed, require_data, require_no_operation, snapshots_of};
use crate::deleted::{self, DeletionCause};
use crate::operation::{self, VOLUME_DELETE, VOLUME_EXTEND};
use crate::{Attachment, Phase, ResourceKind, Transfer, VolumeError, Volumes, content};

impl Volumes {
    /// Accepts a request to delete a volume's snapshots, then the volume with its data.
    pub async fn delete_with_snapshots(&self, cx: &Cx, caller: &Caller, id: &str) -> Result<(), VolumeError> {
        let found = self.view().read(|reader| {
            let (volume, _) = changeable(reader, caller, (ResourceKind::Volumes, id))?;
            require_available(reader, &volume)?;
            require_no_backup(reader, &volume)?;
            snapshots_of(reader, volume.id)
        });
        // The commit hook runs with the volume's deletion; deleting the snapshots is idempotent.
        let before = self.with_commit_hook(None);
        for snapshot in found.await?? {
            match before.delete_volume(cx, caller, (ResourceKind::Snapshots, &snapshot.to_string())).await {
                Ok(()) | Err(VolumeError::Missing { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.delete_volume(cx, caller, (ResourceKind::Volumes, id)).await
    }

    /// Accepts a request to delete a volume or snapshot with its data.
    pub async fn delete_volume(
        &self,
        cx: &Cx,
        caller: &Caller,
        named: (ResourceKind, &str),
    ) -> Result<(), VolumeError> {
        self.decide(cx, |reader, txn| {
            let (volume, revision) = changeable(reader, caller, named)?;
            crate::access::permit_deletion(caller, &volume)?;
            self.add_deletion(cx, reader, txn, &volume, revision, DeletionCause::Request)
        })
        .await
    }

    /// Adds to `txn` the deletion of a volume, a snapshot or a backup, without checking permissions.
    pub fn add_deletion(
        &self,
        cx: &Cx,
        reader: &store::Reader<'_>,
        txn: &mut store::Txn,
        volume: &crate::VolumeRecord,
        revision: store::Revision,
        cause: DeletionCause<'_>,
    ) -> Result<(), VolumeError> {
        if coordinator::record::running(reader, &volume.id.to_string())
            .is_some_and(|(operation, _)| operation.kind == VOLUME_DELETE)
        {
            return Ok(());
        }
        require_available(reader, volume)?;
        require_no_backup(reader, volume)?;
        crate::server_backup::require_independent(reader, volume)?;
        // Only snapshots and backups are restored from, and the search reads all operations.
        if volume.resource_kind() != ResourceKind::Volumes
            && let Some(operation) = content::restore_from(reader, volume.id)
        {
            return Err(VolumeError::Conflict(format!(
                "Volume {} is being restored from the {} {}. Delete it when the restore has ended.",
                operation.subject,
                volume.resource_kind().noun(),
                volume.id
            )));
        }
        let snapshots = snapshots_of(reader, volume.id)?.len();
        if snapshots > 0 {
            return Err(VolumeError::Invalid(format!(
                "Invalid volume: Volume {} still has {snapshots} dependent snapshots. Use cascade to \
                 delete them too.",
                volume.id
            )));
        }
        if deleted::retain(cx.world(), reader, txn, volume, revision, cause)? {
            // The requests that create these do not write the volume, and no operation of this deletion excludes them.
            txn.absent(coordinator::record::busy_key(&volume.id.to_string()));
            txn.absent(Attachment::key_of(&volume.id)).absent(Transfer::key_of(&volume.id));
            return Ok(());
        }
        if volume.node.is_none() {
            txn.remove(volume.key(), revision);
            refund(volume, txn);
            return Ok(());
        }
        txn.unchanged(volume.key(), revision);
        operation::new(cx, reader, &self.owners, volume.id, VOLUME_DELETE, &VolumeOperation::default())?.begin(cx, txn);
        Ok(())
    }

    /// Accepts a request to extend a volume to `gib` GiB, attached or not.
    pub async fn extend_volume(&self, cx: &Cx, caller: &Caller, id: &str, gib: u64) -> Result<(), VolumeError> {
        self.decide(cx, |reader, txn| {
            let (mut volume, revision) = changeable(reader, caller, (ResourceKind::Volumes, id))?;
            require_committed(&volume)?;
            require_no_operation(reader, &volume)?;
            require_data(&volume)?;
            if let Some((attachment, revision)) = reader.get::<Attachment>(&volume.id)? {
                if attachment.phase != Phase::Attached {
                    return Err(busy(&volume));
                }
                if let Some(server) = self.servers.find(reader, attachment.server)? {
                    if server.is_resized {
                        return Err(VolumeError::Conflict(format!(
                            "Volume {id} cannot be extended while the resize or migration of its server is \
                             unconfirmed. Confirm or revert that first."
                        )));
                    }
                    // The server's node must be notified, and the server must stay on that node.
                    if server.is_changing {
                        return Err(busy(&volume));
                    }
                    // Written, so that a concurrent request for the server sees the operation.
                    txn.replace(server.key, server.revision, server.encoded);
                }
                if volume.is_read_only() {
                    return Err(VolumeError::Invalid(
                        "A read-only volume can be extended only while it is detached.".into(),
                    ));
                }
                txn.unchanged(attachment.key(), revision);
                if volume.node.is_some() {
                    txn.merge(self.servers.begin_action(reader, cx, caller, attachment.server, "extend_volume")?);
                }
            }
            if gib <= volume.gib {
                return Err(VolumeError::Invalid(format!(
                    "New size for extend must be greater than current size. (current: {}, extended: {gib}).",
                    volume.gib
                )));
            }
            let more = gib - volume.gib;
            let limits = quota::effective_limits(reader, volume.project.as_str())?;
            check_size(&limits, gib)?;
            volume.size_quotas().iter().for_each(|resource| limits.charge(resource, more, txn));
            // Quota is charged for the new size, which the record shows from this commit on.
            let before = volume.gib;
            (volume.gib, volume.updated) = (gib, cx.world().wall());
            txn.replace(volume.key(), revision, volume.encode());
            if volume.node.is_some() {
                let input = VolumeOperation { gib: before, ..VolumeOperation::default() };
                operation::new(cx, reader, &self.owners, volume.id, VOLUME_EXTEND, &input)?.begin(cx, txn);
            }
            Ok(())
        })
        .await
    }
}
