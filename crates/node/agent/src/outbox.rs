//! The pending reports on guests and load balancers, which await a coordinator's acknowledgement.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use agent_core::StatusReport;
use driver::GuestId;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The maximum number of guests in one report.
const REPORT_GUESTS_MAX: usize = 500;

/// Reports that no coordinator has acknowledged yet.
#[derive(Default)]
pub(crate) struct Outbox {
    reports: Mutex<BTreeMap<GuestId, StatusReport>>,
    /// The guests whose machine has changed since their report was read for sending.
    outdated: Mutex<BTreeSet<GuestId>>,
    pub(crate) wake: Notify,
}

impl Outbox {
    /// Replaces any pending report on the guest.
    pub(crate) fn put(&self, report: StatusReport) {
        self.reports.lock().insert(report.guest, report);
        self.wake.notify_one();
    }

    /// Sends the pending report on the guest once more, or else `current`.
    pub(crate) fn repeat(&self, current: StatusReport) {
        self.outdated.lock().insert(current.guest);
        self.reports.lock().entry(current.guest).or_insert(current);
        self.wake.notify_one();
    }

    pub(crate) fn next(&self) -> Vec<StatusReport> {
        self.outdated.lock().clear();
        self.reports.lock().values().take(REPORT_GUESTS_MAX).cloned().collect()
    }

    pub(crate) fn acknowledge(&self, sent: &StatusReport) {
        let mut reports = self.reports.lock();
        if reports.get(&sent.guest) == Some(sent) && !self.outdated.lock().contains(&sent.guest) {
            reports.remove(&sent.guest);
        }
    }
}

/// Counts the changes of a node's load balancers, which each session reports.
#[derive(Default)]
pub(crate) struct BalancerChanges {
    count: AtomicU64,
    changed: Notify,
    /// The number of the last request to any coordinator.
    sequence: AtomicU64,
}

impl BalancerChanges {
    pub(crate) fn raise(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    /// Waits until the count differs from `seen`.
    pub(crate) async fn differs_from(&self, seen: u64) {
        let mut changed = std::pin::pin!(self.changed.notified());
        changed.as_mut().enable();
        if self.count() == seen {
            changed.await;
        }
    }

    pub(crate) fn next_sequence(&self) -> u64 {
        self.sequence.fetch_add(1, Ordering::Relaxed) + 1
    }
}
