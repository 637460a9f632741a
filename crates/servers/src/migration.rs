//! A server goes to another node, or gets another size: what is kept of that.
//!
//! A migration holds what the server has on the node where it is *not*: first at the destination, then at the source. That, and the quota
//! by which its two sizes differ, go back when the migration is over and no copy of the server is left there.

mod stored;

use ::bytes::Bytes;
use identity::ProjectId;
use node_spec::{Progress, VolumeId, Wish};
use placement::{ConsumerId, quota};
use store::{DecodeError, Key, KeyRange, Reader, Record, Revision, Txn};
use world::Wall;

use crate::flavor::Flavor;
use crate::server::ServerId;

ids::uuid_id! {
    /// A migration; the same bits name its claim.
    pub struct MigrationId;
}

/// Finds the migrations that have left a copy on a node.
pub const BY_REMAINS: &str = "migration by remains";
/// Finds those whose source a node is.
pub const BY_SOURCE: &str = "migration by source";
/// What OpenStack's clients see as the type of who holds its claims.
pub const CONSUMER: &str = "MIGRATION";

/// How a server gets to where it goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// With its memory, while it runs.
    Live,
    /// Stopped, with its disks.
    Cold,
    /// The same with another size, and perhaps on the node where it is.
    Resize,
    /// Without anything of its node, which is fenced.
    Evacuation,
    /// From the shelf.
    Unshelve,
}

impl Way {
    const ALL: [Way; 5] = [Way::Live, Way::Cold, Way::Resize, Way::Evacuation, Way::Unshelve];

    /// The word that the API uses and the store keeps.
    pub const fn word(self) -> &'static str {
        match self {
            Way::Live => "live-migration",
            Way::Cold => "migration",
            Way::Resize => "resize",
            Way::Evacuation => "evacuation",
            Way::Unshelve => "unshelve",
        }
    }

    /// Nova's name of the action.
    pub const fn action(self) -> &'static str {
        match self {
            Way::Live => "live-migration",
            Way::Cold => "migrate",
            Way::Resize => "resize",
            Way::Evacuation => "evacuate",
            Way::Unshelve => "unshelve",
        }
    }

    /// Whether the source takes part.
    pub const fn has_source(self) -> bool {
        match self {
            Way::Live | Way::Cold | Way::Resize => true,
            Way::Evacuation | Way::Unshelve => false,
        }
    }
}

/// How far a migration is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// A destination is being looked for and made ready.
    Accepted,
    /// The server is on its way.
    Running,
    /// It has arrived, and its owner confirms or reverts that.
    Finished,
    /// It is on its way back.
    Reverting,
    /// It has arrived.
    Completed,
    /// Its owner has confirmed that.
    Confirmed,
    /// It is back.
    Reverted,
    /// It was aborted, and is where it was.
    Cancelled,
    /// It could not be moved, and is where it was.
    Failed,
}

impl Stage {
    const ALL: [Stage; 9] = [
        Stage::Accepted,
        Stage::Running,
        Stage::Finished,
        Stage::Reverting,
        Stage::Completed,
        Stage::Confirmed,
        Stage::Reverted,
        Stage::Cancelled,
        Stage::Failed,
    ];

    /// The word that the API uses and the store keeps.
    pub const fn word(self) -> &'static str {
        match self {
            Stage::Accepted => "accepted",
            Stage::Running => "running",
            Stage::Finished => "finished",
            Stage::Reverting => "reverting",
            Stage::Completed => "completed",
            Stage::Confirmed => "confirmed",
            Stage::Reverted => "reverted",
            Stage::Cancelled => "cancelled",
            Stage::Failed => "error",
        }
    }

    /// Whether nothing comes after it.
    pub const fn is_over(self) -> bool {
        match self {
            Stage::Accepted | Stage::Running | Stage::Finished | Stage::Reverting => false,
            Stage::Completed | Stage::Confirmed | Stage::Reverted | Stage::Cancelled | Stage::Failed => true,
        }
    }
}

/// A copy of a server that has no seat. Its node starts it no more, and is told to remove it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remains {
    /// Where it is.
    pub node: String,
    /// Its seat is lower than this.
    pub below: u64,
    /// The volumes whose data goes with it.
    pub volumes: Vec<VolumeId>,
}

/// A server goes to another node, or gets another size.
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
    /// Who asked for it; empty: an operator, or the cell.
    pub user: String,
    /// How the server gets there.
    pub way: Way,
    /// How far it is.
    pub stage: Stage,
    /// The node that the server was on.
    pub source: Option<String>,
    /// The node that was chosen.
    pub destination: Option<String>,
    /// The node that was asked for.
    pub wanted: Option<String>,
    /// The revision at which the node was chosen that the server is going to.
    pub seat: u64,
    /// The server's size before.
    pub old_flavor: Flavor,
    /// Its size afterwards.
    pub new_flavor: Flavor,
    /// Whether its owner confirms or reverts it.
    pub awaits_confirmation: bool,
    /// The consumers of the claims that it holds.
    pub claims: Vec<ConsumerId>,
    /// A copy of the server that is still to be removed.
    pub remains: Option<Remains>,
    /// Cores and MiB of memory that the project is charged for beside those of the server.
    pub extra: (u64, u64),
    /// How far the guest is sent.
    pub sent: Progress,
    /// What is wished while it is.
    pub wish: Wish,
    /// The last run at the destination that ended by itself before the server was there on record.
    pub ended_run: u64,
    /// Why it has failed.
    pub reason: Option<String>,
    /// When it was accepted.
    pub created: Wall,
    /// When it was last changed.
    pub updated: Wall,
}

/// Cores and memory by which `other` is larger than `own`.
pub(crate) fn beyond(own: &Flavor, other: &Flavor) -> (u64, u64) {
    (other.vcpus.saturating_sub(own.vcpus).into(), other.ram_mib.saturating_sub(own.ram_mib))
}

impl Migration {
    /// All of `server`, the oldest first.
    pub fn of(reader: &Reader<'_>, server: ServerId) -> Result<Vec<(Migration, Revision)>, DecodeError> {
        let range = KeyRange::prefix(format!("{}{server}/", Migration::TABLE).as_bytes());
        reader.range(range).map(|(_, entry)| Migration::decode_entry(entry)).collect()
    }

    /// The one of `server` that is not over.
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

    /// The node on which the server is not, and may soon be.
    pub fn other_node(&self) -> Option<&str> {
        match self.stage {
            Stage::Accepted | Stage::Running => self.destination.as_deref(),
            Stage::Finished | Stage::Reverting => self.source.as_deref(),
            Stage::Completed | Stage::Confirmed | Stage::Reverted | Stage::Cancelled | Stage::Failed => None,
        }
    }

    /// Who holds what the server has on that node.
    pub(crate) fn consumer(&self) -> ConsumerId {
        ConsumerId::from_uuid(*self.id.as_uuid())
    }

    /// The same for a volume that goes with it.
    pub(crate) fn consumer_for(&self, volume: VolumeId) -> ConsumerId {
        ConsumerId::from_uuid(ids::uuid::Uuid::from_u128(self.id.as_uuid().as_u128() ^ volume.as_uuid().as_u128()))
    }

    /// What its project is charged for it: (resource, amount).
    pub(crate) fn charges(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        [("cores", self.extra.0), ("ram", self.extra.1)].into_iter().filter(|(_, amount)| *amount > 0)
    }

    /// Adds to `txn` that its claims are returned.
    pub(crate) fn release(&mut self, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), DecodeError> {
        self.claims.drain(..).try_for_each(|claim| placement::claim::release_guarded(reader, claim, txn))
    }

    /// Adds to `txn` that what it does not need any more is returned.
    pub(crate) fn settle(&mut self, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), DecodeError> {
        if !self.stage.is_over() {
            return Ok(());
        }
        self.charges().for_each(|(resource, amount)| quota::refund(self.project.as_str(), resource, amount, txn));
        self.extra = (0, 0);
        if self.remains.is_none() { self.release(reader, txn) } else { Ok(()) }
    }

    /// The same, and that it is as it is now.
    pub(crate) fn write(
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

pub(crate) fn remains(_: &Key, bytes: &Bytes) -> Vec<String> {
    Migration::decode(bytes).ok().and_then(|it| it.remains).map(|remains| remains.node).into_iter().collect()
}

pub(crate) fn sources(_: &Key, bytes: &Bytes) -> Vec<String> {
    Migration::decode(bytes).ok().and_then(|it| it.source).into_iter().collect()
}
