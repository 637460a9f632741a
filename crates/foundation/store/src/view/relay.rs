//! One watch for a whole process: relays the batches that the view receives to all other watches through it.
//!
//! The latest batches are retained, so that a watch that begins slightly in the past, or whose owner is busy, can
//! resume. A watch that needs older ones uses a watch of its own until it has caught up with the view. A reported
//! change is always visible in the view already.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use futures_util::future::{Either, select};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::core::weight;
use crate::port::{Batch, KeyRange, Revision, Store, Watch, WatchError};

/// Limits of the retained batches: nearly half a second of a cell at full speed, for watchers that work in rounds.
const BATCHES_MAX: usize = 4096;
const BYTES_MAX: usize = 12 << 20;

/// The batches that a view has received recently.
#[derive(Default)]
pub(crate) struct Relay {
    latest: Mutex<RecentBatches>,
    published: Notify,
    /// Rises when the relayed batches have proved to be incomplete.
    invalidations: AtomicU64,
}

#[derive(Default)]
struct RecentBatches {
    /// All batches after this revision are retained. `None`: the view is not following.
    since: Option<Revision>,
    /// Each with its weight, so that dropping one does not read it.
    batches: VecDeque<(Arc<Batch>, usize)>,
    bytes: usize,
}

impl RecentBatches {
    fn keep(&mut self, batch: &Arc<Batch>) {
        let bytes = weight(batch);
        self.bytes += bytes;
        self.batches.push_back((Arc::clone(batch), bytes));
        while self.batches.len() > BATCHES_MAX || self.bytes > BYTES_MAX {
            let Some((oldest, bytes)) = self.batches.pop_front() else { return };
            self.bytes -= bytes;
            self.since = Some(oldest.revision);
        }
    }

    fn reaches_back_to(&self, after: Revision) -> bool {
        self.since.is_some_and(|since| since <= after)
    }

    /// The batches after a revision.
    fn after(&self, after: Revision) -> impl Iterator<Item = &Arc<Batch>> {
        // Most watchers are nearly current, and older batches have left the cache.
        let newer = self.batches.iter().rev().take_while(|(batch, _)| batch.revision > after).count();
        self.batches.range(self.batches.len() - newer..).map(|(batch, _)| batch)
    }
}

impl Relay {
    /// The view is at `revision` and receives all later commits.
    pub(super) fn begin(&self, revision: Revision) {
        *self.latest.lock() = RecentBatches { since: Some(revision), ..RecentBatches::default() };
        self.published.notify_waiters();
    }

    /// The view has received and applied `batches`.
    pub(super) fn publish(&self, batches: &[Arc<Batch>]) {
        let mut latest = self.latest.lock();
        batches.iter().for_each(|batch| latest.keep(batch));
        drop(latest);
        self.published.notify_waiters();
    }

    /// Fails all open watches, so that their owners list again: they have missed the same changes as the view.
    pub(super) fn invalidate(&self) {
        self.invalidations.fetch_add(1, Ordering::SeqCst);
        self.published.notify_waiters();
    }

    /// The view receives nothing any more.
    pub(super) fn end(&self) {
        *self.latest.lock() = RecentBatches::default();
        self.published.notify_waiters();
    }

    fn reaches_back_to(&self, after: Revision) -> bool {
        self.latest.lock().reaches_back_to(after)
    }
}

/// A watch of `store` that shares the batches of `relay`.
pub(crate) async fn watch(
    relay: &Arc<Relay>,
    store: &Arc<dyn Store>,
    range: &KeyRange,
    after: Revision,
) -> Result<Box<dyn Watch>, WatchError> {
    let invalidations = relay.invalidations.load(Ordering::SeqCst);
    let own = if relay.reaches_back_to(after) { None } else { Some(store.watch(range, after).await?) };
    let (relay, store, range) = (Arc::clone(relay), Arc::clone(store), range.clone());
    Ok(Box::new(RelayedWatch { relay, store, range, after, own, invalidations }))
}

struct RelayedWatch {
    relay: Arc<Relay>,
    store: Arc<dyn Store>,
    range: KeyRange,
    after: Revision,
    own: Option<Box<dyn Watch>>,
    /// The relay's count when this watch was opened.
    invalidations: u64,
}

impl RelayedWatch {
    /// Returns the retained batches of the range, and advances; `None`: some have been dropped.
    fn take_retained(&mut self) -> Option<Vec<Arc<Batch>>> {
        let latest = self.relay.latest.lock();
        if !latest.reaches_back_to(self.after) {
            return None;
        }
        let (mut found, mut seen) = (Vec::new(), self.after);
        for batch in latest.after(self.after) {
            seen = batch.revision;
            found.extend(self.range.part_of(batch));
        }
        self.after = seen;
        Some(found)
    }
}

#[async_trait]
impl Watch for RelayedWatch {
    async fn next(&mut self) -> Result<Vec<Arc<Batch>>, WatchError> {
        let relay = Arc::clone(&self.relay);
        loop {
            let mut published = std::pin::pin!(relay.published.notified());
            published.as_mut().enable();
            if relay.invalidations.load(Ordering::SeqCst) != self.invalidations {
                return Err(WatchError::Compacted { after: self.after });
            }
            if let Some(own) = &mut self.own {
                let batches = match select(own.next(), published).await {
                    Either::Left((batches, _)) => batches?,
                    Either::Right(_) => continue,
                };
                self.after = batches.last().map_or(self.after, |last| last.revision);
                if relay.reaches_back_to(self.after) {
                    self.own = None;
                }
                return Ok(batches);
            }
            match self.take_retained() {
                Some(found) if found.is_empty() => published.await,
                Some(found) => return Ok(found),
                None => self.own = Some(self.store.watch(&self.range, self.after).await?),
            }
        }
    }
}

#[cfg(test)]
mod tests;
