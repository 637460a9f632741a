//! The committer's cache of key states, and when each was read.
//!
//! Any of it may be stale, because others commit too. Building a commit on it is safe, because etcd compares again.
//! Refusing a transaction needs more: the state must have been requested after the transaction arrived, and all of it
//! in one response, so that the refusal was correct at some moment.

use std::collections::BTreeMap;

use store::Key;

/// The cache size in keys. The most recently read are retained: hot counters are in every response.
const FACTS_MAX: usize = 4096;
/// Facts read within this many requests are not evicted.
const RECENT: u64 = 8;

/// The state of a key in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyState {
    /// The key does not exist.
    Absent,
    /// The key exists, last written at this etcd revision.
    Present { modified: u64, kind: ValueKind },
}

/// The kind of a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueKind {
    /// The value was not read.
    NotRead,
    Record,
    Counter(u64),
}

#[derive(Clone, Copy, Debug)]
struct Fact {
    state: KeyState,
    asked: u64,
}

/// The cached key states.
#[derive(Default)]
pub(crate) struct Facts {
    known: BTreeMap<Key, Fact>,
}

impl Facts {
    pub(super) fn of(&self, key: &Key) -> Option<KeyState> {
        self.known.get(key).map(|fact| fact.state)
    }

    /// Caches a state from the response to request number `asked`.
    pub(super) fn learn(&mut self, key: Key, state: KeyState, asked: u64) {
        self.known.insert(key, Fact { state, asked });
    }

    pub(super) fn forget(&mut self, key: &Key) {
        self.known.remove(key);
    }

    pub(super) fn invalidate_counters(&mut self) {
        self.known.retain(|_, fact| !matches!(fact.state, KeyState::Present { kind: ValueKind::Counter(_), .. }));
    }

    /// Bounds the cache; `asked` is the newest request.
    pub(super) fn trim(&mut self, asked: u64) {
        if self.known.len() > FACTS_MAX {
            self.known.retain(|_, fact| fact.asked + RECENT > asked);
        }
    }

    /// Whether all of `keys` were read in one response to a request sent after request number `since`.
    pub(super) fn read_together<'a>(&self, keys: impl Iterator<Item = &'a Key>, since: u64) -> bool {
        let mut asked = keys.map(|key| self.known.get(key).map(|fact| fact.asked));
        let Some(first) = asked.next() else { return false };
        first.is_some_and(|first| first > since) && asked.all(|other| other == first)
    }
}
