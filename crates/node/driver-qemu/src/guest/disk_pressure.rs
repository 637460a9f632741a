//! Measures the node's disk, and announces each change of its [shortfall](node_storage::DiskPressure). Repeats calls
//! that lack space there or in a pool.

use std::sync::{Arc, Weak};

use node_storage::PoolWrite;
use qemu::{Context, Result};

use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;

impl Guests {
    /// Makes an idempotent call, and repeats it once the recycle bin has released the space that it lacked.
    pub(crate) async fn retry_with_space<F>(&self, writes: &[PoolWrite<'_>], call: impl Fn() -> F + Sync) -> Result<()>
    where
        F: Future<Output = Result<()>> + Send,
    {
        let may_release = || self.has_unused_disks().unwrap_or(true);
        let on_node = || self.storage.pressure.retry_with_space(may_release, &call);
        self.storage.pools.retry_with_space(writes, on_node).await
    }

    /// Whether a local disk belongs to no guest of this node. A volume enters the bin without a command, so any such
    /// disk may be there.
    pub(crate) fn has_unused_disks(&self) -> Result<bool> {
        let mut volumes = self.storage.layout.all_volumes().context("cannot list the volumes")?;
        for guest in self.layout.all_guests().context("cannot list the guests")? {
            let attached = HardwareRecord::volumes_in(&self.layout.guest(guest))?;
            volumes.retain(|volume| !attached.contains(volume));
        }
        Ok(!volumes.is_empty() || !self.layout.all_retained()?.is_empty())
    }
}

/// Runs until the driver is dropped.
pub(crate) async fn monitor(guests: Weak<Guests>) {
    while let Some(guests) = guests.upgrade() {
        let watcher = guests.reports.lock().watcher.clone();
        match (guests.storage.measure_pressure(), watcher) {
            (Ok(true), Some(watcher)) => watcher.changed(),
            (Ok(_), _) => {}
            (Err(error), _) => tracing::warn!(%error, "cannot measure the node's disk"),
        }
        let pressure = Arc::clone(&guests.storage.pressure);
        drop(guests);
        pressure.wait_until_due().await;
    }
}
