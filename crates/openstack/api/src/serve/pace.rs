//! The minimum rate of a request or response body.
//!
//! A transfer has an allowance of time. Waiting for the client spends it, and each byte earns some. Time in which the
//! client waits for the server is free.

use std::time::Duration;

use world::Mono;

/// The minimum average rate, in bytes per second.
pub(super) const RATE_MIN: u64 = 4096;
/// The initial allowance. It exceeds the deadline of a JSON body, whose error is in its family's dialect.
const GRACE: Duration = Duration::from_secs(25);
/// The maximum allowance, and so the longest pause of a fast transfer.
const ALLOWANCE_MAX: Duration = Duration::from_secs(90);
/// A transfer has stalled when it is this far behind the minimum rate, or has paused for this long.
pub(super) const STALL: Duration = Duration::from_secs(1);

/// The progress of one transfer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    allowance: Duration,
    waiting_since: Option<Mono>,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace { allowance: GRACE, waiting_since: None }
    }
}

impl Pace {
    /// Notes that the transfer waits for the client. Returns the deadline of this wait.
    pub(super) fn wait(&mut self, now: Mono) -> Mono {
        *self.waiting_since.get_or_insert(now) + self.allowance
    }

    /// Ends the wait, if any, with `bytes` transferred.
    pub(super) fn advance(&mut self, now: Mono, bytes: usize) {
        let earned = Duration::from_micros((bytes as u64).saturating_mul(1_000_000) / RATE_MIN);
        self.allowance = (self.remaining(now) + earned).min(ALLOWANCE_MAX);
        self.waiting_since = None;
    }

    fn remaining(&self, now: Mono) -> Duration {
        self.allowance.saturating_sub(self.waiting_since.map_or(Duration::ZERO, |since| now.since(since)))
    }

    pub(super) fn has_expired(&self, now: Mono) -> bool {
        self.waiting_since.is_some() && self.remaining(now).is_zero()
    }

    pub(super) fn has_stalled(&self, now: Mono) -> bool {
        self.waiting_since.is_some_and(|since| now.since(since) > STALL || self.remaining(now) + STALL < GRACE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second in which a client that sends `bytes` every `interval` seconds is disconnected, within a day.
    fn expiry(mut pace: Pace, bytes: usize, interval: u64) -> Option<u64> {
        let at = |second| Mono::START + Duration::from_secs(second);
        (1..86_400).find(|second| {
            pace.wait(at(second - 1));
            let has_expired = pace.has_expired(at(*second));
            if second.is_multiple_of(interval) {
                pace.advance(at(*second), bytes);
            }
            has_expired
        })
    }

    #[test]
    fn trickle_expires_and_slow_link_does_not() {
        assert_eq!(expiry(Pace::default(), 1, 5), Some(26));
        assert_eq!(expiry(Pace::default(), 2048, 1), Some(49));
        assert_eq!(expiry(Pace::default(), 4096, 1), None);
        assert_eq!(expiry(Pace::default(), 1 << 20, 20), None);
    }

    #[test]
    fn fast_start_earns_a_bounded_pause() {
        let mut pace = Pace::default();
        pace.advance(Mono::START, 1 << 30);
        assert_eq!(expiry(pace, 0, 1), Some(90));
    }

    #[test]
    fn only_waiting_for_the_client_counts() {
        let mut pace = Pace::default();
        let mut now = Mono::START + Duration::from_secs(3600);
        assert!(!pace.has_expired(now) && !pace.has_stalled(now));
        for _ in 0..3 {
            pace.wait(now);
            assert!(!pace.has_stalled(now));
            now = now + Duration::from_millis(400);
            pace.advance(now, 1);
        }
        pace.wait(now);
        assert!(pace.has_stalled(now), "a byte every 400 ms is no progress");
    }
}
