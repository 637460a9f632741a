//! Wakes the tasks that wait for a change under some key prefixes, and no others.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::port::{Batch, Revision};

/// One subscription for each list of prefixes in the code.
#[derive(Default)]
pub(super) struct Changes(Mutex<Vec<Arc<Subscription>>>);

pub(super) struct Subscription {
    prefixes: &'static [&'static str],
    /// Nothing under the prefixes has changed after this revision.
    latest: AtomicU64,
    /// Rises when entries may have changed without a commit.
    invalidations: AtomicU64,
    changed: Notify,
}

impl Changes {
    /// The subscription to `prefixes`. `now` returns the view's revision, which advances before [`Changes::publish`].
    pub(super) fn subscribe(
        &self,
        prefixes: &'static [&'static str],
        now: impl FnOnce() -> Revision,
    ) -> Arc<Subscription> {
        let mut all = self.0.lock();
        if let Some(found) = all.iter().find(|it| it.prefixes == prefixes) {
            return Arc::clone(found);
        }
        let new = Arc::new(Subscription {
            prefixes,
            latest: AtomicU64::new(now().as_u64()),
            invalidations: AtomicU64::new(0),
            changed: Notify::new(),
        });
        all.push(Arc::clone(&new));
        new
    }

    /// The view has applied `batches`.
    pub(super) fn publish(&self, batches: &[Arc<Batch>]) {
        for subscription in self.0.lock().iter() {
            if let Some(batch) = batches.iter().rfind(|batch| subscription.includes(batch)) {
                subscription.advance(batch.revision);
            }
        }
    }

    /// Wakes all waiting tasks, also those that have seen the view's revision.
    pub(super) fn invalidate(&self) {
        for subscription in self.0.lock().iter() {
            subscription.invalidations.fetch_add(1, Ordering::SeqCst);
            subscription.changed.notify_waiters();
        }
    }

    /// The view was replaced by the state at `revision`.
    pub(super) fn publish_all(&self, revision: Revision) {
        self.0.lock().iter().for_each(|subscription| subscription.advance(revision));
    }
}

impl Subscription {
    pub(super) async fn changed_after(&self, seen: Revision) {
        let invalidations = self.invalidations.load(Ordering::SeqCst);
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            if self.latest.load(Ordering::SeqCst) > seen.as_u64()
                || self.invalidations.load(Ordering::SeqCst) != invalidations
            {
                return;
            }
            changed.await;
        }
    }

    fn includes(&self, batch: &Batch) -> bool {
        batch.events.iter().map(|event| event.key.as_bytes()).any(|key| {
            let mut prefixes = self.prefixes.iter().map(|prefix| prefix.as_bytes());
            // Most keys already differ in their first byte.
            prefixes
                .any(|prefix| prefix.first().is_none_or(|first| key.first() == Some(first)) && key.starts_with(prefix))
        })
    }

    fn advance(&self, revision: Revision) {
        self.latest.fetch_max(revision.as_u64(), Ordering::SeqCst);
        self.changed.notify_waiters();
    }
}
