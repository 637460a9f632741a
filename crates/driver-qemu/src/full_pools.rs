//! Guests with a volume in a pool that is full.
//!
//! Ceph lets their writes wait until there is room, and tells neither QEMU nor us. So the cluster is asked from time to time, once for all
//! guests of the node, and only while one of them has such a volume.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use driver::GuestId;
use world::Mono;

use crate::elsewhere::Place;
use crate::guests::{Guests, Stall};
use crate::hardware::Kept;
use crate::running::Running;

/// How old the cluster's answer may be.
const ASK_EVERY: Duration = Duration::from_secs(15);

/// The pools that were full, and when.
#[derive(Default)]
pub(crate) struct FullPools(tokio::sync::Mutex<Option<(Mono, BTreeSet<String>)>>);

/// Tells of a guest that waits for room in a pool, until it has ended.
pub(crate) async fn watch(guests: Weak<Guests>, guest: GuestId, running: Weak<Running>) {
    let mut told = None;
    loop {
        let Some(world) = guests.upgrade().map(|guests| guests.world.clone()) else { return };
        world.sleep(ASK_EVERY).await;
        let run = running.upgrade().filter(|running| !running.is_over()).map(|running| running.run);
        let (Some(guests), Some(run)) = (guests.upgrade(), run) else { return };
        let full = guests.full_pool_of(guest).await;
        if full != told {
            let why = |pool| {
                format!(
                    "the pool {pool} is full: the server waits when it writes to a volume there, until there is space"
                )
            };
            guests.report_stall(guest, run, Stall::Pool, full.as_ref().map(why));
            told = full;
        }
    }
}

impl Guests {
    async fn full_pool_of(&self, guest: GuestId) -> Option<String> {
        let volumes = Kept::read(&self.layout.guest(guest)).ok()??.volumes();
        let pool = |volume| match self.layout.elsewhere(volume).ok()??.place {
            Place::Pool(pool) => Some(pool),
            Place::Lender { .. } => None,
        };
        let pools: Vec<String> = volumes.into_iter().filter_map(pool).collect();
        if pools.is_empty() {
            return None;
        }
        let mut known = self.full_pools.0.lock().await;
        if known.as_ref().is_none_or(|(at, _)| self.world.now().since(*at) >= ASK_EVERY) {
            let before = known.take().map(|(_, full)| full).unwrap_or_default();
            // A cluster that does not answer has said nothing new.
            let full = self.ceph().ok()?.full_pools().await.unwrap_or(before);
            *known = Some((self.world.now(), full));
        }
        pools.into_iter().find(|pool| known.as_ref().is_some_and(|(_, full)| full.contains(pool)))
    }
}
