//! Fills an empty store from a source.
//!
//! After a crash, the store says [`State::Arriving`] and is not a cell. The next run removes its content and begins again: half
//! a copy is worthless, and the source may have changed. Every batch has the mark of its own run as a precondition, so if two
//! runs fill one store, only the later one succeeds.
//!
//! Revisions are the store's own: an entry is created and modified when it is written here. If its users need the old ones,
//! they put them into the record (the [`Carry`]).

use async_trait::async_trait;
use bytes::Bytes;
use store::port::{LIMITS, Snapshot};
use store::{CommitError, Entry, Generation, Key, KeyRange, Op, ReadError, Record, Revision, Store, Txn, Value};
use store_format::{Mark, NotACell, State};

/// Times that a commit with an unknown outcome is sent again.
const TRIES_MAX: usize = 16;
/// Operations in one batch: the limit without its two preconditions.
const BATCH_OPS: usize = LIMITS.operations - 2;
/// Bytes in one batch; one more entry may still be in it.
const BATCH_BYTES: usize = LIMITS.bytes - LIMITS.value_bytes - 4 * LIMITS.key_bytes;
/// Entries that are removed at a time.
const PAGE: usize = BATCH_OPS;

/// The record under a key as the new store must have it; `None`: as it is.
pub type Carry<'a> = &'a (dyn Fn(&Key, &Entry) -> Result<Option<Bytes>, String> + Sync);

/// A source that can be read from its start repeatedly, with the same content each time.
#[async_trait]
pub trait Source: Sync {
    /// All of it.
    async fn open(&self) -> Result<Box<dyn Snapshot>, ReadError>;
}

#[async_trait]
impl<S: Store + ?Sized> Source for S {
    async fn open(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        self.snapshot().await
    }
}

/// A store was not filled.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The target holds something else.
    #[error("the target is not empty ({found}): use an empty one")]
    NotEmpty {
        /// What is there.
        found: String,
    },
    /// The target counts in another generation than was agreed.
    #[error("the target has generation {found}, and must have {wanted}: use an empty one")]
    Generation {
        /// Its own.
        found: Generation,
        /// The one that is to be.
        wanted: Generation,
    },
    /// One of both stores is no cell.
    #[error(transparent)]
    NotACell(#[from] NotACell),
    /// Something writes to the source while it is copied.
    #[error("the source was written to while it was copied: stop every process of the cell, then run this again")]
    StillWritten,
    /// Another copy fills the same store.
    #[error("another copy into the same store has begun: run only one of them")]
    Overtaken,
    /// A record cannot go to another store.
    #[error("{0}")]
    Carry(String),
    /// The target differs from the source.
    #[error("{key} differs between the target and the source: run this again, and check the target's disk")]
    Differs {
        /// The first key that differs.
        key: Key,
    },
    /// It could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// It could not be written.
    #[error("cannot write to the target")]
    Commit(#[source] CommitError),
}

/// What was filled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Filled {
    /// Entries of the source.
    pub entries: u64,
    /// The revision of the source's state.
    pub revision: Revision,
    /// The revision of the target's mark.
    pub(crate) mark: Revision,
}

/// Fills `target` from `source`, reads it back and declares it complete: for a source that need not be left. `arriving`
/// names the source, and the generation that the target is of. May be run again after a crash.
///
/// # Errors
/// See [`CopyError`]; the target is no cell then, or was none of this copy's.
pub async fn fill<S: Source + ?Sized>(
    source: &S,
    target: &dyn Store,
    arriving: &Mark,
    carry: Carry<'_>,
) -> Result<Filled, CopyError> {
    let filled = arrive(source, target, arriving, carry).await?;
    complete(target, arriving, &filled).await?;
    Ok(filled)
}

/// All of [`fill`] but the last step.
pub(crate) async fn arrive<S: Source + ?Sized>(
    source: &S,
    target: &dyn Store,
    arriving: &Mark,
    carry: Carry<'_>,
) -> Result<Filled, CopyError> {
    let mark = begin(target, arriving).await?;
    let found = mark.generation();
    if found != arriving.generation {
        return Err(CopyError::Generation { found, wanted: arriving.generation });
    }
    clear(target, mark).await?;
    let mut snapshot = source.open().await?;
    let revision = snapshot.revision();
    let (mut batch, mut entries) = (Batch::new(mark), 0);
    loop {
        let page = snapshot.next().await?;
        if page.is_empty() {
            break;
        }
        for (key, value) in carried(page, carry)? {
            entries += 1;
            if batch.put(key, value) {
                std::mem::replace(&mut batch, Batch::new(mark)).commit(target).await?;
            }
        }
    }
    batch.commit(target).await?;
    compare(source, revision, target, carry).await?;
    Ok(Filled { entries, revision, mark })
}

/// Declares `target` complete: the commit that makes it a cell.
pub(crate) async fn complete(target: &dyn Store, arriving: &Mark, filled: &Filled) -> Result<(), CopyError> {
    let here = Mark { state: State::Here, ..arriving.clone() };
    let mut txn = Txn::new();
    txn.replace(Mark::KEY, filled.mark, here.encode());
    match commit(target, txn).await {
        Ok(_) => Ok(()),
        // Its own, with an unknown outcome, or another run's.
        Err(CommitError::Conflict { .. }) => match Mark::of(target).await? {
            Some((found, _)) if found == here => Ok(()),
            Some(_) | None => Err(CopyError::Overtaken),
        },
        Err(error) => Err(CopyError::Commit(error)),
    }
}

/// Makes the target this run's: from here on it is no cell until it is complete.
async fn begin(target: &dyn Store, arriving: &Mark) -> Result<Revision, CopyError> {
    let mut txn = Txn::new();
    match Mark::of(target).await? {
        None => {
            if let Some((key, _)) = target.range(&KeyRange::all(), 1).await?.entries.into_iter().next() {
                return Err(CopyError::NotEmpty { found: format!("it holds {key}") });
            }
            txn.create(Mark::KEY, arriving.encode());
        }
        Some((Mark { state: State::Arriving, .. }, revision)) => {
            txn.replace(Mark::KEY, revision, arriving.encode());
        }
        // The cell comes back from where it went: what is here is what it was before.
        Some((Mark { state: State::Left, place, .. }, revision)) if place == arriving.place => {
            txn.replace(Mark::KEY, revision, arriving.encode());
        }
        Some((Mark { state: State::Here, place, .. }, _)) if place.is_empty() => {
            return Err(CopyError::NotEmpty { found: "it is a cell".into() });
        }
        Some((Mark { state: State::Here, place, .. }, _)) => {
            return Err(CopyError::NotEmpty { found: format!("it is a cell, which came from {place}") });
        }
        Some((Mark { state: State::Left, place, .. }, _)) => {
            return Err(CopyError::NotEmpty { found: format!("it held a cell, which is in {place} now") });
        }
    }
    match commit(target, txn).await {
        Ok(revision) => Ok(revision),
        Err(CommitError::Conflict { .. }) => match Mark::of(target).await? {
            Some((found, revision)) if found == *arriving => Ok(revision),
            Some(_) | None => Err(CopyError::Overtaken),
        },
        Err(error) => Err(CopyError::Commit(error)),
    }
}

/// Removes what an earlier run has left.
async fn clear(target: &dyn Store, mark: Revision) -> Result<(), CopyError> {
    let mut rest = KeyRange::all();
    loop {
        let page = target.range(&rest, PAGE).await?;
        let Some((last, _)) = page.entries.last() else { return Ok(()) };
        rest = rest.after(last);
        let mut keys = page.entries.into_iter().map(|(key, _)| key).filter(|key| *key != Mark::KEY).peekable();
        let Some(first) = keys.peek().cloned() else { continue };
        let mut txn = Txn::new();
        txn.unchanged(Mark::KEY, mark).exists(first.clone());
        for key in keys {
            txn.delete(key);
        }
        settle(target, txn, &first).await?;
    }
}

/// What is put in one transaction.
struct Batch {
    txn: Txn,
    first: Option<Key>,
    bytes: usize,
}

impl Batch {
    fn new(mark: Revision) -> Batch {
        let mut txn = Txn::new();
        txn.unchanged(Mark::KEY, mark);
        Batch { txn, first: None, bytes: 0 }
    }

    /// Whether it is full now.
    fn put(&mut self, key: Key, value: Value) -> bool {
        if self.first.is_none() {
            self.txn.absent(key.clone());
            self.first = Some(key.clone());
        }
        self.bytes += key.as_bytes().len();
        match value {
            Value::Record(bytes) => {
                self.bytes += bytes.len();
                self.txn.put(key, bytes);
            }
            Value::Counter(number) => {
                // A counter holds at most what an `i64` does: every engine sees to it.
                let delta = i64::try_from(number).unwrap_or(i64::MAX);
                self.txn.ops.push(Op::Add { key, delta, limit: None });
            }
        }
        self.txn.ops.len() >= BATCH_OPS || self.bytes >= BATCH_BYTES
    }

    async fn commit(self, target: &dyn Store) -> Result<(), CopyError> {
        let Some(first) = self.first else { return Ok(()) };
        settle(target, self.txn, &first).await
    }
}

/// Commits `txn`, which conflicts on `first` with itself alone: then it has happened.
async fn settle(target: &dyn Store, txn: Txn, first: &Key) -> Result<(), CopyError> {
    match commit(target, txn).await {
        Ok(_) => Ok(()),
        Err(CommitError::Conflict { key, .. }) if key == *first => Ok(()),
        Err(CommitError::Conflict { .. }) => Err(CopyError::Overtaken),
        Err(error) => Err(CopyError::Commit(error)),
    }
}

/// Commits `txn`, sent again while its outcome is unknown: a conflict may then be with itself.
pub(crate) async fn commit(store: &dyn Store, txn: Txn) -> Result<Revision, CommitError> {
    let mut tries = 0;
    loop {
        tries += 1;
        match store.commit(txn.clone()).await {
            Err(CommitError::Unknown { .. }) if tries < TRIES_MAX => {}
            ended => return ended,
        }
    }
}

/// The entries of a page as the target must have them: all but the source's own mark.
fn carried(page: Vec<(Key, Entry)>, carry: Carry<'_>) -> Result<Vec<(Key, Value)>, CopyError> {
    let entries = page.into_iter().filter(|(key, _)| *key != Mark::KEY);
    let carry = |(key, entry): (Key, Entry)| match carry(&key, &entry).map_err(CopyError::Carry)? {
        Some(changed) => Ok((key, Value::Record(changed))),
        None => Ok((key, entry.value)),
    };
    entries.map(carry).collect()
}

/// Reads `target` back beside `source`, which must be at `revision` still.
async fn compare<S: Source + ?Sized>(
    source: &S,
    revision: Revision,
    target: &dyn Store,
    carry: Carry<'_>,
) -> Result<(), CopyError> {
    let (mut expected, mut found) = (source.open().await?, target.snapshot().await?);
    if expected.revision() != revision {
        return Err(CopyError::StillWritten);
    }
    let mut there = Vec::new().into_iter();
    loop {
        let page = expected.next().await?;
        let ended = page.is_empty();
        for wanted in carried(page, carry)? {
            let found = next(&mut *found, &mut there).await?;
            if found.as_ref() != Some(&wanted) {
                return Err(CopyError::Differs { key: wanted.0 });
            }
        }
        if ended {
            return match next(&mut *found, &mut there).await? {
                Some((key, _)) => Err(CopyError::Differs { key }),
                None => Ok(()),
            };
        }
    }
}

/// The next entry of `snapshot` beside the mark; `ready` holds what was read already.
async fn next(
    snapshot: &mut dyn Snapshot,
    ready: &mut std::vec::IntoIter<(Key, Entry)>,
) -> Result<Option<(Key, Value)>, ReadError> {
    loop {
        if let Some((key, entry)) = ready.next() {
            if key == Mark::KEY {
                continue;
            }
            return Ok(Some((key, entry.value)));
        }
        let page = snapshot.next().await?;
        if page.is_empty() {
            return Ok(None);
        }
        *ready = page.into_iter();
    }
}
