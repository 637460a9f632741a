//! Turns a [`Journal`] into a whole [`Store`]: one committer merges waiting transactions into one durable write.
//!
//! Group commit: while one group is being made durable, transactions queue, and all of them share the next write.
//! Transactions are decided sequentially in arrival order. No decision, not even a refusal, is reported before
//! everything that it depends on is durable.
//!
//! Out of scope: threads, files, retries. The creator of an engine chooses where its [`Committer`] runs.

mod committer;
mod replies;
mod watch;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use async_trait::async_trait;
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::{Notify, mpsc, oneshot};

use self::replies::{Replies, Reply};
use crate::core::{Core, Pending, SortedEntries};
use crate::port::{
    CommitError, Entry, Key, KeyRange, Page, ReadError, Revision, Snapshot, Store, Txn, Watch, WatchError,
};

pub use committer::Committer;

/// Transactions that may wait for the committer; more are refused with `NotNow`.
pub const WAITING_COMMITS_MAX: usize = 8192;
/// Bytes of transactions that may wait for the committer; more are refused with `NotNow`.
pub const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Entries in one page of a snapshot.
const SNAPSHOT_PAGE_ENTRIES: usize = 1024;

/// Makes groups of commits durable, in order.
#[async_trait]
pub trait Journal: Send {
    /// Returns when all of `group`, which is not empty, is durable. After a crash a commit exists entirely or not at
    /// all, and only if all earlier ones exist.
    async fn append(&mut self, group: &Pending) -> Result<(), AppendError>;

    /// Called between two groups, with the number of transactions that already wait for the second. A journal with a
    /// thread of its own may pause here, so that more of them share the next write.
    fn between_groups(&mut self, _waiting: usize) {}
}

/// A group was not made durable, or may not have been.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// Nothing was written (no space): the engine continues, and refuses these transactions for now.
    #[error("refused: {0}")]
    Refused(String),
    /// The state of the disk is unknown. The engine ends, because only reopening can determine it.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

/// A request to the committer.
enum Request {
    /// A transaction that has passed its check, with its size.
    Commit { txn: Txn, bytes: usize, reply: Reply },
    /// Commit everything that is queued, then end. The sender is dropped when the journal is closed.
    Close(oneshot::Sender<()>),
}

/// State shared by handles, watches and the committer.
struct EngineState {
    core: RwLock<Core>,
    /// The core's revision, readable without its lock.
    head: AtomicU64,
    /// Bytes of transactions in the queue.
    waiting_bytes: AtomicUsize,
    applied: Notify,
    replies: Replies,
    /// Why the engine ended, once it has.
    closed: RwLock<Option<String>>,
}

/// A store over a journal. Cloning shares it.
#[derive(Clone)]
pub struct Engine {
    shared: Arc<EngineState>,
    queue: mpsc::Sender<Request>,
}

impl Engine {
    /// An engine that starts from `core`, and its committer, which must be run for commits to happen.
    pub fn new<J: Journal>(core: Core, journal: J) -> (Engine, Committer<J>) {
        let (sender, queue) = mpsc::channel(WAITING_COMMITS_MAX);
        let shared = Arc::new(EngineState {
            head: AtomicU64::new(core.revision().as_u64()),
            core: RwLock::new(core),
            waiting_bytes: AtomicUsize::new(0),
            applied: Notify::new(),
            replies: Replies::default(),
            closed: RwLock::new(None),
        });
        (Engine { shared: Arc::clone(&shared), queue: sender }, Committer::new(shared, queue, journal))
    }

    /// Commits the queued transactions, ends the engine, and returns when its journal is closed. Later transactions are
    /// refused, and watches end. Safety does not depend on it: the process can be killed at any moment.
    pub async fn close(&self) {
        let (reply, closed) = oneshot::channel();
        if self.queue.send(Request::Close(reply)).await.is_ok() {
            // The committer drops the sender without an answer when the journal is closed.
            let _let_go = closed.await;
        }
    }

    fn readable(&self) -> Result<(), ReadError> {
        match &*self.shared.closed.read() {
            None => Ok(()),
            Some(reason) => Err(ReadError { reason: reason.clone() }),
        }
    }

    /// The newest state, for a read whose result leaves the engine.
    fn expose_core(&self) -> Result<RwLockReadGuard<'_, Core>, ReadError> {
        self.readable()?;
        let core = self.shared.core.read();
        self.shared.replies.expose(core.revision());
        Ok(core)
    }

    fn enqueue(&self, request: Request, bytes: usize) -> Result<(), CommitError> {
        let waiting = self.shared.waiting_bytes.fetch_add(bytes, Ordering::Relaxed);
        let refused = if waiting > WAITING_BYTES_MAX {
            format!("{waiting} bytes of transactions are already queued")
        } else {
            match self.queue.try_send(request) {
                Ok(()) => return Ok(()),
                Err(mpsc::error::TrySendError::Full(_)) => {
                    format!("{WAITING_COMMITS_MAX} transactions are already queued")
                }
                Err(mpsc::error::TrySendError::Closed(_)) => {
                    self.shared.closed.read().clone().unwrap_or_else(|| "the store is being closed".into())
                }
            }
        };
        self.shared.waiting_bytes.fetch_sub(bytes, Ordering::Relaxed);
        Err(CommitError::NotNow { reason: refused })
    }
}

#[async_trait]
impl Store for Engine {
    async fn get(&self, key: &Key) -> Result<Option<Entry>, ReadError> {
        Ok(self.expose_core()?.get(key))
    }

    async fn range(&self, range: &KeyRange, limit: usize) -> Result<Page, ReadError> {
        Ok(self.expose_core()?.range(range, limit))
    }

    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        watch::open(&self.shared, range, after)
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        let core = self.expose_core()?;
        Ok(Box::new(EngineSnapshot { revision: core.revision(), rest: core.snapshot() }))
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        let bytes = txn.weigh().map_err(CommitError::Invalid)?;
        let (reply, answer) = oneshot::channel();
        self.enqueue(Request::Commit { txn, bytes, reply }, bytes)?;
        answer.await.unwrap_or_else(|_| Err(CommitError::Unknown { reason: "the committer ended".into() }))
    }

    async fn head(&self) -> Result<Revision, ReadError> {
        self.readable()?;
        let head = Revision::from_u64(self.shared.head.load(Ordering::Acquire));
        self.shared.replies.expose(head);
        Ok(head)
    }

    fn head_now(&self) -> Option<Revision> {
        self.readable().ok().map(|()| Revision::from_u64(self.shared.head.load(Ordering::Acquire)))
    }
}

struct EngineSnapshot {
    revision: Revision,
    rest: SortedEntries,
}

#[async_trait]
impl Snapshot for EngineSnapshot {
    fn revision(&self) -> Revision {
        self.revision
    }

    async fn next(&mut self) -> Result<Vec<(Key, Entry)>, ReadError> {
        Ok(self.rest.by_ref().take(SNAPSHOT_PAGE_ENTRIES).collect())
    }
}
