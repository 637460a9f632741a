//! The record of a server's migration or resize.
//!
//! A migration holds the server's claims on the node where the server is *not*: first the destination, then the source.
//! Those claims, and the quota difference between its two flavors, are released when the migration is over and no copy
//! of the server is left there.

mod stored;

use ::bytes::Bytes;
use auth::ProjectId;
use node_spec::{MigrationControl, Progress, VolumeId};
use placement::{ConsumerId, quota};
use store::{DecodeError, Key, KeyRange, Reader, Record, Revision, Txn};
use world::Wall;

use crate::flavor::Flavor;
use crate::server::ServerId;
use crate::transition::ActionKind;

world::uuid_id! {
    /// A migration's id, which is also the consumer id of its claim.
    pub struct MigrationId;
}

/// Finds the migrations that have left a stale copy on a node.
pub const BY_STALE_COPY: &str = "migration by remains";
/// Finds migrations by source node.
pub const BY_SOURCE: &str = "migration by source";
/// The consumer type of its claims in the placement API.
pub const CONSUMER: &str = "MIGRATION";

/// The type of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationType {
    /// While the server runs, with its memory.
    Live,
    /// While the server is stopped, with its disks.
    Cold,
    /// Cold, with another flavor, and possibly on the same node.
    Resize,
    /// Without any data from the source node, which is fenced.
    Evacuation,
    /// From the shelved state.
    Unshelve,
}

impl MigrationType {
    const ALL: [MigrationType; 5] = [
        MigrationType::Live,
        MigrationType::Cold,
        MigrationType::Resize,
        MigrationType::Evacuation,
        MigrationType::Unshelve,
    ];

    /// The name used in the API and in the store.
    pub const fn as_str(self) -> &'static str {
        match self {
            MigrationType::Live => "live-migration",
            MigrationType::Cold => "migration",
            MigrationType::Resize => "resize",
            MigrationType::Evacuation => "evacuation",
            MigrationType::Unshelve => "unshelve",
        }
    }

    /// Nova's name of the action.
    pub const fn action(self) -> &'static str {
        self.action_kind().name()
    }

    /// The action that requests it.
    pub const fn action_kind(self) -> ActionKind {
        match self {
            MigrationType::Live => ActionKind::LiveMigrate,
            MigrationType::Cold => ActionKind::Migrate,
            MigrationType::Resize => ActionKind::Resize,
            MigrationType::Evacuation => ActionKind::Evacuate,
            MigrationType::Unshelve => ActionKind::Unshelve,
        }
    }

    /// Whether the source takes part.
    pub const fn has_source(self) -> bool {
        match self {
            MigrationType::Live | MigrationType::Cold | MigrationType::Resize => true,
            MigrationType::Evacuation | MigrationType::Unshelve => false,
        }
    }
}

/// The status of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationStage {
    /// A destination is being chosen and prepared.
    Accepted,
    /// The server is being transferred.
    Running,
    /// The server is on the destination, and awaits its owner's confirm or revert.
    Finished,
    /// The server is being transferred back.
    Reverting,
    /// The server is on the destination.
    Completed,
    /// The owner has confirmed the migration.
    Confirmed,
    /// The server is back on the source.
    Reverted,
    /// The migration was aborted; the server is on the source.
    Cancelled,
    /// The migration failed; the server is on the source.
    Failed,
}

impl MigrationStage {
    const ALL: [MigrationStage; 9] = [
        MigrationStage::Accepted,
        MigrationStage::Running,
        MigrationStage::Finished,
        MigrationStage::Reverting,
        MigrationStage::Completed,
        MigrationStage::Confirmed,
        MigrationStage::Reverted,
        MigrationStage::Cancelled,
        MigrationStage::Failed,
    ];

    /// The name used in the API and in the store.
    pub const fn as_str(self) -> &'static str {
        match self {
            MigrationStage::Accepted => "accepted",
            MigrationStage::Running => "running",
            MigrationStage::Finished => "finished",
            MigrationStage::Reverting => "reverting",
            MigrationStage::Completed => "completed",
            MigrationStage::Confirmed => "confirmed",
            MigrationStage::Reverted => "reverted",
            MigrationStage::Cancelled => "cancelled",
            MigrationStage::Failed => "error",
        }
    }

    /// Whether the stage is final.
    pub const fn is_over(self) -> bool {
        match self {
            MigrationStage::Accepted
            | MigrationStage::Running
            | MigrationStage::Finished
            | MigrationStage::Reverting => false,
            MigrationStage::Completed
            | MigrationStage::Confirmed
            | MigrationStage::Reverted
            | MigrationStage::Cancelled
            | MigrationStage::Failed => true,
        }
    }
}

/// A copy of a server with an outdated placement epoch. Its node no longer starts it, and is sent a command to delete
/// it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaleCopy {
    /// The node that has it.
    pub node: String,
    /// Its placement epoch is lower than this.
    pub below: u64,
    /// The volumes whose data is deleted with it.
    pub volumes: Vec<VolumeId>,
}

/// A migration or resize of a server.
#[derive(Clone, Debug, PartialEq)]
pub struct Migration {
    /// Its id.
    pub id: MigrationId,
    /// The server.
    pub server: ServerId,
    /// The revision at which it was accepted.
    pub number: u64,
    /// The server's project.
    pub project: ProjectId,
    /// The requesting user; empty for an operator or the cell itself.
    pub user: String,
    /// Its type.
    pub migration_type: MigrationType,
    /// Its status.
    pub stage: MigrationStage,
    /// The node that the server was on.
    pub source: Option<String>,
    /// The node that was chosen.
    pub destination: Option<String>,
    /// The requested destination.
    pub requested_host: Option<String>,
    /// The placement epoch: the revision at which the server's target node was chosen.
    pub placement_epoch: u64,
    /// The server's flavor before.
    pub old_flavor: Flavor,
    /// Its flavor afterwards.
    pub new_flavor: Flavor,
    /// Whether its owner confirms or reverts it.
    pub awaits_confirmation: bool,
    /// The consumers of the claims that it holds.
    pub claims: Vec<ConsumerId>,
    /// A stale copy of the server that is still to be deleted.
    pub stale_copy: Option<StaleCopy>,
    /// Cores and MiB of memory charged to the project in addition to the server's.
    pub extra: (u64, u64),
    /// The progress of the transfer.
    pub progress: Progress,
    /// Abort and force-complete requests for the transfer.
    pub options: MigrationControl,
    /// The last run on the destination that ended by itself before the record named that node.
    pub ended_run: u64,
    /// Why it has failed.
    pub reason: Option<String>,
    /// When it was accepted.
    pub created: Wall,
    /// When it was last changed.
    pub updated: Wall,
}

/// Cores and memory by which `other` is larger than `own`.
pub fn quota_increase(own: &Flavor, other: &Flavor) -> (u64, u64) {
    (other.vcpus.saturating_sub(own.vcpus).into(), other.ram_mib.saturating_sub(own.ram_mib))
}

impl Migration {
    /// All migrations of `server`, oldest first.
    pub fn of(reader: &Reader<'_>, server: ServerId) -> Result<Vec<(Migration, Revision)>, DecodeError> {
        let range = KeyRange::prefix(format!("{}{server}/", Migration::TABLE).as_bytes());
        reader.range(range).map(|(_, entry)| Migration::decode_entry(entry)).collect()
    }

    /// The unfinished migration of `server`.
    pub fn open(reader: &Reader<'_>, server: ServerId) -> Result<Option<(Migration, Revision)>, DecodeError> {
        Ok(Migration::of(reader, server)?.pop().filter(|(last, _)| !last.stage.is_over()))
    }

    /// The one with this number.
    pub fn numbered(
        reader: &Reader<'_>,
        server: ServerId,
        number: u64,
    ) -> Result<Option<(Migration, Revision)>, DecodeError> {
        reader.get::<Migration>(&stored::id(server, number))
    }

    /// The other node on which the server may soon be.
    pub fn other_node(&self) -> Option<&str> {
        match self.stage {
            MigrationStage::Accepted | MigrationStage::Running => self.destination.as_deref(),
            MigrationStage::Finished | MigrationStage::Reverting => self.source.as_deref(),
            MigrationStage::Completed
            | MigrationStage::Confirmed
            | MigrationStage::Reverted
            | MigrationStage::Cancelled
            | MigrationStage::Failed => None,
        }
    }

    /// The consumer that holds the server's claim on that node.
    pub fn consumer(&self) -> ConsumerId {
        ConsumerId::from_uuid(*self.id.as_uuid())
    }

    /// The id under which the recycle bin has the disks of its stale copy. It is also the subject of the cleanup, so an undo
    /// or an erasure of those disks waits for that.
    pub fn retained_id(&self) -> ServerId {
        ServerId::from_uuid(*self.id.as_uuid())
    }

    /// The consumer for a volume that migrates with it.
    pub fn consumer_for(&self, volume: VolumeId) -> ConsumerId {
        ConsumerId::from_uuid(world::ids::uuid::Uuid::from_u128(
            self.id.as_uuid().as_u128() ^ volume.as_uuid().as_u128(),
        ))
    }

    /// Its quota charges: (resource, amount).
    pub fn charges(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        [("cores", self.extra.0), ("ram", self.extra.1)].into_iter().filter(|(_, amount)| *amount > 0)
    }

    /// The next transaction that confirms the open resize of a server without a guest; `None` if it has none.
    pub(crate) fn confirm_open(reader: &Reader<'_>, server: ServerId, now: Wall) -> Result<Option<Txn>, DecodeError> {
        let Some((open, revision)) = Migration::open(reader, server)? else { return Ok(None) };
        if open.stale_copy.is_none()
            && let Some(batch) = open.release_batch(reader, revision)?
        {
            return Ok(Some(batch));
        }
        let mut txn = Txn::new();
        Migration { stage: MigrationStage::Confirmed, ..open }.write(reader, (revision, now), &mut txn)?;
        Ok(Some(txn))
    }

    /// The transaction that releases a batch of its claims; `None` if the rest fits beside other changes. A step repeats
    /// this before the commit that releases or settles the migration, because each local volume has a claim.
    pub fn release_batch(&self, reader: &Reader<'_>, revision: Revision) -> Result<Option<Txn>, DecodeError> {
        /// The number of claims that one transaction releases.
        const BATCH: usize = 32;
        if self.claims.len() <= BATCH {
            return Ok(None);
        }
        let (mut rest, mut txn) = (self.clone(), Txn::new());
        for claim in rest.claims.split_off(self.claims.len() - BATCH) {
            placement::claim::release_guarded(reader, claim, &mut txn)?;
        }
        txn.replace(rest.key(), revision, rest.encode());
        Ok(Some(txn))
    }

    /// Adds the release of its claims to `txn`.
    pub fn release(&mut self, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), DecodeError> {
        self.claims.drain(..).try_for_each(|claim| placement::claim::release_guarded(reader, claim, txn))
    }

    /// Adds to `txn` the release of the quota and claims that it no longer needs.
    pub fn settle(&mut self, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), DecodeError> {
        if !self.stage.is_over() {
            return Ok(());
        }
        self.charges().for_each(|(resource, amount)| quota::refund(self.project.as_str(), resource, amount, txn));
        self.extra = (0, 0);
        if self.stale_copy.is_none() { self.release(reader, txn) } else { Ok(()) }
    }

    /// The same, and writes the record.
    pub fn write(
        mut self,
        reader: &Reader<'_>,
        (revision, now): (Revision, Wall),
        txn: &mut Txn,
    ) -> Result<(), DecodeError> {
        self.settle(reader, txn)?;
        self.updated = now;
        txn.replace(self.key(), revision, self.encode());
        Ok(())
    }
}

pub(crate) fn stale_copy_terms(_: &Key, bytes: &Bytes) -> Vec<String> {
    Migration::decode(bytes)
        .ok()
        .and_then(|it| it.stale_copy)
        .map(|stale_copy_terms| stale_copy_terms.node)
        .into_iter()
        .collect()
}

pub(crate) fn sources(_: &Key, bytes: &Bytes) -> Vec<String> {
    Migration::decode(bytes).ok().and_then(|it| it.source).into_iter().collect()
}
