//! Injected delays and failures.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use async_trait::async_trait;
use driver::{DriverError, Failure, GuestSpec};

/// A kind of driver call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DriverCall {
    /// `Hypervisor::find`.
    Find,
    /// `Network::ensure_network`.
    Network,
    /// `Network::ensure_no_network`.
    NoNetwork,
    /// `Hypervisor::ensure_prepared`.
    Prepare,
    /// `Hypervisor::ensure_running`.
    Start,
    /// `Hypervisor::ensure_stopped`.
    Stop,
    /// `Hypervisor::ensure_paused`.
    Pause,
    /// `Hypervisor::ensure_reconfigured`, `Hypervisor::ensure_confirmed`.
    Reconfigure,
    /// `Hypervisor::ensure_sent`.
    Send,
    /// `Hypervisor::ensure_rolled_back`, `Hypervisor::ensure_activated`.
    FinishMigration,
    /// `Hypervisor::ensure_absent`.
    Absent,
    /// `Hypervisor::export_disk`.
    Export,
    /// `Hypervisor::ensure_attached`.
    Attach,
    /// `Hypervisor::ensure_detached`.
    Detach,
    /// `Storage::ensure_size`.
    Grow,
    /// `Storage::ensure_copied`, `Storage::ensure_relocated`, `Storage::ensure_adoption_step`.
    Copy,
    /// `Storage::ensure_captured`, `Storage::retain_capture`.
    Capture,
    /// `Storage::ensure_backed_up`.
    BackUp,
    /// `Storage::ensure_exported`.
    NbdExport,
    /// `Storage::ensure_no_volume`, `Storage::ensure_no_copy`.
    Erase,
    /// `Hypervisor::ensure_nic`.
    Plug,
    /// `Hypervisor::ensure_no_nic`.
    Unplug,
    /// `Network::ensure_balancer`.
    Balancer,
    /// `Network::ensure_no_balancer`.
    NoBalancer,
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
    Refused(Failure),
    /// Failed before anything was done, with this reason.
    Failed(Failure),
    /// Completed, but reported as failed.
    DoneButFailed(Failure),
    /// Never returns, and has no effect.
    Hang,
}

/// Applies `fault` before a call. Returns the result to report after the call has taken effect.
pub(crate) async fn inject(fault: Option<Fault>) -> Result<Result<(), DriverError>, DriverError> {
    match fault {
        None => Ok(Ok(())),
        Some(Fault::Refused(reason)) => Err(DriverError::Refused(reason)),
        Some(Fault::Failed(reason)) => Err(DriverError::Failed(reason)),
        Some(Fault::DoneButFailed(reason)) => Ok(Err(DriverError::Failed(reason))),
        Some(Fault::Hang) => std::future::pending().await,
    }
}

/// Lets a simulator suspend or fail the calls of one driver.
#[async_trait]
pub trait CallHook: Send + Sync {
    /// Runs before the call `name`, and returns the fault to inject into it.
    async fn before(&self, name: &str) -> Option<Fault>;
    /// Runs after the call `name`, unless that fault prevented it.
    async fn after(&self, name: &str);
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
    /// The nodes whose hypervisor is broken, each with the error of its starts and self-checks.
    pub broken: BTreeMap<String, String>,
    /// The share of new guests that no node can prepare.
    pub failing_percent: u8,
    /// No node can prepare a new guest whose name contains this.
    pub failing_name: Option<String>,
}

impl Faults {
    /// Makes the next `count` calls of `call` end with `fault`.
    pub fn fail(&mut self, call: DriverCall, fault: Fault, count: usize) {
        self.next.entry(call).or_default().extend(std::iter::repeat_n(fault, count));
    }

    /// Whether `guest` is one of those. Its random id decides, so that all nodes and all attempts agree.
    pub(crate) fn is_failing(&self, guest: &GuestSpec) -> bool {
        let is_drawn = guest.id.as_uuid().as_u128() % 100 < u128::from(self.failing_percent);
        is_drawn || self.failing_name.as_ref().is_some_and(|name| guest.name.contains(name))
    }

    pub(crate) fn take(&mut self, call: DriverCall) -> Option<Fault> {
        self.next.get_mut(&call).and_then(VecDeque::pop_front)
    }
}
