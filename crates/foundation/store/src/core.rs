//! The rules of the store as one pure state machine.
//!
//! [`Core`] holds the newest state in memory and the most recent commits. A transaction is first *prepared* against the
//! state plus the earlier prepared batches that are not yet durable ([`Pending`]). When the engine has made the
//! prepared batches durable, they are *applied*. Readers and watchers see applied batches only, so they never see a
//! change that a crash could undo.
//!
//! State, history, watchers and views share the bytes of their values, so a value is in memory only once.

mod snapshot;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashTable;
use planted::Bug;

use crate::dictionary::{Dictionary, Id, KeyHash};
use crate::port::{
    Batch, COUNTER_MAX, CommitError, Entry, Event, Key, KeyRange, Op, Page, Precondition, Revision, Txn, TxnError,
    Value,
};

pub use snapshot::SortedEntries;

/// Commits that are retained for watchers. A watcher that is further behind must list again.
///
/// A few seconds of a cell at full speed.
pub const HISTORY_COMMITS_MAX: usize = 8_192;
/// Bytes of retained commits. Most of them are shared with the current state, so a cell with small records reaches the
/// commit limit first.
pub const HISTORY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The memory overhead of an event, in addition to its key and value.
const EVENT_BYTES: usize = 128;

/// The newest state and the recent commits.
#[derive(Debug, Default)]
pub struct Core {
    state: Dictionary<Key, Entry>,
    revision: Revision,
    /// The batches with their weights.
    history: VecDeque<(Arc<Batch>, usize)>,
    history_bytes: usize,
}

/// Prepared batches that are not applied yet, and the resulting state.
#[derive(Clone, Debug, Default)]
pub struct Pending {
    changes: Vec<KeyChange>,
    /// The position of each key in `changes`.
    positions: HashTable<usize>,
    batches: Vec<Arc<Batch>>,
}

/// The combined effect of the prepared batches on one key.
#[derive(Clone, Debug)]
pub struct KeyChange {
    /// The key.
    pub key: Key,
    /// Its entry in the applied state.
    pub before: Option<Entry>,
    /// Its entry after the prepared batches.
    pub after: Option<Entry>,
    hash: KeyHash,
    /// The id of the key in the applied state.
    id: Option<Id>,
}

/// Where the newest state of a key is.
#[derive(Clone, Copy)]
enum KeyLocation {
    /// At this position of the pending changes.
    Pending(usize),
    /// In the applied state, under this id if the key exists.
    Applied(KeyHash, Option<Id>),
}

impl Pending {
    /// An empty group with capacity for this many commits and changed keys.
    pub fn with_capacity(commits: usize, keys: usize) -> Pending {
        Pending {
            changes: Vec::with_capacity(keys),
            positions: HashTable::with_capacity(keys),
            batches: Vec::with_capacity(commits),
        }
    }

    /// The prepared batches, in order.
    pub fn batches(&self) -> &[Arc<Batch>] {
        &self.batches
    }

    /// The combined result of the prepared batches, each key once; `None`: the key is deleted.
    pub fn changes(&self) -> impl Iterator<Item = (&Key, Option<&Entry>)> {
        self.changes.iter().map(|change| (&change.key, change.after.as_ref()))
    }

    /// The same, with the entries that they replace.
    pub fn key_changes(&self) -> &[KeyChange] {
        &self.changes
    }

    /// The revision after the prepared batches, if anything was prepared.
    pub fn revision(&self) -> Option<Revision> {
        self.batches.last().map(|batch| batch.revision)
    }

    /// Whether nothing was prepared.
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    fn position(&self, hash: KeyHash, key: &Key) -> Option<usize> {
        self.positions.find(hash.spread(), |position| self.changes[*position].key == *key).copied()
    }

    fn record(&mut self, core: &Core, location: KeyLocation, event: &Event) {
        let Pending { changes, positions, .. } = self;
        let after = event.entry.clone();
        match location {
            KeyLocation::Pending(position) => changes[position].after = after,
            KeyLocation::Applied(hash, id) => {
                positions.insert_unique(hash.spread(), changes.len(), |position| changes[*position].hash.spread());
                let before = id.map(|id| core.state.item(id).1.clone());
                changes.push(KeyChange { key: event.key.clone(), before, after, hash, id });
            }
        }
    }
}

impl Core {
    /// The state that an engine found on its disk, in any order.
    pub fn open(entries: impl IntoIterator<Item = (Key, Entry)>, revision: Revision) -> Core {
        let mut core = Core { revision, ..Core::default() };
        entries.into_iter().for_each(|(key, entry)| drop(core.recover(key, Some(entry))));
        core
    }

    /// Corrects the opened state by a change that the engine found in its log. Returns the replaced entry.
    pub fn recover(&mut self, key: Key, entry: Option<Entry>) -> Option<Entry> {
        let hash = self.state.hash(key.as_bytes());
        self.set(self.state.find_hashed(hash, key.as_bytes()), hash, key, entry)
    }

    /// The newest applied commit.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The newest value of `key`. [`Key::HEAD`] is as old as the newest commit.
    pub fn get(&self, key: &Key) -> Option<Entry> {
        if *key == Key::HEAD {
            let value = Value::Record(Bytes::new());
            return (self.revision > Revision::ZERO).then_some(Entry {
                value,
                created: Revision::ZERO.next(),
                modified: self.revision,
            });
        }
        self.state.get(key.as_bytes()).cloned()
    }

    /// At most `limit` entries of `range`.
    pub fn range(&self, range: &KeyRange, limit: usize) -> Page {
        let (start, end) = (range.start.as_bytes(), range.end.as_ref().map(Key::as_bytes));
        // A view that is loading asks for single keys, which must not cause a sort of their table.
        let is_one_key = end.and_then(|end| end.strip_suffix(b"\0")) == Some(start);
        let one = is_one_key.then(|| self.state.find(start)).flatten();
        let mut found =
            one.into_iter().chain((!is_one_key).then(|| self.state.range(start, end)).into_iter().flatten());
        let items = found.by_ref().take(limit).map(|id| self.state.item(id));
        let entries = items.map(|(key, entry)| (key.clone(), entry.clone())).collect();
        let more = found.next().is_some();
        Page { entries, more, revision: self.revision }
    }

    /// All entries: for a snapshot. Shares the bytes.
    pub fn snapshot(&self) -> SortedEntries {
        SortedEntries::new(self.state.copy_by_group(|key, entry| Some((key.clone(), entry.clone()))))
    }

    /// The applied commits after `after`, at most `limit`; `None` if the history does not reach back that far.
    pub fn since(&self, after: Revision, limit: usize) -> Option<Vec<Arc<Batch>>> {
        let oldest = self.history.front().map_or(self.revision.next(), |(batch, _)| batch.revision);
        if after.next() < oldest {
            return None;
        }
        let skip = usize::try_from(after.next().as_u64() - oldest.as_u64()).unwrap_or(usize::MAX);
        Some(self.history.iter().skip(skip).take(limit).map(|(batch, _)| Arc::clone(batch)).collect())
    }

    /// Evaluates `txn`, which has passed [`Txn::check`], against the state after `pending`, and adds its batch there.
    pub fn prepare(&self, pending: &mut Pending, txn: &Txn) -> Result<Revision, CommitError> {
        for (index, precondition) in txn.preconditions.iter().enumerate() {
            if !self.holds(pending, precondition) {
                return Err(CommitError::Conflict { index, key: precondition.key().clone() });
            }
        }
        let revision = pending.revision().unwrap_or(self.revision).next();
        let mut events = Vec::with_capacity(txn.ops.len());
        // A transaction changes each key once, so no location is outdated by its earlier events.
        let mut locations = Vec::with_capacity(txn.ops.len());
        for op in &txn.ops {
            let location = self.location(pending, op.key());
            if let Some(event) = event_of(op, self.current(pending, location), revision)? {
                events.push(event);
                locations.push(location);
            }
        }
        for (location, event) in locations.into_iter().zip(&events) {
            pending.record(self, location, event);
        }
        pending.batches.push(Arc::new(Batch { revision, events }));
        Ok(revision)
    }

    /// Makes everything prepared in `pending` visible: it is durable now. The state must not have changed since.
    pub fn apply(&mut self, pending: Pending) {
        for KeyChange { key, after, id, hash, .. } in pending.changes {
            self.set(id, hash, key, after);
        }
        for batch in pending.batches {
            let bytes = weight(&batch);
            self.revision = batch.revision;
            self.history_bytes += bytes;
            self.history.push_back((batch, bytes));
        }
        while self.history.len() > HISTORY_COMMITS_MAX || self.history_bytes > HISTORY_BYTES_MAX {
            let Some((_, bytes)) = self.history.pop_front() else { break };
            self.history_bytes -= bytes;
        }
    }

    /// Sets the entry of `key`, which has `id` if it exists; `None` removes it. Returns the replaced entry.
    fn set(&mut self, id: Option<Id>, hash: KeyHash, key: Key, entry: Option<Entry>) -> Option<Entry> {
        match (id, entry) {
            (Some(id), Some(entry)) => Some(std::mem::replace(self.state.value_mut(id), entry)),
            (Some(id), None) => self.state.remove(id),
            (None, Some(entry)) => {
                self.state.insert_hashed(hash, key, entry);
                None
            }
            (None, None) => None,
        }
    }

    fn location(&self, pending: &Pending, key: &Key) -> KeyLocation {
        let hash = self.state.hash(key.as_bytes());
        match pending.position(hash, key) {
            Some(position) => KeyLocation::Pending(position),
            None => KeyLocation::Applied(hash, self.state.find_hashed(hash, key.as_bytes())),
        }
    }

    /// The stored key and its entry after `pending`, if it exists then.
    fn current<'a>(&'a self, pending: &'a Pending, location: KeyLocation) -> Option<(&'a Key, &'a Entry)> {
        match location {
            KeyLocation::Pending(position) => {
                let change = &pending.changes[position];
                change.after.as_ref().map(|entry| (&change.key, entry))
            }
            KeyLocation::Applied(_, id) => id.map(|id| self.state.item(id)),
        }
    }

    fn holds(&self, pending: &Pending, precondition: &Precondition) -> bool {
        let entry = self.current(pending, self.location(pending, precondition.key())).map(|(_, entry)| entry);
        match precondition {
            Precondition::Absent(_) => entry.is_none(),
            Precondition::Exists(_) => entry.is_some(),
            Precondition::RevisionIs(_, revision) => entry.is_some_and(|entry| entry.modified == *revision),
            Precondition::CounterIs(_, number) => match entry.map(|entry| &entry.value) {
                None => *number == 0,
                Some(Value::Counter(current)) => current == number,
                Some(Value::Record(_)) => false,
            },
        }
    }
}

/// The effect of `op` on the `stored` key and entry; `None` if there is none (the deletion of an absent key).
fn event_of(op: &Op, stored: Option<(&Key, &Entry)>, revision: Revision) -> Result<Option<Event>, CommitError> {
    let (stored_key, current) = stored.unzip();
    // All versions of a key share one allocation of its exact size. The caller's may be twice as large.
    let key = stored_key.map_or_else(|| Key::new(Bytes::copy_from_slice(op.key().as_bytes())), Key::clone);
    let created = current.map_or(revision, |entry| entry.created);
    let wrong_kind = || CommitError::Invalid(TxnError::WrongKind { key: op.key().clone() });
    let value = match (op, current.map(|entry| &entry.value)) {
        (Op::Delete(_), None) => return Ok(None),
        (Op::Delete(_), Some(_)) => return Ok(Some(Event { key, entry: None })),
        (Op::Put(_, value), None | Some(Value::Record(_))) => Value::Record(value.clone()),
        (Op::Put(..), Some(Value::Counter(_))) | (Op::Add { .. }, Some(Value::Record(_))) => {
            return Err(wrong_kind());
        }
        (Op::Add { delta, limit, .. }, None) => Value::Counter(bounded_add(&key, 0, *delta, *limit)?),
        (Op::Add { delta, limit, .. }, Some(Value::Counter(current))) => {
            Value::Counter(bounded_add(&key, *current, *delta, *limit)?)
        }
    };
    Ok(Some(Event { key, entry: Some(Entry { value, created, modified: revision }) }))
}

/// The memory needed to retain `batch`, in bytes.
pub(crate) fn weight(batch: &Batch) -> usize {
    let of = |event: &Event| {
        let value = event.entry.as_ref().and_then(Entry::record).map_or(0, Bytes::len);
        EVENT_BYTES + event.key.as_bytes().len() + value
    };
    batch.events.iter().map(of).sum()
}

/// The value of a counter that holds `current` after adding `delta`, if its bounds permit that.
pub fn bounded_add(key: &Key, current: u64, delta: i64, limit: Option<u64>) -> Result<u64, CommitError> {
    let limit = if delta > 0 { limit.map_or(COUNTER_MAX, |limit| limit.min(COUNTER_MAX)) } else { u64::MAX };
    match current.checked_add_signed(delta) {
        Some(sum) if sum <= limit || planted::is(Bug::AddsKnowNoLimit) => Ok(sum),
        Some(_) | None => Err(CommitError::OverLimit { key: key.clone(), current, delta, limit }),
    }
}

#[cfg(test)]
mod tests;
