//! Replaces a view that cannot be trusted any more, and counts how often that happened.
//!
//! Only the task that follows the store reloads, so a reload never races with a commit being applied.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::Notify;

use super::View;
use crate::port::ReadError;

/// Why a view was reloaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReloadCause {
    /// Its watch could not continue without missing changes. The view was old, but correct.
    Gap,
    /// It failed a [comparison](View::compare) with the store.
    Audit,
}

impl ReloadCause {
    /// All causes.
    pub const ALL: [ReloadCause; 2] = [ReloadCause::Gap, ReloadCause::Audit];

    /// Its name in logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            ReloadCause::Gap => "gap",
            ReloadCause::Audit => "audit",
        }
    }
}

/// The requested and the finished reloads of a view.
#[derive(Default)]
pub(super) struct Reloads {
    is_requested: AtomicBool,
    requests: Arc<Notify>,
    counts: [AtomicU64; ReloadCause::ALL.len()],
    finished: Notify,
}

impl Reloads {
    pub(super) fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::SeqCst)
    }

    /// Notified with each request.
    pub(super) fn requests(&self) -> Arc<Notify> {
        Arc::clone(&self.requests)
    }

    /// Requests a reload, also if the result is dropped. The result completes after the next one.
    pub(super) fn request(&self) -> impl Future<Output = ()> + Send {
        let finished = self.finished.notified();
        self.is_requested.store(true, Ordering::SeqCst);
        self.requests.notify_one();
        finished
    }
}

impl View {
    /// How often the view was reloaded for `cause`.
    pub fn reload_count(&self, cause: ReloadCause) -> u64 {
        self.reloads.counts[cause as usize].load(Ordering::SeqCst)
    }

    pub(super) async fn reload(&self) -> Result<(), ReadError> {
        let from = self.revision();
        if let Err(error) = self.list().await {
            if self.reloads.is_requested() {
                // The next watch may be healthy, and must end nevertheless.
                self.reloads.requests.notify_one();
            }
            return Err(error);
        }
        // Cleared only now: this listing also serves the requests that were made while it ran.
        let cause = if self.reloads.is_requested.swap(false, Ordering::SeqCst) {
            self.relay.invalidate();
            self.changes.invalidate();
            ReloadCause::Audit
        } else {
            ReloadCause::Gap
        };
        tracing::warn!(cause = cause.name(), %from, to = %self.revision(), "reloaded the view of the store");
        self.reloads.counts[cause as usize].fetch_add(1, Ordering::SeqCst);
        self.reloads.finished.notify_waiters();
        Ok(())
    }
}
