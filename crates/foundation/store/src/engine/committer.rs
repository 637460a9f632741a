//! The one place where transactions become commits: decide a group, make it durable, apply it, answer.
//!
//! A crash before the journal's reply loses only changes that were never reported. A crash after it leaves commits that are
//! durable and unanswered; their callers must treat them as unknown.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use planted::Bug;
use tokio::sync::{mpsc, oneshot};

use super::replies::{Outcomes, Reply};
use super::{AppendError, EngineState, Journal, Request};
use crate::core::Pending;
use crate::port::{CommitError, Revision, Txn};

/// Transactions that share one durable write.
const GROUP_COMMITS_MAX: usize = 512;
/// The size at which a group is closed. This keeps a single write short, and with it all waiting times.
const GROUP_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The engine's committer. The creator of the engine runs it, on a thread or a task of its own.
pub struct Committer<J> {
    shared: Arc<EngineState>,
    queue: mpsc::Receiver<Request>,
    /// `None` once it has ended.
    journal: Option<J>,
    group: Vec<(Txn, Reply)>,
    closers: Vec<oneshot::Sender<()>>,
}

impl<J: Journal> Committer<J> {
    pub(super) fn new(shared: Arc<EngineState>, queue: mpsc::Receiver<Request>, journal: J) -> Committer<J> {
        Committer { shared, queue, journal: Some(journal), group: Vec::new(), closers: Vec::new() }
    }

    /// Commits until the engine is closed or every handle of it is dropped (`Ok`), or until the journal's state is unknown:
    /// then the process must end and open its store again.
    pub async fn run(mut self) -> Result<(), AppendError> {
        while self.gather().await {
            if let Err(error) = self.commit().await {
                self.end(&error.to_string());
                return Err(error);
            }
            if let Some(journal) = &mut self.journal {
                journal.between_groups(self.queue.len());
            }
        }
        self.end("the store was closed");
        Ok(())
    }

    /// Waits for at least one request, then takes all others that wait. False when no more can come.
    async fn gather(&mut self) -> bool {
        let Some(first) = self.queue.recv().await else { return false };
        let mut bytes = self.take(first);
        while self.group.len() < GROUP_COMMITS_MAX && bytes < GROUP_BYTES_MAX {
            match self.queue.try_recv() {
                Ok(request) => bytes += self.take(request),
                Err(_) => break,
            }
        }
        self.shared.waiting_bytes.fetch_sub(bytes, Ordering::Relaxed);
        true
    }

    fn take(&mut self, request: Request) -> usize {
        match request {
            Request::Commit { txn, bytes, reply } => {
                self.group.push((txn, reply));
                bytes
            }
            Request::Close(closer) => {
                // Requests that are already queued are still received before the end.
                self.queue.close();
                self.closers.push(closer);
                0
            }
        }
    }

    async fn commit(&mut self) -> Result<(), AppendError> {
        let Some(journal) = &mut self.journal else { return Ok(()) };
        let keys = self.group.iter().map(|(txn, _)| txn.ops.len()).sum();
        let mut pending = Pending::with_capacity(self.group.len(), keys);
        let decided: Vec<_> = {
            let core = self.shared.core.read();
            self.group.drain(..).map(|(txn, reply)| (core.prepare(&mut pending, &txn), reply)).collect()
        };
        let late = (planted::is(Bug::RepliesBeforeTheSync) && !pending.is_empty()).then(|| pending.clone());
        // Refusals wait for the write as well: they may depend on a transaction of this very group.
        let outcome = if pending.is_empty() || late.is_some() { Ok(()) } else { journal.append(&pending).await };
        match &outcome {
            Ok(()) => {
                if let Some(revision) = pending.revision() {
                    let mut core = self.shared.core.write();
                    core.apply(pending);
                    // Under the lock: a reader that has seen the new state must not get an older head.
                    self.shared.head.store(revision.as_u64(), Ordering::Release);
                    drop(core);
                    self.shared.applied.notify_waiters();
                }
                // The head, also for a group of refusals: they reveal the commits before them.
                let head = Revision::from_u64(self.shared.head.load(Ordering::Acquire));
                self.shared.replies.send_after(head, decided);
                match late {
                    Some(group) => journal.append(&group).await,
                    None => Ok(()),
                }
            }
            Err(AppendError::Refused(reason)) => {
                refuse(decided, &CommitError::NotNow { reason: reason.clone() });
                Ok(())
            }
            Err(AppendError::Unknown(reason)) => {
                refuse(decided, &CommitError::Unknown { reason: reason.clone() });
                outcome
            }
        }
    }
}

impl<J> Committer<J> {
    /// Drops the journal first, so that a caller that learns of the end can open it again.
    fn end(&mut self, reason: &str) {
        if self.journal.take().is_some() {
            *self.shared.closed.write() = Some(reason.to_owned());
            self.shared.applied.notify_waiters();
            self.closers.clear();
        }
    }
}

impl<J> Drop for Committer<J> {
    fn drop(&mut self) {
        // Without this, watches of an engine whose committer was cancelled would wait for ever.
        self.end("the committer ended");
    }
}

fn refuse(decided: Outcomes, error: &CommitError) {
    decided.into_iter().for_each(|(_, reply)| drop(reply.send(Err(error.clone()))));
}
