//! Finds the QEMU that has a volume open, for the background merges of its layers.

use std::sync::{Arc, Weak};

use driver::VolumeId;
use node_storage::Holders;
use qemu::{Drive, Result, Running, failed};

use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;

/// Starts the merges. They end when `guests` is dropped.
pub(crate) fn start_merges(guests: &Arc<Guests>) {
    let holders = |is_in_pool: bool| -> Holders {
        let weak = Arc::downgrade(guests);
        Box::new(move |volume| Box::pin(holder(weak.clone(), volume, is_in_pool)))
    };
    guests.storage.start_merges(holders(false), holders(true));
}

async fn holder(guests: Weak<Guests>, volume: VolumeId, is_in_pool: bool) -> Result<Option<Arc<Running>>> {
    let guests = guests.upgrade().ok_or_else(|| failed!("the driver was closed"))?;
    if !is_in_pool && let Some(exporter) = guests.storage.exports.exporter(volume).await? {
        return Ok(Some(exporter));
    }
    // Its guest uses other data, and these files are left over from a migration.
    if guests.storage.layout.recorded_epoch(volume)?.is_some() != is_in_pool {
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
