//! Reverts a volume to a snapshot.
//!
//! `Copy` (call): the node copies the snapshot, and replaces the volume's data once the copy is complete. On failure
//! the volume is unchanged, and records the reason.

use async_trait::async_trait;
use coordinator::{Advance, Effect, Step, StepCx, StepError, Workflow};
use node_spec::commands::Level;
use proto::agent::v1::{Copy as CopyOrder, perform_request::Action};

use super::upload::{ReleaseVolume, UploadConclusion};
use crate::fields::uuid;
use crate::guest::disk;
use crate::operation::{VERSION, VOLUME_REVERT};
use crate::reach;
use crate::workflow::{Context, common};

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> = vec![Box::new(Copy(context.clone())), Box::new(ReleaseVolume)];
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
        let (volume, revision) = super::required_volume(cx).await?;
        if let Some(reassigned) = super::reassign_node(&self.0, cx, (&volume, revision), false).await? {
            return Ok(reassigned);
        }
        let node = volume.node.as_deref().unwrap_or_default();
        cx.view.read(|reader| reach::require_level(reader, node, Level::Volumes)).await?.map_err(StepError::refused)?;
        let from = super::input(cx)?.source;
        let snapshot = uuid(&from).map_err(StepError::fatal)?;
        let to = disk(&volume, <_>::default(), false, (false, 0));
        let command = Action::Copy(CopyOrder { from, volume: Some((&to).into()), from_pool: None });
        common::send_command_for(&self.0, cx, node, &snapshot, command).await?.done_or_fail(cx)?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // The replacement is atomic: the data is either old or new.
        Ok(Advance::nothing())
    }
}
