//! An entry of the bin, as plain data.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use auth::ProjectId;
use bytes::Bytes;
use store::{DecodeError, Key, Record};
use world::Wall;

use crate::kind::EntryKind;

/// The bytes of a GiB.
pub const GIB: u64 = 1 << 30;

/// Identifies one deletion. A connection can be removed repeatedly, and then has several entries.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId {
    /// The resource's type.
    pub kind: EntryKind,
    /// The resource's id. A connection without one joins the ids of its ends with `/`.
    pub resource: String,
    /// Orders deletions: the revision on which this one was decided. A restored or copied store has higher revisions.
    pub sequence: u64,
}

impl EntryId {
    /// The id of the entry with this key.
    pub fn from_key(key: &Key) -> Option<EntryId> {
        EntryId::parse(key.to_text().strip_prefix(BinEntry::TABLE)?)
    }

    /// The inverse of its `Display`.
    pub fn parse(text: &str) -> Option<EntryId> {
        let (kind, rest) = text.split_once('/')?;
        let (resource, sequence) = rest.rsplit_once('@')?;
        let sequence = u64::from_str_radix(sequence, 16).ok()?;
        Some(EntryId { kind: EntryKind::parse(kind)?, resource: resource.to_owned(), sequence })
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The fixed width sorts the entries of one resource by their sequence.
        write!(f, "{}/{}@{:016x}", self.kind.as_str(), self.resource, self.sequence)
    }
}

/// The subject of a [new entry](crate::new_entry).
#[derive(Clone, Copy)]
pub struct Deletion<'a> {
    /// The resource's project.
    pub project: &'a ProjectId,
    /// Its type.
    pub kind: EntryKind,
    /// See [`EntryId::resource`].
    pub resource: &'a (dyn fmt::Display + Sync),
    /// Its name; it may be empty.
    pub name: &'a str,
    /// The time of its creation. Short-lived resources are released first.
    pub created: Wall,
}

/// A deleted resource or a removed connection. [`consume`](crate::consume) or [`remove`](crate::remove) deletes the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BinEntry {
    /// The resource, and the position of its deletion.
    pub id: EntryId,
    /// The resource's project.
    pub project: ProjectId,
    /// The resource's name.
    pub name: String,
    /// The time of its creation.
    pub created: Wall,
    /// The time of its deletion.
    pub deleted: Wall,
    /// The end of its retention.
    pub expires: Wall,
    /// The project's retention at the deletion.
    pub retention: Duration,
    /// The id of the user or operator that deleted it.
    pub deleter: String,
    /// The request that deleted it.
    pub request_id: String,
    /// Its records before the deletion.
    pub records: Vec<SavedRecord>,
    /// Ids and flags that its records lack. Bundles show them, so they hold no tenant's data.
    pub notes: BTreeMap<String, String>,
    /// The space and addresses that it occupies.
    pub holdings: Vec<Holding>,
    /// The terms under which [`list_referrers`](crate::list_referrers) finds it, such as the blobs that it needs.
    pub references: Vec<String>,
    /// Records that are too large to save. They stay in their tables, and [`remove`](crate::remove) deletes them.
    pub owned_keys: Vec<Key>,
    /// Its state.
    pub state: EntryState,
    /// Whether only a purge releases it. Either a repair has displaced its disks without a request, or it comes from a
    /// backup of the cell, and a later undo may have put them in use.
    pub is_pinned: bool,
}

impl BinEntry {
    /// Adds a copy of `record`.
    pub fn save<R: Record>(&mut self, record: &R) -> &mut BinEntry {
        self.records.push(SavedRecord { key: record.key(), value: record.encode() });
        self
    }

    /// The saved records of one table, in the order in which they were saved.
    pub fn saved_all<R: Record>(&self) -> impl Iterator<Item = Result<R, DecodeError>> {
        let of_table = self.records.iter().filter(|saved| saved.key.as_bytes().starts_with(R::TABLE.as_bytes()));
        of_table.map(|saved| R::decode(&saved.value))
    }

    /// The first saved record of a table, which must exist.
    pub fn saved<R: Record>(&self) -> Result<R, DecodeError> {
        let missing =
            || DecodeError::Damaged { table: R::TABLE, reason: format!("the bin entry {} lacks it", self.id) };
        self.saved_all().next().ok_or_else(missing)?
    }

    /// Whether it can be restored or released.
    pub fn is_retained(&self) -> bool {
        self.state == EntryState::Retained
    }

    /// Whether it has disks or blobs.
    pub fn has_data(&self) -> bool {
        self.holdings.iter().any(|holding| holding.location.is_storage())
    }

    /// The size of its disks and blobs.
    pub fn data_bytes(&self) -> u64 {
        let stored = self.holdings.iter().filter(|holding| holding.location.is_storage());
        stored.fold(0, |sum, holding| sum.saturating_add(holding.amount))
    }

    /// Whether its release needs a command to a node.
    pub fn needs_erase(&self) -> bool {
        self.holdings.iter().any(|holding| matches!(holding.location, Location::Node(_) | Location::Pool(_)))
    }
}

/// A record of another table. Redaction and the rotation of the secrets key treat it as they treat that table.
#[derive(Clone, PartialEq, Eq)]
pub struct SavedRecord {
    /// Its key.
    pub key: Key,
    /// Its stored value.
    pub value: Bytes,
}

impl fmt::Debug for SavedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The value may hold secrets.
        write!(f, "{} ({} bytes)", self.key, self.value.len())
    }
}

/// The location of retained data or addresses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Location {
    /// The local disk of the node with this name.
    Node(String),
    /// The Ceph or NFS pool with this id.
    Pool(String),
    /// The blobs of images and backups.
    ImageStore,
    /// The floating IPs of the external network with this id.
    Network(String),
}

impl Location {
    /// Whether its amounts are bytes, and not addresses.
    pub fn is_storage(&self) -> bool {
        !matches!(self, Location::Network(_))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Node(name) => write!(f, "node {name}"),
            Location::Pool(name) => write!(f, "pool {name}"),
            Location::ImageStore => f.write_str("the image store"),
            Location::Network(id) => write!(f, "network {id}"),
        }
    }
}

/// An amount that an entry occupies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holding {
    /// Its location.
    pub location: Location,
    /// Bytes, or addresses of a network.
    pub amount: u64,
}

impl Holding {
    /// Disks of `gib` at `location`.
    pub fn from_gib(location: Location, gib: u64) -> Holding {
        Holding { location, amount: gib.saturating_mul(GIB) }
    }
}

/// The state of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryState {
    /// It can be restored or released.
    Retained,
    /// An operation restores it, and has claimed its capacity.
    Restoring,
    /// Its data is being erased. This is irreversible.
    Releasing(ReleaseReason),
}

impl EntryState {
    /// Its name in responses and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            EntryState::Retained => "retained",
            EntryState::Restoring => "restoring",
            EntryState::Releasing(_) => "releasing",
        }
    }
}

/// The cause of a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReleaseReason {
    /// Its retention has ended.
    Expired,
    /// An operator has purged it.
    Purged,
    /// The bin has exceeded a limit.
    OverLimit,
    /// Its space is needed.
    SpaceNeeded,
    /// Its floating IP was allocated again.
    AddressNeeded,
    /// The node with its data was removed.
    NodeRemoved,
}

impl ReleaseReason {
    /// Its name in logs and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            ReleaseReason::Expired => "expired",
            ReleaseReason::Purged => "purged",
            ReleaseReason::OverLimit => "over_limit",
            ReleaseReason::SpaceNeeded => "space_needed",
            ReleaseReason::AddressNeeded => "address_needed",
            ReleaseReason::NodeRemoved => "node_removed",
        }
    }
}
