//! Watches over the commits that the core still holds.
//!
//! A watch is only a position in the history, so a slow watcher delays nothing else. It gets `Compacted` when the
//! history no longer reaches its position. The exception is the one synchronous watch, for which [replies](super::replies) wait.

use std::sync::Arc;

use async_trait::async_trait;
use planted::Bug;

use super::EngineState;
use crate::port::{Batch, ExposedRevision, KeyRange, Revision, Watch, WatchError};

/// Commits that a watch scans at once.
const WATCH_COMMITS_MAX: usize = 1024;

pub(super) fn open(shared: &Arc<EngineState>, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
    if let Some(reason) = &*shared.closed.read() {
        return Err(WatchError::Closed { reason: reason.clone() });
    }
    match shared.core.read().since(after, 0) {
        Some(_) => {
            Ok(Box::new(EngineWatch { shared: Arc::clone(shared), range: range.clone(), after, is_synchronous: false }))
        }
        None => Err(WatchError::Compacted { after }),
    }
}

struct EngineWatch {
    shared: Arc<EngineState>,
    range: KeyRange,
    /// Everything up to this commit was delivered, or does not touch the range.
    after: Revision,
    is_synchronous: bool,
}

impl Drop for EngineWatch {
    fn drop(&mut self) {
        if self.is_synchronous {
            self.shared.replies.detach();
        }
    }
}

#[async_trait]
impl Watch for EngineWatch {
    async fn next(&mut self) -> Result<Vec<Arc<Batch>>, WatchError> {
        loop {
            if self.is_synchronous {
                self.shared.replies.release(self.after);
            }
            let mut applied = std::pin::pin!(self.shared.applied.notified());
            // From here on, no commit can go unnoticed between the check below and the wait.
            applied.as_mut().enable();
            let batches = self.shared.core.read().since(self.after, WATCH_COMMITS_MAX);
            let Some(batches) = batches else { return Err(WatchError::Compacted { after: self.after }) };
            if let Some(last) = batches.last() {
                self.after = last.revision;
                let mut touched: Vec<_> = batches.iter().filter_map(|batch| self.range.part_of(batch)).collect();
                if planted::is(Bug::WatchLosesTheRest) {
                    touched.truncate(1);
                }
                if !touched.is_empty() {
                    if !self.is_synchronous {
                        self.shared.replies.expose(self.after);
                    }
                    return Ok(touched);
                }
                continue;
            }
            if let Some(reason) = &*self.shared.closed.read() {
                return Err(WatchError::Closed { reason: reason.clone() });
            }
            applied.await;
        }
    }

    fn make_synchronous(&mut self) -> Option<ExposedRevision> {
        let exposed = self.shared.replies.attach(self.after, &self.shared.head)?;
        self.is_synchronous = true;
        Some(exposed)
    }
}
