//! Takes a server off its host. It keeps its addresses, its volumes and its quota; its disk is kept as an image that nobody else sees.
//!
//! `Stop`, `Upload` (calls): undone, the server is started again. `Note` (store): its disk is that image from now on; only forward from
//! here. `Destroy` (call), `Return` (store).

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, ROOM, Step, StepCx, StepError, StepTime, Workflow};
use images::Image;
use proto::agent::v1::{self as wire, perform_request::Act};
use proto::compute::state::v1::ServerWorkState;
use store::{Record, Revision, Txn};

use super::{Context, common};
use crate::operation::{SHELVE, VERSION};
use crate::server::{Server, Task, VmState};

/// Operations of the last transaction beside those for ports.
const AROUND_PORTS: usize = 16;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<ServerWorkState>>> = vec![
        Box::new(Stop(context.clone())),
        Box::new(Upload(context.clone())),
        Box::new(Note),
        Box::new(Destroy(context.clone())),
        Box::new(Return),
    ];
    Workflow::new(SHELVE, VERSION, 3, steps, ShelveConclusion)
}

async fn server(cx: &StepCx) -> Result<(Server, Revision), StepError> {
    common::server(cx).await?.ok_or_else(|| StepError::refused("the server is gone"))
}

async fn order(context: &Context, cx: &StepCx, act: Act) -> Result<common::OrderOutcome, StepError> {
    let node = server(cx).await?.0.node.unwrap_or_default();
    common::order_unless_fenced(context, cx, &node, act).await
}

struct Stop(Context);

#[async_trait]
impl Step<ServerWorkState> for Stop {
    fn name(&self) -> &'static str {
        "stop it"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let stop = Act::Stop(wire::Stop { grace_ms: common::grace_ms() });
        common::note(state, &order(&self.0, cx, stop).await?.tried(cx)?);
        Ok(Advance::nothing())
    }

    async fn undo(&self, cx: &StepCx, state: &mut ServerWorkState) -> Result<Advance, StepError> {
        if common::asked(cx)?.runs
            && server(cx).await?.0.task != Some(Task::Deleting)
            && let Ok(started) = order(&self.0, cx, Act::Start(wire::Start {})).await?.answered()?
        {
            common::note(state, &started);
        }
        Ok(Advance::nothing())
    }
}

struct Upload(Context);

#[async_trait]
impl Step<ServerWorkState> for Upload {
    fn name(&self) -> &'static str {
        "upload the disk"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let image = common::asked(cx)?.image;
        if !image.is_empty() {
            order(&self.0, cx, Act::Snapshot(wire::Snapshot { image })).await?.tried(cx)?;
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        // The image goes when the server does not name it any more.
        Ok(Advance::nothing())
    }
}

struct Note;

#[async_trait]
impl Step<ServerWorkState> for Note {
    fn name(&self) -> &'static str {
        "note the image"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let (mut server, revision) = server(cx).await?;
        if let Some(image) = server.shelf {
            let image = cx.view.read(|reader| reader.get::<Image>(&image)).await??;
            let content = image.and_then(|(image, _)| server.content.with_data_of(&image));
            server.content = content.ok_or_else(|| StepError::refused("its disk has not arrived"))?;
        }
        let mut txn = Txn::new();
        txn.replace(server.key(), revision, server.encode());
        Ok(Advance::Done(txn))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        // Its own commit is the point of no return.
        Ok(Advance::nothing())
    }
}

struct Destroy(Context);

#[async_trait]
impl Step<ServerWorkState> for Destroy {
    fn name(&self) -> &'static str {
        "destroy on node"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let destroy = wire::Destroy { volumes: Vec::new(), ..common::destroy(cx).await? };
        let Some(node) = server(cx).await?.0.node else { return Ok(Advance::nothing()) };
        common::order(&self.0, cx, &node, Act::Destroy(destroy)).await?.insisted()?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

struct Return;

#[async_trait]
impl Step<ServerWorkState> for Return {
    fn name(&self) -> &'static str {
        "return claims"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let ((server, revision), now) = (server(cx).await?, cx.cx.world().wall());
        let returned = cx.view.read(|reader| {
            let room = ROOM - AROUND_PORTS;
            let mut txn =
                networks::bind_ports(reader, server.id.guest(), (None, ""), (room, now)).map_err(StepError::fatal)?;
            if txn.operations() + 2 > room {
                return Ok(Advance::Again(txn));
            }
            placement::claim::release(reader, server.id.consumer(), &mut txn)?;
            let task = server.task.filter(|task| *task == Task::Deleting);
            let shelved = Server { state: VmState::Shelved, task, node: None, run: 0, updated: now, ..server.clone() };
            txn.replace(shelved.key(), revision, shelved.encode());
            Ok(Advance::Done(txn))
        });
        returned.await?
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

struct ShelveConclusion;

#[async_trait]
impl Conclusion<ServerWorkState> for ShelveConclusion {
    async fn failing(&self, _cx: &StepCx, _state: &mut ServerWorkState, _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(
        &self,
        cx: &StepCx,
        state: &ServerWorkState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        let mut txn = common::finish_action(cx, outcome, times).await?;
        if let (Outcome::Failed(_), Some((mut server, revision))) = (outcome, common::server(cx).await?) {
            if server.state != VmState::Suspended {
                common::stands(&mut server, state.guest_state.cast_signed(), state.run);
            }
            (server.task, server.shelf) = (server.task.filter(|task| *task == Task::Deleting), None);
            server.updated = cx.cx.world().wall();
            txn.replace(server.key(), revision, server.encode());
        }
        Ok(txn)
    }
}
