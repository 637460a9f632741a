//! The timer of HTTP/2 keepalives.
//!
//! Waking a thread costs more than a ping, and each node has three connections. So deadlines are rounded up to slots of the
//! wall clock: the pings of all connections, and of all hosts with synchronized clocks, share a few wake-ups per second.

use std::pin::Pin;
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};
use hyper_util::rt::TokioTimer;
use world::{Wall, World};

/// A deadline is delayed by less than this.
const SLOT_MICROS: u64 = 250_000;

/// A timer whose deadlines are at the ends of slots.
pub(super) struct SlottedTimer {
    inner: TokioTimer,
    /// The end of a slot.
    origin: Instant,
}

impl SlottedTimer {
    pub(super) fn new(world: &World) -> SlottedTimer {
        SlottedTimer::at(TokioTimer::new().now(), world.wall())
    }

    fn at(now: Instant, wall: Wall) -> SlottedTimer {
        let origin = now + Duration::from_micros(SLOT_MICROS - wall.as_micros() % SLOT_MICROS);
        SlottedTimer { inner: TokioTimer::new(), origin }
    }

    fn round_up(&self, deadline: Instant) -> Instant {
        let slot = Duration::from_micros(SLOT_MICROS);
        let slots = deadline.saturating_duration_since(self.origin).as_nanos().div_ceil(slot.as_nanos());
        u32::try_from(slots).map_or(deadline, |slots| self.origin + slot * slots)
    }
}

impl Timer for SlottedTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        self.inner.sleep_until(self.round_up(deadline))
    }

    fn reset(&self, sleep: &mut Pin<Box<dyn Sleep>>, deadline: Instant) {
        self.inner.reset(sleep, self.round_up(deadline));
    }

    fn now(&self) -> Instant {
        self.inner.now()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_of_different_age_share_their_slots() {
        let start = TokioTimer::new().now();
        let after = |millis: u64| start + Duration::from_millis(millis);
        for age in [0, 1, 130, 249, 250, 4_321] {
            let timer = SlottedTimer::at(after(age), Wall::from_micros((1_000_000 + age) * 1000));
            let rounded = [5_000, 5_001, 5_249, 5_251].map(|millis| timer.round_up(after(millis)));
            assert_eq!(rounded, [5_000, 5_250, 5_250, 5_500].map(after), "{age}");
        }
    }
}
