//! Replaces the data of a volume with that of a backup.
//!
//! `Verify` (call): every blob of the backup has a replica with the right checksum; otherwise the volume is unchanged.
//! `Erase` (call): the node erases the data. `ResetToBackup` (store): the volume has no host, and is populated from the
//! backup at its next attachment. Version 1, which release 0.1.0 runs, lacks `Verify`.

use async_trait::async_trait;
use coordinator::{Advance, Effect, Step, StepCx, StepError, Workflow};
use images::{Image, verify};
use planted::Bug;
use store::{DecodeError, Record, Txn};
use volumes::{Volume, VolumeId};

use super::erase::{DeleteConclusion, Erase};
use super::upload::UploadConclusion;
use crate::accept::backups::restored;
use crate::fields::uuid;
use crate::operation::{RESTORE_VERIFIED, VERSION, VOLUME_RESTORE};
use crate::workflow::Context;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> =
        vec![Box::new(Verify), Box::new(Erase(context.clone())), Box::new(ResetToBackup)];
    Workflow::new(VOLUME_RESTORE, RESTORE_VERIFIED, 1, steps, UploadConclusion)
}

pub(super) fn first_version(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> = vec![Box::new(Erase(context.clone())), Box::new(ResetToBackup)];
    Workflow::new(VOLUME_RESTORE, VERSION, 0, steps, DeleteConclusion)
}

struct Verify;

#[async_trait]
impl Step<()> for Verify {
    fn name(&self) -> &'static str {
        "verify the backup"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let backup = VolumeId::from_uuid(uuid(&super::input(cx)?.source).map_err(StepError::refused)?);
        let refused = |why: &str| {
            StepError::refused(format!("backup {backup} was not restored, and the volume is unchanged: {why}"))
        };
        if cx.restored {
            return Err(refused("the cloud was recovered from its own backup meanwhile"));
        }
        let blobs = cx.view.read(|reader| {
            let (backup, _) = reader.get::<Volume>(&backup)?.ok_or_else(|| refused("it was deleted"))?;
            let Some(image) = backup.backing_image() else { return Ok(Vec::new()) };
            let (image, _) = reader.get::<Image>(&image)?.ok_or_else(|| refused("its content is missing"))?;
            Ok::<_, StepError>(image.blobs())
        });
        for blob in blobs.await?? {
            let replicas = verify::rpc::verify_blob(cx.peers.as_ref(), &cx.cx, blob, verify::UNLIMITED).await;
            // A verification leaves nothing to undo, regardless of the call's outcome.
            let replicas = replicas.map_err(|error| StepError::Retry { reason: error.reason, unknown: false })?;
            if !verify::has_good_replica(&replicas) && !planted::is(Bug::RestoresUnverified) {
                return Err(refused("its content is missing, damaged or unreachable"));
            }
        }
        super::journalled(cx).await
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

struct ResetToBackup;

#[async_trait]
impl Step<()> for ResetToBackup {
    fn name(&self) -> &'static str {
        "reset volume to backup"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (volume, revision) = super::required_volume(cx).await?;
        let backup = VolumeId::from_uuid(uuid(&super::input(cx)?.source).map_err(StepError::fatal)?);
        let now = cx.cx.world().wall();
        let decided = cx.view.read(|reader| {
            let mut txn = Txn::new();
            placement::claim::release(reader, volume.consumer(), &mut txn)?;
            let next = match reader.get::<Volume>(&backup)? {
                Some((backup, backup_revision)) => {
                    txn.unchanged(backup.key(), backup_revision);
                    restored(&volume, &backup, now)
                }
                None => {
                    let fault = Some("the backup was deleted before the volume had its data".to_owned());
                    Volume { image: None, node: None, is_failed_copy: true, fault, updated: now, ..volume.clone() }
                }
            };
            txn.replace(next.key(), revision, next.encode());
            Ok::<_, DecodeError>(txn)
        });
        Ok(Advance::Done(decided.await??))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}
