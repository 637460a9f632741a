//! Attaches a NIC to a server. The port has belonged to the server since the request was accepted.
//!
//! `Plug` (call): the node creates the port's network if needed, and hot-plugs the NIC. `UpdateMetadata` (store): the
//! metadata served on the other NICs includes the new one. Undo frees the port, or deletes it if it was created for the
//! server.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use proto::agent::v1::{Unplug, perform_request::Action};
use store::{Record, Txn};

use super::{bound_port, release, subject};
use crate::Task;
use crate::fields::bytes;
use crate::guest;
use crate::operation::{PORT_ATTACH, VERSION};
use crate::server::Server;
use crate::workflow::Context;
use crate::workflow::common;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> = vec![Box::new(Plug(context.clone())), Box::new(UpdateMetadata)];
    Workflow::new(PORT_ATTACH, VERSION, 2, steps, AttachConclusion)
}

struct Plug(Context);

#[async_trait]
impl Step<()> for Plug {
    fn name(&self) -> &'static str {
        "attach interface"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (_, server) = subject(cx)?;
        let (port, node) =
            bound_port(cx).await?.ok_or_else(|| StepError::refused("the port no longer belongs to the server"))?;
        let command = cx.view.read(|reader| guest::plug(reader, &port)).await?.map_err(StepError::fatal)?;
        common::send_command_for(&self.0, cx, &node, server.as_uuid(), Action::Plug(command))
            .await?
            .done_or_fail(cx)?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (_, server) = subject(cx)?;
        // A port that was released with its server is gone from the node too.
        let Some((port, node)) = bound_port(cx).await? else { return Ok(Advance::nothing()) };
        let (port, network) = (bytes(port.id.as_uuid()), bytes(port.network.as_uuid()));
        let command = Action::Unplug(Unplug { port, network, grace_ms: 0 });
        common::send_command_for(&self.0, cx, &node, server.as_uuid(), command).await?.done_or_retry()?;
        Ok(Advance::nothing())
    }
}

struct UpdateMetadata;

#[async_trait]
impl Step<()> for UpdateMetadata {
    fn name(&self) -> &'static str {
        "update metadata"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let ((port, id), now) = (subject(cx)?, cx.cx.world().wall());
        let updated = cx.view.read(|reader| {
            // The server's deletion releases all of its ports.
            let server = reader.get::<Server>(&id)?.filter(|(server, _)| server.task != Some(Task::Deleting));
            let (server, revision) = server.ok_or_else(|| StepError::fatal("the server is being deleted"))?;
            let mut txn = networks::touch_other_ports(reader, id.guest(), port, now).map_err(StepError::fatal)?;
            txn.unchanged(server.key(), revision);
            Ok::<_, StepError>(txn)
        });
        Ok(Advance::Done(updated.await??))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // This is the last step: its commit ends the operation.
        Ok(Advance::nothing())
    }
}

struct AttachConclusion;

#[async_trait]
impl Conclusion<()> for AttachConclusion {
    async fn failing(&self, _cx: &StepCx, _state: &mut (), _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError> {
        let ((port, server), now) = (subject(cx)?, cx.cx.world().wall());
        let mut txn = common::finish_action_on(cx, server, outcome, times).await?;
        match outcome {
            Outcome::Succeeded => {}
            Outcome::Failed(_) => {
                txn.merge(cx.view.read(|reader| release(reader, port, server, now)).await??);
            }
        }
        Ok(txn)
    }
}
