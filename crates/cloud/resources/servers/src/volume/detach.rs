//! Detaches a volume from a server.
//!
//! `HotUnplug` (call): the guest gets a grace period to release the volume. If it does not, the volume stays attached
//! and the action records why. A forced detach does not wait, and leaves the guest with a failing disk. `ReleaseVolume`
//! (store): the volume becomes available.
//!
//! If the node is unreachable, a volume on its disk waits for it. A volume in a pool, or on another node's disk, is
//! released after a timeout: the next attachment fences the guest, which may still run, and its node is notified when
//! it reconnects. NFS cannot fence a guest, so a volume there waits until the node is fenced.

use std::time::Duration;

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use dispatch::{CommandOutcome, VERSION};
use node_spec::{Failure, failure};
use proto::agent::v1::Detach;
use proto::agent::v1::perform_request::Action;
use recycle_bin::EntryKind;
use store::{Record, Txn};
use volumes::operation::VOLUME_DETACH;
use volumes::workflow::{forget, step as volume_step};
use volumes::{Attachment, Phase, VolumeRecord};

use crate::fence::Fence;
use crate::recycle::retention;
use crate::step::{self, Context};
use store::fields::bytes;

/// How long a node may be unreachable before a remote volume is released without it. This covers an agent restart.
const UNREACHABLE_MIN: Duration = Duration::from_secs(30);

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_DETACH, VERSION)
        .step(HotUnplug(context.clone()))
        .no_return()
        .step(ReleaseVolume)
        .build(volume_step::WithMessage(volumes::FailedAction::Detach, DetachConclusion))
}

/// Nothing to undo: a guest that has not released the volume still has it.
struct HotUnplug(Context);

#[async_trait]
impl Step<()> for HotUnplug {
    const NAME: &'static str = "detach volume";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // The volume may have been deleted with the server.
        let Some((volume, _)) = volume_step::volume(cx).await? else { return Ok(Advance::nothing()) };
        let attachment = volume_step::attachment(cx).await?.map(|(attachment, _)| attachment);
        let node = attachment.as_ref().map_or(volume.node.as_deref(), |attachment| volume.server_node(attachment));
        let Some(node) = node else { return Ok(Advance::nothing()) };
        let grace_ms = if volume_step::input(cx)?.force { 0 } else { step::release_grace_ms(cx).await? };
        let command =
            Action::Detach(Detach { volume: bytes(volume.id.as_uuid()), grace_ms, erase: false, attachment_epoch: 0 });
        let outcome = step::send_command_for(&self.0, cx, node, super::server(cx)?, command).await?;
        let is_elsewhere =
            volume.pool.is_some() || attachment.as_ref().is_some_and(|attachment| attachment.export.is_some());
        if let CommandOutcome::Unreachable(reason) = &outcome
            && is_elsewhere
        {
            return detach_without_node(cx, &volume, node, reason).await;
        }
        outcome.done_or_fail(cx)?;
        Ok(Advance::nothing())
    }
}

/// Releases a volume whose data is not on its server's node, once that node has been unreachable for long enough.
async fn detach_without_node(
    cx: &StepCx,
    volume: &VolumeRecord,
    node: &str,
    reason: &Failure,
) -> Result<Advance, StepError> {
    if cx.time_in_step() < UNREACHABLE_MIN {
        return Err(StepError::retry(reason.clone()));
    }
    let decided = cx.view.read(|reader| {
let mut txn = Txn::new();
        if let Some((attachment, revision)) = reader.get::<Attachment>(&volume.id)? {
            if volume.needs_host_fence() && !Fence::require(reader, node, &mut txn)? {
                let reason = failure!(
                    HostUnreachable,
                    "{node} is unreachable and not fenced, so the server may still write to the volume: `mainstay node fence \
                     {node}`"
                );
                return Err(StepError::retry(reason));
            }
            forget::begin(cx, reader, (volume, &attachment), true, &mut txn)?;
            txn.remove(attachment.key(), revision);
        }
        Ok(Advance::Done(txn))
    });
    decided.await?
}

struct ReleaseVolume;

#[async_trait]
impl Step<()> for ReleaseVolume {
    const NAME: &'static str = "release volume";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let mut txn = Txn::new();
        // The attachment may have been deleted with the server.
        if let Some((attachment, revision)) = volume_step::attachment(cx).await? {
            txn.remove(attachment.key(), revision);
            txn.merge(cx.view.read(|reader| forget::ended(cx, reader, &attachment)).await??);
        }
        Ok(Advance::Done(txn))
    }
}

struct DetachConclusion;

#[async_trait]
impl Conclusion<()> for DetachConclusion {
    async fn failing(&self, cx: &StepCx, _state: &mut (), _reason: &Failure) -> Result<Txn, StepError> {
        let mut txn = Txn::new();
        if let Some((mut attachment, revision)) = volume_step::attachment(cx).await? {
            txn.merge(retention::revoke(cx, EntryKind::VolumeAttachment, super::server(cx)?).await?);
            attachment.phase = Phase::Attached;
            txn.replace(attachment.key(), revision, attachment.encode());
        }
        Ok(txn)
    }

    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError> {
        step::finish_action_on(cx, super::server(cx)?, outcome, times).await
    }
}
