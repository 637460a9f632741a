//! Adds the format level to every commit as a precondition.
//!
//! The guard caches the revision of the mark. When a commit conflicts on it, nothing has happened: the guard reads the mark again,
//! and repeats the commit if this release supports the new level. Callers never see that conflict.

use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use proto::release::Format;
use store::port::Snapshot;
use store::{
    CommitError, Entry, Key, KeyRange, Op, Page, Precondition, ReadError, Revision, Store, Txn, TxnError, Watch,
    WatchError,
};

use crate::mark::{self, Mark};

/// The format level that is needed to store a value under a key.
pub type RequiredFormat = fn(&[u8], &[u8]) -> Format;

/// How often a commit is repeated because the mark has changed.
const ATTEMPTS_MAX: usize = 3;

/// A store whose commits obey the cell's format level.
pub struct Guard {
    store: Arc<dyn Store>,
    required: RequiredFormat,
    /// The precondition on the mark as it was last read, and the level that the mark states.
    cached: Mutex<Option<(Precondition, Format)>>,
}

impl Guard {
    /// Guards the commits to `store`.
    pub fn new(store: Arc<dyn Store>, required: RequiredFormat) -> Guard {
        Guard { store, required, cached: Mutex::default() }
    }

    async fn refresh(&self) -> Result<(Precondition, Format), CommitError> {
        let read = mark::precondition(&*self.store, Format::CURRENT).await;
        let read = read.map_err(|error| CommitError::NotNow { reason: error.to_string() })?;
        *self.cached.lock() = Some(read.clone());
        Ok(read)
    }

    /// Refuses the first record of `txn` that a cell of level `format` must not store.
    fn check(&self, txn: &Txn, format: Format) -> Result<(), TxnError> {
        if format >= Format::CURRENT {
            return Ok(());
        }
        txn.ops.iter().try_for_each(|op| {
            let Op::Put(key, value) = op else { return Ok(()) };
            let required = (self.required)(key.as_bytes(), value);
            if required > format && *key != Mark::KEY {
                return Err(TxnError::NeedsFormat { key: key.clone(), format: required.number() });
            }
            Ok(())
        })
    }

    async fn commit_guarded(&self, txn: &Txn) -> Result<Revision, CommitError> {
        let mut cached = self.cached.lock().clone();
        for _ in 0..ATTEMPTS_MAX {
            let precondition = match cached.take().filter(|(_, format)| self.check(txn, *format).is_ok()) {
                Some((precondition, _)) => precondition,
                None => {
                    let (precondition, format) = self.refresh().await?;
                    self.check(txn, format).map_err(CommitError::Invalid)?;
                    precondition
                }
            };
            let mut guarded = txn.clone_for_commit();
            guarded.require(precondition);
            match self.store.commit(guarded).await {
                Err(CommitError::Conflict { index, .. }) if index == txn.preconditions.len() => {}
                outcome => return outcome,
            }
        }
        Err(CommitError::NotNow { reason: "the state of the store keeps changing".into() })
    }
}

#[async_trait]
impl Store for Guard {
    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        self.commit_guarded(&txn).await
    }

    async fn commit_borrowed(&self, txn: &Txn) -> Result<Revision, CommitError> {
        self.commit_guarded(txn).await
    }

    async fn get(&self, key: &Key) -> Result<Option<Entry>, ReadError> {
        self.store.get(key).await
    }

    async fn range(&self, range: &KeyRange, limit: usize) -> Result<Page, ReadError> {
        self.store.range(range, limit).await
    }

    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        self.store.watch(range, after).await
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        self.store.snapshot().await
    }

    async fn head(&self) -> Result<Revision, ReadError> {
        self.store.head().await
    }

    fn head_now(&self) -> Option<Revision> {
        self.store.head_now()
    }
}
