//! Finds the QEMU that has a local volume open, for the background merges of its layers.

use std::sync::{Arc, Weak};

use driver::VolumeId;
use qemu::{Drive, Result, Running, failed};

use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;

/// Starts the merges. They end when `guests` is dropped.
pub(crate) fn start_merges(guests: &Arc<Guests>) {
    let weak = Arc::downgrade(guests);
    guests.storage.start_merges(Box::new(move |volume| Box::pin(holder(weak.clone(), volume))));
}

async fn holder(guests: Weak<Guests>, volume: VolumeId) -> Result<Option<Arc<Running>>> {
    let guests = guests.upgrade().ok_or_else(|| failed!("the driver was closed"))?;
    if let Some(exporter) = guests.storage.exports.exporter(volume).await? {
        return Ok(Some(exporter));
    }
    // Its guest uses other data, and the local files are left over from a migration.
    if guests.storage.layout.recorded_epoch(volume)?.is_some() {
        return Ok(None);
    }
    for (guest, running) in guests.all_tracked() {
        let is_listed = HardwareRecord::volumes_in(&guests.layout.guest(guest)).is_ok_and(|all| all.contains(&volume));
        if is_listed && running.nodes().await.is_ok_and(|nodes| nodes.contains(&Drive(volume).top())) {
            super::relocation::require_settled(&guests.layout.guest(guest), volume)?;
            return Ok(Some(running));
        }
    }
    Ok(None)
}
