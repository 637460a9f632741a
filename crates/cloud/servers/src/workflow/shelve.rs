//! Shelves a server and removes it from its host. It retains its addresses, volumes and quota; its disk is stored as a
//! hidden image.
//!
//! `Stop`, `Upload` (calls): undo starts the server again. `RecordImage` (store): the image becomes its disk; this is
//! the point of no return. `Destroy` (call), `Release` (store).

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, STEP_OPS_MAX, Step, StepCx, StepError, StepTime, Workflow};
use images::Image;
use proto::agent::v1::{self as wire, perform_request::Action};
use proto::compute::state::v1::ServerOperationState;
use store::{Record, Revision, Txn};

use super::{Context, common};
use crate::operation::{SHELVE, VERSION};
use crate::server::{Server, Task, VmState};

/// Operations of the last transaction besides those for ports.
const OVERHEAD_OPS: usize = 16;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<ServerOperationState>>> = vec![
        Box::new(Stop(context.clone())),
        Box::new(Upload(context.clone())),
        Box::new(RecordImage),
        Box::new(Destroy(context.clone())),
        Box::new(Release),
    ];
    Workflow::new(SHELVE, VERSION, 3, steps, ShelveConclusion)
}

async fn server(cx: &StepCx) -> Result<(Server, Revision), StepError> {
    common::server(cx).await?.ok_or_else(|| StepError::refused("the server no longer exists"))
}

async fn send_command(context: &Context, cx: &StepCx, action: Action) -> Result<common::CommandOutcome, StepError> {
    let node = server(cx).await?.0.node.unwrap_or_default();
    common::send_unless_fenced(context, cx, &node, action).await
}

struct Stop(Context);

#[async_trait]
impl Step<ServerOperationState> for Stop {
    fn name(&self) -> &'static str {
        "stop guest"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let stop = Action::Stop(wire::Stop { grace_ms: common::grace_ms() });
        common::record_response(state, &send_command(&self.0, cx, stop).await?.done_or_fail(cx)?);
        Ok(Advance::nothing())
    }

    async fn undo(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        if common::input(cx)?.runs
            && server(cx).await?.0.task != Some(Task::Deleting)
            && let Ok(started) = send_command(&self.0, cx, Action::Start(wire::Start {})).await?.answered()?
        {
            common::record_response(state, &started);
        }
        Ok(Advance::nothing())
    }
}

struct Upload(Context);

#[async_trait]
impl Step<ServerOperationState> for Upload {
    fn name(&self) -> &'static str {
        "upload the disk"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let image = common::input(cx)?.image;
        if !image.is_empty() {
            send_command(&self.0, cx, Action::Snapshot(wire::Snapshot { image })).await?.done_or_fail(cx)?;
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        // The image is deleted once the server no longer references it.
        Ok(Advance::nothing())
    }
}

struct RecordImage;

#[async_trait]
impl Step<ServerOperationState> for RecordImage {
    fn name(&self) -> &'static str {
        "record image"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let (mut server, revision) = server(cx).await?;
        if let Some(image) = server.shelved_image {
            let image = cx.view.read(|reader| reader.get::<Image>(&image)).await??;
            let content = image.and_then(|(image, _)| server.content.with_data_of(&image));
            server.content = content.ok_or_else(|| StepError::refused("its disk was not uploaded"))?;
        }
        let mut txn = Txn::new();
        txn.replace(server.key(), revision, server.encode());
        Ok(Advance::Done(txn))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        // Its own commit is the point of no return.
        Ok(Advance::nothing())
    }
}

struct Destroy(Context);

#[async_trait]
impl Step<ServerOperationState> for Destroy {
    fn name(&self) -> &'static str {
        "destroy on node"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let destroy = wire::Destroy { volumes: Vec::new(), ..common::destroy(cx).await? };
        let Some(node) = server(cx).await?.0.node else { return Ok(Advance::nothing()) };
        common::send_command(&self.0, cx, &node, Action::Destroy(destroy)).await?.done_or_retry()?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

struct Release;

#[async_trait]
impl Step<ServerOperationState> for Release {
    fn name(&self) -> &'static str {
        "release claims"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let ((server, revision), now) = (server(cx).await?, cx.cx.world().wall());
        let released = cx.view.read(|reader| {
            let ops_max = STEP_OPS_MAX - OVERHEAD_OPS;
            let mut txn = networks::bind_ports(reader, server.id.guest(), (None, ""), (ops_max, now))
                .map_err(StepError::fatal)?;
            if txn.operations() + 2 > ops_max {
                return Ok(Advance::Again(txn));
            }
            placement::claim::release(reader, server.id.consumer(), &mut txn)?;
            let task = server.task.filter(|task| *task == Task::Deleting);
            let shelved = Server { state: VmState::Shelved, task, node: None, run: 0, updated: now, ..server.clone() };
            txn.replace(shelved.key(), revision, shelved.encode());
            Ok(Advance::Done(txn))
        });
        released.await?
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

struct ShelveConclusion;

#[async_trait]
impl Conclusion<ServerOperationState> for ShelveConclusion {
    async fn failing(&self, _cx: &StepCx, _state: &mut ServerOperationState, _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(
        &self,
        cx: &StepCx,
        state: &ServerOperationState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        let mut txn = common::finish_action(cx, outcome, times).await?;
        if let (Outcome::Failed(_), Some((mut server, revision))) = (outcome, common::server(cx).await?) {
            if server.state != VmState::Suspended {
                common::apply_guest_state(&mut server, state.guest_state.cast_signed(), state.run);
            }
            (server.task, server.shelved_image) = (server.task.filter(|task| *task == Task::Deleting), None);
            server.updated = cx.cx.world().wall();
            txn.replace(server.key(), revision, server.encode());
        }
        Ok(txn)
    }
}
