//! Isolates the transactions on counters for which a committer keeps losing races.
//!
//! A merged commit fails as a whole. So those transactions get commits of their own, in turns with all others.

use std::collections::BTreeSet;

use store::{Key, Op, Precondition, Txn};

/// The transactions that a commit may contain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Group {
    /// They use no hot counter.
    #[default]
    Ordinary,
    Hot,
}

/// The counters that other committers have changed first, in consecutive races.
#[derive(Default)]
pub(super) struct HotCounters {
    keys: BTreeSet<Key>,
    last_turn: Group,
}

impl HotCounters {
    /// Adds the counters of a race that was just lost.
    pub(super) fn add(&mut self, keys: impl Iterator<Item = Key>) {
        self.keys.extend(keys);
        self.last_turn = Group::Hot;
    }

    /// A commit has changed `key`.
    pub(super) fn remove(&mut self, key: &Key) {
        self.keys.remove(key);
    }

    pub(super) fn classify(&self, txn: &Txn) -> Group {
        let mut keys = txn.ops.iter().map(Op::key).chain(txn.preconditions.iter().map(Precondition::key));
        if !self.keys.is_empty() && keys.any(|key| self.keys.contains(key)) { Group::Hot } else { Group::Ordinary }
    }

    /// Chooses the group of the next request.
    pub(super) fn take_turn<'a>(&mut self, waiting: impl Iterator<Item = &'a Txn> + Clone) -> Group {
        let has = |group: Group| waiting.clone().any(|txn| self.classify(txn) == group);
        let has_hot = !self.keys.is_empty() && has(Group::Hot);
        let is_hot_turn = has_hot && (self.last_turn == Group::Ordinary || !has(Group::Ordinary));
        if !has_hot {
            self.keys.clear();
        }
        self.last_turn = if is_hot_turn { Group::Hot } else { Group::Ordinary };
        self.last_turn
    }
}
