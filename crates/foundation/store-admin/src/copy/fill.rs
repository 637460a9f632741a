//! Fills an empty store from a source.
//!
//! After a crash, the store is marked as being filled and is not a cell. The next run clears it and starts over: a
//! partial copy is worthless, and the source may have changed. Every batch has the mark of its own run as a
//! precondition, so if two runs fill one store, only the later one succeeds.
//!
//! Revisions are local to a store: an entry gets new ones when it is written here. Code that needs the old ones stores
//! them in the record (see [`Transform`]).

use async_trait::async_trait;
use bytes::Bytes;
use store::port::{LIMITS, Snapshot};
use store::{CommitError, Entry, Generation, Key, KeyRange, Op, ReadError, Record, Revision, Store, Txn, Value};
use store_format::{Mark, NotACell, State};

/// How often a commit with an unknown outcome is retried.
const TRIES_MAX: usize = 16;
/// Operations in one batch: the limit without its two preconditions.
const BATCH_OPS: usize = LIMITS.operations - 2;
/// Bytes in one batch; one more entry may still be in it.
const BATCH_BYTES: usize = LIMITS.bytes - LIMITS.value_bytes - 4 * LIMITS.key_bytes;
/// Entries that are removed at a time.
const PAGE: usize = BATCH_OPS;

/// Rewrites a record for the new store; `None`: copy it unchanged.
pub type Transform<'a> = &'a (dyn Fn(&Key, &Entry) -> Result<Option<Bytes>, String> + Sync);

/// A source that can be read from its start repeatedly, with the same content each time.
#[async_trait]
pub trait Source: Sync {
    /// Opens a snapshot of the whole source.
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
        /// A description of its content.
        found: String,
    },
    /// The target has another generation than expected.
    #[error("the target has generation {found}, and must have {wanted}: use an empty one")]
    Generation {
        /// The target's generation.
        found: Generation,
        /// The required generation.
        wanted: Generation,
    },
    /// One of the two stores is not a usable cell.
    #[error(transparent)]
    NotACell(#[from] NotACell),
    /// The source was written to during the copy.
    #[error("the source was written to while it was copied: stop every process of the cell, then run this again")]
    StillWritten,
    /// Another copy fills the same store.
    #[error("another copy into the same store has begun: run only one of them")]
    Superseded,
    /// A record cannot be transformed for the new store.
    #[error("{0}")]
    Transform(String),
    /// The target differs from the source.
    #[error("{key} differs between the target and the source: run this again, and check the target's disk")]
    Differs {
        /// The first key that differs.
        key: Key,
    },
    /// A read failed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A write failed.
    #[error("cannot write to the target")]
    Commit(#[source] CommitError),
}

/// The result of a fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FillSummary {
    /// Entries of the source.
    pub entries: u64,
    /// The revision of the source's state.
    pub revision: Revision,
    /// The revision of the target's mark.
    pub(crate) mark: Revision,
}

/// Fills `target` from `source`, reads it back and marks it complete: for a source that need not be abandoned.
/// `arriving` names the source and the target's generation. `last_writes` are part of the commit that completes it.
/// May be rerun after a crash.
///
/// # Errors
/// See [`CopyError`]; the target is then not a cell, or does not belong to this copy.
pub async fn fill<S: Source + ?Sized>(
    source: &S,
    target: &dyn Store,
    arriving: &Mark,
    transform: Transform<'_>,
    last_writes: Txn,
) -> Result<FillSummary, CopyError> {
    let filled = fill_and_compare(source, target, arriving, transform).await?;
    complete(target, arriving, &filled, last_writes).await?;
    Ok(filled)
}

/// All of [`fill`] but the last step.
pub(crate) async fn fill_and_compare<S: Source + ?Sized>(
    source: &S,
    target: &dyn Store,
    arriving: &Mark,
    transform: Transform<'_>,
) -> Result<FillSummary, CopyError> {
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
        for (key, value) in transformed(page, transform)? {
            entries += 1;
            if batch.put(key, value) {
                std::mem::replace(&mut batch, Batch::new(mark)).commit(target).await?;
            }
        }
    }
    batch.commit(target).await?;
    compare(source, revision, target, transform).await?;
    Ok(FillSummary { entries, revision, mark })
}

/// Declares `target` complete with `txn`: the commit that makes it a cell.
pub(crate) async fn complete(
    target: &dyn Store,
    arriving: &Mark,
    filled: &FillSummary,
    mut txn: Txn,
) -> Result<(), CopyError> {
    let here = Mark { state: State::Complete, ..arriving.clone() };
    txn.replace(Mark::KEY, filled.mark, here.encode());
    match commit(target, txn).await {
        Ok(_) => Ok(()),
        // The conflict is with this run's own commit of unknown outcome, or with another run.
        Err(CommitError::Conflict { .. }) => match Mark::of(target).await? {
            Some((found, _)) if found == here => Ok(()),
            Some(_) | None => Err(CopyError::Superseded),
        },
        Err(error) => Err(CopyError::Commit(error)),
    }
}

/// Claims the target for this run: it is not a cell until it is complete.
async fn begin(target: &dyn Store, arriving: &Mark) -> Result<Revision, CopyError> {
    let mut txn = Txn::new();
    match Mark::of(target).await? {
        None => {
            if let Some((key, _)) = target.range(&KeyRange::all(), 1).await?.entries.into_iter().next() {
                return Err(CopyError::NotEmpty { found: format!("it holds {key}") });
            }
            txn.create(Mark::KEY, arriving.encode());
        }
        Some((Mark { state: State::Filling, .. }, revision)) => {
            txn.replace(Mark::KEY, revision, arriving.encode());
        }
        // The cell returns from the store that it was copied to: the content here is its old state.
        Some((Mark { state: State::Abandoned, location: place, .. }, revision)) if place == arriving.location => {
            txn.replace(Mark::KEY, revision, arriving.encode());
        }
        Some((Mark { state: State::Complete, location: place, .. }, _)) if place.is_empty() => {
            return Err(CopyError::NotEmpty { found: "it is a cell".into() });
        }
        Some((Mark { state: State::Complete, location: place, .. }, _)) => {
            return Err(CopyError::NotEmpty { found: format!("it is a cell, which came from {place}") });
        }
        Some((Mark { state: State::Abandoned, location: place, .. }, _)) => {
            return Err(CopyError::NotEmpty { found: format!("it held a cell, which is in {place} now") });
        }
    }
    match commit(target, txn).await {
        Ok(revision) => Ok(revision),
        Err(CommitError::Conflict { .. }) => match Mark::of(target).await? {
            Some((found, revision)) if found == *arriving => Ok(revision),
            Some(_) | None => Err(CopyError::Superseded),
        },
        Err(error) => Err(CopyError::Commit(error)),
    }
}

/// Removes the leftovers of an earlier run.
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
        commit_once(target, txn, &first).await?;
    }
}

/// The entries of one transaction.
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

    /// Adds an entry. Returns whether the batch is full.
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
                // Every engine limits counters to the range of an `i64`.
                let delta = i64::try_from(number).unwrap_or(i64::MAX);
                self.txn.ops.push(Op::Add { key, delta, limit: None });
            }
        }
        self.txn.ops.len() >= BATCH_OPS || self.bytes >= BATCH_BYTES
    }

    async fn commit(self, target: &dyn Store) -> Result<(), CopyError> {
        let Some(first) = self.first else { return Ok(()) };
        commit_once(target, self.txn, &first).await
    }
}

/// Commits `txn`. A conflict on `first` can only be with an earlier attempt of `txn`, so it counts as success.
async fn commit_once(target: &dyn Store, txn: Txn, first: &Key) -> Result<(), CopyError> {
    match commit(target, txn).await {
        Ok(_) => Ok(()),
        Err(CommitError::Conflict { key, .. }) if key == *first => Ok(()),
        Err(CommitError::Conflict { .. }) => Err(CopyError::Superseded),
        Err(error) => Err(CopyError::Commit(error)),
    }
}

/// Commits `txn`, retrying while its outcome is unknown. A conflict may then be with an earlier attempt.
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

/// The transformed entries of a page, without the source's own mark.
fn transformed(page: Vec<(Key, Entry)>, transform: Transform<'_>) -> Result<Vec<(Key, Value)>, CopyError> {
    let entries = page.into_iter().filter(|(key, _)| *key != Mark::KEY);
    let transform = |(key, entry): (Key, Entry)| match transform(&key, &entry).map_err(CopyError::Transform)? {
        Some(changed) => Ok((key, Value::Record(changed))),
        None => Ok((key, entry.value)),
    };
    entries.map(transform).collect()
}

/// Compares `target` with `source`, which must still be at `revision`.
async fn compare<S: Source + ?Sized>(
    source: &S,
    revision: Revision,
    target: &dyn Store,
    transform: Transform<'_>,
) -> Result<(), CopyError> {
    let (mut expected, mut found) = (source.open().await?, target.snapshot().await?);
    if expected.revision() != revision {
        return Err(CopyError::StillWritten);
    }
    let mut buffered = Vec::new().into_iter();
    loop {
        let page = expected.next().await?;
        let ended = page.is_empty();
        for wanted in transformed(page, transform)? {
            let found = next(&mut *found, &mut buffered).await?;
            if found.as_ref() != Some(&wanted) {
                return Err(CopyError::Differs { key: wanted.0 });
            }
        }
        if ended {
            return match next(&mut *found, &mut buffered).await? {
                Some((key, _)) => Err(CopyError::Differs { key }),
                None => Ok(()),
            };
        }
    }
}

/// The next entry of `snapshot` other than the mark; `ready` buffers entries that were already read.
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
