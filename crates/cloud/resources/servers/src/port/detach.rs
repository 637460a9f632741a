//! Detaches a NIC from a server.
//!
//! `HotUnplug` (call): the guest gets a grace period to release the NIC. If it does not, the NIC stays attached and the
//! action records why. `ReleasePort` (store): frees the port, or deletes it if it was created for the server or
//! the request was to delete it.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use dispatch::VERSION;
use node_spec::Failure;
use proto::agent::v1::Unplug;
use proto::agent::v1::perform_request::Action;
use recycle_bin::EntryKind;
use store::Txn;

use super::{bound_port, finish, subject};
use crate::operation::PORT_DETACH;
use crate::recycle::retention;
use crate::step::{self, Context};
use store::fields::bytes;

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(PORT_DETACH, VERSION)
        .step(HotUnplug(context.clone()))
        .no_return()
        .step(ReleasePort)
        .build(DetachConclusion)
}

/// Nothing to undo: a guest that has not released the NIC still has it.
struct HotUnplug(Context);

#[async_trait]
impl Step<()> for HotUnplug {
    const NAME: &'static str = "detach interface";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (_, server) = subject(cx)?;
        // The port may have been released with the server.
        let Some((port, node)) = bound_port(cx).await? else { return Ok(Advance::nothing()) };
        let (port, network) = (bytes(port.id.as_uuid()), bytes(port.network.as_uuid()));
        let grace_ms = step::release_grace_ms(cx).await?;
        let command = Action::Unplug(Unplug { port, network, grace_ms });
        step::send_command_for(&self.0, cx, &node, server, command).await?.done_or_fail(cx)?;
        Ok(Advance::nothing())
    }
}

struct ReleasePort;

#[async_trait]
impl Step<()> for ReleasePort {
    const NAME: &'static str = "release port";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let now = cx.cx.world().wall();
        Ok(Advance::Done(cx.view.read(|reader| finish(cx, reader, now)).await??))
    }
}

struct DetachConclusion;

#[async_trait]
impl Conclusion<()> for DetachConclusion {
    async fn failing(&self, cx: &StepCx, _state: &mut (), _reason: &Failure) -> Result<Txn, StepError> {
        retention::revoke(cx, EntryKind::PortAttachment, subject(cx)?.1).await
    }

    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError> {
        step::finish_action_on(cx, subject(cx)?.1, outcome, times).await
    }
}
