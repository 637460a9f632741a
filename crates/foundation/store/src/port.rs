//! The port: the operations of a store.

mod txn;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use bytes::Bytes;

pub use txn::{COUNTER_MAX, LIMITS, Limits, Op, Precondition, Txn, TxnError};

/// The name of one entry. Ordered bytewise; by convention readable text with `/` between its parts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Bytes);

impl Key {
    /// Rises with every commit of the cell. Only its [`Entry::modified`] has a meaning. It can be read with [`Store::get`]
    /// only: ranges, watches and snapshots do not contain it, and no transaction may name it.
    pub const HEAD: Key = Key(Bytes::from_static(b"head"));

    /// The record with the state and the format level of the store. Every commit of a cell has a precondition on it, which does
    /// not count against the [`LIMITS`].
    pub const MARK: Key = Key(Bytes::from_static(b"cell/mark"));

    /// The prefix of audit log entries. An entry that is the last change of a transaction does not count against the
    /// [`LIMITS`] of operations and total bytes, so that every valid transaction can carry one.
    pub const AUDIT_ENTRIES: &'static str = "audit/entry/";

    /// The key with exactly these bytes, for constants.
    pub const fn from_static(bytes: &'static [u8]) -> Key {
        Key(Bytes::from_static(bytes))
    }

    /// The key with exactly these bytes.
    pub fn new(bytes: impl Into<Bytes>) -> Key {
        Key(bytes.into())
    }

    /// The bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The bytes, shared instead of copied.
    pub fn to_bytes(&self) -> Bytes {
        self.0.clone()
    }

    /// The bytes, moved instead of shared.
    pub fn into_bytes(self) -> Bytes {
        self.0
    }

    /// The first possible key after this one.
    fn next(&self) -> Key {
        let mut next = Vec::with_capacity(self.0.len() + 1);
        next.extend_from_slice(&self.0);
        next.push(0);
        Key(next.into())
    }

    /// The key as text, for people and for keys that are made of text.
    pub fn to_text(&self) -> std::borrow::Cow<'_, str> {
        // The strict conversion checks a word at a time, the lossy one each byte.
        str::from_utf8(&self.0).map_or_else(|_| String::from_utf8_lossy(&self.0), std::borrow::Cow::Borrowed)
    }
}

impl From<&str> for Key {
    fn from(text: &str) -> Key {
        Key(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl From<String> for Key {
    fn from(text: String) -> Key {
        Key(text.into_bytes().into())
    }
}

impl std::borrow::Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.to_text())
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.to_text())
    }
}

/// How often the cell was transferred to another store, by a restore or a copy. It makes up the top 24 bits of every
/// [`Revision`], so that everything written since the last restore is newer than everything written before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Generation(u32);

impl Generation {
    /// A cell that was never restored or copied.
    pub const FIRST: Generation = Generation(0);
    /// The highest generation: revisions stay below 2^53, so that they fit in JSON numbers.
    pub const MAX: Generation = Generation(8191);

    /// The generation of this number; `None` above [`Generation::MAX`].
    pub fn new(number: u64) -> Option<Generation> {
        u32::try_from(number).ok().filter(|number| *number <= Generation::MAX.0).map(Generation)
    }

    /// The number.
    pub const fn as_u64(self) -> u64 {
        self.0 as u64
    }

    /// The one after it; `None` after [`Generation::MAX`].
    pub fn next(self) -> Option<Generation> {
        Generation::new(self.as_u64() + 1)
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The number of a commit. It rises: a commit that began after another was answered has a higher one. Transactions that were
/// made durable together may share one, unless they change the same record. A refused transaction takes none. How far it rises
/// is up to the engine.
///
/// `generation << 40 | number`: the lower 40 bits rise within one store, the upper 24 are its [`Generation`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(u64);

/// Bits of a revision below its generation.
const NUMBER_BITS: u32 = 40;

impl Revision {
    /// Before the first commit.
    pub const ZERO: Revision = Revision(0);

    /// Before the first commit of a store of this generation.
    pub const fn first_of(generation: Generation) -> Revision {
        Revision(generation.as_u64() << NUMBER_BITS)
    }

    /// Its generation. (A number above [`Generation::MAX`], which only a broken peer can send, counts as that.)
    pub fn generation(self) -> Generation {
        Generation::new(self.0 >> NUMBER_BITS).unwrap_or(Generation::MAX)
    }

    /// For engines and decoders only.
    pub const fn from_u64(number: u64) -> Revision {
        Revision(number)
    }

    /// The number.
    pub const fn as_u64(self) -> u64 {
        self.0
    }

    /// The first revision that the next commit may have. (The greatest number, which only a broken peer can send, stays
    /// itself.)
    #[must_use]
    pub const fn next(self) -> Revision {
        Revision(self.0.saturating_add(1))
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The value of a key. A key never changes between the two kinds while it exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// Bytes that are opaque to the store.
    Record(Bytes),
    /// A number that [`Op::Add`] changes.
    Counter(u64),
}

/// A value with its revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The value.
    pub value: Value,
    /// The commit that created the key (it was absent before).
    pub created: Revision,
    /// The commit that wrote the value.
    pub modified: Revision,
}

impl Entry {
    /// The bytes of a record, or nothing if this is a counter.
    pub fn record(&self) -> Option<&Bytes> {
        match &self.value {
            Value::Record(bytes) => Some(bytes),
            Value::Counter(_) => None,
        }
    }

    /// The value of a counter; zero for a record.
    pub fn counter(&self) -> u64 {
        match &self.value {
            Value::Record(_) => 0,
            Value::Counter(number) => *number,
        }
    }
}

/// Keys from `start` up to, not including, `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    /// The first key that may be in it.
    pub start: Key,
    /// The exclusive end; `None`: no bound.
    pub end: Option<Key>,
}

impl KeyRange {
    /// All keys.
    pub fn all() -> KeyRange {
        KeyRange { start: Key::new(Bytes::new()), end: None }
    }

    /// All keys that begin with `prefix`.
    pub fn prefix(prefix: &[u8]) -> KeyRange {
        let mut end = prefix.to_vec();
        while let Some(last) = end.pop() {
            if last < u8::MAX {
                end.push(last + 1);
                break;
            }
        }
        KeyRange {
            start: Key::new(Bytes::copy_from_slice(prefix)),
            end: (!end.is_empty()).then(|| Key::new(Bytes::from(end))),
        }
    }

    /// `key` alone.
    pub fn one(key: &Key) -> KeyRange {
        KeyRange { start: key.clone(), end: Some(key.next()) }
    }

    /// The keys of this range after `key`: for the next page.
    pub fn after(&self, key: &Key) -> KeyRange {
        KeyRange { start: key.next(), end: self.end.clone() }
    }

    /// The keys of this range strictly between `after` and `before`.
    pub fn between(self, after: Option<&Key>, before: Option<&Key>) -> KeyRange {
        let start = after.map(Key::next).into_iter().fold(self.start, Ord::max);
        KeyRange { start, end: self.end.into_iter().chain(before.cloned()).min() }
    }

    /// Whether `key` is in it.
    pub fn contains(&self, key: &Key) -> bool {
        *key >= self.start && self.end.as_ref().is_none_or(|end| key < end)
    }

    /// The part of `batch` that lies in this range, if any; the batch itself where that is all of it.
    pub(crate) fn part_of(&self, batch: &Arc<Batch>) -> Option<Arc<Batch>> {
        if self.start.0.is_empty() && self.end.is_none() {
            return (!batch.events.is_empty()).then(|| Arc::clone(batch));
        }
        // Most keys already differ from a table's range in their first byte.
        let (first, last) = (self.start.0.first(), self.end.as_ref().map_or(Some(&u8::MAX), |end| end.0.first()));
        let is_inside = |event: &&Event| (first..=last).contains(&event.key.0.first()) && self.contains(&event.key);
        match batch.events.iter().filter(is_inside).count() {
            0 => None,
            all if all == batch.events.len() => Some(Arc::clone(batch)),
            _ => {
                let events = batch.events.iter().filter(is_inside).cloned().collect();
                Some(Arc::new(Batch { revision: batch.revision, events }))
            }
        }
    }
}

/// One page of a range, all of one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Entries in the order of their keys.
    pub entries: Vec<(Key, Entry)>,
    /// Whether more entries follow the last one.
    pub more: bool,
    /// The state that this page shows.
    pub revision: Revision,
}

/// One key's change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The key.
    pub key: Key,
    /// Its new entry; `None`: it was deleted.
    pub entry: Option<Entry>,
}

/// All changes of one revision: of one commit, or of several that share it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The revision.
    pub revision: Revision,
    /// Its changes, each key once.
    pub events: Vec<Event>,
}

/// A commit did not happen, or its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    /// A precondition does not hold. Nothing happened. Read again and decide again.
    #[error("precondition {index} on {key} does not hold")]
    Conflict {
        /// The position of the first failing precondition in the transaction.
        index: usize,
        /// Its key.
        key: Key,
    },
    /// A bounded add would pass its limit, or go below zero. Nothing happened.
    #[error("{key} is {current}: adding {delta} would leave 0..={limit}")]
    OverLimit {
        /// The counter.
        key: Key,
        /// Its current value.
        current: u64,
        /// The requested change.
        delta: i64,
        /// The limit that was in force (for a decrease: none, shown as the greatest number).
        limit: u64,
    },
    /// The store cannot accept it at the moment (overload, no space, no quorum). It was not applied, and may be
    /// retried.
    #[error("the store cannot commit now: {reason}")]
    NotNow {
        /// Why.
        reason: String,
    },
    /// It may have happened, or may still happen until a later commit through the same handle has been answered. Send the same
    /// transaction again, or one that conflicts with it.
    #[error("the outcome of the commit is unknown: {reason}")]
    Unknown {
        /// Why.
        reason: String,
    },
    /// No store accepts this transaction. Nothing happened. This is a bug of the caller.
    #[error("no store accepts this transaction")]
    Invalid(#[source] TxnError),
}

/// Fault text for tenants if the store cannot be read. The exact reason describes the inside of the cell, and is for its log.
pub const UNREADABLE: &str = "The cell cannot read its store now, so it cannot answer. Running servers are not \
                              affected. Try again in a moment.";
/// Fault text for tenants if a record that the request needs cannot be decoded.
const UNREADABLE_RECORD: &str = "A record that this request needs is damaged or was written by a newer release. Nothing was \
                                 changed. Ask the operator to check `mainstay status`.";
/// Fault text for tenants if the store cannot be written. Nothing has happened.
pub const UNWRITABLE: &str = "The cell cannot write to its store now, so nothing can be changed. Running servers are not \
                              affected. Try again in a moment.";
/// Fault text for tenants if others changed the same records before each attempt. Nothing has happened.
pub const CONTENDED: &str = "others keep changing the same thing; try again";
/// Fault text for tenants if it is unknown whether the change was written.
pub const UNDECIDED: &str = "The store of the cell does not answer, so it is not known yet whether this has happened. Running \
                             servers are not affected. Check the resource before you repeat the request.";

/// A read failed; it may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the store cannot be read now: {reason}")]
pub struct ReadError {
    /// Why.
    pub reason: String,
}

impl ReadError {
    /// The beginning of the reason if one record is at fault, and not the store.
    const OF_RECORD: &str = "this process cannot read the record";

    /// The read needs the record at `key`, which this process cannot decode.
    pub(crate) fn of_record(key: &Key, cause: &str) -> ReadError {
        ReadError { reason: format!("{} {key}: {cause}", ReadError::OF_RECORD) }
    }

    /// Fault text for tenants. The exact reason describes the inside of the cell, and is for its log.
    pub fn for_tenants(&self) -> &'static str {
        if self.reason.starts_with(ReadError::OF_RECORD) { UNREADABLE_RECORD } else { UNREADABLE }
    }
}

/// A watch ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// The store no longer has the history that this watch needs next, or the watch has missed changes: list again, then watch
    /// from that revision.
    #[error("the store no longer has the history after revision {after}")]
    Compacted {
        /// The last revision that the watch has delivered.
        after: Revision,
    },
    /// The connection to the store broke, or the store ended. Watch again from the last revision that was seen.
    #[error("the watch ended: {reason}")]
    Closed {
        /// Why.
        reason: String,
    },
}

/// A running watch.
#[async_trait]
pub trait Watch: Send {
    /// The next changes in the watched range: at least one batch, in order, each once. May be dropped while it waits, without
    /// losing any.
    async fn next(&mut self) -> Result<Vec<Arc<Batch>>, WatchError>;

    /// Makes the store delay its reply to each commit until this watch has delivered it and [`Watch::next`] is called again,
    /// or the watch is dropped. The caller must not wait for a commit between two calls.
    ///
    /// `None`: the engine does not support that, or already has such a watch.
    fn make_synchronous(&mut self) -> Option<ExposedRevision> {
        None
    }
}

/// The newest revision that a caller may have seen before a [synchronous watch](Watch::make_synchronous) had applied it.
#[derive(Clone, Debug, Default)]
pub struct ExposedRevision(Arc<AtomicU64>);

impl ExposedRevision {
    pub(crate) fn raise(&self, revision: Revision) {
        self.0.fetch_max(revision.as_u64(), Ordering::SeqCst);
    }

    /// The watch has ended, so callers may see any revision.
    pub(crate) fn invalidate(&self) {
        self.0.store(u64::MAX, Ordering::SeqCst);
    }

    pub(crate) fn is_at_most(&self, revision: Revision) -> bool {
        self.0.load(Ordering::SeqCst) <= revision.as_u64()
    }
}

/// The store.
///
/// All reads are linearizable. A reply to [`Store::commit`] means that the transaction is durable.
#[async_trait]
pub trait Store: Send + Sync {
    /// The newest value of `key`.
    async fn get(&self, key: &Key) -> Result<Option<Entry>, ReadError>;

    /// The newest state of at most `limit` entries of `range`, which may be empty or end before it starts.
    async fn range(&self, range: &KeyRange, limit: usize) -> Result<Page, ReadError>;

    /// Every commit after `after` that touches `range`, from now on. `after` may be in the future.
    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError>;

    /// One consistent state of the whole store, with its revision, in pages that the caller reads at its own pace.
    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError>;

    /// Applies `txn` atomically.
    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError>;

    /// [`Store::commit`] for a caller that keeps `txn`. A store that copies it anyway overrides this, to copy it only once.
    async fn commit_borrowed(&self, txn: &Txn) -> Result<Revision, CommitError> {
        self.commit(txn.clone()).await
    }

    /// The revision of the newest commit. A view that has applied it may answer reads that began before this call.
    async fn head(&self) -> Result<Revision, ReadError> {
        Ok(self.get(&Key::HEAD).await?.map_or(Revision::ZERO, |entry| entry.modified))
    }

    /// [`Store::head`], if it is known without waiting: the engine is in this process.
    /// It does not raise the [`ExposedRevision`], so a later read of a view may be older.
    fn head_now(&self) -> Option<Revision> {
        None
    }
}

/// A consistent state, read in pages.
#[async_trait]
pub trait Snapshot: Send {
    /// The revision of the state.
    fn revision(&self) -> Revision;
    /// The next entries, in the order of their keys; empty at the end.
    async fn next(&mut self) -> Result<Vec<(Key, Entry)>, ReadError>;
    /// Permits later pages to omit the entries of `range`, which the caller already has.
    fn skip(&mut self, _range: &KeyRange) {}
}
