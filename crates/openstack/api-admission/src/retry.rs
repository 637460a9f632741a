//! The `Retry-After` that a connection has received.
//!
//! A client that retries at once would turn cheap refusals into a busy loop. When refusals are frequent, its next refusal is
//! therefore held back for a while. A request that can be served is never held.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use world::{Mono, World};

/// The longest time for which a refusal is held.
const HOLD_MAX: Duration = Duration::from_secs(3);

/// The state of one connection. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct RetryState(Arc<Counters>);

#[derive(Debug, Default)]
struct Counters {
    /// The end of the last `Retry-After`, in nanoseconds of the monotonic clock.
    not_before: AtomicU64,
    held: AtomicU32,
}

struct HoldGuard<'a>(&'a AtomicU32);

impl Drop for HoldGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl RetryState {
    /// The number of refusals that are being held. Closing the connection loses nothing but those.
    pub fn held(&self) -> u32 {
        self.0.held.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, not_before: Mono) {
        self.0.not_before.store(not_before.as_nanos(), Ordering::Relaxed);
    }

    /// Waits if the last `Retry-After` has not passed. The jitter keeps connections from returning in waves.
    pub(crate) async fn hold(&self, world: &World) {
        let remaining = Mono::from_nanos(self.0.not_before.load(Ordering::Relaxed)).since(world.now());
        if !remaining.is_zero() {
            self.0.held.fetch_add(1, Ordering::Relaxed);
            let _guard = HoldGuard(&self.0.held);
            world.sleep(throttle::jitter(world, remaining.min(HOLD_MAX))).await;
        }
    }
}
