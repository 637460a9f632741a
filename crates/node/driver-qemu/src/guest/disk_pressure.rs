//! Measures the node's disk, and announces each change of its [shortfall](node_storage::DiskPressure).

use std::sync::{Arc, Weak};

use crate::guest::guests::Guests;

/// Runs until the driver is dropped.
pub(crate) async fn monitor(guests: Weak<Guests>) {
    while let Some(guests) = guests.upgrade() {
        // Earlier formats have no recycle bin.
        if guests.is_format_4() {
            let watcher = guests.reports.lock().watcher.clone();
            match (guests.storage.measure_pressure(), watcher) {
                (Ok(true), Some(watcher)) => watcher.changed(),
                (Ok(_), _) => {}
                (Err(error), _) => tracing::warn!(%error, "cannot measure the node's disk"),
            }
        }
        let pressure = Arc::clone(&guests.storage.pressure);
        drop(guests);
        pressure.wait_until_due().await;
    }
}
