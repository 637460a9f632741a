//! The committer's cache of key states, and when each was read.
//!
//! Any of it may be stale, because others commit too. Building a commit on it is safe, because etcd compares again.
//! Refusing a transaction needs more: the state must have been requested after the transaction arrived, and all of it
//! in one response, so that the refusal was correct at some moment.
//!
//! The process's view knows every key, also as other committers have changed it. With it, a commit needs no read before
//! it, and fails only in a real race.

use std::collections::HashMap;

use store::Key;

/// The cache size in keys. The most recently read are retained: hot counters are in every response. It holds
/// the keys of about a thousand server creates, so that a [streak](super::streak) covers their later steps.
const FACTS_MAX: usize = 24_000;
/// Facts read within this many requests are not evicted. Even the largest requests must leave the cache below its size.
const RECENT: u64 = 20;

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
    /// The etcd revision at which it was true.
    as_of: u64,
}

/// The state of all keys in the process's view.
#[derive(Clone, Copy)]
pub(crate) struct ViewState<'a> {
    /// The etcd revision that the view has applied.
    pub(crate) as_of: u64,
    pub(crate) state_of: &'a dyn Fn(&Key) -> Option<KeyState>,
}

/// The cached key states.
#[derive(Default)]
pub(crate) struct Facts {
    known: HashMap<Key, Fact>,
    /// The newest etcd revision of which a state is no longer cached.
    dropped_until: u64,
}

impl Facts {
    /// The state of `key` in the cache or in `view`, whichever is newer.
    pub(super) fn of(&self, key: &Key, view: Option<ViewState<'_>>) -> Option<KeyState> {
        let fact = self.known.get(key);
        let newer = view.filter(|view| fact.is_none_or(|fact| fact.as_of < view.as_of));
        newer.and_then(|view| (view.state_of)(key)).or(fact.map(|fact| fact.state))
    }

    /// The cached state of `key`, if it was true at the etcd revision `revision` or later.
    pub(super) fn since(&self, key: &Key, revision: u64) -> Option<KeyState> {
        self.known.get(key).filter(|fact| fact.as_of >= revision).map(|fact| fact.state)
    }

    /// Caches a state of the etcd revision `as_of`, from the response to request number `asked`.
    pub(super) fn learn(&mut self, key: Key, state: KeyState, asked: u64, as_of: u64) {
        self.known.insert(key, Fact { state, asked, as_of });
    }

    /// Whether every state of an etcd revision after `revision` is still cached.
    pub(super) fn is_complete_after(&self, revision: u64) -> bool {
        self.dropped_until <= revision
    }

    /// Drops a key that has changed at the etcd revision `changed`.
    pub(super) fn forget(&mut self, key: &Key, changed: u64) {
        self.known.remove(key);
        self.dropped_until = self.dropped_until.max(changed);
    }

    fn retain(&mut self, is_retained: impl Fn(&Fact) -> bool) {
        let dropped = self.known.extract_if(|_, fact| !is_retained(fact));
        self.dropped_until = dropped.map(|(_, fact)| fact.as_of).fold(self.dropped_until, u64::max);
    }

    pub(super) fn invalidate_counters(&mut self) {
        self.retain(|fact| !matches!(fact.state, KeyState::Present { kind: ValueKind::Counter(_), .. }));
    }

    /// Bounds the cache; `asked` is the newest request.
    pub(super) fn trim(&mut self, asked: u64) {
        if self.known.len() > FACTS_MAX {
            self.retain(|fact| fact.asked + RECENT > asked);
        }
    }

    /// Whether all of `keys` were read in one response to a request sent after request number `since`.
    pub(super) fn read_together<'a>(&self, keys: impl Iterator<Item = &'a Key>, since: u64) -> bool {
        let mut asked = keys.map(|key| self.known.get(key).map(|fact| fact.asked));
        let Some(first) = asked.next() else { return false };
        first.is_some_and(|first| first > since) && asked.all(|other| other == first)
    }
}
