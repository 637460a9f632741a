//! Has a server let go of a volume.
//!
//! `Ask` (call): the guest's system is asked, and has some time. If it does not let go, the server keeps the volume and the action
//! says why. With force it is not asked, and has a disk that fails. `Free` (store): another server can have it.
//!
//! Nobody can be asked if the node is away. A volume on its disk waits for it. One in a pool, or on the disk of another node, is free after a
//! while: whoever has it next takes it from the guest, which may still run, and its node is told when it is back.

use std::time::Duration;

use async_trait::async_trait;
use coordinator::record::Work;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use proto::agent::v1::{Detach, perform_request::Act};
use store::{Record, Txn};
use volumes::{Attachment, Phase, Volume};

use super::forget;
use crate::fields::bytes;
use crate::operation::{VERSION, VOLUME_DETACH};
use crate::workflow::Context;
use crate::workflow::common::{self, OrderOutcome};

/// How long a guest's system may take to let go of a volume.
const GRACE: Duration = Duration::from_secs(20);
/// How long a node may be away before a volume that is elsewhere is free without it: an agent that is just being started again is waited for.
const AWAY_MIN: Duration = Duration::from_secs(30);

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> = vec![Box::new(Ask(context.clone())), Box::new(Free)];
    Workflow::new(VOLUME_DETACH, VERSION, 1, steps, DetachConclusion)
}

struct Ask(Context);

#[async_trait]
impl Step<()> for Ask {
    fn name(&self) -> &'static str {
        "ask the guest"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // It may have gone with the server.
        let Some((volume, _)) = super::volume(cx).await? else { return Ok(Advance::nothing()) };
        let attachment = super::attachment(cx).await?.map(|(attachment, _)| attachment);
        let node = attachment.as_ref().map_or(volume.node.as_deref(), |attachment| volume.node_by(attachment));
        let Some(node) = node else { return Ok(Advance::nothing()) };
        let grace_ms = if super::asked(cx)?.force { 0 } else { u32::try_from(GRACE.as_millis()).unwrap_or(u32::MAX) };
        let order = Act::Detach(Detach { volume: bytes(volume.id.as_uuid()), grace_ms, erase: false, turn: 0 });
        let ordered = common::order_about(&self.0, cx, node, super::server(cx)?.as_uuid(), order).await?;
        let is_elsewhere = volume.pool.is_some() || attachment.is_some_and(|attachment| attachment.loan.is_some());
        if let OrderOutcome::Away(reason) = &ordered
            && is_elsewhere
        {
            return leave_behind(cx, &volume, reason).await;
        }
        ordered.tried(cx)?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // A guest that was asked and has not let go still has it.
        Ok(Advance::nothing())
    }
}

/// Frees a volume whose data is not on the node of its server, once that has been away for long enough.
async fn leave_behind(cx: &StepCx, volume: &Volume, reason: &str) -> Result<Advance, StepError> {
    let now = cx.cx.world().wall();
    let decided = cx.view.read(|reader| {
        let (work, _) = reader.get::<Work>(&cx.work)?.ok_or_else(|| StepError::fatal("the work is gone"))?;
        if now.as_micros().saturating_sub(work.accepted.as_micros()) < u64::try_from(AWAY_MIN.as_micros()).unwrap_or(0)
        {
            return Err(StepError::Retry { reason: reason.to_owned(), unknown: false });
        }
        let mut txn = Txn::new();
        if let Some((attachment, revision)) = reader.get::<Attachment>(&volume.id)? {
            forget::begin(cx, reader, (volume, &attachment), true, &mut txn)?;
            txn.remove(attachment.key(), revision);
        }
        Ok(Advance::Done(txn))
    });
    decided.await?
}

struct Free;

#[async_trait]
impl Step<()> for Free {
    fn name(&self) -> &'static str {
        "free it"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let mut txn = Txn::new();
        // It may have gone with the server.
        if let Some((attachment, revision)) = super::attachment(cx).await? {
            txn.remove(attachment.key(), revision);
            txn.merge(cx.view.read(|reader| forget::ended(cx, reader, &attachment)).await??);
        }
        Ok(Advance::Done(txn))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

struct DetachConclusion;

#[async_trait]
impl Conclusion<()> for DetachConclusion {
    async fn failing(&self, cx: &StepCx, _state: &mut (), _reason: &str) -> Result<Txn, StepError> {
        let mut txn = Txn::new();
        if let Some((mut attachment, revision)) = super::attachment(cx).await? {
            attachment.phase = Phase::There;
            txn.replace(attachment.key(), revision, attachment.encode());
        }
        Ok(txn)
    }

    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError> {
        common::finish_action_on(cx, super::server(cx)?, outcome, times).await
    }
}
