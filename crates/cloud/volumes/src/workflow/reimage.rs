//! Replaces the data of a volume with an image. It starts past its point of no return.
//!
//! `Erase` (call): the node erases the data. `ResetToImage` (store): the volume has no host, and is populated from the image at
//! its next attachment. If the image was deleted meanwhile, the volume has no data and shows `error` until it is reimaged.

use async_trait::async_trait;
use coordinator::{Advance, Effect, NoConclusion, Step, StepCx, StepError, Workflow};
use dispatch::VERSION;
use images::{Image, needed};
use store::{DecodeError, Record, Txn};

use super::delete::Erase;
use super::{Context, step};
use crate::create::origin;
use crate::fields::uuid;
use crate::message::FailedAction;
use crate::operation::VOLUME_REIMAGE;
use crate::volume::VolumeRecord;

const IMAGE_GONE: &str = "the image was deleted or deactivated while the volume was being reimaged";

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_REIMAGE, VERSION)
        .no_return()
        .step(Erase::before_refill(context))
        .step(ResetToImage)
        .build(NoConclusion)
}

struct ResetToImage;

#[async_trait]
impl Step<()> for ResetToImage {
    const NAME: &'static str = "reset volume to image";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (volume, revision) = step::required_volume(cx).await?;
        let (image, now) = (uuid(&step::input(cx)?.image).map_err(StepError::fatal)?, cx.cx.world().wall());
        let decided = cx.view.read(|reader| {
            let mut txn = Txn::new();
            placement::claim::release(reader, volume.consumer(), &mut txn)?;
            let found = reader.get::<Image>(&image)?;
            let next = match found.and_then(|found| Some((origin(&found.0, volume.gib).ok()?, found))) {
                Some((origin, (image, image_revision))) => {
                    needed::need(&image, image_revision, &mut txn);
                    volume.reimaged(origin, now)
                }
                None => {
                    let fault = Some(IMAGE_GONE.to_owned());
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
            Ok::<_, DecodeError>((txn, next.is_failed_copy))
        });
        let (mut txn, has_failed) = decided.await??;
        if has_failed {
            txn.merge(step::failure_message(cx, FailedAction::Reimage, IMAGE_GONE).await?);
        }
        Ok(Advance::Done(txn))
    }
}
