//! The steps of a migration after its point of no return. Each acts according to the outcome so far.
//!
//! Nodes store their responses, so a coordinator that takes over gets the same ones. A decision that rests on a node
//! being unreachable is journaled before it is acted on.

use std::pin::pin;
use std::time::Duration;

use async_trait::async_trait;
use coordinator::record::Operation;
use coordinator::{Advance, Effect, Step, StepCx, StepError};
use dispatch::{COMMAND_TIMEOUT, CommandOutcome, host_of};
use futures_util::future::select;
use node_spec::{Failure, MigrationPorts, MigrationStep, OutgoingMigration, Power, Progress};
use planted::Bug;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::perform_request::Action;
use proto::agent::v1::{self as wire, DiskChange, GuestState};
use proto::compute::state::v1::MigrateOperationState;
use servers::fence::Fence;
use servers::guest;
use servers::migration::MigrationType;
use servers::step::{self, Context};
use store::fields::bytes;
use store::{Record, Txn};

use super::outcome::{MigrationOutcome, StoredOutcome};
use super::{MigrationRecords, clear, migrated_volumes, populate, power};

/// How often the source is polled for progress, and sent abort or force requests.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Backoff before resending a rejected command that must succeed.
const REJECTION_BACKOFF: Duration = Duration::from_secs(20);

/// How long a node may reject the return to the previous flavor before the guest is only stopped.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct Stop(pub(super) Context);

#[async_trait]
impl Step<MigrateOperationState> for Stop {
    const NAME: &'static str = "stop guest";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut MigrateOperationState) -> Result<Advance, StepError> {
        let records = MigrationRecords::read(cx).await?;
        if records.sends(state) && records.migration.migration_type != MigrationType::Live {
            stop(&self.0, cx, state).await?;
        }
        Ok(Advance::nothing())
    }
}

pub(super) struct Transfer(pub(super) Context);

#[async_trait]
impl Step<MigrateOperationState> for Transfer {
    const NAME: &'static str = "transfer guest";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut MigrateOperationState) -> Result<Advance, StepError> {
        let records = MigrationRecords::read(cx).await?;
        if records.sends(state) && !state.is_aborted() {
            Box::pin(send(&self.0, cx, &records, state)).await?;
        }
        Ok(Advance::nothing())
    }
}

pub(super) struct Adopt(pub(super) Context);

#[async_trait]
impl Step<MigrateOperationState> for Adopt {
    const NAME: &'static str = "adopt guest on destination";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut MigrateOperationState) -> Result<Advance, StepError> {
        let records = MigrationRecords::read(cx).await?;
        if state.from != state.to {
            return adopt(&self.0, cx, &records, state).await;
        }
        Ok(Advance::nothing())
    }
}

pub(super) struct Resume(pub(super) Context);

#[async_trait]
impl Step<MigrateOperationState> for Resume {
    const NAME: &'static str = "resume guest on source";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut MigrateOperationState) -> Result<Advance, StepError> {
        let records = MigrationRecords::read(cx).await?;
        if records.sends(state) && state.is_aborted() {
            return resume_source(&self.0, cx, &records, state).await;
        }
        Ok(Advance::nothing())
    }
}

pub(super) struct Start(pub(super) Context);

#[async_trait]
impl Step<MigrateOperationState> for Start {
    const NAME: &'static str = "start guest";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut MigrateOperationState) -> Result<Advance, StepError> {
        let records = MigrationRecords::read(cx).await?;
        if let Some(written) = Box::pin(populate::write_volumes(&self.0, cx, &records, state)).await? {
            return Ok(written);
        }
        start(&self.0, cx, &records, state).await?;
        Ok(Advance::nothing())
    }
}

pub(super) struct RollBack(pub(super) Context);

#[async_trait]
impl Step<MigrateOperationState> for RollBack {
    const NAME: &'static str = "roll back guest";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut MigrateOperationState) -> Result<Advance, StepError> {
        let records = MigrationRecords::read(cx).await?;
        if populate::has_failed(&records, state) {
            return populate::discard_guest(&self.0, cx, &records, state).await;
        }
        if state.from == state.to && state.start_failure().is_some() {
            return restore_stopped(&self.0, cx, &records, state).await;
        }
        if state.from == state.to && state.is_aborted() {
            return roll_back(&self.0, cx, &records, state).await;
        }
        Ok(Advance::nothing())
    }
}

fn action(command: &MigrationStep) -> Action {
    Action::Migration(command.into())
}

/// A node stores its rejections: only a command with another number gets another response.
async fn retry_as_new_command(cx: &StepCx, reason: &str) -> Advance {
    tracing::warn!(operation = %cx.operation, reason, "a node has rejected a command that a migration requires; retrying");
    cx.cx.world().sleep(REJECTION_BACKOFF).await;
    Advance::Again(Txn::new())
}

fn record_response(state: &mut MigrateOperationState, response: &wire::PerformResponse) {
    (state.guest_state, state.run) = (response.state, response.run);
}

/// The guest's power state during the transfer.
fn transfer_power(records: &MigrationRecords, state: &MigrateOperationState) -> Power {
    if records.migration.migration_type == MigrationType::Live { power(state) } else { Power::Off }
}

/// The node's response; a fenced node counts as rejecting.
async fn call(
    context: &Context,
    cx: &StepCx,
    node: &str,
    action: Action,
) -> Result<Result<wire::PerformResponse, Failure>, StepError> {
    step::send_unless_fenced(context, cx, node, action).await?.answered()
}

async fn build_stop(cx: &StepCx) -> Result<Action, StepError> {
    let grace_ms = step::grace_ms(&step::required_server(cx).await?.0);
    Ok(Action::Stop(wire::Stop { grace_ms }))
}

async fn stop(context: &Context, cx: &StepCx, state: &mut MigrateOperationState) -> Result<(), StepError> {
    match call(context, cx, &state.from, build_stop(cx).await?).await? {
        Ok(response) => record_response(state, &response),
        Err(reason) => state.set_outcome(MigrationOutcome::Aborted(reason)),
    }
    Ok(())
}

async fn send(
    context: &Context,
    cx: &StepCx,
    records: &MigrationRecords,
    state: &mut MigrateOperationState,
) -> Result<(), StepError> {
    let port = |port: u32| u16::try_from(port).unwrap_or(0);
    let host = if state.migration_address.is_empty() { host_of(&state.endpoint) } else { &state.migration_address };
    let command = action(&MigrationStep::Send(Box::new(OutgoingMigration {
        placement_epoch: records.migration.placement_epoch,
        key: state.key.clone(),
        power: transfer_power(records, state),
        node: state.to.clone(),
        endpoint: state.endpoint.clone(),
        host: host.to_owned(),
        ports: MigrationPorts {
            disks: port(state.disks_port),
            memory: port(state.memory_port),
            channels: port(state.channels),
            takes_ciphertext: state.takes_ciphertext,
            address: state.migration_address.parse().ok(),
        },
        volumes: migrated_volumes(state),
        includes_base_image: state.content.as_ref().is_some_and(|content| content.is_flat),
        sends_pre_resize_disk: records.is_revert(),
    })));
    let world = cx.cx.world();
    // The transfer may take hours, and the coordinator must not be in a backoff when it ends.
    let transfer = async {
        loop {
            if let Ok(answer) =
                world.timeout(COMMAND_TIMEOUT / 2, Box::pin(call(context, cx, &state.from, command.clone()))).await
            {
                break answer;
            }
        }
    };
    // The outcome arrives with the transfer's response, so a replay needs no progress reports.
    let polling = world::inputs::unrecorded(async {
        loop {
            world.sleep(POLL_INTERVAL).await;
            poll_progress(context, cx, &state.from).await;
        }
    });
    // Both futures read the view: one that is not polled meanwhile could block the other forever.
    let (answer, _) = select(pin!(transfer), pin!(polling)).await.factor_first();
    state.set_outcome(answer?.map_or_else(MigrationOutcome::Aborted, |_| MigrationOutcome::Migrated));
    Ok(())
}

/// Sends abort or force requests to the source, and records the progress. Best effort.
async fn poll_progress(context: &Context, cx: &StepCx, source: &str) {
    let polling = async {
        let (migration, _) = super::migration(cx).await.ok()?;
        let operation = cx.view.peek(|reader| reader.get::<Operation>(&cx.operation)).ok()?;
        let abort = migration.options.abort || operation.is_some_and(|(operation, _)| operation.abort.is_some());
        let (guest, placement_epoch, force) =
            (bytes(migration.server.as_uuid()), migration.placement_epoch, migration.options.force);
        let call = cx.cx.with_timeout(POLL_INTERVAL);
        let mut client = AgentServiceClient::new(cx.peers.channel(&context.sessions.target(source)?, &call));
        let mut request = wire::SteerMoveRequest { guest, placement_epoch, abort, force, signature: None };
        if abort || force {
            request.signature = dispatch::sign(&context.sessions, cx, source, &request);
        }
        let response = client.steer_move(request).await.ok()?.into_inner();
        let wire::SteerMoveResponse { disk_total, disk_sent, memory_total, memory_sent, memory_remaining, downtime_ms } =
            response;
        let sent = Progress { disk_total, disk_sent, memory_total, memory_sent, memory_remaining, downtime_ms };
        let recorded = cx.view.decide(|reader, txn| {
            let (mut migration, revision) = super::migration_in(cx, reader).map_err(|error| error.to_string())?;
            if sent != Progress::default() && migration.progress != sent && migration.placement_epoch == placement_epoch
            {
                (migration.progress, migration.updated) = (sent, cx.cx.world().wall());
                txn.replace(migration.key(), revision, migration.encode());
            }
            Ok::<_, String>(())
        });
        recorded.await.ok()
    };
    let _polled_again_soon = polling.await;
}

/// Determines whether the server has migrated, and records the result.
async fn adopt(
    context: &Context,
    cx: &StepCx,
    records: &MigrationRecords,
    state: &mut MigrateOperationState,
) -> Result<Advance, StepError> {
    let (mut fence, is_live) = (Txn::new(), records.migration.migration_type == MigrationType::Live);
    let is_refused = state.is_aborted() && !planted::is(Bug::DestinationTakesRetainedGuest);
    let outcome = if is_refused {
        // The source may have notified the destination that the guest has left, and have been fenced since.
        let decline = clear::command(&records.at_destination(state), true);
        step::send_command(context, cx, &state.to, decline).await?
    } else {
        let next = records.next(state);
        let described =
            cx.view.read(|reader| guest::build_on(reader, &next, &state.to, records.migration.consumer(), "")).await?;
        let adopt = action(&MigrationStep::Activate {
            placement_epoch: records.migration.placement_epoch,
            power: transfer_power(records, state),
        });
        match step::send_with_networks(context, cx, &state.to, adopt, described.map_err(StepError::fatal)?).await {
            Err(error) if planted::is(Bug::SourceKeepsMigratedGuest) => CommandOutcome::Refused(error.failure()),
            outcome => outcome?,
        }
    };
    match outcome {
        CommandOutcome::Done(response) if response.state() == GuestState::Absent => {}
        CommandOutcome::Done(response) => {
            record_response(state, &response);
            state.set_outcome(MigrationOutcome::Migrated);
            if is_refused {
                // The destination has the guest from the source, but not yet its ports.
                return Ok(Advance::Again(Txn::new()));
            }
        }
        CommandOutcome::Refused(reason) if planted::is(Bug::SourceKeepsMigratedGuest) => {
            state.set_outcome(MigrationOutcome::Aborted(reason))
        }
        // A node also rejects a command that it cannot log. The source may resume only once the guest is deleted
        // from the destination.
        CommandOutcome::Refused(reason) if is_refused => return Ok(retry_as_new_command(cx, &reason).await),
        CommandOutcome::Refused(reason) => {
            state.set_outcome(MigrationOutcome::Aborted(reason));
            state.was_offered = true;
            return Ok(Advance::Again(Txn::new()));
        }
        CommandOutcome::Unreachable(reason) => {
            // A guest without its memory runs only after a later command, and one that the source retained was
            // never handed over.
            let source = cx.view.read(|reader| Fence::of(reader, &state.from)).await??;
            if is_live && (!is_refused || state.was_offered || source.is_some()) {
                // As in an evacuation, a fence does not give up local volumes: the bin retains only the server's own disks.
                if !state.migrated_volumes.is_empty() && dispatch::is_member(cx, &state.to).await? {
                    let text = format!(
                        "{reason} and may have the newest data of local volumes: it has to come back, or to be fenced and removed"
                    );
                    return Err(StepError::Retry { reason: reason.reworded(text), unknown: true });
                }
                let found = cx.view.read(|reader| Fence::of(reader, &state.to)).await??;
                let waits =
                    reason.reworded(format!("{reason} and may run the guest: it has to come back, or to be fenced"));
                let (found, revision) = found.ok_or(StepError::Retry { reason: waits, unknown: true })?;
                fence.unchanged(found.key(), revision);
                state.is_outdated = true;
            }
            if !is_refused {
                state.set_outcome(MigrationOutcome::Aborted(reason));
            }
        }
    }
    let mut records = MigrationRecords::read(cx).await?;
    if state.is_aborted() {
        records.migration.stale_copy = Some(records.at_destination(state));
    }
    fence.merge(records.write_txn(cx).await?);
    Ok(Advance::Done(fence))
}

async fn resume_source(
    context: &Context,
    cx: &StepCx,
    records: &MigrationRecords,
    state: &mut MigrateOperationState,
) -> Result<Advance, StepError> {
    let power = if state.is_outdated { Power::Off } else { transfer_power(records, state) };
    let resume = action(&MigrationStep::RollBack { placement_epoch: records.migration.placement_epoch, power });
    send_until_done(context, cx, resume, state).await
}

/// Gives the guest the flavor from before the resize, without starting it. The records will show that flavor, and a node
/// that has rejected the revert or the rollback may still have the other one, with its CPUs and its disk.
async fn restore_stopped(
    context: &Context,
    cx: &StepCx,
    records: &MigrationRecords,
    state: &mut MigrateOperationState,
) -> Result<Advance, StepError> {
    if cx.time_in_step() > RESTORE_TIMEOUT {
        return halt(context, cx, state).await;
    }
    let (server, consumer) = if records.is_revert() {
        (records.next(state), records.migration.consumer())
    } else {
        (records.server.clone(), records.server.id.consumer())
    };
    let grace_ms = step::grace_ms(&server);
    let options = wire::Reconfigure { disk: DiskChange::Revert.into(), grace_ms, ..wire::Reconfigure::default() };
    let outcome = step::reconfigure_on(context, cx, (&state.from, consumer), (&server, ""), options).await?;
    match step::unless_fenced(cx, &state.from, outcome).await?.answered()? {
        Ok(response) => record_response(state, &response),
        Err(_) if cx.view.read(|reader| Fence::of(reader, &state.from)).await??.is_some() => {}
        Err(reason) => return Ok(retry_as_new_command(cx, &reason).await),
    }
    Ok(Advance::nothing())
}

/// A node that has rejected a command may have left the guest running, and the records will show it as stopped.
async fn halt(context: &Context, cx: &StepCx, state: &mut MigrateOperationState) -> Result<Advance, StepError> {
    send_until_done(context, cx, build_stop(cx).await?, state).await
}

/// Sends the source a command until it succeeds, or the source is fenced.
async fn send_until_done(
    context: &Context,
    cx: &StepCx,
    action: Action,
    state: &mut MigrateOperationState,
) -> Result<Advance, StepError> {
    match call(context, cx, &state.from, action).await? {
        Ok(response) => record_response(state, &response),
        Err(_) if cx.view.read(|reader| Fence::of(reader, &state.from)).await??.is_some() => {}
        Err(reason) => return Ok(retry_as_new_command(cx, &reason).await),
    }
    Ok(Advance::nothing())
}

async fn start(
    context: &Context,
    cx: &StepCx,
    records: &MigrationRecords,
    state: &mut MigrateOperationState,
) -> Result<(), StepError> {
    let (is_aborted, migration_type) = (state.is_aborted(), records.migration.migration_type);
    let (node, next) = (if is_aborted { state.from.clone() } else { state.to.clone() }, records.next(state));
    let starts = power(state) != Power::Off;
    let is_up = [GuestState::Running as i32, GuestState::Paused as i32].contains(&state.guest_state);
    // A guest that has ended on its source did so by itself.
    let is_unchanged =
        is_aborted && (!migration_type.has_source() || (migration_type == MigrationType::Live && !state.is_outdated));
    let disk = match records.is_revert() {
        _ if is_aborted || next.flavor == records.server.flavor => None,
        true => (state.from == state.to).then_some(DiskChange::Revert),
        false => Some(DiskChange::Grow),
    };
    let outcome = match disk {
        Some(disk) => {
            let options = wire::Reconfigure {
                disk: disk.into(),
                starts,
                grace_ms: step::grace_ms(&next),
                ..wire::Reconfigure::default()
            };
            step::reconfigure_on(context, cx, (&node, records.migration.consumer()), (&next, ""), options).await?
        }
        None if is_unchanged || is_up || !starts => return Ok(()),
        None => step::send_command(context, cx, &node, Action::Start(wire::Start {})).await?,
    };
    match step::unless_fenced(cx, &node, outcome).await?.answered()? {
        Ok(response) => record_response(state, &response),
        Err(reason) => {
            (state.guest_state, state.run) = (GuestState::Stopped.into(), 0);
            let can_roll_back = state.from == state.to && !records.is_revert();
            if can_roll_back {
                state.set_outcome(MigrationOutcome::Aborted(reason))
            } else {
                state.set_start_failure(reason)
            }
        }
    }
    Ok(())
}

async fn roll_back(
    context: &Context,
    cx: &StepCx,
    records: &MigrationRecords,
    state: &mut MigrateOperationState,
) -> Result<Advance, StepError> {
    let (disk, starts) = (DiskChange::Revert.into(), power(state) != Power::Off);
    let options = wire::Reconfigure { disk, starts, ..wire::Reconfigure::default() };
    let outcome = step::reconfigure(context, cx, &state.from, (&records.server, ""), options).await?;
    match step::unless_fenced(cx, &state.from, outcome).await?.answered()? {
        Ok(response) => record_response(state, &response),
        Err(reason) => {
            state.set_start_failure(reason);
            return Ok(Advance::Again(Txn::new()));
        }
    }
    Ok(Advance::nothing())
}
