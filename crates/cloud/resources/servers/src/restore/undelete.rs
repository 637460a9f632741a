//! Returns a staged server to a node: to its previous one, which is the only choice if that has retained its disks.
//!
//! `Claim` (store): capacity, then volumes and ports. `Build`, `Pause` (calls). `HandOver` (store): consumes the entry.
//!
//! Unlike a boot, its undo deletes no disk, volume or port. A failure queues a deletion, which returns the server to the bin.

use async_trait::async_trait;
use coordinator::{
    Advance, Conclusion, Effect, Outcome, STEP_OPS_MAX, Step, StepCx, StepError, StepTime, UndoableStep, Workflow,
};
use dispatch::{OperationRequest, VERSION};
use node_spec::{Failure, failure};
use placement::claim::Manifest;
use placement::{Holder, Node};
use prost::Message;
use proto::agent::v1::perform_request::Action;
use proto::agent::v1::{self as wire, DestroyMode};
use proto::compute::state::v1::{self as stored, ServerOperation, ServerOperationState, UndeleteOperation};
use store::{Reader, Record, Txn};
use volumes::Attachment;
use volumes::allocation::KeySource;

use crate::migration::Migration;
use crate::operation::{DELETE, UNDELETE};
use crate::outage;
use crate::recycle::retention::find_restoring;
use crate::server::{Fault, Server, State, Task, VmState};
use crate::step::build::GuestBuild;
use crate::step::host_search::HostSearch;
use crate::step::scheduling::{self, NODES_TRIED_MAX, PlacementError};
use crate::step::{self, Context, disks};
use store::fields::bytes;

pub(crate) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(UNDELETE, VERSION)
        .undoable(Claim(context.clone()))
        .undoable(Build(context.clone()))
        .step(Pause(context.clone()))
        .no_return()
        .step(HandOver)
        .build(UndeleteConclusion)
}

fn input(cx: &StepCx) -> Result<UndeleteOperation, StepError> {
    UndeleteOperation::decode(cx.input.clone()).map_err(StepError::fatal)
}

fn describe_restore() -> Failure {
    failure!(CloudRestored, "the cell was restored from a backup meanwhile")
}

fn try_next_node(reason: Failure) -> StepError {
    StepError::Failed { reason, clean: false, resume: Some(0) }
}

/// The transaction that claims the capacity of `server` on `host`, if that meets all of its constraints.
fn claim_host(cx: &StepCx, reader: &Reader<'_>, server: &Server, host: &str) -> Result<Txn, PlacementError> {
    let node = scheduling::find_node(reader, server, host)?;
    let earlier = Migration::of(reader, server.id)?;
    if earlier.iter().filter_map(|(it, _)| it.stale_copy.as_ref()).any(|copy| copy.node == host) {
        let reason = failure!(NoValidHost, "an earlier copy of the server is still on {host}");
        return Err(PlacementError::Unsuitable(reason));
    }
    let holder = Holder::Operation(step::holder_id(cx));
    let mut txn = scheduling::claim_capacity(reader, server, &node, &server.resources(), holder)?;
    // Only local data leads to a spare, since the scheduler proposes none.
    scheduling::bind_allowing_spare(reader, server, &node, &mut txn)?;
    Ok(txn)
}

struct Claim(Context);

impl Claim {
    /// Chooses the node, and returns the claim on it.
    async fn choose(&self, cx: &StepCx, server: &Server, state: &mut ServerOperationState) -> Result<Txn, StepError> {
        let input = input(cx)?;
        let last_error = step::last_error(state);
        if state.excluded.len() >= if input.has_local_data { 1 } else { NODES_TRIED_MAX } {
            return Err(StepError::refused(last_error.unwrap_or_default()));
        }
        let server = &server.without_first_placement();
        if input.has_local_data {
            let claimed = cx.view.read(|reader| claim_host(cx, reader, server, &input.node)).await?;
            state.node = input.node;
            return claimed.map_err(|error| StepError::refused(error.into_failure()));
        }
        let mut search = cx.view.read(|reader| HostSearch::of(reader, server, &state.excluded)).await?;
        search.prefer(Some(input.node));
        search.last_error = last_error;
        let claim = |reader: &Reader<'_>, host: &str| Ok((claim_host(cx, reader, server, host)?, host.to_owned()));
        let (txn, host) = search.run(&self.0, cx, claim).await?;
        state.node = host;
        Ok(txn)
    }

    /// Assigns the next batch of volumes, or the ports, to the chosen node.
    fn bind_devices(&self, cx: &StepCx, reader: &Reader<'_>, host: &str) -> Result<Advance, StepError> {
        let id = step::subject(cx)?;
        let gone = || try_next_node(failure!(NoValidHost, "the node {host} was removed"));
        let (node, _) = reader.get::<Node>(host)?.ok_or_else(gone)?;
        let keys = KeySource { world: cx.cx.world(), vault: &self.0.vault };
        let mut manifest = Manifest::new(reader);
        let mut txn = Txn::new();
        let allocated = disks::allocate((&keys, reader), id, &node, &mut manifest, &mut txn);
        if allocated.map_err(|error| try_next_node(error.into()))? {
            txn.merge(manifest.finish());
            return Ok(Advance::Again(txn));
        }
        let txn = bind_ports(cx, reader, Some(&node))?;
        Ok(if txn.operations() + 2 > STEP_OPS_MAX { Advance::Again(txn) } else { Advance::Done(txn) })
    }
}

fn bind_ports(cx: &StepCx, reader: &Reader<'_>, node: Option<&Node>) -> Result<Txn, StepError> {
    let host = node.map_or((None, ""), |node| (Some(node.name.as_str()), node.zone.as_str()));
    networks::bind_ports(reader, step::subject(cx)?.guest(), host, (STEP_OPS_MAX, cx.cx.world().wall()))
        .map_err(StepError::fatal)
}

#[async_trait]
impl UndoableStep<ServerOperationState> for Claim {
    const NAME: &'static str = "claim capacity";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        // After the backup, the guest may have started on any node.
        if cx.restored {
            return Err(StepError::refused(describe_restore()));
        }
        if !state.node.is_empty() {
            return cx.view.read(|reader| self.bind_devices(cx, reader, &state.node)).await?;
        }
        let (server, revision) = step::required_server(cx).await?;
        let mut txn = Box::pin(self.choose(cx, &server, state)).await?;
        if server.run > 0 {
            // Run numbers are per node.
            let state = State::Restoring { has_ended: false, failure: None };
            txn.replace(server.key(), revision, Server { state, run: 0, ..server }.encode());
        }
        Ok(Advance::Again(txn))
    }

    async fn undo(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let id = step::subject(cx)?;
        let released = cx.view.read(|reader| {
            if let Some(volumes) = disks::deallocate(reader, id)? {
                return Ok(Advance::Again(volumes));
            }
            let mut txn = bind_ports(cx, reader, None)?;
            if !txn.ops.is_empty() {
                return Ok(Advance::Again(txn));
            }
            placement::claim::release(reader, id.consumer(), &mut txn)?;
            Ok::<_, StepError>(Advance::Done(txn))
        });
        let released = released.await??;
        step::leave_node(cx, state);
        Ok(released)
    }
}

struct Build(Context);

#[async_trait]
impl UndoableStep<ServerOperationState> for Build {
    const NAME: &'static str = "build on node";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let input = input(cx)?;
        let complete = |command: &mut wire::Build| {
            command.reuse_disks = input.has_local_data;
            command.stay_stopped = input.desired() == stored::VmState::Stopped;
            if let Some(spec) = &mut command.spec {
                // It exceeds the epochs of earlier migrations, so their late commands do not match this guest.
                spec.placement_epoch = cx.created.as_u64();
            }
        };
        let build = GuestBuild { admin_password: "", claim_step: 0, restored: describe_restore, complete: &complete };
        build.run(&self.0, cx, state).await
    }

    async fn undo(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        if !dispatch::is_member(cx, &state.node).await? {
            return Ok(Advance::nothing());
        }
        let id = step::subject(cx)?;
        let attached = cx.view.read(|reader| step::attached(reader, id)).await??;
        // These had no data before this operation.
        let fresh = attached.iter().filter(|(attachment, _)| attachment.is_fresh);
        let volumes = fresh.map(|(attachment, _)| bytes(attachment.volume.as_uuid())).collect();
        let mode = if input(cx)?.has_local_data { DestroyMode::Retain } else { DestroyMode::Unspecified };
        let destroy = wire::Destroy { volumes, mode: mode.into(), ..step::destroy(cx).await? };
        step::send_command(&self.0, cx, &state.node, Action::Destroy(destroy)).await?.done_or_retry()?;
        Ok(Advance::nothing())
    }
}

struct Pause(Context);

#[async_trait]
impl Step<ServerOperationState> for Pause {
    const NAME: &'static str = "pause guest";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        if input(cx)?.desired() == stored::VmState::Paused {
            let outcome = step::send_unless_fenced(&self.0, cx, &state.node, Action::Pause(wire::Pause {})).await?;
            // A guest that cannot be paused is restored all the same.
            if let Ok(response) = outcome.answered()? {
                step::record_response(state, &response);
            }
        }
        Ok(Advance::nothing())
    }
}

struct HandOver;

#[async_trait]
impl Step<ServerOperationState> for HandOver {
    const NAME: &'static str = "activate server";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        cx.view.read(|reader| hand_over(cx, reader, state)).await?
    }
}

fn hand_over(cx: &StepCx, reader: &Reader<'_>, state: &ServerOperationState) -> Result<Advance, StepError> {
    let id = step::subject(cx)?;
    let mut txn = Txn::new();
    let fresh = step::attached(reader, id)?.into_iter().filter(|(attachment, _)| attachment.is_fresh);
    for (attachment, revision) in fresh.take(STEP_OPS_MAX / 2) {
        txn.replace(attachment.key(), revision, Attachment { is_fresh: false, ..attachment }.encode());
    }
    if !txn.ops.is_empty() {
        return Ok(Advance::Again(txn));
    }
    let missing = || StepError::fatal(failure!(ServerNotFound, "the server no longer exists"));
    let (mut server, revision) = reader.get::<Server>(&id)?.ok_or_else(missing)?;
    if let Some((entry, revision)) = find_restoring(reader, &server)? {
        recycle_bin::consume(&mut txn, &entry, revision).map_err(StepError::undecodable)?;
    }
    placement::claim::hand_over(reader, id.consumer(), &mut txn)?;
    // Only a report about this run counts, and not a late one from before the deletion.
    if let State::Restoring { has_ended, .. } = &mut server.state {
        *has_ended &= server.run == state.run;
    }
    server.run = state.run;
    step::apply_guest_state(&mut server, state.guest_state.cast_signed(), state.run);
    server.updated = cx.cx.world().wall();
    if server.state.kind() == VmState::Stopped && input(cx)?.desired() != stored::VmState::Stopped {
        server.outage = outage::begin(&server, "its guest ended during its restore".into(), server.updated);
    }
    server.node = Some(state.node.clone());
    server.task = server.task.filter(|task| *task == Task::Deleting);
    txn.replace(server.key(), revision, server.encode());
    Ok(Advance::Done(txn))
}

struct UndeleteConclusion;

#[async_trait]
impl Conclusion<ServerOperationState> for UndeleteConclusion {
    async fn failing(
        &self,
        cx: &StepCx,
        _state: &mut ServerOperationState,
        reason: &Failure,
    ) -> Result<Txn, StepError> {
        cx.view.read(|reader| queue_deletion(cx, reader, reason)).await?
    }

    async fn ended(
        &self,
        cx: &StepCx,
        _state: &ServerOperationState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        step::finish_action(cx, outcome, times).await
    }
}

fn queue_deletion(cx: &StepCx, reader: &Reader<'_>, reason: &Failure) -> Result<Txn, StepError> {
    let mut txn = Txn::new();
    // Otherwise its tenant has queued one.
    let staged = reader.get::<Server>(&step::subject(cx)?)?.filter(|(server, _)| server.task == Some(Task::Restoring));
    if let Some((mut server, revision)) = staged
        && let Some((entry, _)) = find_restoring(reader, &server)?
    {
        let input = ServerOperation {
            action: "delete".to_owned(),
            hard: true,
            retention_seconds: entry.retention.as_secs(),
            is_failed_restore: true,
            ..ServerOperation::default()
        };
        OperationRequest::new(DELETE, server.id, &input).follow_up(cx, reader)?.enqueue(&cx.cx, reader, &mut txn);
        server.task = Some(Task::Deleting);
        server.updated = cx.cx.world().wall();
        let failure = Some(Fault::internal(reason.clone(), server.updated));
        server.state = State::Restoring { has_ended: server.state.is_off(), failure };
        txn.replace(server.key(), revision, server.encode());
    }
    Ok(txn)
}
