//! Shelves a server and removes it from its host. It retains its addresses, volumes and quota; its disk is stored as a
//! hidden image.
//!
//! `Stop`, `Upload` (calls): undo starts the server again. `RecordImage` (store): the image becomes its disk; this is
//! the point of no return. `Destroy` (call), `Release` (store).

use std::time::Duration;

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
use store::Reader;
use store::{Record, Txn};

use crate::disk_changes::discard::{EntryRequest, discard};
use crate::firmware_state::FirmwareStateRecord;
use crate::operation::SHELVE;
use crate::own_disks::{self, OwnVolume};
use crate::power::snapshot::upload_root_volume;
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
        let server = step::required_server(cx).await?.0;
        if server.is_lost() {
            return Ok(Advance::nothing());
        }
        let grace_ms = if step::input(cx)?.hard { 0 } else { step::grace_ms(&server) };
        let stop = Action::Stop(wire::Stop { grace_ms });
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
        let (server, _) = step::required_server(cx).await?;
        if !image.is_empty() && !Box::pin(upload_root_volume(&self.0, cx, &server)).await? {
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
        let has_files = !cx.view.read(|reader| own_disks::list_files(reader, &server)).await??.is_empty();
        let disks = disks.filter(|_| has_files);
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

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let (server, revision) = step::required_server(cx).await?;
        let now = cx.cx.world().wall();
        if let Some(discarded) = cx.view.read(|reader| discard_next_disk(cx, reader, &server)).await?? {
            // A rebuild prefers this host.
            state.node = server.node.unwrap_or_default();
            return Ok(Advance::Again(discarded));
        }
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

/// The transaction that takes the next volume from a server that gets a new disk in its place.
fn discard_next_disk(cx: &StepCx, reader: &Reader<'_>, server: &Server) -> Result<Option<Txn>, StepError> {
    let input = step::input(cx)?;
    let leaves_pool = input.content.as_ref().is_some_and(|content| !content.is_in_pool);
    let is_discarded = |disk: &OwnVolume| match input.action.as_str() {
        // A hard reboot retains what its host has not lost.
        "reboot" => volumes::content::loss(reader, &disk.volume).is_some(),
        _ => disk.volume.pool.is_none() || leaves_pool,
    };
    let Some(disk) = own_disks::list_volumes(reader, server)?.into_iter().find(is_discarded) else { return Ok(None) };
    let retention = Some(Duration::from_secs(input.retention_seconds));
    let retained = match input.image.is_empty() {
        // The node may have newer data, which the request was not meant to discard.
        _ if cx.restored => EntryRequest { suffix: "before-repair", retention: None },
        true => EntryRequest { suffix: "before-rebuild", retention },
        false => EntryRequest { suffix: "before-rollback", retention },
    };
    discard(cx, reader, server, &disk, retained).map(Some)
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
