//! Test doubles: stores that delegate to another store, except for the methods that they override.
//!
//! A double implements [`Double`], by this path and without importing it, because a [`Store`] has methods of the same
//! names. It defines only the methods that it overrides.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use parking_lot::Mutex;

use crate::port::{
    Batch, CommitError, Entry, Key, KeyRange, Page, ReadError, Revision, Snapshot, Store, Txn, Watch, WatchError,
};

/// A store that delegates every method that it does not override.
#[async_trait]
pub trait Double: Send + Sync {
    /// The underlying store.
    fn real(&self) -> &dyn Store;

    /// In place of [`Store::get`].
    async fn get(&self, key: &Key) -> Result<Option<Entry>, ReadError> {
        self.real().get(key).await
    }

    /// In place of [`Store::range`].
    async fn range(&self, range: &KeyRange, limit: usize) -> Result<Page, ReadError> {
        self.real().range(range, limit).await
    }

    /// In place of [`Store::watch`].
    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        self.real().watch(range, after).await
    }

    /// In place of [`Store::snapshot`].
    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        self.real().snapshot().await
    }

    /// In place of [`Store::commit`].
    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        self.real().commit(txn).await
    }

    /// In place of [`Store::head`].
    async fn head(&self) -> Result<Revision, ReadError> {
        self.real().head().await
    }
}

#[async_trait]
impl<D: Double> Store for D {
    async fn get(&self, key: &Key) -> Result<Option<Entry>, ReadError> {
        Double::get(self, key).await
    }

    async fn range(&self, range: &KeyRange, limit: usize) -> Result<Page, ReadError> {
        Double::range(self, range, limit).await
    }

    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        Double::watch(self, range, after).await
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        Double::snapshot(self).await
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        Double::commit(self, txn).await
    }

    async fn head(&self) -> Result<Revision, ReadError> {
        Double::head(self).await
    }
}

/// A store that reports an unknown outcome for every other commit, although it was applied.
pub struct ForgetfulStore {
    inner: Arc<dyn Store>,
    commits: AtomicUsize,
}

impl ForgetfulStore {
    /// Wraps `inner`; the first commit already has an unknown outcome.
    pub fn new(inner: Arc<dyn Store>) -> ForgetfulStore {
        ForgetfulStore { inner, commits: AtomicUsize::new(0) }
    }
}

#[async_trait]
impl Double for ForgetfulStore {
    fn real(&self) -> &dyn Store {
        &*self.inner
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        let result = self.inner.commit(txn).await;
        let forgets = self.commits.fetch_add(1, Ordering::Relaxed).is_multiple_of(2);
        if forgets { Err(CommitError::Unknown { reason: "forgotten".into() }) } else { result }
    }
}

/// A store that loses the answer to its first commit, while other callers change something.
pub struct LostAnswer {
    inner: Arc<dyn Store>,
    happens: bool,
    meanwhile: Mutex<Option<Vec<Txn>>>,
}

impl LostAnswer {
    /// `inner`, where the first commit `happens` or not, and `meanwhile` is committed before the next request.
    pub fn new(inner: Arc<dyn Store>, happens: bool, meanwhile: Vec<Txn>) -> LostAnswer {
        LostAnswer { inner, happens, meanwhile: Mutex::new(Some(meanwhile)) }
    }
}

#[async_trait]
impl Double for LostAnswer {
    fn real(&self) -> &dyn Store {
        &*self.inner
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        let Some(meanwhile) = self.meanwhile.lock().take() else { return self.inner.commit(txn).await };
        if self.happens {
            self.inner.commit(txn).await?;
        }
        for other in meanwhile {
            self.inner.commit(other).await?;
        }
        Err(CommitError::Unknown { reason: "its answer was lost".into() })
    }
}

/// Changes the batches that a watch is about to deliver.
type BatchFilter = Arc<dyn Fn(&mut Vec<Arc<Batch>>) + Send + Sync>;

/// A store whose watches of all keys, such as a view's, lose changes without an error.
pub struct LossyWatches {
    inner: Arc<dyn Store>,
    filter: BatchFilter,
}

impl LossyWatches {
    /// Wraps `inner`; `filter` removes the lost changes from each delivery.
    pub fn new(inner: Arc<dyn Store>, filter: impl Fn(&mut Vec<Arc<Batch>>) + Send + Sync + 'static) -> LossyWatches {
        LossyWatches { inner, filter: Arc::new(filter) }
    }

    /// Wraps `inner`, and loses each commit that changes `key`.
    pub fn losing(inner: Arc<dyn Store>, key: Key) -> LossyWatches {
        LossyWatches::new(inner, move |batches| {
            batches.retain(|batch| batch.events.iter().all(|event| event.key != key));
        })
    }
}

#[async_trait]
impl Double for LossyWatches {
    fn real(&self) -> &dyn Store {
        &*self.inner
    }

    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        let inner = self.inner.watch(range, after).await?;
        if *range != KeyRange::all() {
            return Ok(inner);
        }
        Ok(Box::new(FilteredWatch { inner, filter: Arc::clone(&self.filter) }))
    }
}

struct FilteredWatch {
    inner: Box<dyn Watch>,
    filter: BatchFilter,
}

#[async_trait]
impl Watch for FilteredWatch {
    async fn next(&mut self) -> Result<Vec<Arc<Batch>>, WatchError> {
        loop {
            let mut batches = self.inner.next().await?;
            (self.filter)(&mut batches);
            if !batches.is_empty() {
                return Ok(batches);
            }
        }
    }
}
