//! A store that triggers measurements, and refuses users' writes while etcd is short of space.
//!
//! Each write adds to etcd's history, also one that replaces a record by one of the same size. Deletes, detaches, logins,
//! operators and the cell's own commits are never refused.

use std::sync::Arc;

use async_trait::async_trait;
use store::port::Snapshot;
use store::{CommitError, Entry, Key, KeyRange, Op, Page, ReadError, Revision, Store, Txn, Watch, WatchError};
use world::origin::{ActorType, Origin};

use crate::space::monitor::Monitor;

/// A store whose commits obey its [`Monitor`].
pub struct Guard {
    store: Arc<dyn Store>,
    monitor: Arc<Monitor>,
}

impl Guard {
    /// Guards the commits to `store`.
    pub fn new(store: Arc<dyn Store>, monitor: &Arc<Monitor>) -> Guard {
        Guard { store, monitor: Arc::clone(monitor) }
    }

    fn admit(&self, txn: &Txn) -> Result<(), CommitError> {
        let may_refuse = || user_change().is_some_and(|origin| !origin.is_removal());
        if !self.monitor.admit_write(written_bytes(txn), may_refuse) {
            let reason = "etcd is near its quota; `mainstay status` names the fix".into();
            return Err(CommitError::NotNow { reason });
        }
        Ok(())
    }
}

/// The origin of the running task, if that is a user's request for a change.
fn user_change() -> Option<Arc<Origin>> {
    world::origin::current().filter(|origin| {
        origin.actor.get().is_some_and(|actor| actor.actor_type == ActorType::User)
            && !["GET ", "HEAD "].iter().any(|method| origin.action.starts_with(method))
            && origin.login.lock().is_none()
    })
}

fn written_bytes(txn: &Txn) -> u64 {
    let bytes = txn.ops.iter().map(|op| match op {
        Op::Put(key, value) => key.as_bytes().len() + value.len(),
        Op::Delete(key) | Op::Add { key, .. } => key.as_bytes().len(),
    });
    bytes.sum::<usize>() as u64
}

#[async_trait]
impl Store for Guard {
    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        self.admit(&txn)?;
        self.store.commit(txn).await
    }

    async fn commit_borrowed(&self, txn: &Txn) -> Result<Revision, CommitError> {
        self.admit(txn)?;
        self.store.commit_borrowed(txn).await
    }

    /// Every decision begins with this call, so it can use the new measurement.
    async fn head(&self) -> Result<Revision, ReadError> {
        if self.monitor.is_due() && user_change().is_some() {
            Box::pin(self.monitor.prepare_write()).await;
        }
        self.store.head().await
    }

    fn head_now(&self) -> Option<Revision> {
        self.store.head_now().filter(|_| !self.monitor.is_due() || user_change().is_none())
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
}
