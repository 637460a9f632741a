//! Guests with a volume in a pool that is full.
//!
//! Ceph blocks their writes until there is space, and notifies neither QEMU nor the agent. So the cluster is polled,
//! once for all guests of the node, and only while one of them has a volume in a pool.

use std::sync::Weak;
use std::time::Duration;

use driver::{GuestId, failure};
use qemu::Running;

use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;
use crate::guest::reports::Stall;

/// The interval between checks.
const POLL_INTERVAL: Duration = Duration::from_secs(15);

/// Reports when a guest is waiting for space in a pool, until the guest ends.
pub(crate) async fn watch(guests: Weak<Guests>, guest: GuestId, running: Weak<Running>) {
    let mut reported = None;
    loop {
        let Some(world) = guests.upgrade().map(|guests| guests.world.clone()) else { return };
        world.sleep(POLL_INTERVAL).await;
        let run = running.upgrade().filter(|running| !running.is_over()).map(|running| running.run);
        let (Some(guests), Some(run)) = (guests.upgrade(), run) else { return };
        let volumes = HardwareRecord::volumes_in(&guests.layout.guest(guest)).unwrap_or_default();
        let full = guests.storage.full_pool_of(volumes).await;
        if full != reported {
            let why = |pool| {
                failure!(
                    StorageBackendFailed,
                    "the pool {pool} is full: the server waits when it writes to a volume there, until there is space"
                )
            };
            guests.reports.lock().report_stall(guest, run, Stall::Pool, full.as_ref().map(why));
            reported = full;
        }
    }
}
