//! Chooses a migration's destination and claims capacity there: first for the server, with its placement epoch, then
//! for each volume.
//!
//! A resize stays on its node if that has capacity for the difference. A revert returns to the source, where the
//! capacity was retained. An unshelve prefers the host of its local volumes.

use async_trait::async_trait;
use coordinator::{Advance, Effect, STEP_OPS_MAX, StepCx, StepError, UndoableStep};
use images::DiskFormat;
use node_spec::{Failure, Power, failure};
use placement::claim::Manifest;
use placement::provider::DISK_GB;
use placement::{
    Allocations, Claim as CapacityClaim, ClaimError, ConsumerId, GroupAllocation, Holder, Node, ProviderId,
};
use planted::Bug;
use proto::agent::v1 as wire;
use proto::compute::state::v1::MigrateOperationState;
use proto::scheduler::v1::SelectRequest;
use servers::migration::{CONSUMER, Migration, MigrationType, StaleCopy};
use servers::own_disks;
use servers::server::{Content, DesiredPower, Server, State, VmState};
use servers::step::host_search::HostSearch;
use servers::step::scheduling::{NODES_TRIED_MAX, PlacementError, bind, bind_allowing_spare, find_node};
use servers::step::{self, Context, disks};
use store::fields::{bytes, uuid};
use store::{Reader, Record, Txn};
use volumes::allocation::{self, AllocationError, KeySource};
use volumes::{Attachment, VolumeRecord};

use super::{MigrationRecords, migrated_volumes, precheck};
use crate::compatibility::{self, volumes_of};
use crate::isolation;

/// Transaction operations that one more volume may need.
const VOLUME_OPERATIONS: usize = 12;
/// The number of volumes whose capacity one transaction claims.
const CLAIMS_PER_COMMIT: usize = 16;
/// The size of the key that authenticates a transfer between two nodes.
const KEY_BYTES: usize = 32;

pub(super) struct Claim(pub(super) Context);

#[async_trait]
impl UndoableStep<MigrateOperationState> for Claim {
    const NAME: &'static str = "claim capacity";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut MigrateOperationState) -> Result<Advance, StepError> {
        let records = MigrationRecords::read(cx).await?;
        if cx.restored {
            return Err(StepError::refused(failure!(CloudRestored, "the cell was restored from a backup meanwhile")));
        }
        if !state.to.is_empty() {
            return cx.view.read(|reader| self.for_volumes(cx, reader, state)).await?;
        }
        if records.migration.options.abort {
            return Err(StepError::refused(failure!(MigrationAborted, "the migration was aborted")));
        }
        let tries = if records.is_revert() || records.migration.requested_host.is_some() { 1 } else { NODES_TRIED_MAX };
        if state.excluded.len() >= tries {
            return Err(StepError::refused(Failure::from_fields(state.last_error.clone(), state.last_cause.clone())));
        }
        precheck::permit(&self.0, cx, &records).await?;
        let (txn, next) = self.choose(cx, &records, state).await?;
        *state = next;
        let has_volumes = !cx.view.read(|reader| step::attached(reader, records.server.id)).await??.is_empty();
        Ok(if has_volumes { Advance::Again(txn) } else { Advance::Done(txn) })
    }

    async fn undo(&self, cx: &StepCx, state: &mut MigrateOperationState) -> Result<Advance, StepError> {
        let undone = cx.view.read(|reader| {
            let mut records = MigrationRecords::of(cx, reader)?;
            if let Some(txn) = restore_volumes(&self.0, cx, reader, &records)? {
                return Ok::<_, StepError>(Advance::Again(txn));
            }
            let (mut txn, is_revert) = (Txn::new(), records.is_revert());
            let migration = &mut records.migration;
            migration.stale_copy.take_if(|stale_copy| !is_revert && stale_copy.node == state.from);
            if !is_revert && migration.stale_copy.is_none() {
                if let Some(batch) = migration.release_batch(reader, records.revision)? {
                    return Ok(Advance::Again(batch));
                }
                migration.release(reader, &mut txn)?;
                migration.destination = None;
            }
            records.migration.write(reader, (records.revision, cx.cx.world().wall()), &mut txn)?;
            Ok(Advance::Done(txn))
        });
        let undone = undone.await??;
        if matches!(undone, Advance::Done(_)) {
            let excluded = state.excluded.drain(..).chain([std::mem::take(&mut state.to)]).collect();
            *state = MigrateOperationState {
                excluded,
                last_error: cx.failure.as_deref().unwrap_or_default().to_owned(),
                last_cause: cx.failure.as_ref().and_then(Failure::cause),
                ..MigrateOperationState::default()
            };
        }
        Ok(undone)
    }
}

impl Claim {
    async fn choose(
        &self,
        cx: &StepCx,
        records: &MigrationRecords,
        state: &MigrateOperationState,
    ) -> Result<(Txn, MigrateOperationState), StepError> {
        let claim = |reader: &Reader<'_>, host: &str| self.for_server(cx, reader, host, state);
        if let Some(host) = records.migration.source.as_ref().filter(|_| records.is_revert()) {
            return cx.view.read(|reader| claim(reader, host)).await?.map_err(|error| match error {
                PlacementError::Group => StepError::refused(failure!(
                    GroupForbidsRevert,
                    "its server group no longer allows its previous host"
                )),
                PlacementError::Capacity(_) | PlacementError::Unsuitable(_) => StepError::refused(error.into_failure()),
                PlacementError::Final(error) => error,
            });
        }
        let mut search = cx.view.read(|reader| describe_search(reader, records, state)).await??;
        if let Some(planned) = super::input(cx)?.planned.filter(|_| search.preferred.is_none()) {
            // The scheduler confirms a planned destination, since the cell may have changed after the plan.
            search.preferred = Some(SelectRequest { host: planned.destination, ..search.request.clone() });
        }
        // The scheduler may not have seen yet that an imported server has released its reservation there.
        let was_reserved = records.server.is_in_handover() && state.excluded.is_empty();
        if let Some(reserved) = search.preferred.take_if(|_| was_reserved)
            && let Ok(claimed) = cx.view.read(|reader| claim(reader, &reserved.host)).await?
        {
            return Ok(claimed);
        }
        search.run(&self.0, cx, claim).await
    }

    /// Assigns the placement epoch on `host`, and claims capacity there for the server itself.
    fn for_server(
        &self,
        cx: &StepCx,
        reader: &Reader<'_>,
        host: &str,
        state: &MigrateOperationState,
    ) -> Result<(Txn, MigrateOperationState), PlacementError> {
        let mut records = MigrationRecords::of(cx, reader).map_err(PlacementError::Final)?;
        let node = find_node(reader, &records.server, host)?;
        let (from, migration_type) =
            (records.server.node.clone().unwrap_or_default(), records.migration.migration_type);
        let volumes = volumes_of(reader, &records.server)?;
        self.check(reader, &records, &node, &volumes)?;

        let (excluded, last_error) = (state.excluded.clone(), state.last_error.clone());
        let mut state = MigrateOperationState {
            excluded,
            last_error,
            last_cause: state.last_cause.clone(),
            from,
            to: host.to_owned(),
            ..MigrateOperationState::default()
        };
        let input = super::input(cx).map_err(PlacementError::Final)?;
        let is_off = input.stays_off || records.server.state.is_off() || records.server.state == State::Suspended;
        // The state of a lost server is `ERROR`, whether or not it ran.
        let is_off = is_off || (records.server.is_lost() && records.server.desired_power() == DesiredPower::Off);
        // The destination knows only a pause by command, so a watchdog's pause becomes one.
        let stall = records.server.stall();
        let is_paused =
            records.server.state.kind() == VmState::Paused || stall.is_some_and(|stall| stall.is_by_watchdog);
        let is_paused = is_paused && migration_type == MigrationType::Live;
        let power = match (is_off, is_paused) {
            (true, _) => Power::Off,
            (false, true) => Power::Paused,
            (false, false) => Power::Running,
        };
        state.power = wire::Power::from(power).into();
        state.content = Some(disk_at_destination(reader, &records, &state)?.to_stored());
        if records.sends(&state) {
            state.key = hex::encode(cx.cx.world().random::<KEY_BYTES>());
            let here = volumes.iter().filter(|volume| volume.host() == Some(&state.from));
            state.migrated_volumes = here.map(|volume| bytes(volume.id.as_uuid())).collect();
        }

        let (mut txn, next) = (Txn::new(), records.next(&state));
        // Written, so that a concurrent placement that depends on this server sees its destination.
        txn.replace(records.server.key(), records.server_revision, records.server.encode());
        if !records.is_revert() {
            if state.from != state.to {
                let bind = if records.may_use_spare() { bind_allowing_spare } else { bind };
                bind(reader, &next, &node, &mut txn)?;
            }
            let needed =
                if state.from == state.to { extra_resources(&records.server, &next) } else { next.resources() };
            let mut manifest = Manifest::new(reader);
            let takes = manifest.divide(node.provider, &needed)?;
            let planned = input.planned.iter().flat_map(|planned| &planned.providers);
            let planned: Vec<_> = planned.filter_map(|id| uuid(id).ok()).map(ProviderId::from_uuid).collect();
            // Also on the same node, the groups are claimed in full: the new ones may need other parts.
            let groups = manifest.select_planned(node.provider, &next.request_groups(reader), &planned)?;
            claim_for_migration(&mut manifest, &mut records.migration, None, (takes, groups))?;
            txn.merge(manifest.finish());
            records.migration.destination = Some(node.name);
        }
        let migration = &mut records.migration;
        (migration.placement_epoch, migration.ended_run) = (reader.revision().as_u64(), 0);
        if migration_type == MigrationType::Evacuation {
            if let Some((fence, revision)) = isolation::find_fence(reader, &state.from, &records.server)? {
                txn.unchanged(fence.key(), revision);
            } else if !planted::is(Bug::EvacuatesUnfenced) {
                return Err(PlacementError::Final(StepError::retry(format!("{} is back", state.from))));
            }
            // From here on, the source does not start the server if it comes back.
            migration.stale_copy =
                Some(StaleCopy { node: state.from.clone(), below: migration.placement_epoch, volumes: Vec::new() });
        }
        records.migration.write(reader, (records.revision, cx.cx.world().wall()), &mut txn)?;
        Ok((txn, state))
    }

    /// Rejects a node to which the server cannot migrate. `planner::obstacles` has to predict each of these checks.
    fn check(
        &self,
        reader: &Reader<'_>,
        records: &MigrationRecords,
        node: &Node,
        volumes: &[VolumeRecord],
    ) -> Result<(), PlacementError> {
        let (name, unsuitable) = (&node.name, |why: Failure| Err(PlacementError::Unsuitable(why)));
        let (hardware, flavor) = (&records.server.content.hardware, &records.migration.new_flavor);
        if let Some(why) = servers::cpu::obstacle(hardware, flavor, node).filter(|_| !records.is_revert()) {
            return unsuitable(why.into());
        }
        let earlier = Migration::of(reader, records.server.id)?;
        if earlier.iter().any(|(it, _)| it.stale_copy.as_ref().is_some_and(|stale_copy| stale_copy.node == *name)) {
            let why = format!("an earlier copy of the server is still on {name}");
            return if self.0.sessions.target(name).is_some() {
                Err(PlacementError::Final(StepError::retry(why)))
            } else {
                unsuitable(why.into())
            };
        }
        if records.migration.migration_type != MigrationType::Live {
            return Ok(());
        }
        if let Some(why) = compatibility::find_export(volumes, name) {
            return unsuitable(why);
        }
        let source = reader.get::<Node>(records.server.node.as_deref().unwrap_or_default())?;
        let facts = source.map(|(source, _)| source.facts).unwrap_or_default();
        compatibility::compare_cpus(&facts, node).map_or(Ok(()), unsuitable)
    }

    /// Claims capacity for the next batch of volumes that migrate with the server. Without a source node, it allocates them instead
    /// and assigns new attachment epochs.
    fn for_volumes(
        &self,
        cx: &StepCx,
        reader: &Reader<'_>,
        state: &MigrateOperationState,
    ) -> Result<Advance, StepError> {
        let mut records = MigrationRecords::of(cx, reader)?;
        let again = |reason: Failure| StepError::Failed { reason, clean: false, resume: Some(0) };
        let (node, _) = reader.get::<Node>(&state.to)?.ok_or_else(|| again("the node no longer exists".into()))?;
        let mut txn = Txn::new();
        if !records.migration.migration_type.has_source() {
            let placement_epoch = records.migration.placement_epoch;
            let is_complete = bump_epochs(
                &self.0,
                cx,
                reader,
                (&records.server, &node),
                (|attachment_epoch| attachment_epoch < placement_epoch, placement_epoch),
                &mut txn,
            );
            return Ok(if is_complete.map_err(|error| again(error.into()))? {
                Advance::Done(txn)
            } else {
                Advance::Again(txn)
            });
        }
        let mut manifest = Manifest::new(reader);
        let mut unclaimed = migrated_volumes(state);
        unclaimed.retain(|id| !records.migration.claims.contains(&records.migration.consumer_for(*id)));
        // The server's claim includes its own disks.
        let own = own_disks::list_volumes(reader, &records.server)?;
        unclaimed.retain(|id| own.iter().all(|disk| disk.volume.id != *id));
        for &id in unclaimed.iter().take(CLAIMS_PER_COMMIT) {
            let (volume, _) = reader
                .get::<VolumeRecord>(&id)?
                .ok_or_else(|| StepError::fatal(failure!(AttachedVolumeNotFound, "a volume no longer exists")))?;
            let takes = manifest.divide(node.provider, &[(DISK_GB.to_owned(), volume.gib)].into());
            let consumer = Some(records.migration.consumer_for(id));
            takes
                .and_then(|takes| {
                    claim_for_migration(&mut manifest, &mut records.migration, consumer, (takes, Vec::new()))
                })
                .map_err(|error| again(error.into()))?;
        }
        txn.merge(manifest.finish());
        records.migration.write(reader, (records.revision, cx.cx.world().wall()), &mut txn)?;
        Ok(if unclaimed.len() > CLAIMS_PER_COMMIT { Advance::Again(txn) } else { Advance::Done(txn) })
    }
}

/// The search for a destination. A resize first tries the server's own node, for only the additional resources.
fn describe_search(
    reader: &Reader<'_>,
    records: &MigrationRecords,
    state: &MigrateOperationState,
) -> Result<HostSearch, StepError> {
    let MigrationRecords { server, migration, .. } = records;
    let next = records.next(state);
    let mut search = HostSearch::of(reader, &next, &state.excluded);
    search.last_error = Failure::from_optional_fields(state.last_error.clone(), state.last_cause.clone());
    search.request.may_use_spare = records.may_use_spare();
    search.request.host = migration.requested_host.clone().unwrap_or_default();
    if migration.migration_type == MigrationType::Resize {
        search.prefer(server.node.clone());
        search.preferred.iter_mut().for_each(|request| request.resources = extra_resources(server, &next));
    }
    search.request.excluded.extend(server.node.clone());
    if migration.migration_type == MigrationType::Unshelve {
        // Its local volumes do not migrate: on any other host it needs an export, and cannot be rebuilt.
        search.prefer(disks::preferred_host(reader, server.id)?);
    }
    if migration.migration_type.has_source() {
        compatibility::add_local_volumes(&mut search.request, server, &volumes_of(reader, server)?);
    }
    Ok(search)
}

/// The resources that `next` needs in addition to those of `server`.
fn extra_resources(server: &Server, next: &Server) -> std::collections::BTreeMap<String, u64> {
    let (has, mut needs) = (server.resources(), next.resources());
    needs.iter_mut().for_each(|(class, amount)| *amount = amount.saturating_sub(has.get(class).copied().unwrap_or(0)));
    needs.retain(|_, amount| *amount > 0);
    needs
}

/// The backing content of the server's disk on the destination.
fn disk_at_destination(
    reader: &Reader<'_>,
    records: &MigrationRecords,
    state: &MigrateOperationState,
) -> Result<Content, PlacementError> {
    let content = records.server.content.clone();
    if !records.server.has_local_root()
        || records.migration.migration_type == MigrationType::Unshelve
        || state.from == state.to
    {
        return Ok(content);
    }
    let gone = || {
        PlacementError::Final(StepError::refused(failure!(
            ImageNotFound(content.image),
            "its image {} no longer exists",
            content.image
        )))
    };
    match content.for_rebuild(reader)? {
        image if records.migration.migration_type == MigrationType::Evacuation => image.ok_or_else(gone),
        Some(image) if image.sha256 == content.sha256 => Ok(content),
        Some(_) | None if content.format == DiskFormat::Iso => Err(gone()),
        Some(_) | None => Ok(Content { is_flat: true, ..content }),
    }
}

/// Claims `takes` for the migration: for the server, or for this consumer.
fn claim_for_migration(
    manifest: &mut Manifest<'_>,
    migration: &mut Migration,
    consumer: Option<ConsumerId>,
    (takes, groups): (Allocations, Vec<GroupAllocation>),
) -> Result<(), ClaimError> {
    let consumer = consumer.unwrap_or(migration.consumer());
    let (project, user, kind) = (migration.project.to_string(), migration.user.clone(), CONSUMER.to_owned());
    migration.claims.push(consumer);
    let claim = CapacityClaim {
        consumer,
        holder: Holder::Consumer,
        allocations: takes,
        project,
        user,
        consumer_type: kind,
        changes: 0,
        groups: Vec::new(),
        client_updated: None,
    };
    manifest.take(&claim.with_groups(groups))
}

/// Adds to `txn` that the next batch of a server's volumes whose epoch `is_due` is attached on `node` with
/// `attachment_epoch`, which fences earlier writers. Returns whether this was the last batch.
fn bump_epochs(
    context: &Context,
    cx: &StepCx,
    reader: &Reader<'_>,
    (server, node): (&Server, &Node),
    (is_due, attachment_epoch): (impl Fn(u64) -> bool, u64),
    txn: &mut Txn,
) -> Result<bool, AllocationError> {
    let (keys, mut manifest) = (KeySource { world: cx.cx.world(), vault: &context.vault }, Manifest::new(reader));
    // A server that still has a node is being evacuated, and leaves its own disks there.
    let mut left = own_disks::list_volumes(reader, server)?;
    left.retain(|disk| server.node.is_some() && disk.volume.is_local_server_disk());
    let mut due = step::attached(reader, server.id)?.into_iter().filter(|(attachment, _)| {
        is_due(attachment.attachment_epoch) && left.iter().all(|disk| disk.volume.id != attachment.volume)
    });
    for (attachment, revision) in due.by_ref().take(STEP_OPS_MAX / VOLUME_OPERATIONS) {
        let next = Attachment { attachment_epoch, ..attachment };
        if !allocation::allocate((&keys, reader), (next.clone(), revision), node, &mut manifest, txn)? {
            txn.replace(next.key(), revision, next.encode());
        }
    }
    txn.merge(manifest.finish());
    Ok(due.next().is_none())
}

/// The next transaction that restores the volumes after a failed evacuation or unshelve; `None` if they are restored.
pub(super) fn restore_volumes(
    context: &Context,
    cx: &StepCx,
    reader: &Reader<'_>,
    records: &MigrationRecords,
) -> Result<Option<Txn>, StepError> {
    if records.migration.migration_type.has_source() {
        return Ok(None);
    }
    let node = records.server.node.as_ref().map(|node| reader.get::<Node>(node)).transpose()?.flatten();
    let Some((node, _)) = node else { return Ok(disks::deallocate(reader, records.server.id)?) };
    let (mut txn, placement_epoch) = (Txn::new(), records.migration.placement_epoch);
    let due =
        (|attachment_epoch| attachment_epoch == placement_epoch && placement_epoch > 0, reader.revision().as_u64());
    // If its node can no longer use them, the next start reports that.
    let is_possible = bump_epochs(context, cx, reader, (&records.server, &node), due, &mut txn).is_ok();
    Ok((is_possible && txn.operations() > 0).then_some(txn))
}
