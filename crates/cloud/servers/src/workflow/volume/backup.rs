//! Creates a backup. Its record, and an image that awaits the data, have existed since the request was accepted.
//!
//! `Upload` (call): the node uploads a point-in-time copy of the data. `RecordBackup` (store): the backup becomes
//! usable. On failure the record stays with the reason, and no longer references the image, which is therefore deleted.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use images::{Image, ImageId};
use store::{Record, Txn};
use volumes::{Origin, Volume, VolumeId};

use super::upload::send;
use crate::accept::backups::FORMAT;
use crate::fields::uuid;
use crate::operation::{VERSION, VOLUME_BACKUP};
use crate::workflow::Context;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> = vec![Box::new(Upload(context.clone())), Box::new(RecordBackup)];
    Workflow::new(VOLUME_BACKUP, VERSION, 2, steps, BackupConclusion)
}

struct Upload(Context);

#[async_trait]
impl Step<()> for Upload {
    fn name(&self) -> &'static str {
        "upload the data"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let input = super::input(cx)?;
        let from = VolumeId::from_uuid(uuid(&input.source).map_err(StepError::fatal)?);
        let found = cx.view.read(|reader| reader.get::<Volume>(&from)).await??;
        let (source, revision) =
            found.ok_or_else(|| StepError::refused("the source of the backup no longer exists"))?;
        if let Some(reassigned) = super::reassign_node(&self.0, cx, (&source, revision), false).await? {
            return Ok(reassigned);
        }
        send(&self.0, cx, &source, input).await?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // Partly uploaded data is deleted with the image.
        Ok(Advance::nothing())
    }
}

struct RecordBackup;

#[async_trait]
impl Step<()> for RecordBackup {
    fn name(&self) -> &'static str {
        "record backup"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (backup, revision) = super::required_volume(cx).await?;
        let image = ImageId::from_uuid(uuid(&super::input(cx)?.image).map_err(StepError::fatal)?);
        let found = cx.view.read(|reader| reader.get::<Image>(&image)).await??;
        let content = found.as_ref().and_then(|(image, _)| image.content());
        let content = content.ok_or_else(|| StepError::refused("the data was not uploaded"))?;
        let shown = backup.image.as_ref().map(|image| image.image_metadata.clone()).unwrap_or_default();
        let origin = Some(Origin::of(image, FORMAT, content, shown));
        let mut txn = Txn::new();
        txn.replace(backup.key(), revision, Volume { image: origin, updated: cx.cx.world().wall(), ..backup }.encode());
        Ok(Advance::Done(txn))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // This is the last step: its commit ends the operation.
        Ok(Advance::nothing())
    }
}

struct BackupConclusion;

#[async_trait]
impl Conclusion<()> for BackupConclusion {
    async fn failing(&self, _cx: &StepCx, _state: &mut (), _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, _times: &[StepTime]) -> Result<Txn, StepError> {
        let mut txn = Txn::new();
        if let (Outcome::Failed(reason), Some((backup, revision))) = (outcome, super::volume(cx).await?) {
            let void = Volume { is_failed_copy: true, fault: Some(reason.clone()), ..backup };
            txn.replace(void.key(), revision, void.encode());
        }
        Ok(txn)
    }
}
