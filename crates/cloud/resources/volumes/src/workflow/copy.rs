//! Creates a volume or a snapshot as a copy of another. Its record and its claim have existed since the request was
//! accepted.
//!
//! `Copy` (call): the node takes a point-in-time copy, even while a guest writes to the source. `MarkAvailable`
//! (store): it becomes usable. On failure the record stays with the reason and without a claim; its owner deletes it.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, UndoableStep, Workflow};
use dispatch::{Subject, VERSION};
use node_spec::failure;
use proto::agent::v1::{self as wire, perform_request::Action};
use store::{Record, Txn};

use super::{Context, step};
use crate::message::FailedAction;
use crate::node::detached_disk;
use crate::operation::VOLUME_COPY;
use crate::volume::VolumeRecord;
use store::fields::bytes;

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_COPY, VERSION)
        .undoable(Copy(context.clone()))
        .step(MarkAvailable)
        .build(step::WithMessage(FailedAction::Copy, CopyConclusion))
}

struct Copy(Context);

#[async_trait]
impl UndoableStep<()> for Copy {
    const NAME: &'static str = "copy the data";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (copy, revision) = step::required_volume(cx).await?;
        let from = step::source(cx)?;
        // A deletion into the bin does not wait for this copy, as an erasure does on the node.
        let found = cx.view.read(|reader| crate::deleted::find_with_disk(reader, from)).await??;
        let Some(source) = found.filter(|source| source.host() == copy.host()) else {
            // The node may have copied it before.
            return Err(StepError::fatal(failure!(CopySourceNotFound, "the source of the copy no longer exists")));
        };
        let mut subject = step::read_subject(&self.0, cx, &source).await?;
        if subject == Subject::Volume(source.id) {
            if let Some(reassigned) = step::reassign_node(&self.0, cx, (&copy, revision), false).await? {
                return Ok(reassigned);
            }
        } else if source.node != copy.node {
            // Only its guest reads a volume on NFS, and that is on another node by now.
            if !cx.maybe_sent {
                return Ok(Advance::Again(step::save(&VolumeRecord { node: source.node, ..copy }, revision)));
            }
            // The node has completed the copy, or finds the source locked.
            subject = Subject::Volume(source.id);
        }
        let node = copy.node.as_deref().unwrap_or_default();
        let volume = Some(detached_disk(&copy, true));
        let command = Action::Copy(wire::Copy { from: bytes(from.as_uuid()), volume, from_pool: None });
        let copying =
            async { dispatch::send(&self.0.sessions, cx, node, subject, command).await?.done_or_fail(cx).map(drop) };
        match step::input(cx)?.is_quiesced {
            true => copying.await?,
            false => crate::quiesce::around(&self.0, cx, &source, Box::pin(copying)).await?,
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (copy, _) = step::required_volume(cx).await?;
        let Some(node) = &copy.node else { return Ok(Advance::nothing()) };
        let command = Action::Erase(wire::Erase { pool: copy.pool.clone().unwrap_or_default() });
        dispatch::send(&self.0.sessions, cx, node, copy.id, command).await?.done_or_retry()?;
        Ok(Advance::nothing())
    }
}

struct MarkAvailable;

#[async_trait]
impl Step<()> for MarkAvailable {
    const NAME: &'static str = "mark volume available";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (copy, revision) = step::required_volume(cx).await?;
        Ok(Advance::Done(step::save(&VolumeRecord { updated: cx.cx.world().wall(), ..copy }, revision)))
    }
}

struct CopyConclusion;

#[async_trait]
impl Conclusion<()> for CopyConclusion {
    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, _times: &[StepTime]) -> Result<Txn, StepError> {
        let Outcome::Failed(reason) = outcome else { return Ok(Txn::new()) };
        let Some((copy, revision)) = step::volume(cx).await? else { return Ok(Txn::new()) };
        let mut txn = step::release_claim(cx, &copy).await?;
        let failed = VolumeRecord { node: None, is_failed_copy: true, fault: Some(reason.clone()), ..copy };
        txn.replace(failed.key(), revision, failed.encode());
        Ok(txn)
    }
}
