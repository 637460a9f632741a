//! Erases a volume or snapshot that the recycle bin releases. Its entry can no longer be restored, so a late or repeated
//! command is harmless.
//!
//! `Erase` (call): a node erases the data. `RemoveEntry` (store): removes the entry, and the volume's key with it.

use async_trait::async_trait;
use coordinator::{Advance, Effect, NoConclusion, Step, StepCx, StepError, Workflow};
use dispatch::VERSION;
use proto::volume::state::v1::VolumeOperation;
use recycle_bin::{BinEntry, EntryState};
use store::{Revision, Txn};

use super::{Context, step};
use crate::deleted::find_entry;
use crate::operation::VOLUME_ERASE;
use crate::volume::VolumeRecord;

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_ERASE, VERSION)
        .no_return()
        .step(Erase(context.clone()))
        .step(RemoveEntry)
        .build(NoConclusion)
}

/// The subject's entry. Only its state permits the erasure, not the existence of this operation.
async fn find_released(cx: &StepCx) -> Result<Option<(BinEntry, Revision)>, StepError> {
    let id = step::subject(cx)?;
    let found = cx.view.read(|reader| find_entry(reader, id)).await??;
    Ok(found.filter(|(entry, _)| matches!(entry.state, EntryState::Releasing(_))))
}

struct Erase(Context);

#[async_trait]
impl Step<VolumeOperation> for Erase {
    const NAME: &'static str = "erase volume data";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut VolumeOperation) -> Result<Advance, StepError> {
        let Some((entry, _)) = find_released(cx).await? else { return Ok(Advance::nothing()) };
        let mut volume: VolumeRecord = entry.saved()?;
        if !state.node.is_empty() {
            volume.node = Some(state.node.clone());
        }
        if let Some(node) = step::find_substitute(&self.0, cx, &volume, true).await? {
            state.node = node;
            return Ok(Advance::Again(Txn::new()));
        }
        step::erase_data(&self.0, cx, volume).await
    }
}

struct RemoveEntry;

#[async_trait]
impl Step<VolumeOperation> for RemoveEntry {
    const NAME: &'static str = "remove bin entry";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut VolumeOperation) -> Result<Advance, StepError> {
        let mut txn = Txn::new();
        if let Some((entry, revision)) = find_released(cx).await? {
            recycle_bin::remove(&mut txn, &entry, revision);
        }
        Ok(Advance::Done(txn))
    }
}
