//! An etcd transaction that merges several of ours, within etcd's limits.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use store::Key;

/// etcd's default limit of operations in each of a transaction's three lists.
const LIST_MAX: usize = 128;
/// Operations that every commit needs for itself: the head and the fence.
const OWN: usize = 2;
/// Bytes of keys and values after which no more transactions are merged. etcd takes 1.5 MiB, and each key is in up to three
/// lists; a single transaction is within the port's limits and always fits.
const BYTES_MAX: usize = 768 * 1024;

/// A comparison that etcd makes before it applies a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Comparison {
    /// The key is absent.
    Absent,
    /// The key exists.
    Exist,
    /// The key holds a record.
    Record,
    /// The key was last written at this etcd revision.
    Modified(u64),
    /// The key holds this counter value.
    Counter(u64),
}

impl Comparison {
    /// Whether both can be true of one key.
    fn agrees(self, other: Comparison) -> bool {
        match (self, other) {
            (Comparison::Absent, other) | (other, Comparison::Absent) => other == Comparison::Absent,
            (Comparison::Modified(one), Comparison::Modified(two))
            | (Comparison::Counter(one), Comparison::Counter(two)) => one == two,
            (Comparison::Record, Comparison::Counter(_)) | (Comparison::Counter(_), Comparison::Record) => false,
            (Comparison::Exist | Comparison::Record, _) | (_, Comparison::Exist | Comparison::Record) => true,
            (Comparison::Modified(_), Comparison::Counter(_)) | (Comparison::Counter(_), Comparison::Modified(_)) => {
                true
            }
        }
    }
}

/// A change to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Put(Bytes),
    Delete,
    /// A counter's new value.
    Sum(u64),
}

/// The contribution of one of our transactions to a plan.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) comparisons: Vec<(Key, Comparison)>,
    pub(super) changes: Vec<(Key, Change)>,
    pub(super) bytes: usize,
}

/// A transaction for etcd.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    comparisons: BTreeMap<Key, BTreeSet<Comparison>>,
    changes: BTreeMap<Key, Change>,
    /// Keys that callers ask for, and whether with their values.
    asks: BTreeMap<Key, bool>,
    bytes: usize,
    /// Whether a failure returns only counters and requested keys.
    is_optimistic: bool,
}

impl Plan {
    /// An empty plan. An optimistic one is expected to fail only in a race for a counter. etcd logs and authorizes the
    /// reads of a failure also when the commit succeeds, so it omits the other compared keys.
    pub(super) fn new(is_optimistic: bool) -> Plan {
        Plan { is_optimistic, ..Plan::default() }
    }

    pub(super) fn change(&self, key: &Key) -> Option<&Change> {
        self.changes.get(key)
    }

    pub(super) fn agrees(&self, key: &Key, comparison: Comparison) -> bool {
        self.comparisons.get(key).is_none_or(|existing| existing.iter().all(|other| other.agrees(comparison)))
    }

    /// Adds `part` if it fits. Returns whether it did.
    pub(super) fn join(&mut self, part: Part) -> bool {
        let new = |(key, comparison): &&(Key, Comparison)| {
            !self.comparisons.get(key).is_some_and(|existing| existing.contains(comparison))
        };
        let comparisons =
            self.comparisons.values().map(BTreeSet::len).sum::<usize>() + part.comparisons.iter().filter(new).count();
        let fresh = |(key, _): &&(Key, Change)| !self.changes.contains_key(key);
        let changes = self.changes.len() + part.changes.iter().filter(fresh).count();
        let reads = self.reads_with(part.comparisons.iter().map(|(key, _)| key));
        let largest = comparisons.max(changes + self.asks.len()).max(reads);
        let first = self.changes.is_empty() && self.asks.is_empty();
        if !first && (largest + OWN > LIST_MAX || self.bytes + part.bytes > BYTES_MAX) {
            return false;
        }
        for (key, comparison) in part.comparisons {
            self.comparisons.entry(key).or_default().insert(comparison);
        }
        self.changes.extend(part.changes);
        self.bytes += part.bytes;
        true
    }

    /// Also reads `keys`, whether or not the commit succeeds, if they fit. Returns whether they did.
    pub(super) fn ask(&mut self, keys: BTreeMap<Key, bool>) -> bool {
        let asks = self.asks.len() + keys.keys().filter(|key| !self.asks.contains_key(*key)).count();
        let largest = (self.changes.len() + asks).max(self.reads_with(keys.keys()));
        if largest + OWN > LIST_MAX {
            return false;
        }
        for (key, value) in keys {
            *self.asks.entry(key).or_default() |= value;
        }
        true
    }

    fn reads_with<'a>(&self, keys: impl Iterator<Item = &'a Key>) -> usize {
        let known = |key: &Key| self.comparisons.contains_key(key) || self.asks.contains_key(key);
        let more: BTreeSet<&Key> = keys.filter(|key| !known(key)).collect();
        let asked = self.asks.keys().filter(|key| !self.comparisons.contains_key(*key)).count();
        self.comparisons.len() + asked + more.len()
    }

    /// Whether it changes anything.
    pub(crate) fn commits(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Whether it asks for anything.
    pub(super) fn asks_any(&self) -> bool {
        !self.asks.is_empty()
    }

    /// The comparisons.
    pub(crate) fn comparisons(&self) -> impl Iterator<Item = (&Key, Comparison)> {
        self.comparisons
            .iter()
            .flat_map(|(key, comparisons)| comparisons.iter().map(move |comparison| (key, *comparison)))
    }

    /// The changes to apply if the comparisons hold.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (&Key, &Change)> {
        self.changes.iter()
    }

    /// The number of events that the commit certainly causes. Deleting an absent key causes none.
    pub(crate) fn events_min(&self) -> usize {
        let exists = |key: &Key| self.comparisons.get(key).is_some_and(|all| !all.contains(&Comparison::Absent));
        self.changes.iter().filter(|(key, change)| **change != Change::Delete || exists(key)).count()
    }

    /// The keys to read before the changes on success, and whether with their values.
    pub(crate) fn asks(&self) -> impl Iterator<Item = (&Key, bool)> {
        self.asks.iter().map(|(key, value)| (key, *value))
    }

    /// The keys to read on failure: the requested and the compared ones.
    pub(crate) fn reads(&self) -> BTreeMap<&Key, bool> {
        let mut reads: BTreeMap<&Key, bool> = self.asks().collect();
        for (key, comparisons) in &self.comparisons {
            if self.is_optimistic && !matches!(self.changes.get(key), Some(Change::Sum(_))) {
                continue;
            }
            let of_value = |comparison: &Comparison| matches!(comparison, Comparison::Record | Comparison::Counter(_));
            *reads.entry(key).or_default() |= self.changes.contains_key(key) || comparisons.iter().any(of_value);
        }
        reads
    }

    /// Bytes of the merged keys and values.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}
