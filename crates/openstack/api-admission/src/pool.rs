//! A pool of slots with its queue. Requests with similar latency share a pool, so that latency measures load.

use std::sync::Arc;
use std::time::Duration;

use throttle::{AdaptiveLimit, FairQueue, LimitSettings, Load};
use world::Mono;

use crate::flow::Class;
use crate::lane::LaneKey;

/// The slots above the limit that only quiet lanes use, so that they need not wait for a slow request to end.
pub(crate) const RESERVE_SLOTS: usize = 8;
/// The shortest time after which a request is assumed to hang, and loses its slot.
const OVERDUE_MIN: Duration = Duration::from_secs(1);

/// Reads use the processor, so every additional slot delays all other tasks of the process.
const READS: LimitSettings = LimitSettings {
    min: 4,
    max: 512,
    initial: 8,
    target: Duration::from_millis(3),
    tolerance: 2.0,
    window: Duration::from_millis(50),
    samples: 16,
    probe_every: 60,
};

/// Changes wait for the store, whose group commit needs concurrency.
const CHANGES: LimitSettings = LimitSettings {
    min: 8,
    max: 512,
    initial: 16,
    target: Duration::from_millis(20),
    tolerance: 1.5,
    window: Duration::from_millis(100),
    samples: 8,
    probe_every: 30,
};

/// Passwords are hashed on a fixed number of threads. The slots keep those busy, and their own queue short.
const PASSWORDS: LimitSettings = LimitSettings { min: 8, max: 8, initial: 8, probe_every: 0, ..CHANGES };

/// The number of pools.
pub(crate) const POOLS: usize = 3;
/// Their names in reports.
pub(crate) const NAMES: [&str; POOLS] = ["api-reads", "api-changes", "api-logins"];

/// The index of the pool whose requests commit to the store.
pub(crate) const CHANGE_POOL: usize = 1;

/// The index in [`Pool::all`] of the pool that serves `class`.
pub(crate) fn index_of(class: Class) -> usize {
    match class {
        Class::Read | Class::Transfer => 0,
        Class::Delete | Class::Create | Class::Change => CHANGE_POOL,
        Class::Login => 2,
    }
}

/// The fewest slots of a pool, whatever its latency.
#[derive(Clone, Copy, Debug)]
pub struct MinimumSlots {
    /// While at most this many requests wait.
    pub usual: usize,
    /// While more wait. Fewer slots then shorten the requests of quiet senders.
    pub flooded: usize,
}

pub(crate) struct Pool {
    pub(crate) limit: AdaptiveLimit,
    pub(crate) min: MinimumSlots,
    /// One item for each queued request. It orders the lanes, and each lane orders its own requests.
    pub(crate) queue: FairQueue<Arc<LaneKey>, ()>,
    /// The ordinary slots in use.
    pub(crate) running: usize,
    /// The reserve slots in use.
    pub(crate) reserved: usize,
    /// The slots that stay blocked, because their changes are overdue or abandoned and may still be queued in the store.
    /// Otherwise a slow store would receive new commits faster than it completes them.
    pub(crate) unanswered: usize,
    last_probe: Mono,
    /// When a request last ended without a failure of the cell.
    pub(crate) last_progress: Mono,
}

impl Pool {
    pub(crate) fn all() -> [Pool; POOLS] {
        [READS, CHANGES, PASSWORDS].map(|settings| Pool {
            limit: AdaptiveLimit::new(settings),
            min: MinimumSlots { usual: settings.min, flooded: settings.min },
            queue: FairQueue::default(),
            running: 0,
            reserved: 0,
            unanswered: 0,
            last_probe: Mono::START,
            last_progress: Mono::START,
        })
    }

    /// Applies the minimum for the current queue. The limit falls to a lower one only if the latency demands it.
    pub(crate) fn update_min(&mut self) {
        let MinimumSlots { usual, flooded } = self.min;
        self.limit.set_min(if self.queue.len() > usual { flooded } else { usual });
    }

    pub(crate) fn has_slot(&self) -> bool {
        self.running + self.unanswered < self.limit.limit()
    }

    /// Called for each answered change, so concurrency doubles with every round trip, as in TCP's slow start. Unblocking
    /// all slots at once would repeat the burst that caused the timeouts.
    pub(crate) fn unblock_one(&mut self) {
        self.unanswered = self.unanswered.min(self.limit.limit()).saturating_sub(1);
    }

    /// Unblocks one slot now and then, to find out whether the store answers again.
    pub(crate) fn probe(&mut self, now: Mono) {
        if self.unanswered > 0 && now.since(self.last_probe) >= self.overdue_after() {
            self.unblock_one();
            self.last_probe = now;
        }
    }

    pub(crate) fn load(&self) -> Load {
        let running = self.running + self.reserved;
        Load { limit: self.limit.limit() as u64, running: running as u64, queued: self.queue.len() as u64 }
    }

    /// The time after which a request loses its slot.
    pub(crate) fn overdue_after(&self) -> Duration {
        OVERDUE_MIN.max(self.limit.latency().saturating_mul(4))
    }

    /// Records the latency of a successful request, before its slot is freed.
    pub(crate) fn record(&mut self, now: Mono, latency: Duration) {
        let (latency, in_flight) = (latency.min(self.overdue_after()), self.running.max(1));
        self.limit.record(now, latency, in_flight);
    }
}
