//! Gives a volume the data of a snapshot back.
//!
//! `Copy` (call): the node copies the snapshot, and puts the copy in place of the volume's data when it is whole. If that comes to nothing
//! the volume is as it was, and says why.

use async_trait::async_trait;
use coordinator::{Advance, Effect, Step, StepCx, StepError, Workflow};
use node_spec::orders::Level;
use proto::agent::v1::{Copy as CopyOrder, perform_request::Act};

use super::upload::{Free, UploadConclusion};
use crate::fields::uuid;
use crate::guest::disk;
use crate::operation::{VERSION, VOLUME_REVERT};
use crate::reach;
use crate::workflow::{Context, common};

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> = vec![Box::new(Copy(context.clone())), Box::new(Free)];
    Workflow::new(VOLUME_REVERT, VERSION, 1, steps, UploadConclusion)
}

struct Copy(Context);

#[async_trait]
impl Step<()> for Copy {
    fn name(&self) -> &'static str {
        "copy the snapshot"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (volume, revision) = super::own(cx).await?;
        if let Some(moved) = super::moved(&self.0, cx, (&volume, revision), false).await? {
            return Ok(moved);
        }
        let node = volume.node.as_deref().unwrap_or_default();
        cx.view.read(|reader| reach::understands(reader, node, Level::Volumes)).await?.map_err(StepError::refused)?;
        let from = super::asked(cx)?.source;
        let snapshot = uuid(&from).map_err(StepError::fatal)?;
        let to = disk(&volume, <_>::default(), false, (false, 0));
        let order = Act::Copy(CopyOrder { from, volume: Some((&to).into()), from_pool: None });
        common::order_about(&self.0, cx, node, &snapshot, order).await?.tried(cx)?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // The data is the old or the new, and never a part of both.
        Ok(Advance::nothing())
    }
}
