//! Replaces the data of a volume with an image, which cannot be deleted while the operation exists.
//!
//! `Verify` (call): the image fits, and each of its blobs has a replica with the right checksum; otherwise the volume is
//! unchanged. `Erase` (call): the node erases the data. `ResetToImage` (store): the volume has no host, and is populated
//! from the image at its next attachment.

use async_trait::async_trait;
use coordinator::{Advance, Effect, Step, StepCx, StepError, Workflow};
use dispatch::VERSION;
use images::{Image, needed, packs};
use node_spec::{Failure, FailureCode, failure};
use store::{Record, Txn};

use super::Context;
use super::delete::Erase;
use super::step::{self, RECORD_FAULT};
use crate::create::{origin, stored_origin};
use crate::message::FailedAction;
use crate::operation::VOLUME_REIMAGE;
use store::fields::uuid;

const UNUSABLE: &str = "the volume is unchanged, because the image was deactivated or no longer fits";
const DAMAGED: &str = "the volume is unchanged, because the image's data is damaged or unavailable";

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_REIMAGE, VERSION)
        .step(Verify)
        .no_return()
        .step(Erase::before_refill(context))
        .step(ResetToImage)
        .build(step::WithMessage(FailedAction::Reimage, RECORD_FAULT))
}

struct Verify;

#[async_trait]
impl Step<()> for Verify {
    const NAME: &'static str = "verify the image";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        if cx.restored {
            return Err(StepError::refused(failure!(CloudRestored, "the cell was restored from a backup meanwhile")));
        }
        let (volume, _) = step::required_volume(cx).await?;
        let id = uuid(&step::input(cx)?.image).map_err(StepError::refused)?;
        let blobs = cx.view.read(|reader| {
            let usable = reader
                .get::<Image>(&images::ImageId::from_uuid(id))?
                .filter(|(image, _)| origin(image, volume.gib).is_ok());
            usable
                .map(|(image, _)| packs::blobs(reader, &image))
                .ok_or_else(|| StepError::refused(Failure::new(FailureCode::ReimageImageUnusable, UNUSABLE)))
        });
        for blob in blobs.await?? {
            if !step::has_good_replica(cx, blob).await? {
                return Err(StepError::refused(Failure::new(FailureCode::ReimageImageDamaged, DAMAGED)));
            }
        }
        step::journalled(cx).await
    }
}

/// The old data is gone, so the image is used even if it was deactivated after its verification.
struct ResetToImage;

#[async_trait]
impl Step<()> for ResetToImage {
    const NAME: &'static str = "reset volume to image";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (volume, revision) = step::required_volume(cx).await?;
        if cx.restored && volume.node.is_some() {
            return Ok(Advance::Done(step::abandon_refill(volume, revision)));
        }
        let (id, now) = (uuid(&step::input(cx)?.image).map_err(StepError::fatal)?, cx.cx.world().wall());
        let decided = cx.view.read(|reader| {
            let found = reader
                .get::<Image>(&images::ImageId::from_uuid(id))?
                .and_then(|found| Some((stored_origin(&found.0)?, found)));
            let (origin, (image, image_revision)) =
                found.ok_or_else(|| StepError::fatal(format!("the image {id} has no data")))?;
            let mut txn = Txn::new();
            placement::claim::release(reader, volume.consumer(), &mut txn)?;
            needed::need(&image, image_revision, &mut txn);
            txn.replace(volume.key(), revision, volume.reimaged(origin, now).encode());
            Ok::<_, StepError>(txn)
        });
        Ok(Advance::Done(decided.await??))
    }
}
