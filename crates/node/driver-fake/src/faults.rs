//! Injected delays and failures.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A kind of driver call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DriverCall {
    /// `Driver::find`.
    Find,
    /// `Driver::ensure_network`.
    Network,
    /// `Driver::ensure_no_network`.
    NoNetwork,
    /// `Driver::ensure_prepared`.
    Prepare,
    /// `Driver::ensure_running`.
    Start,
    /// `Driver::ensure_stopped`.
    Stop,
    /// `Driver::ensure_paused`.
    Pause,
    /// `Driver::ensure_reconfigured`, `Driver::ensure_confirmed`.
    Reconfigure,
    /// `Driver::ensure_sent`.
    Send,
    /// `Driver::ensure_rolled_back`, `Driver::ensure_activated`.
    FinishMigration,
    /// `Driver::ensure_absent`.
    Absent,
    /// `Driver::export_disk`.
    Export,
    /// `Driver::ensure_attached`.
    Attach,
    /// `Driver::ensure_detached`.
    Detach,
    /// `Driver::ensure_size`.
    Grow,
    /// `Driver::ensure_copied`.
    Copy,
    /// `Driver::ensure_exported`.
    NbdExport,
    /// `Driver::ensure_no_volume`.
    Erase,
    /// `Driver::ensure_nic`.
    Plug,
    /// `Driver::ensure_no_nic`.
    Unplug,
}

/// The duration of a call, uniformly distributed between two bounds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Latency {
    /// The minimum.
    pub min: Duration,
    /// The maximum added to the minimum.
    pub spread: Duration,
}

/// The way in which one call fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Refused before anything was done, with this reason.
    Refused(String),
    /// Failed before anything was done, with this reason.
    Failed(String),
    /// Completed, but reported as failed.
    DoneButFailed(String),
    /// Never returns, and has no effect.
    Hang,
}

/// The faults to inject.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    /// The latency of each kind of call; unlisted calls take no time.
    pub latency: BTreeMap<DriverCall, Latency>,
    /// Faults for the next calls of each kind, one per call.
    pub next: BTreeMap<DriverCall, VecDeque<Fault>>,
    /// The disk is full: preparing a guest, attaching a volume and extending a volume are refused.
    pub disk_full: bool,
}

impl Faults {
    /// Makes the next `count` calls of `operation` end with `fault`.
    pub fn fail(&mut self, operation: DriverCall, fault: Fault, count: usize) {
        self.next.entry(operation).or_default().extend(std::iter::repeat_n(fault, count));
    }

    pub(crate) fn take(&mut self, operation: DriverCall) -> Option<Fault> {
        self.next.get_mut(&operation).and_then(VecDeque::pop_front)
    }
}
