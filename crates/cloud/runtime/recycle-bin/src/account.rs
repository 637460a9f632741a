//! The bin's use of one limited resource, and the order of its early releases. Pure.
//!
//! The project that holds the most loses an entry first. Within a project, short-lived resources precede long-lived ones, and
//! new deletions precede old ones. So a loop that creates and deletes displaces only its own entries.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::time::Duration;

use auth::ProjectId;
use store::Key;

use crate::entry::{BinEntry, Location};

/// An entry counts once for each begun block of this size, so the limits on entries also bound their bytes.
const BLOCK_BYTES: u64 = 4096;
/// The boundaries between classes of lifetime. They are coarse, so that outliving another resource by seconds gains nothing.
const LIFETIME_CLASSES: [Duration; 2] = [Duration::from_secs(3600), Duration::from_secs(86_400)];

/// A limited resource that entries use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Account {
    /// The number of entries with disks or blobs.
    DataEntries,
    /// The number of other entries. They are limited separately, so that neither group displaces the other.
    MetadataEntries,
    /// The bytes of disks and blobs in all locations.
    Data,
    /// The bytes of the entries themselves.
    Store,
    /// The bytes or addresses of one location.
    Location(Location),
}

/// The totals of an account, in its unit. Restoring entries are not included: their resources have claims again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of retained entries.
    pub entries: u64,
    /// Their amount.
    pub retained: u64,
    /// The amount that is being erased.
    pub releasing: u64,
}

/// The amounts that an entry of `stored_bytes` uses. None is zero, so each release of a victim frees something.
pub(crate) fn list_charges(entry: &BinEntry, stored_bytes: usize) -> Vec<(Account, u64)> {
    let stored_bytes = stored_bytes as u64;
    let group = if entry.has_data() { Account::DataEntries } else { Account::MetadataEntries };
    let mut charges = vec![
        (group, stored_bytes.div_ceil(BLOCK_BYTES)),
        (Account::Store, stored_bytes),
        (Account::Data, entry.data_bytes()),
    ];
    for holding in &entry.holdings {
        let account = Account::Location(holding.location.clone());
        match charges.iter_mut().find(|(known, _)| *known == account) {
            Some((_, amount)) => *amount = amount.saturating_add(holding.amount),
            None => charges.push((account, holding.amount)),
        }
    }
    charges.retain(|(_, amount)| *amount > 0);
    charges
}

/// The position of an entry within its project. The lowest is released first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    lifetime_class: usize,
    sequence: Reverse<u64>,
    key: Key,
}

impl Rank {
    pub(crate) fn of(entry: &BinEntry, key: Key) -> Rank {
        let lifetime = entry.deleted.apparent_since(entry.created);
        let lifetime_class = LIFETIME_CLASSES.partition_point(|boundary| *boundary <= lifetime);
        Rank { lifetime_class, sequence: Reverse(entry.id.sequence), key }
    }
}

/// The entries of one account that can be released.
#[derive(Default)]
pub(crate) struct Victims {
    shares: BTreeMap<ProjectId, Share>,
    by_amount: BTreeSet<(u64, ProjectId)>,
}

#[derive(Default)]
struct Share {
    amount: u64,
    entries: BTreeMap<Rank, u64>,
}

impl Victims {
    /// Sets the amount of an entry; `None` removes it.
    pub(crate) fn set(&mut self, project: &ProjectId, rank: &Rank, amount: Option<u64>) {
        let share = self.shares.entry(project.clone()).or_default();
        let mut position = (share.amount, project.clone());
        self.by_amount.remove(&position);
        let previous = match amount {
            Some(amount) => share.entries.insert(rank.clone(), amount),
            None => share.entries.remove(rank),
        };
        share.amount = share.amount.saturating_sub(previous.unwrap_or(0)).saturating_add(amount.unwrap_or(0));
        if share.entries.is_empty() {
            self.shares.remove(project);
        } else {
            position.0 = share.amount;
            self.by_amount.insert(position);
        }
    }

    /// The projects with their amounts, the largest first.
    pub(crate) fn projects(&self) -> impl Iterator<Item = (&ProjectId, u64)> {
        self.by_amount.iter().rev().map(|(amount, project)| (project, *amount))
    }

    pub(crate) fn amount_of(&self, project: &ProjectId) -> u64 {
        self.shares.get(project).map_or(0, |share| share.amount)
    }

    /// Whether a new entry of `project` would be released before its others.
    pub(crate) fn is_first(&self, project: &ProjectId, rank: &Rank) -> bool {
        self.shares.get(project).and_then(|share| share.entries.keys().next()).is_none_or(|first| rank <= first)
    }

    /// All entries with their amounts. Each is of the project that holds the most after the release of the earlier ones.
    pub(crate) fn in_order(&self) -> impl Iterator<Item = (&Key, u64)> {
        let mut remaining: Vec<_> = self.shares.values().map(|share| share.entries.iter()).collect();
        let mut largest: BinaryHeap<(u64, usize)> = self.shares.values().map(|share| share.amount).zip(0..).collect();
        std::iter::from_fn(move || {
            let (held, project) = largest.pop()?;
            let (rank, amount) = remaining[project].next()?;
            if remaining[project].len() > 0 {
                largest.push((held.saturating_sub(*amount), project));
            }
            Some((&rank.key, *amount))
        })
    }
}
