//! Attaches a NIC to a server. The port has belonged to the server since the request was accepted.
//!
//! `Plug` (call): the node creates the port's network if needed, and hot-plugs the NIC. `UpdateMetadata` (store): the
//! metadata served on the other NICs includes the new one. Undo frees the port, or deletes it if it was created for the
//! server.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, UndoableStep, Workflow};
use dispatch::VERSION;
use node_spec::failure;
use proto::agent::v1::Unplug;
use proto::agent::v1::perform_request::Action;
use store::{Record, Txn};

use super::{bound_port, finish, subject};
use crate::operation::PORT_ATTACH;
use crate::server::Server;
use crate::step::{self, Context};
use crate::{Task, guest};
use store::fields::bytes;

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(PORT_ATTACH, VERSION).undoable(Plug(context.clone())).step(UpdateMetadata).build(AttachConclusion)
}

struct Plug(Context);

#[async_trait]
impl UndoableStep<()> for Plug {
    const NAME: &'static str = "attach interface";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (_, server) = subject(cx)?;
        let (port, node) = bound_port(cx)
            .await?
            .ok_or_else(|| StepError::refused(failure!(PortDetached, "the port no longer belongs to the server")))?;
        let command = cx.view.read(|reader| guest::plug(reader, &port, &node)).await?.map_err(StepError::fatal)?;
        step::send_command_for(&self.0, cx, &node, server, Action::Plug(command)).await?.done_or_fail(cx)?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (_, server) = subject(cx)?;
        // A port that was released with its server is gone from the node too.
        let Some((port, node)) = bound_port(cx).await? else { return Ok(Advance::nothing()) };
        let (port, network) = (bytes(port.id.as_uuid()), bytes(port.network.as_uuid()));
        let command = Action::Unplug(Unplug { port, network, grace_ms: 0 });
        step::send_command_for(&self.0, cx, &node, server, command).await?.done_or_retry()?;
        Ok(Advance::nothing())
    }
}

struct UpdateMetadata;

#[async_trait]
impl Step<()> for UpdateMetadata {
    const NAME: &'static str = "update metadata";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let ((port, id), now) = (subject(cx)?, cx.cx.world().wall());
        let updated = cx.view.read(|reader| {
            // The server's deletion releases all of its ports.
            let server = reader.get::<Server>(&id)?.filter(|(server, _)| server.task != Some(Task::Deleting));
            let (server, revision) =
                server.ok_or_else(|| StepError::fatal(failure!(ServerDeleting, "the server is being deleted")))?;
            let mut txn = networks::touch_other_ports(reader, id.guest(), port, now).map_err(StepError::fatal)?;
            txn.unchanged(server.key(), revision);
            Ok::<_, StepError>(txn)
        });
        Ok(Advance::Done(updated.await??))
    }
}

struct AttachConclusion;

#[async_trait]
impl Conclusion<()> for AttachConclusion {
    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError> {
        let (_, server) = subject(cx)?;
        let now = cx.cx.world().wall();
        let mut txn = step::finish_action_on(cx, server, outcome, times).await?;
        match outcome {
            Outcome::Succeeded => {}
            Outcome::Failed(_) => {
                txn.merge(cx.view.read(|reader| finish(cx, reader, now)).await??);
            }
        }
        Ok(txn)
    }
}
