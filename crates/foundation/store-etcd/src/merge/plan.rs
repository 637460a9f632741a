//! An etcd transaction that merges several of ours, within etcd's limits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use store::Key;
use store::forward::SenderFence;

use super::facts::{KeyState, ValueKind};

/// etcd's default limit of operations in each of a transaction's three lists.
const LIST_MAX: usize = 128;
/// The changes in one nested transaction. etcd subtracts them from the limit of the outer lists, so they are few.
pub(crate) const NESTED_LIST_MAX: usize = 8;
/// The changes of a commit with nested transactions. It leaves the outer list some space for reads.
const NESTED_CHANGES_MAX: usize = 896;
/// Operations that every commit needs for itself: the head and the fence.
const OWN: usize = 2;
/// The fences of other processes in one commit. With the largest transaction, they still fit into a list.
const SENDERS_MAX: usize = 8;
/// Bytes of keys and values after which no more transactions are merged. etcd takes 1.5 MiB, and each key is in up to three
/// lists; a single transaction is within the port's limits and always fits.
pub(super) const BYTES_MAX: usize = 768 * 1024;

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
    /// Whether it is certainly true of a key in `state`.
    pub(super) fn holds_for(self, state: KeyState) -> bool {
        let KeyState::Present { modified, kind } = state else { return self == Comparison::Absent };
        match self {
            Comparison::Absent => false,
            Comparison::Exist => true,
            Comparison::Record => kind == ValueKind::Record,
            Comparison::Modified(revision) => modified == revision,
            Comparison::Counter(number) => kind == ValueKind::Counter(number),
        }
    }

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
    /// Deleted keys that are known to exist without a comparison.
    pub(super) existing: Vec<Key>,
    pub(super) elisions: Elisions,
    pub(super) bytes: usize,
    /// The fence of the process that has forwarded it.
    pub(super) sender: Option<Arc<SenderFence>>,
}

/// The kinds of comparisons that a [streak](super::streak) has removed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Elisions {
    pub(super) has_cached: bool,
    pub(super) has_absent: bool,
}

/// What a plan assumes. etcd logs and authorizes the reads of a failure also when the commit succeeds, so a plan has only
/// those that it will probably need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Strategy {
    /// Any comparison may fail. A failure returns all compared keys.
    #[default]
    Careful,
    /// Only a race for a counter is expected. A failure returns the counters.
    Optimistic,
    /// The head is still at this etcd revision, which is compared. A failure returns no compared key.
    SoleWriter { head: u64 },
}

/// The lengths of a plan's lists, without the head and the fence.
struct Lengths {
    comparisons: usize,
    changes: usize,
    asks: usize,
    failure_reads: usize,
    /// Each is compared, and read on failure.
    senders: usize,
}

/// A transaction for etcd.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    comparisons: BTreeMap<Key, BTreeSet<Comparison>>,
    changes: BTreeMap<Key, Change>,
    /// Keys that callers ask for, and whether with their values.
    asks: BTreeMap<Key, bool>,
    bytes: usize,
    comparison_count: usize,
    /// See [`Part::existing`].
    existing: BTreeSet<Key>,
    pub(super) elisions: Elisions,
    strategy: Strategy,
    may_nest: bool,
    senders: Vec<SenderFence>,
}

impl Plan {
    pub(super) fn new(strategy: Strategy, may_nest: bool) -> Plan {
        Plan { strategy, may_nest, ..Plan::default() }
    }

    /// The etcd revision at which the head must be.
    pub(crate) fn head(&self) -> Option<u64> {
        match self.strategy {
            Strategy::SoleWriter { head } => Some(head),
            Strategy::Careful | Strategy::Optimistic => None,
        }
    }

    /// Whether the changes fit only in nested transactions.
    pub(crate) fn is_nested(&self) -> bool {
        self.changes.len() + self.asks.len() + OWN > LIST_MAX
    }

    fn fits(&self, Lengths { comparisons, changes, asks, failure_reads, senders }: Lengths) -> bool {
        let longest_with = |writes: usize| (comparisons.max(failure_reads) + senders).max(asks + writes) + OWN;
        let fits_nested = longest_with(changes.div_ceil(NESTED_LIST_MAX)) + NESTED_LIST_MAX <= LIST_MAX;
        longest_with(changes) <= LIST_MAX || (self.may_nest && fits_nested && changes <= NESTED_CHANGES_MAX)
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
        let comparisons = self.comparison_count + part.comparisons.iter().filter(new).count();
        let fresh = |(key, _): &&(Key, Change)| !self.changes.contains_key(key);
        let changes = self.changes.len() + part.changes.iter().filter(fresh).count();
        let failure_reads = self.reads_with(part.comparisons.iter().map(|(key, _)| key));
        let new_sender = part.sender.as_deref().filter(|sender| !self.senders.contains(sender));
        let senders = self.senders.len() + usize::from(new_sender.is_some());
        let lengths = Lengths { comparisons, changes, asks: self.asks.len(), failure_reads, senders };
        let first = self.changes.is_empty() && self.asks.is_empty();
        if !first && (!self.fits(lengths) || senders > SENDERS_MAX || self.bytes + part.bytes > BYTES_MAX) {
            return false;
        }
        self.senders.extend(new_sender.cloned());
        for (key, comparison) in part.comparisons {
            let is_new = self.comparisons.entry(key).or_default().insert(comparison);
            self.comparison_count += usize::from(is_new);
        }
        self.changes.extend(part.changes);
        self.existing.extend(part.existing);
        self.elisions.has_cached |= part.elisions.has_cached;
        self.elisions.has_absent |= part.elisions.has_absent;
        self.bytes += part.bytes;
        true
    }

    /// Also reads `keys`, whether or not the commit succeeds, if they fit. Returns whether they did.
    pub(super) fn ask(&mut self, keys: BTreeMap<Key, bool>) -> bool {
        let asks = self.asks.len() + keys.keys().filter(|key| !self.asks.contains_key(*key)).count();
        let failure_reads = self.reads_with(keys.keys());
        let lengths = Lengths {
            comparisons: self.comparison_count,
            changes: self.changes.len(),
            asks,
            failure_reads,
            senders: self.senders.len(),
        };
        if !self.fits(lengths) {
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

    /// The fences that must be unchanged.
    pub(crate) fn senders(&self) -> &[SenderFence] {
        &self.senders
    }

    /// Whether `key` is a counter that this plan has assumed in another state.
    pub(super) fn has_outdated_counter(&self, key: &Key, state: KeyState) -> bool {
        let mut comparisons = self.comparisons.get(key).into_iter().flatten();
        matches!(state, KeyState::Present { kind: ValueKind::Counter(_), .. })
            && comparisons.any(|comparison| !comparison.holds_for(state))
    }

    /// The changes to apply if the comparisons hold.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (&Key, &Change)> {
        self.changes.iter()
    }

    /// The number of events that the commit certainly causes. Deleting an absent key causes none.
    pub(crate) fn events_min(&self) -> usize {
        let exists = |key: &Key| {
            self.existing.contains(key)
                || self.comparisons.get(key).is_some_and(|all| !all.contains(&Comparison::Absent))
        };
        self.changes.iter().filter(|(key, change)| **change != Change::Delete || exists(key)).count()
    }

    /// The keys to read before the changes on success, and whether with their values.
    pub(crate) fn asks(&self) -> impl Iterator<Item = (&Key, bool)> {
        self.asks.iter().map(|(key, value)| (key, *value))
    }

    /// The keys to read on failure: the requested ones, and those of the [`Strategy`].
    pub(crate) fn reads(&self) -> BTreeMap<&Key, bool> {
        let mut reads: BTreeMap<&Key, bool> = self.asks().collect();
        for (key, comparisons) in &self.comparisons {
            let is_read = match self.strategy {
                Strategy::Careful => true,
                Strategy::Optimistic => matches!(self.changes.get(key), Some(Change::Sum(_))),
                Strategy::SoleWriter { .. } => false,
            };
            if !is_read {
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
