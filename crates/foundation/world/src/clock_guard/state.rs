//! The guard's decisions. Pure.
//!
//! Times are signed nanoseconds, so that frequent readings lose nothing to rounding.

use std::time::Duration;

use crate::time::Wall;
use crate::time_bounds::TimeBounds;

/// A wall clock within this distance of the expected time is confirmed.
const TOLERANCE: Duration = Duration::from_secs(5);
/// The expected time follows a confirmed clock by one part in this many: twice the rate at which a kernel slews. So small steps
/// cannot add up to a jump.
const DRIFT_DIVISOR: i128 = 1000;
/// A jump confirms itself when it has lasted as long as it is large, within these limits.
const PROBATION_MIN: Duration = Duration::from_secs(3600);
const PROBATION_MAX: Duration = Duration::from_secs(30 * 86_400);
/// For this long after a boot, a step forward is probably NTP's first.
const SETTLING: Duration = Duration::from_secs(600);
/// Smaller jumps are guarded, but not reported.
pub const REPORTED_JUMP_MIN: Duration = Duration::from_secs(60);
const CORRECTIONS_MAX: usize = 16;

/// The state of a guard, which its process retains across restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockState {
    /// The last confirmed time plus the host's running time since, from 1970.
    pub expected_ns: i128,
    /// How far the wall clock is ahead of that.
    pub offset_ns: i128,
    /// The largest offset that was found at a start, and may thus be time that has passed unobserved.
    pub gap_ns: i128,
    /// For how long the offset has been unconfirmed and unchanged.
    pub steady_for: Duration,
    /// For how long the clock has been unconfirmed.
    pub unconfirmed_for: Duration,
    /// The rest of the time in which NTP's first step after a boot is expected.
    pub settling_for: Duration,
    /// Whether the host has been off since its clock was confirmed.
    pub was_off: bool,
}

/// A step of the [estimate](TimeBounds::estimate): records from before it may have wrong times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Correction {
    /// The estimate before the step.
    pub from: Wall,
    /// The estimate after it.
    pub to: Wall,
    /// For how long it had been unconfirmed.
    pub span: Duration,
}

/// The time between the saving of a state and the next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Downtime {
    /// The host has run for this long.
    Measured(Duration),
    /// It has booted.
    Unknown,
}

fn nanos(span: Duration) -> i128 {
    span.as_nanos().cast_signed()
}

fn nanos_at(wall: Wall) -> i128 {
    i128::from(wall.as_micros()) * 1000
}

fn wall_at(nanos: i128) -> Wall {
    Wall::from_micros(u64::try_from(nanos.max(0) / 1000).unwrap_or(u64::MAX))
}

fn is_small(offset_ns: i128) -> bool {
    offset_ns.abs() <= nanos(TOLERANCE)
}

impl ClockState {
    /// The state of a clock that is known to be right.
    pub fn confirmed(wall: Wall) -> ClockState {
        ClockState { expected_ns: nanos_at(wall), ..ClockState::default() }
    }

    /// The reading.
    pub fn bounds(&self) -> TimeBounds {
        let wall = wall_at(self.expected_ns + self.offset_ns);
        if is_small(self.offset_ns) {
            return TimeBounds::exact(wall);
        }
        TimeBounds::new(wall, wall_at(self.expected_ns)).with_estimate(wall_at(self.estimate_ns()))
    }

    fn estimate_ns(&self) -> i128 {
        self.expected_ns + self.offset_ns.min(self.gap_ns).max(0)
    }

    /// The time until an unconfirmed clock confirms itself.
    pub fn probation_left(&self) -> Duration {
        let size = Duration::from_nanos(u64::try_from(self.offset_ns.abs()).unwrap_or(u64::MAX));
        size.clamp(PROBATION_MIN, PROBATION_MAX).saturating_sub(self.steady_for)
    }

    /// Whether other hosts may rely on this clock. One without a battery may boot with the time of its shutdown.
    pub fn is_reference(&self) -> bool {
        is_small(self.offset_ns) && self.settling_for.is_zero()
    }

    /// Whether a restart would lose more than the passage of time if `saved` stayed on the disk.
    pub fn has_changed_since(&self, saved: &ClockState) -> bool {
        !is_small(self.offset_ns - saved.offset_ns)
            || !is_small(self.gap_ns - saved.gap_ns)
            || self.is_reference() != saved.is_reference()
    }

    fn advance(&mut self, elapsed: Duration, wall: Wall) {
        let drift = nanos(elapsed) / DRIFT_DIVISOR;
        let offset_before = self.offset_ns;
        self.expected_ns += nanos(elapsed);
        self.offset_ns = nanos_at(wall) - self.expected_ns;
        let is_steady = (self.offset_ns - offset_before).abs() <= nanos(TOLERANCE) + drift;
        // A clock that has booted into the past awaits NTP for as long as that takes.
        if offset_before >= -nanos(TOLERANCE) {
            self.settling_for = self.settling_for.saturating_sub(elapsed);
        }
        if self.offset_ns.abs() <= nanos(TOLERANCE) + drift {
            self.anchor(self.expected_ns + self.offset_ns.clamp(-drift, drift));
            return;
        }
        if !self.settling_for.is_zero() {
            self.gap_ns = self.gap_ns.max(self.offset_ns);
            self.was_off = true;
        }
        self.steady_for = if is_steady { self.steady_for + elapsed } else { Duration::ZERO };
        self.unconfirmed_for += elapsed;
        if self.probation_left().is_zero() {
            *self = ClockState::confirmed(wall);
        }
    }

    /// Accepts `true_ns` as the present time, whatever the wall clock shows.
    fn anchor(&mut self, true_ns: i128) {
        let offset_ns = self.expected_ns + self.offset_ns - true_ns;
        *self =
            ClockState { expected_ns: true_ns, offset_ns, settling_for: self.settling_for, ..ClockState::default() };
    }
}

/// A state, and the corrections that its changes have caused.
pub(super) struct Tracker {
    pub(super) state: ClockState,
    pub(super) corrections: Vec<Correction>,
}

impl Tracker {
    pub(super) fn resume(saved: ClockState, downtime: Downtime, wall: Wall) -> Tracker {
        let mut tracker = Tracker { state: saved, corrections: Vec::new() };
        let elapsed = match downtime {
            Downtime::Measured(elapsed) => elapsed,
            Downtime::Unknown => {
                tracker.state.settling_for = SETTLING;
                Duration::ZERO
            }
        };
        tracker.state.gap_ns = saved.gap_ns.max(nanos_at(wall) - saved.expected_ns - nanos(elapsed));
        tracker.state.advance(elapsed, wall);
        // A step forward is an outage, which makes no earlier time wrong.
        if tracker.state.estimate_ns() < saved.estimate_ns() + nanos(elapsed) {
            tracker.note_correction(&saved, elapsed);
        }
        tracker
    }

    pub(super) fn advance(&mut self, elapsed: Duration, wall: Wall) {
        let before = self.state;
        self.state.advance(elapsed, wall);
        self.note_correction(&before, elapsed);
    }

    pub(super) fn accept(&mut self, true_time: Wall) {
        let mut state = ClockState { settling_for: Duration::ZERO, ..self.state };
        state.anchor(nanos_at(true_time));
        self.replace(state);
    }

    pub(super) fn replace(&mut self, state: ClockState) {
        let before = std::mem::replace(&mut self.state, state);
        self.note_correction(&before, Duration::ZERO);
    }

    fn note_correction(&mut self, before: &ClockState, elapsed: Duration) {
        let from = before.estimate_ns() + nanos(elapsed);
        let to = self.state.estimate_ns();
        if (to - from).abs() > nanos(REPORTED_JUMP_MIN) + nanos(elapsed) / DRIFT_DIVISOR
            && self.corrections.len() < CORRECTIONS_MAX
        {
            self.corrections.push(Correction {
                from: wall_at(from),
                to: wall_at(to),
                span: before.unconfirmed_for + elapsed,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Wall = Wall::from_micros(1_800_000_000_000_000);
    const SECOND: Duration = Duration::from_secs(1);
    const DAY: Duration = Duration::from_secs(86_400);

    fn start(downtime: Downtime, wall: Wall) -> Tracker {
        Tracker::resume(ClockState::confirmed(START), downtime, wall)
    }

    fn running() -> Tracker {
        start(Downtime::Measured(Duration::ZERO), START)
    }

    #[test]
    fn step_is_ignored_and_its_correction_ends_it() {
        for wrong in [START + DAY * 365, START.before(DAY * 365), START + SECOND * 120, Wall::default()] {
            let mut tracker = running();
            tracker.advance(SECOND, wrong);
            assert_eq!(tracker.state.bounds(), TimeBounds::new(wrong, START + SECOND));
            tracker.advance(SECOND, START + SECOND * 2);
            assert!(tracker.state.is_reference() && tracker.corrections.is_empty());
        }
    }

    #[test]
    fn small_steps_do_not_add_up_but_drift_is_followed() {
        let mut stepped = running();
        let mut drifting = running();
        for round in 1..=100 {
            stepped.advance(SECOND, START + SECOND * 4 * round);
            drifting.advance(DAY, START + (DAY + SECOND * 40) * round);
            assert!(drifting.state.is_reference());
        }
        assert!(!stepped.state.bounds().has_surely_passed(START + SECOND * 101));
    }

    #[test]
    fn year_off_is_believed_at_once_and_confirmed_later() {
        let back = START + DAY * 365;
        let mut tracker = start(Downtime::Unknown, back);
        assert_eq!(tracker.state.bounds(), TimeBounds::new(back, START).with_estimate(back));
        tracker.advance(DAY * 29, back + DAY * 29);
        assert_eq!(tracker.state.bounds().earliest(), START + DAY * 29);
        let tracker = Tracker::resume(tracker.state, Downtime::Measured(DAY), back + DAY * 30);
        assert!(tracker.state.is_reference() && tracker.corrections.is_empty());
    }

    #[test]
    fn restarts_do_not_confirm_and_corrections_are_noted() {
        let wrong = START + DAY * 365;
        let tracker = Tracker::resume(start(Downtime::Unknown, wrong).state, Downtime::Unknown, wrong);
        assert_eq!(tracker.state.bounds().earliest(), START);
        let tracker = Tracker::resume(tracker.state, Downtime::Measured(SECOND), START + SECOND);
        assert_eq!(tracker.corrections, [Correction { from: wrong + SECOND, to: START + SECOND, span: SECOND }]);
    }

    #[test]
    fn dead_battery_waits_for_the_first_step() {
        let mut tracker = start(Downtime::Unknown, Wall::default());
        tracker.advance(DAY, Wall::default() + DAY);
        assert_eq!(tracker.state.bounds().latest(), START + DAY);
        tracker.advance(SECOND, START + DAY * 3);
        assert_eq!(tracker.state.bounds().estimate(), START + DAY * 3);
        assert!(!start(Downtime::Unknown, START).state.is_reference());
    }

    #[test]
    fn contradicted_clock_never_confirms_itself() {
        let mut tracker = start(Downtime::Unknown, START + DAY * 2);
        for day in 1..10 {
            tracker.advance(DAY, START + DAY * (day + 2));
            assert!(!tracker.state.is_reference());
            tracker.accept(START + DAY * day);
            assert_eq!(tracker.state.bounds().estimate(), START + DAY * day);
        }
    }
}
