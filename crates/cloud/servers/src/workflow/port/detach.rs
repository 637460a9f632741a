//! Detaches a NIC from a server.
//!
//! `HotUnplug` (call): the guest gets a grace period to release the NIC. If it does not, the NIC stays attached and the
//! action records why. `ReleasePort` (store): frees the port, or deletes it if it was created for the server.

use std::time::Duration;

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use proto::agent::v1::{Unplug, perform_request::Action};
use store::Txn;

use super::{bound_port, release, subject};
use crate::fields::bytes;
use crate::operation::{PORT_DETACH, VERSION};
use crate::workflow::Context;
use crate::workflow::common;

/// How long a guest may take to release a NIC.
const GRACE: Duration = Duration::from_secs(20);

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> = vec![Box::new(HotUnplug(context.clone())), Box::new(ReleasePort)];
    Workflow::new(PORT_DETACH, VERSION, 1, steps, DetachConclusion)
}

struct HotUnplug(Context);

#[async_trait]
impl Step<()> for HotUnplug {
    fn name(&self) -> &'static str {
        "detach interface"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (_, server) = subject(cx)?;
        // The port may have been released with the server.
        let Some((port, node)) = bound_port(cx).await? else { return Ok(Advance::nothing()) };
        let (port, network) = (bytes(port.id.as_uuid()), bytes(port.network.as_uuid()));
        let grace_ms = u32::try_from(GRACE.as_millis()).unwrap_or(u32::MAX);
        let command = Action::Unplug(Unplug { port, network, grace_ms });
        common::send_command_for(&self.0, cx, &node, server.as_uuid(), command).await?.done_or_fail(cx)?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // A guest that has not released the NIC still has it.
        Ok(Advance::nothing())
    }
}

struct ReleasePort;

#[async_trait]
impl Step<()> for ReleasePort {
    fn name(&self) -> &'static str {
        "release port"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let ((port, server), now) = (subject(cx)?, cx.cx.world().wall());
        Ok(Advance::Done(cx.view.read(|reader| release(reader, port, server, now)).await??))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

struct DetachConclusion;

#[async_trait]
impl Conclusion<()> for DetachConclusion {
    async fn failing(&self, _cx: &StepCx, _state: &mut (), _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError> {
        common::finish_action_on(cx, subject(cx)?.1, outcome, times).await
    }
}
