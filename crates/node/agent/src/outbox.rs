//! The queue of guest reports that await a coordinator's acknowledgement.

use std::collections::BTreeMap;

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
    pub(crate) wake: Notify,
}

impl Outbox {
    /// Replaces any pending report on the guest.
    pub(crate) fn put(&self, report: StatusReport) {
        self.reports.lock().insert(report.guest, report);
        self.wake.notify_one();
    }

    pub(crate) fn next(&self) -> Vec<StatusReport> {
        self.reports.lock().values().take(REPORT_GUESTS_MAX).cloned().collect()
    }

    pub(crate) fn acknowledge(&self, sent: &StatusReport) {
        let mut reports = self.reports.lock();
        if reports.get(&sent.guest) == Some(sent) {
            reports.remove(&sent.guest);
        }
    }
}
