//! Guests with a volume in a pool that is full.
//!
//! Ceph blocks their writes until there is space, and notifies neither QEMU nor the agent. So the cluster is polled,
//! once for all guests of the node, and only while one of them has a volume in a pool.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use driver::GuestId;
use world::Mono;

use crate::guests::{Guests, Stall};
use crate::hardware::HardwareRecord;
use crate::remote_volume::RemoteLocation;
use crate::running::Running;

/// The maximum age of the cached result.
const POLL_INTERVAL: Duration = Duration::from_secs(15);

/// The full pools, and the time of the query.
#[derive(Default)]
pub(crate) struct FullPools(tokio::sync::Mutex<Option<(Mono, BTreeSet<String>)>>);

/// Reports when a guest is waiting for space in a pool, until the guest ends.
pub(crate) async fn watch(guests: Weak<Guests>, guest: GuestId, running: Weak<Running>) {
    let mut reported = None;
    loop {
        let Some(world) = guests.upgrade().map(|guests| guests.world.clone()) else { return };
        world.sleep(POLL_INTERVAL).await;
        let run = running.upgrade().filter(|running| !running.is_over()).map(|running| running.run);
        let (Some(guests), Some(run)) = (guests.upgrade(), run) else { return };
        let full = guests.full_pool_of(guest).await;
        if full != reported {
            let why = |pool| {
                format!(
                    "the pool {pool} is full: the server waits when it writes to a volume there, until there is space"
                )
            };
            guests.report_stall(guest, run, Stall::Pool, full.as_ref().map(why));
            reported = full;
        }
    }
}

impl Guests {
    async fn full_pool_of(&self, guest: GuestId) -> Option<String> {
        let volumes = HardwareRecord::read(&self.layout.guest(guest)).ok()??.volumes();
        let pool = |volume| match self.layout.remote_volume(volume).ok()??.place {
            RemoteLocation::Pool(pool) => Some(pool),
            RemoteLocation::Lender { .. } => None,
        };
        let pools: Vec<String> = volumes.into_iter().filter_map(pool).collect();
        if pools.is_empty() {
            return None;
        }
        let mut known = self.full_pools.0.lock().await;
        if known.as_ref().is_none_or(|(at, _)| self.world.now().since(*at) >= POLL_INTERVAL) {
            let before = known.take().map(|(_, full)| full).unwrap_or_default();
            // If the cluster does not answer, keep the previous result.
            let full = self.ceph().ok()?.full_pools().await.unwrap_or(before);
            *known = Some((self.world.now(), full));
        }
        pools.into_iter().find(|pool| known.as_ref().is_some_and(|(_, full)| full.contains(pool)))
    }
}
