//! Commit hooks: additions to transactions that another part of the process commits.
//!
//! For example, the record that a request was executed must be written by the same commit that executes it. The request
//! handler therefore gets its services with a [`CommitHook`] ([`Hookable`]). The hook sees each of their transactions
//! before the store does, and may add to it. Services without a hook are unaffected.
//!
//! Out of scope: the additions and the meaning of an outcome; the hook defines both.

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;

use crate::port::{
    CommitError, Entry, Key, KeyRange, Page, ReadError, Revision, Snapshot, Store, Txn, Watch, WatchError,
};
use crate::view::{Reader, Relay, watch};

/// Intercepts each transaction between services and the store.
#[async_trait]
pub trait CommitHook: Send + Sync {
    /// Commits `txn` in `store` with the hook's additions, or fails as the store would.
    async fn commit(&self, store: &dyn Store, txn: Txn) -> Result<Revision, CommitError>;
}

/// Services that can be used with a commit hook.
pub trait Hookable: Sized {
    /// The same services, with this hook on their commits; `None`: without one, for commits that prepare or clean up.
    #[must_use]
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Self;
}

impl<T: Hookable> Hookable for Arc<T> {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Arc<T> {
        Arc::new((**self).with_commit_hook(commit_hook))
    }
}

/// Nothing is committed.
impl Hookable for () {
    fn with_commit_hook(&self, _commit_hook: Option<&Arc<dyn CommitHook>>) {}
}

/// Sees every transaction that is committed through a view, and learns which of them were applied.
pub trait CommitObserver: Send + Sync {
    /// Reads the records that [`before_commit`](Self::before_commit) needs, so that a loading view fetches them.
    fn read_inputs(&self, _reader: &Reader<'_>, _txn: &Txn) {}

    /// Called before `txn` is committed. The returned function runs once it is applied; it does not run if the outcome
    /// is unknown, or was resolved in another way. Both must be short, and must not block.
    fn before_commit(&self, txn: &Txn) -> Option<Box<dyn FnOnce(Revision) + Send>>;
}

/// The store behind a view, with the view's own watch and an optional commit observer.
pub(crate) struct ObservedStore {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) relay: Arc<Relay>,
    pub(crate) observer: OnceLock<Arc<dyn CommitObserver>>,
}

impl ObservedStore {
    /// Shows `txn` to the observer. Returns the function to call once it is applied.
    fn before_commit(&self, txn: &Txn) -> impl FnOnce(Revision) + Send + use<> {
        let on_applied = self.observer.get().and_then(|observer| observer.before_commit(txn));
        move |revision| {
            if let Some(on_applied) = on_applied {
                on_applied(revision);
            }
        }
    }
}

#[async_trait]
impl Store for ObservedStore {
    async fn get(&self, key: &Key) -> Result<Option<Entry>, ReadError> {
        self.store.get(key).await
    }

    async fn range(&self, range: &KeyRange, limit: usize) -> Result<Page, ReadError> {
        self.store.range(range, limit).await
    }

    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        watch(&self.relay, &self.store, range, after).await
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        self.store.snapshot().await
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        let on_applied = self.before_commit(&txn);
        self.store.commit(txn).await.inspect(|revision| on_applied(*revision))
    }

    async fn commit_borrowed(&self, txn: &Txn) -> Result<Revision, CommitError> {
        let on_applied = self.before_commit(txn);
        self.store.commit_borrowed(txn).await.inspect(|revision| on_applied(*revision))
    }

    async fn head(&self) -> Result<Revision, ReadError> {
        self.store.head().await
    }

    fn head_now(&self) -> Option<Revision> {
        self.store.head_now()
    }
}
