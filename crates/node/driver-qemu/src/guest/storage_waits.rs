//! Guests that wait for their storage: a pool is full, another node's export does not answer, or the lease has expired.
//!
//! QEMU sends no event for any of these. So the storage is polled, and only while a guest uses it.

use std::sync::Weak;
use std::time::Duration;

use driver::{Failure, GuestId, failure};
use node_storage::find_unreachable_export;
use qemu::Running;

use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;
use crate::guest::reports::Stall;

/// The interval between checks.
const POLL_INTERVAL: Duration = Duration::from_secs(15);

/// Reports when a guest is waiting for its storage, until the guest ends.
pub(crate) async fn watch(guests: Weak<Guests>, guest: GuestId, running: Weak<Running>) {
    let mut reported = None;
    let mut has_failed_before = false;
    loop {
        let Some(world) = guests.upgrade().map(|guests| guests.world.clone()) else { return };
        world.sleep(POLL_INTERVAL).await;
        let Some(guests) = guests.upgrade() else { return };
        let Some(run) = running.upgrade().filter(|running| !running.is_over()).map(|running| running.run) else {
            guests.unreachable_exports.lock().remove(&guest);
            return;
        };
        let volumes = HardwareRecord::volumes_in(&guests.layout.guest(guest)).unwrap_or_default();
        let failed = find_unreachable_export(&guests.layout.storage, &volumes).await;
        // A single failure may have met the restart or the end of an export.
        let unreachable = failed.clone().filter(|_| has_failed_before);
        has_failed_before = failed.is_some();
        let why = match unreachable {
            Some(export) => {
                let why = failure!(
                    StorageBackendFailed,
                    "the host of its volume {} does not answer: the server waits when it uses that volume",
                    export.volume
                );
                guests.unreachable_exports.lock().insert(guest, export);
                Some(why)
            }
            None => {
                guests.unreachable_exports.lock().remove(&guest);
                match guests.lease.get().is_some_and(|lease| lease.cuts_off(guest)) {
                    true => Some(failure!(
                        StorageBackendFailed,
                        "its host has lost contact with its storage: the server is cut off from its networks until that returns"
                    )),
                    false => guests.storage.full_pool_of(volumes).await.as_deref().map(describe_full_pool),
                }
            }
        };
        if why != reported {
            guests.reports.lock().report_stall(guest, run, Stall::RemoteStorage, why.clone());
            reported = why;
        }
    }
}

fn describe_full_pool(pool: &str) -> Failure {
    failure!(
        StorageBackendFailed,
        "the pool {pool} is full: the server waits when it writes to a volume there, until there is space"
    )
}
