//! Replaces the data of a volume with that of a backup.
//!
//! `Verify` (call): every blob of the backup has a replica with the right checksum; otherwise the volume is unchanged.
//! `Erase` (call): the node erases the data. `ResetToBackup` (store): the volume has no host, and is populated from the
//! backup at its next attachment. Version 1, which release 0.1.0 runs, lacks `Verify`.

use async_trait::async_trait;
use coordinator::{Advance, Effect, NoConclusion, Step, StepCx, StepError, Workflow};
use dispatch::VERSION;
use images::{Image, packs};
use node_spec::{Failure, FailureCode, VolumeId, failure};
use planted::Bug;
use proto::volume::state::v1::VolumeOperation;
use store::{DecodeError, Record, Txn};

use super::Context;
use super::delete::Erase;
use super::step::{self, RECORD_FAULT};
use crate::message::FailedAction;
use crate::operation::{RESTORE_VERIFIED, VOLUME_RESTORE};
use crate::volume::VolumeRecord;
use store::fields::uuid;

/// The blobs that are verified between two journal entries. A streamed backup may have thousands.
const VERIFY_BATCH: usize = 64;

fn backup_deleted() -> Failure {
    failure!(BackupDeletedDuringRestore, "the backup was deleted before the volume had its data")
}

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_RESTORE, RESTORE_VERIFIED)
        .step(Verify)
        .no_return()
        .step(Erase::before_refill(context))
        .step(ResetToBackup)
        .build(step::WithMessage(FailedAction::Restore, RECORD_FAULT))
}

pub(super) fn first_version(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_RESTORE, VERSION)
        .no_return()
        .step(Erase::before_refill(context))
        .step(ResetToBackup)
        .build(NoConclusion)
}

struct Verify;

#[async_trait]
impl Step<VolumeOperation> for Verify {
    const NAME: &'static str = "verify the backup";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut VolumeOperation) -> Result<Advance, StepError> {
        let backup = VolumeId::from_uuid(uuid(&step::input(cx)?.source).map_err(StepError::refused)?);
        let refused = |code: FailureCode, why: &str| {
            let text = format!("backup {backup} was not restored, and the volume is unchanged: {why}");
            StepError::refused(Failure::new(code, text))
        };
        if cx.restored {
            return Err(refused(FailureCode::CloudRestored, "the cloud was recovered from its own backup meanwhile"));
        }
        let blobs = cx.view.read(|reader| {
            let (backup, _) = reader
                .get::<VolumeRecord>(&backup)?
                .ok_or_else(|| refused(FailureCode::BackupDeletedBeforeRestore, "it was deleted"))?;
            let Some(image) = backup.backing_image() else { return Ok(Vec::new()) };
            let (image, _) = reader
                .get_by_text::<Image>(&image)?
                .ok_or_else(|| refused(FailureCode::BackupContentMissing, "its content is missing"))?;
            Ok::<_, StepError>(packs::blobs(reader, &image))
        });
        let mut blobs = blobs.await??;
        let (start, total) = (state.verified_blobs as usize, blobs.len());
        blobs.truncate(start + VERIFY_BATCH);
        for blob in blobs.into_iter().skip(start) {
            if !step::has_good_replica(cx, blob).await? && !planted::is(Bug::RestoresUnverified) {
                return Err(refused(
                    FailureCode::BackupContentMissing,
                    "its content is missing, damaged or unreachable",
                ));
            }
        }
        if start + VERIFY_BATCH < total {
            state.verified_blobs += VERIFY_BATCH as u32;
            return Ok(Advance::Again(Txn::new()));
        }
        step::journalled(cx).await
    }
}

struct ResetToBackup;

#[async_trait]
impl Step<VolumeOperation> for ResetToBackup {
    const NAME: &'static str = "reset volume to backup";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut VolumeOperation) -> Result<Advance, StepError> {
        let (volume, revision) = step::required_volume(cx).await?;
        if cx.restored && volume.node.is_some() {
            return Ok(Advance::Done(step::abandon_refill(volume, revision)));
        }
        let backup = step::source(cx)?;
        let now = cx.cx.world().wall();
        let decided = cx.view.read(|reader| {
            let mut txn = Txn::new();
            placement::claim::release(reader, volume.consumer(), &mut txn)?;
            let next = match reader.get::<VolumeRecord>(&backup)? {
                Some((backup, backup_revision)) => {
                    txn.unchanged(backup.key(), backup_revision);
                    volume.restored_from(&backup, now)
                }
                None => {
                    let fault = Some(backup_deleted());
                    VolumeRecord {
                        image: None,
                        node: None,
                        is_failed_copy: true,
                        fault,
                        updated: now,
                        ..volume.clone()
                    }
                }
            };
            txn.replace(next.key(), revision, next.encode());
            Ok::<_, DecodeError>((txn, reader.entry(&VolumeRecord::key_of(&backup)).is_none()))
        });
        let (mut txn, has_failed) = decided.await??;
        if has_failed {
            txn.merge(step::failure_message(cx, FailedAction::Restore, &backup_deleted()).await?);
        }
        Ok(Advance::Done(txn))
    }
}
