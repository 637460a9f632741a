//! The step that adds those volumes of a restored server that did not fit into the accepting commit.

use async_trait::async_trait;
use coordinator::{Advance, Effect, StepCx, StepError, UndoableStep};
use node_spec::failure;
use proto::compute::state::v1::ServerOperationState;
use store::{Reader, Record, Txn};
use volumes::server_backup::{RestoredVolume, add_restored_volume};
use volumes::{Attachment, VolumeRecord};

use super::disk_requests::VOLUMES_MAX;
use crate::accept::limits::require_within_quota;
use crate::backup_manifest::BackupVolume;
use crate::server::Server;
use crate::step;

pub(super) struct AddVolumes;

#[async_trait]
impl UndoableStep<ServerOperationState> for AddVolumes {
    const NAME: &'static str = "add volumes";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let (server, _) = step::required_server(cx).await?;
        let volumes = step::backup_volumes(cx)?;
        let added = cx.view.read(|reader| {
            let mut txn = Txn::new();
            for volume in
                volumes.iter().filter(|volume| reader.entry(&volume.attachment.key()).is_none()).take(VOLUMES_MAX)
            {
                add(reader, &server, volume, &mut txn)?;
            }
            require_within_quota(reader, &txn).map_err(StepError::fatal)?;
            Ok(until_empty(txn))
        });
        added.await?
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let volumes = step::backup_volumes(cx)?;
        let removed = cx.view.read(|reader| {
            let mut txn = Txn::new();
            let attachments =
                volumes.iter().filter_map(|volume| reader.get::<Attachment>(&volume.attachment.volume).transpose());
            for found in attachments.take(VOLUMES_MAX) {
                let (attachment, revision) = found?;
                txn.remove(attachment.key(), revision);
                // The undo of the claim has deallocated it.
                if let Some((volume, revision)) = reader.get::<VolumeRecord>(&attachment.volume)? {
                    txn.remove(volume.key(), revision);
                    volumes::refund(&volume, &mut txn);
                }
            }
            Ok(until_empty(txn))
        });
        removed.await?
    }
}

fn until_empty(txn: Txn) -> Advance {
    if txn.ops.is_empty() { Advance::nothing() } else { Advance::Again(txn) }
}

fn add(reader: &Reader<'_>, server: &Server, volume: &BackupVolume, txn: &mut Txn) -> Result<(), StepError> {
    let deleted = || StepError::fatal(failure!(BackupDeletedDuringRestore, "the backup {} was deleted", volume.backup));
    let (backup, revision) = reader.get::<VolumeRecord>(&volume.backup)?.ok_or_else(deleted)?;
    let new = RestoredVolume {
        id: volume.attachment.volume,
        gib: None,
        volume_type: volume.volume_type.as_deref(),
        is_root: false,
        user: &server.user,
    };
    add_restored_volume(reader, txn, None, (&backup, revision), (new, server.created)).map_err(StepError::fatal)?;
    txn.create(volume.attachment.key(), volume.attachment.encode());
    Ok(())
}
