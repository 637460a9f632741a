//! Shelves a server and removes it from its host. It retains its addresses, volumes and quota; its disk is stored as a
//! hidden image.
//!
//! `Stop`, `Upload` (calls): undo starts the server again. `RecordImage` (store): the image becomes its disk; this is
//! the point of no return. `Destroy` (call), `Release` (store).

use async_trait::async_trait;
use coordinator::{
    Advance, Conclusion, Effect, Outcome, STEP_OPS_MAX, Step, StepCx, StepError, StepTime, UndoableStep, Workflow,
};
use dispatch::{CommandOutcome, VERSION};
use images::Image;
use proto::agent::v1 as wire;
use proto::agent::v1::perform_request::Action;
use proto::compute::state::v1::ServerOperationState;
use proto::release::Format;
use store::{Record, Txn};

use crate::firmware_state::FirmwareStateRecord;
use crate::operation::SHELVE;
use crate::recycle::replaced::{self, ReplacedDisks};
use crate::server::{DesiredPower, Server, State, Task, VmState};
use crate::step::{self, Context};
use store::fields::bytes;

/// Operations of the last transaction besides those for ports.
const OVERHEAD_OPS: usize = 16;

pub(crate) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(SHELVE, VERSION)
        .undoable(Stop(context.clone()))
        .step(Upload(context.clone()))
        .step(RecordImage)
        .no_return()
        .step(Destroy(context.clone()))
        .step(Release)
        .build(ShelveConclusion)
}

async fn send_command(context: &Context, cx: &StepCx, action: Action) -> Result<CommandOutcome, StepError> {
    let node = step::required_server(cx).await?.0.node.unwrap_or_default();
    step::send_unless_fenced(context, cx, &node, action).await
}

pub(super) struct Stop(pub(super) Context);

#[async_trait]
impl UndoableStep<ServerOperationState> for Stop {
    const NAME: &'static str = "stop guest";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        if step::required_server(cx).await?.0.is_lost() {
            return Ok(Advance::nothing());
        }
        let stop = Action::Stop(wire::Stop { grace_ms: step::grace_ms() });
        step::record_response(state, &send_command(&self.0, cx, stop).await?.done_or_fail(cx)?);
        Ok(Advance::nothing())
    }

    async fn undo(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let server = step::required_server(cx).await?.0;
        if step::input(cx)?.runs
            && server.task != Some(Task::Deleting)
            && !server.is_lost()
            && let Ok(started) = send_command(&self.0, cx, Action::Start(wire::Start {})).await?.answered()?
        {
            step::record_response(state, &started);
        }
        Ok(Advance::nothing())
    }
}

/// Nothing to undo: the image is deleted once the server no longer references it.
struct Upload(Context);

#[async_trait]
impl Step<ServerOperationState> for Upload {
    const NAME: &'static str = "upload the disk";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let image = step::input(cx)?.image;
        if !image.is_empty() {
            send_command(&self.0, cx, Action::Snapshot(wire::Snapshot { image })).await?.done_or_fail(cx)?;
        }
        Ok(Advance::nothing())
    }
}

struct RecordImage;

#[async_trait]
impl Step<ServerOperationState> for RecordImage {
    const NAME: &'static str = "record image";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let (mut server, revision) = step::required_server(cx).await?;
        if node_spec::security::Security::of(&server.content.hardware).has_state() {
            let stored = cx.view.read(|reader| reader.get::<FirmwareStateRecord>(&server.id)).await??;
            if stored.is_none_or(|(stored, _)| stored.is_outdated) {
                return Err(StepError::refused(
                    "its TPM state and UEFI variables cannot be stored: delete UEFI variables in the guest",
                ));
            }
        }
        if let Some(image) = server.shelved_image {
            let image = cx.view.read(|reader| reader.get::<Image>(&image)).await??;
            let content = image.and_then(|(image, _)| server.content.with_data_of(&image));
            server.content = content.ok_or_else(|| StepError::refused("its disk was not uploaded"))?;
        }
        let mut txn = Txn::new();
        txn.replace(server.key(), revision, server.encode());
        Ok(Advance::Done(txn))
    }
}

pub(super) struct Destroy(pub(super) Context);

#[async_trait]
impl Step<ServerOperationState> for Destroy {
    const NAME: &'static str = "destroy on node";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let mut destroy = wire::Destroy { volumes: Vec::new(), ..step::destroy(cx).await? };
        let (server, _) = step::required_server(cx).await?;
        let Some(node) = &server.node else { return Ok(Advance::nothing()) };
        if !dispatch::is_member(cx, node).await? {
            return Ok(Advance::nothing());
        }
        let disks = if cx.restored {
            ReplacedDisks::of_resumed_operation(cx, &server)
        } else {
            ReplacedDisks::of_operation(cx, &server)?
        };
        if let Some(disks) = &disks {
            replaced::require_support(cx).await?;
            destroy.retain_as = bytes(disks.id.as_uuid());
        }
        step::send_command(&self.0, cx, node, Action::Destroy(destroy)).await?.done_or_retry()?;
        let Some(disks) = disks else { return Ok(Advance::nothing()) };
        Ok(Advance::Done(disks.record(&self.0, cx, node).await?))
    }
}

pub(super) struct Release;

#[async_trait]
impl Step<ServerOperationState> for Release {
    const NAME: &'static str = "release claims";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let ((server, revision), now) = (step::required_server(cx).await?, cx.cx.world().wall());
        let released = cx.view.read(|reader| {
            let ops_max = STEP_OPS_MAX - OVERHEAD_OPS;
            let mut txn = networks::bind_ports(reader, server.id.guest(), (None, ""), (ops_max, now))
                .map_err(StepError::fatal)?;
            if txn.operations() + 2 > ops_max {
                return Ok(Advance::Again(txn));
            }
            placement::claim::release(reader, server.id.consumer(), &mut txn)?;
            // A restore continues after this step.
            let task = server.task.filter(|task| *task != Task::Shelving);
            let runs = step::input(cx)?.runs;
            let desired = if runs { DesiredPower::Running } else { DesiredPower::Off };
            // The previous release would start a stopped server that has an outage.
            let returns =
                task == Some(Task::Rebuilding) && (runs || store_format::mark::has_format(reader, Format::V5));
            let shelved = Server {
                state: State::Shelved,
                task,
                node: None,
                run: 0,
                outage: returns.then(|| crate::outage::await_host(&server, desired, now)),
                updated: now,
                ..server.clone()
            };
            txn.replace(shelved.key(), revision, shelved.encode());
            Ok(Advance::Done(txn))
        });
        released.await?
    }
}

pub(super) struct ShelveConclusion;

#[async_trait]
impl Conclusion<ServerOperationState> for ShelveConclusion {
    async fn ended(
        &self,
        cx: &StepCx,
        state: &ServerOperationState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        let mut txn = step::finish_action(cx, outcome, times).await?;
        if let (Outcome::Failed(_), Some((mut server, revision))) = (outcome, step::server(cx).await?) {
            if server.state.kind() != VmState::Suspended {
                let before = server.clone();
                step::apply_guest_state(&mut server, state.guest_state.cast_signed(), state.run);
                if before.state.kind() == VmState::Active && server.state.kind() == VmState::Stopped {
                    server.outage = crate::outage::begin(
                        &before,
                        "it did not start after a failed action".into(),
                        cx.cx.world().wall(),
                    );
                }
            }
            (server.task, server.shelved_image) = (server.task.filter(|task| *task == Task::Deleting), None);
            server.updated = cx.cx.world().wall();
            txn.replace(server.key(), revision, server.encode());
        }
        Ok(txn)
    }
}
