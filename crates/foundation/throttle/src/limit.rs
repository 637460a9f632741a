//! A concurrency limit that follows measured latency.
//!
//! The *baseline* is the latency without queuing. The limit grows while it is in use and the mean latency of a window stays
//! below a multiple of the baseline, and shrinks otherwise. Latency that persists at the minimum concurrency is not caused
//! by load, so it becomes the new baseline: a slow store does not pin the limit at its minimum.

use std::time::Duration;

use world::Mono;

/// The parameters of an [`AdaptiveLimit`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LimitSettings {
    /// The lowest limit. Latency at this concurrency or less counts as free of queuing.
    pub min: usize,
    /// The highest limit.
    pub max: usize,
    /// The limit before the first measurement.
    pub initial: usize,
    /// Latency up to this is always acceptable.
    pub target: Duration,
    /// Latency up to this multiple of the baseline is acceptable. It must exceed 1.
    pub tolerance: f64,
    /// The shortest time between two adjustments.
    pub window: Duration,
    /// The fewest samples on which an adjustment is based.
    pub samples: u32,
    /// After this many windows at the limit, one window runs at a lower limit to measure the baseline again. Zero disables it.
    pub probe_every: u32,
}

/// The number of requests that may run at once.
#[derive(Clone, Debug)]
pub struct AdaptiveLimit {
    settings: LimitSettings,
    limit: usize,
    /// Seconds.
    baseline: Option<f64>,
    /// Seconds; a moving average over all samples.
    smoothed: Option<f64>,
    window: Window,
    /// Requests that started earlier ran under a higher limit, and say nothing about this one.
    lowered_at: Mono,
    saturated_windows: u32,
    /// During a probe, the limit to return to.
    before_probe: Option<usize>,
}

#[derive(Clone, Debug, Default)]
struct Window {
    start: Mono,
    samples: u32,
    seconds: f64,
    peak: usize,
}

impl AdaptiveLimit {
    /// A limit that starts at `settings.initial`.
    pub fn new(settings: LimitSettings) -> AdaptiveLimit {
        AdaptiveLimit {
            settings,
            limit: settings.initial.max(settings.min),
            baseline: None,
            smoothed: None,
            window: Window::default(),
            lowered_at: Mono::START,
            saturated_windows: 0,
            before_probe: None,
        }
    }

    /// The current limit: at least 1.
    pub fn limit(&self) -> usize {
        self.limit.min(self.settings.max).max(1)
    }

    /// Changes the lowest limit. The highest one takes precedence.
    pub fn set_min(&mut self, min: usize) {
        self.settings.min = min;
        self.limit = self.limit.max(min);
    }

    /// Changes the highest limit.
    pub fn set_max(&mut self, max: usize) {
        self.settings.max = max;
    }

    /// The recent mean latency; zero before the first sample.
    pub fn latency(&self) -> Duration {
        Duration::try_from_secs_f64(self.smoothed.unwrap_or(0.0)).unwrap_or(Duration::MAX)
    }

    /// The time that `queued` requests need at the current limit and latency.
    pub fn drain_time(&self, queued: usize) -> Duration {
        Duration::try_from_secs_f64(self.smoothed.unwrap_or(0.0) * queued as f64 / self.limit() as f64)
            .unwrap_or(Duration::MAX)
    }

    /// Records a request that ended at `now` after running for `latency`, not counting its wait for admission.
    /// `in_flight` includes the request itself.
    pub fn record(&mut self, now: Mono, latency: Duration, in_flight: usize) {
        let seconds = latency.as_secs_f64();
        self.smoothed = Some(self.smoothed.map_or(seconds, |mean| mean + (seconds - mean) / 16.0));
        if self.lowered_at + latency > now {
            return;
        }
        if self.window.samples == 0 {
            self.window.start = now;
        }
        self.window.samples = self.window.samples.saturating_add(1);
        self.window.seconds += seconds;
        self.window.peak = self.window.peak.max(in_flight);
        if self.window.samples >= self.settings.samples && now.since(self.window.start) >= self.settings.window {
            let Window { samples, seconds, peak, .. } = std::mem::take(&mut self.window);
            let next = self.next_limit(seconds / f64::from(samples), peak).max(self.settings.min);
            if next < self.limit {
                self.lowered_at = now;
            }
            self.limit = next;
        }
    }

    fn next_limit(&mut self, mean: f64, peak: usize) -> usize {
        let LimitSettings { min, target, tolerance, probe_every, .. } = self.settings;
        let limit = self.limit();
        let peak = peak.min(limit);
        if self.baseline.is_none() && peak > min && mean > target.as_secs_f64() {
            // The first measurement may already include queuing.
            (self.baseline, self.before_probe) = (Some(mean), Some(limit));
            return min;
        }
        let baseline = match self.baseline {
            Some(baseline) if peak > min => baseline.min(mean),
            // It rises by half of the difference, so that one slow window does not set it.
            Some(baseline) => mean.min((baseline + mean) / 2.0),
            None => mean,
        };
        self.baseline = Some(baseline);
        if let Some(before) = self.before_probe.take() {
            return before;
        }
        let headroom = (baseline * tolerance).max(target.as_secs_f64()) / mean.max(1e-9);
        let saturated = peak >= limit;
        if saturated && mean > target.as_secs_f64() {
            self.saturated_windows = self.saturated_windows.saturating_add(1);
            if probe_every > 0 && self.saturated_windows >= probe_every {
                self.saturated_windows = 0;
                self.before_probe = Some(limit);
                return (limit as f64 / (2.0 * tolerance)) as usize;
            }
        }
        if headroom < 1.0 && peak > min {
            (limit.min(peak) as f64 * headroom.max(0.5)) as usize
        } else if saturated {
            limit.saturating_add(((limit as f64 * (headroom.clamp(1.0, 3.0) - 1.0) / 2.0) as usize).max(1))
        } else {
            self.limit
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: LimitSettings = LimitSettings {
        min: 4,
        max: 1_000,
        initial: 16,
        target: Duration::from_millis(5),
        tolerance: 2.0,
        window: Duration::from_millis(50),
        samples: 4,
        probe_every: 20,
    };

    /// A server that runs `workers` requests at full speed, and shares its time among more.
    struct Server {
        limit: AdaptiveLimit,
        now: Mono,
    }

    impl Server {
        fn new() -> Server {
            Server { limit: AdaptiveLimit::new(SETTINGS), now: Mono::START }
        }

        /// Runs `rounds` batches, and returns the median limit of the last half.
        fn run(&mut self, workers: usize, millis: u64, demand: usize, rounds: usize) -> usize {
            let mut limits = Vec::new();
            for _ in 0..rounds {
                let running = demand.min(self.limit.limit());
                let latency = Duration::from_millis(millis).mul_f64((running as f64 / workers as f64).max(1.0));
                self.now = self.now + latency;
                (0..running).for_each(|_| self.limit.record(self.now, latency, running));
                limits.push(self.limit.limit());
            }
            let mut late = limits.split_off(rounds / 2);
            late.sort_unstable();
            late[late.len() / 2]
        }
    }

    #[test]
    fn limit_settles_near_capacity_of_any_server() {
        for workers in [4, 32, 256] {
            let limit = Server::new().run(workers, 10, usize::MAX, 600);
            assert!((workers..=workers * 5 / 2).contains(&limit), "{workers} workers: {limit}");
        }
    }

    #[test]
    fn flood_at_startup_does_not_become_the_baseline() {
        let settings = LimitSettings { initial: 200, probe_every: 0, ..SETTINGS };
        let mut server = Server { limit: AdaptiveLimit::new(settings), now: Mono::START };
        assert!(server.run(8, 10, usize::MAX, 200) <= 20);
    }

    #[test]
    fn unused_limit_does_not_change() {
        let mut server = Server::new();
        server.run(32, 10, 2, 100);
        assert_eq!(server.run(32, 900, 2, 100), SETTINGS.initial);
    }

    #[test]
    fn slow_store_does_not_pin_the_limit_at_its_minimum() {
        let mut server = Server::new();
        server.run(32, 10, usize::MAX, 200);
        assert!(server.run(32, 300, usize::MAX, 200) >= 32);
    }

    #[test]
    fn probes_discard_the_baseline_of_a_slow_period() {
        let mut server = Server::new();
        server.run(200, 300, usize::MAX, 200);
        assert!(server.run(8, 10, usize::MAX, 800) <= 20);
    }

    #[test]
    fn maximum_overrides_the_minimum() {
        let mut server = Server::new();
        server.limit.set_max(2);
        assert_eq!(server.run(32, 10, usize::MAX, 50), 2);
        assert_eq!(server.limit.drain_time(10).as_millis(), 50);
    }
}
