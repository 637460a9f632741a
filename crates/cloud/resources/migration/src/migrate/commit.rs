//! Updates the records after the guest has migrated: first the server with its claim and its first ports, because other
//! nodes send traffic to those; then the other ports, and its volumes. The migration holds the claims on the source
//! until the stale copy is deleted.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, STEP_OPS_MAX, Step, StepCx, StepError, StepTime};
use dispatch::OperationRequest;
use node_spec::{Failure, Power, failure};
use placement::{Claim, Holder, Node};
use proto::compute::state::v1::MigrateOperationState;
use servers::disk_changes::discard::{EntryRequest, discard};
use servers::migration::{Migration, MigrationStage, MigrationType, StaleCopy, quota_increase};
use servers::operation::CLEAR;
use servers::own_disks;
use servers::server::{Server, State, Task};
use servers::step::{self, Context};
use store::{Reader, Record, Txn};
use volumes::{Attachment, VolumeExport, VolumeRecord};
use world::Wall;

use super::claim::restore_volumes;
use super::outcome::{MigrationOutcome, StoredOutcome};
use super::{MigrationRecords, clear, migrated_volumes};

/// Transaction operations besides those for ports.
const OVERHEAD_OPS: usize = 20;
/// Transaction operations for one volume.
const VOLUME_OPERATIONS: usize = 8;

pub(super) struct Commit(pub(super) Context);

#[async_trait]
impl Step<MigrateOperationState> for Commit {
    const NAME: &'static str = "commit migration";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut MigrateOperationState) -> Result<Advance, StepError> {
        let now = cx.cx.world().wall();
        let part = cx.view.read(|reader| {
            let records = MigrationRecords::of(cx, reader)?;
            if state.is_aborted() {
                // Without a stale copy, the conclusion releases the claims on the destination.
                if !records.is_revert()
                    && records.migration.stale_copy.is_none()
                    && let Some(txn) = records.migration.release_batch(reader, records.revision)?
                {
                    return Ok(Some(txn));
                }
                return restore_volumes(&self.0, cx, reader, &records);
            }
            let zone = reader.get::<Node>(&state.to)?.map(|(node, _)| node.zone).unwrap_or_default();
            let ports = networks::bind_ports(
                reader,
                records.server.id.guest(),
                (Some(&state.to), &zone),
                (STEP_OPS_MAX - OVERHEAD_OPS, now),
            );
            let mut txn = ports.map_err(StepError::fatal)?;
            if !state.is_committed {
                if records.migration.migration_type == MigrationType::Evacuation
                    && !own_disks::list_files(reader, &records.server)?.is_empty()
                {
                    txn.merge(clear::retain_disks(cx, reader, &records.migration, &records.server)?);
                }
                commit_server(reader, records, state, now, &mut txn)?;
            } else if txn.operations() == 0 {
                match discard_next_disk(cx, reader, &records)? {
                    Some(discarded) => txn = discarded,
                    None => commit_volumes(reader, &records, state, &mut txn)?,
                }
            }
            Ok((txn.operations() > 0).then_some(txn))
        });
        let part = part.await??;
        state.is_committed = !state.is_aborted();
        // The conclusion clears the server's task.
        Ok(part.map_or_else(Advance::nothing, Advance::Again))
    }
}

/// Adds to `txn` the server's new node and flavor.
fn commit_server(
    reader: &Reader<'_>,
    records: MigrationRecords,
    state: &MigrateOperationState,
    now: Wall,
    txn: &mut Txn,
) -> Result<(), StepError> {
    let (mut next, is_revert) = (records.next(state), records.is_revert());
    let MigrationRecords { server, server_revision, mut migration, revision, .. } = records;
    let claims = (server.id.consumer(), migration.consumer());
    if migration.migration_type == MigrationType::Unshelve {
        let (project, user) = (server.project.to_string(), server.user.to_string());
        let own = Claim::of_operation(
            claims.0,
            placement::HolderId::from_uuid(*migration.id.as_uuid()),
            <_>::default(),
            project,
            user,
        );
        placement::claim::transfer(reader, claims.1, &Claim { holder: Holder::Consumer, ..own }, txn)?;
        migration.claims.clear();
    } else {
        placement::claim::exchange(reader, claims, (state.from == state.to).then(|| next.resources()).as_ref(), txn)?;
    }
    migration.extra = quota_increase(&next.flavor, &server.flavor);
    if state.from != state.to {
        // Run numbers are per node.
        let has_ended = migration.ended_run >= state.run;
        (next.run, next.state) = if has_ended { (state.run, State::Stopped) } else { (0, State::Active(None)) };
        migration.stale_copy = server.node.clone().map(|node| StaleCopy {
            node,
            below: migration.placement_epoch,
            volumes: migrated_volumes(state),
        });
    }
    step::apply_guest_state(&mut next, state.guest_state, state.run);
    let ended_on_arrival = state.from != state.to && state.run > 0 && migration.ended_run >= state.run;
    let ended = ended_on_arrival.then(|| Failure::from("its guest ended on the destination of a migration"));
    note_outage(&mut next, &server, state, start_failure(state).or(ended), now);
    // No run is reported for a guest that stays off. A late report about the run that received it must not count as a
    // start.
    next.run = next.run.max(state.received_run);
    if migration.awaits_confirmation && !is_revert {
        next.state = State::Resized { is_off: next.state.is_off() };
    }
    (next.node, next.shelved_image, next.updated) = (Some(state.to.clone()), None, now);
    txn.replace(next.key(), server_revision, next.encode());
    Ok(migration.write(reader, (revision, now), txn)?)
}

fn start_failure(state: &MigrateOperationState) -> Option<Failure> {
    state.start_failure().map(|why| failure!(StartAfterMigrationFailed, "it has migrated, but does not start: {why}"))
}

/// Records an outage if `cause` has left a guest off that was to run, so that it is reported and restarted.
fn note_outage(server: &mut Server, before: &Server, state: &MigrateOperationState, cause: Option<Failure>, now: Wall) {
    if let Some(cause) = cause
        && server.state.is_off()
        && super::power(state) != Power::Off
        && !server.is_down()
    {
        server.outage = servers::outage::begin(before, cause, now);
    }
}

/// The transaction that puts the next own disk into the recycle bin that an evacuation has left on its host as a volume.
fn discard_next_disk(cx: &StepCx, reader: &Reader<'_>, records: &MigrationRecords) -> Result<Option<Txn>, StepError> {
    if records.migration.migration_type != MigrationType::Evacuation {
        return Ok(None);
    }
    let left =
        own_disks::list_volumes(reader, &records.server)?.into_iter().find(|it| it.volume.is_local_server_disk());
    let retained = EntryRequest { suffix: "before-evacuation", retention: None };
    left.map(|disk| discard(cx, reader, &records.server, &disk, retained)).transpose()
}

/// Adds to `txn` the update of the next batch of volumes for the server's new node.
fn commit_volumes(
    reader: &Reader<'_>,
    records: &MigrationRecords,
    state: &MigrateOperationState,
    txn: &mut Txn,
) -> Result<(), StepError> {
    let (migrated, to) = (migrated_volumes(state), Some(state.to.clone()));
    for (attachment, revision) in step::attached(reader, records.server.id)? {
        if txn.operations() + VOLUME_OPERATIONS > STEP_OPS_MAX {
            break;
        }
        let Some((mut volume, volume_revision)) = reader.get::<VolumeRecord>(&attachment.volume)? else { continue };
        let gib = if volume.is_server_disk() {
            own_disks::find_gib(&records.server, &attachment, &volume)
        } else {
            volume.gib
        };
        let is_resized = std::mem::replace(&mut volume.gib, gib) != gib;
        if is_resized || (volume.node != to && (volume.pool.is_some() || migrated.contains(&volume.id))) {
            let claims = (volume.consumer(), records.migration.consumer_for(volume.id));
            placement::claim::exchange(reader, claims, None, txn)?;
            volume.zone = Some(volumes::zone::of(reader, &volume)?);
            volume.node.clone_from(&to);
            txn.replace(volume.key(), volume_revision, volume.encode());
        }
        let export = attachment
            .export
            .clone()
            .filter(|_| volume.node != to)
            .map(|export| VolumeExport { importer: state.to.clone(), ..export });
        let next = Attachment { export, is_fresh: false, ..attachment.clone() };
        if next != attachment {
            txn.replace(next.key(), revision, next.encode());
        }
    }
    Ok(())
}

pub(super) struct MigrateConclusion;

#[async_trait]
impl Conclusion<MigrateOperationState> for MigrateConclusion {
    async fn ended(
        &self,
        cx: &StepCx,
        state: &MigrateOperationState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        let abort_reason = match (outcome, state.outcome()) {
            (Outcome::Failed(reason), _) => Some(reason.clone()),
            (Outcome::Succeeded, MigrationOutcome::Aborted(reason)) => Some(reason),
            (Outcome::Succeeded, MigrationOutcome::Migrated) => None,
        };
        let failure = abort_reason.clone().or(start_failure(state));
        let mut txn = step::finish_action(cx, &failure.map_or(Outcome::Succeeded, Outcome::Failed), times).await?;
        let now = cx.cx.world().wall();
        let ended = cx.view.read(|reader| {
            let (mut txn, records) = (Txn::new(), MigrationRecords::of(cx, reader)?);
            let is_revert = records.is_revert();
            if state.is_outdated && abort_reason.is_some() {
                // The guest may have run on the destination, and written to its disks there.
                let copy = Server { node: Some(state.to.clone()), ..records.with_disk(state) };
                txn.merge(clear::retain_disks(cx, reader, &records.migration, &copy)?);
            }
            let MigrationRecords { mut server, server_revision, migration, revision, .. } = records;
            if abort_reason.is_some() && migration.migration_type.has_source() {
                let before = server.clone();
                step::apply_guest_state(&mut server, state.guest_state, state.run);
                // The later report of a guest that has died on the source changes nothing, so its outage begins here.
                let died = abort_reason.clone().filter(|_| !before.state.is_off());
                note_outage(&mut server, &before, state, start_failure(state).or(died), now);
            }
            let server = Server { task: server.task.filter(|task| *task == Task::Deleting), updated: now, ..server };
            txn.replace(server.key(), server_revision, server.encode());
            let stage = match (abort_reason.is_some(), is_revert) {
                (true, true) => MigrationStage::Finished,
                (true, false) if migration.options.abort => MigrationStage::Cancelled,
                (true, false) => MigrationStage::Failed,
                (false, true) => MigrationStage::Reverted,
                (false, false) if migration.awaits_confirmation => MigrationStage::Finished,
                (false, false) => MigrationStage::Completed,
            };
            let subject = migration.id.to_string();
            // The resize's cleanup may still be waiting for its node. A purge of the retained disks has this subject too.
            let is_clearing = coordinator::record::running(reader, &subject).is_some_and(|(it, _)| it.kind == CLEAR);
            if migration.stale_copy.is_some() && !is_clearing {
                OperationRequest::new(CLEAR, subject, &super::input(cx)?)
                    .covering(migration.server.as_uuid())
                    .follow_up(cx, reader)?
                    .enqueue(&cx.cx, reader, &mut txn);
            }
            Migration { stage, reason: abort_reason.as_ref().map(Failure::to_string), ..migration }.write(
                reader,
                (revision, now),
                &mut txn,
            )?;
            Ok::<_, StepError>(txn)
        });
        txn.merge(ended.await??);
        Ok(txn)
    }
}
