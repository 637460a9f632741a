//! Migrates or resizes a server. The outcome is either "migrated" or "still on the source".
//!
//! | step | effect | live | cold, resize | same node | evacuation, unshelve |
//! | --- | --- | --- | --- | --- | --- |
//! | [`claim`] | capacity on the destination, and the placement epoch | × | × | × | × |
//! | [`receive`] | the destination creates the guest, paused, or discards old disks | × | × | × | × |
//! | stop | | | × | | |
//! | send | transfers disks and memory; the source logs that the guest has left | × | × | | |
//! | adopt | the destination adopts the guest, or deletes it | × | × | | × |
//! | resume | the source resumes, if the destination never will | × | × | | |
//! | [`populate`] | writes the volumes that have no data yet | | | | × |
//! | start | with its flavor, on its current node | | × | × | × |
//! | roll back | with its previous flavor, if that has failed | | | × | |
//! | [`commit`] | updates the records | × | × | × | × |
//!
//! The first two steps can be undone, and another node tried. From [`switch`] on there is no undo, only one of the two
//! outcomes. The destination's log decides which; a fence decides if the destination may have started the guest and no
//! longer responds.

pub(crate) mod accept;
mod claim;
pub(crate) mod clear;
mod commit;
mod outcome;
pub(crate) mod place;
mod populate;
mod precheck;
mod receive;
mod replacement;
mod switch;

use coordinator::{StepCx, StepError, Workflow};
use dispatch::VERSION;
use node_spec::{Power, VolumeId, failure};
use prost::Message;
use proto::agent::v1 as wire;
use proto::compute::state::v1::{MigrateOperation, MigrateOperationState};
use servers::migration::{Migration, MigrationStage, MigrationType, StaleCopy};
use servers::operation::MIGRATE;
use servers::server::{Content, Server, ServerId};
use servers::step::Context;
use store::fields::uuid;
use store::{Reader, Revision, Txn};

pub(crate) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(MIGRATE, VERSION)
        .undoable(claim::Claim(context.clone()))
        .undoable(receive::Receive(context.clone()))
        .no_return()
        .step(switch::Stop(context.clone()))
        .step(switch::Transfer(context.clone()))
        .step(switch::Adopt(context.clone()))
        .step(switch::Resume(context.clone()))
        .step(switch::Start(context.clone()))
        .step(switch::RollBack(context.clone()))
        .step(commit::Commit(context.clone()))
        .build(commit::MigrateConclusion)
}

fn input(cx: &StepCx) -> Result<MigrateOperation, StepError> {
    MigrateOperation::decode(cx.input.clone()).map_err(StepError::fatal)
}

fn migration_in(cx: &StepCx, reader: &Reader<'_>) -> Result<(Migration, Revision), StepError> {
    let input = input(cx)?;
    let server = ServerId::from_uuid(uuid(&input.server).map_err(StepError::fatal)?);
    Migration::numbered(reader, server, input.number)?.ok_or_else(|| StepError::fatal("the migration no longer exists"))
}

/// The migration that the operation is about.
pub(crate) async fn migration(cx: &StepCx) -> Result<(Migration, Revision), StepError> {
    cx.view.read(|reader| migration_in(cx, reader)).await?
}

/// The records of a server and its migration.
struct MigrationRecords {
    server: Server,
    server_revision: Revision,
    migration: Migration,
    revision: Revision,
}

impl MigrationRecords {
    fn of(cx: &StepCx, reader: &Reader<'_>) -> Result<MigrationRecords, StepError> {
        let (migration, revision) = migration_in(cx, reader)?;
        let found = reader.get::<Server>(&migration.server)?;
        let (server, server_revision) =
            found.ok_or_else(|| StepError::fatal(failure!(ServerNotFound, "the server no longer exists")))?;
        Ok(MigrationRecords { server, server_revision, migration, revision })
    }

    async fn read(cx: &StepCx) -> Result<MigrationRecords, StepError> {
        cx.view.read(|reader| MigrationRecords::of(cx, reader)).await?
    }

    fn is_revert(&self) -> bool {
        self.migration.stage == MigrationStage::Reverting
    }

    /// Whether this is an evacuation, or part of a drain. Rebalancing and migrating back name their destination.
    fn may_use_spare(&self) -> bool {
        let Migration { migration_type, user, requested_host, .. } = &self.migration;
        let is_drain = migration_type.has_source() && user.is_empty() && requested_host.is_none();
        is_drain || *migration_type == MigrationType::Evacuation
    }

    /// The server's record after the migration.
    fn next(&self, state: &MigrateOperationState) -> Server {
        let flavor = if self.is_revert() { &self.migration.old_flavor } else { &self.migration.new_flavor };
        let server = self.with_disk(state);
        if *flavor == server.flavor { server } else { server.with_flavor(flavor) }
    }

    /// The server with its disk content on the destination, and its current flavor.
    fn with_disk(&self, state: &MigrateOperationState) -> Server {
        let content = state.content.clone().map_or_else(|| self.server.content.clone(), Content::from_stored);
        Server { content, state: self.server.state.to_ordinary(), requested_host: None, ..self.server.clone() }
    }

    /// Whether disks, and possibly memory, are transferred between nodes.
    fn sends(&self, state: &MigrateOperationState) -> bool {
        self.migration.migration_type.has_source() && state.from != state.to
    }

    /// The stale copy on the destination if the server stays on the source.
    fn at_destination(&self, state: &MigrateOperationState) -> StaleCopy {
        StaleCopy {
            node: state.to.clone(),
            below: self.migration.placement_epoch + 1,
            volumes: migrated_volumes(state),
        }
    }

    /// The transaction that writes this migration record.
    async fn write_txn(self, cx: &StepCx) -> Result<Txn, StepError> {
        let write_txn = cx.view.read(|reader| {
            let mut txn = Txn::new();
            self.migration.clone().write(reader, (self.revision, cx.cx.world().wall()), &mut txn).map(|()| txn)
        });
        Ok(write_txn.await??)
    }
}

/// The volumes whose data migrates with the server.
fn migrated_volumes(state: &MigrateOperationState) -> Vec<VolumeId> {
    state.migrated_volumes.iter().filter_map(|id| uuid(id).ok()).map(VolumeId::from_uuid).collect()
}

/// The guest's power state after the migration.
fn power(state: &MigrateOperationState) -> Power {
    wire::Power::try_from(state.power).unwrap_or_default().into()
}
