//! Creates a backup. Its record, and an image that awaits the data, have existed since the request was accepted. Version 2
//! is `streamed`; this is version 1, which uploads one file. Only an operation from before a conversion has it.
//!
//! `Upload` (call): the node uploads a point-in-time copy of the data. `RecordBackup` (store): the backup becomes
//! usable. On failure the record stays with the reason, and no longer references the image, which is therefore deleted.

pub(super) mod streamed;

use async_trait::async_trait;
use coordinator::{Advance, Effect, Step, StepCx, StepError, Workflow};
use dispatch::VERSION;
use images::{Image, ImageId};
use node_spec::{Failure, FailureCode};

pub use self::streamed::{capture, set_capture};
use super::Context;
use super::step::{self, OnFailure};
use super::upload::send;
use crate::message::FailedAction;
use crate::operation::VOLUME_BACKUP;
use crate::resource::Backup;
use crate::volume::{Origin, VolumeRecord};
use store::fields::uuid;

const SOURCE_GONE: &str = "the source of the backup no longer exists";

fn on_failure() -> step::WithMessage<OnFailure> {
    let failed = OnFailure(|_, backup, why| VolumeRecord { is_failed_copy: true, fault: Some(why), ..backup });
    step::WithMessage(FailedAction::BackUp, failed)
}

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_BACKUP, VERSION).step(Upload(context.clone())).step(RecordBackup).build(on_failure())
}

/// Nothing to undo: partly uploaded data is deleted with the image.
struct Upload(Context);

#[async_trait]
impl Step<()> for Upload {
    const NAME: &'static str = "upload the data";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let input = step::input(cx)?;
        let from = step::source(cx)?;
        let found = cx.view.read(|reader| reader.get::<VolumeRecord>(&from)).await??;
        let (source, revision) =
            found.ok_or_else(|| StepError::refused(Failure::new(FailureCode::BackupSourceNotFound, SOURCE_GONE)))?;
        if let Some(reassigned) = step::reassign_node(&self.0, cx, (&source, revision), false).await? {
            return Ok(reassigned);
        }
        send(&self.0, cx, &source, input).await?;
        Ok(Advance::nothing())
    }
}

struct RecordBackup;

#[async_trait]
impl Step<()> for RecordBackup {
    const NAME: &'static str = "record backup";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (backup, revision) = step::required_volume(cx).await?;
        let image = ImageId::from_uuid(uuid(&step::input(cx)?.image).map_err(StepError::fatal)?);
        let found = cx.view.read(|reader| reader.get::<Image>(&image)).await??;
        let uploaded = found.as_ref().and_then(|(image, _)| Some((image, image.content()?)));
        let (image, content) = uploaded.ok_or_else(|| StepError::refused("the data was not uploaded"))?;
        let image_metadata = backup.image.as_ref().map(|image| image.image_metadata.clone()).unwrap_or_default();
        let image = Some(Origin::of(image, Backup::FORMAT, content, image_metadata));
        Ok(Advance::Done(step::save(&VolumeRecord { image, updated: cx.cx.world().wall(), ..backup }, revision)))
    }
}
