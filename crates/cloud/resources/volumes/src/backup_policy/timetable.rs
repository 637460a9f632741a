//! The times at which a policy's backups are due.
//!
//! They are fixed points of the UTC clock, so a late backup does not shift the next one. Each resource has its own offset
//! within a window, which spreads the load.

use std::time::Duration;

use world::Wall;

pub(crate) const MINUTE: u64 = 60;
pub(crate) const HOUR: u64 = 60 * MINUTE;
pub(crate) const DAY: u64 = 24 * HOUR;
pub(crate) const WEEK: u64 = 7 * DAY;
/// The first Monday is this long after the beginning of 1970.
pub(crate) const FIRST_MONDAY: u64 = 4 * DAY;
const MICROS: u64 = 1_000_000;

/// The longest interval between two backups.
pub const PERIOD_MAX: Duration = Duration::from_secs(31 * DAY);

/// One backup in each period. All fields are seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timetable {
    pub(crate) period: u64,
    /// The beginning of the window within the period.
    pub(crate) earliest: u64,
    pub(crate) window: u64,
}

impl Timetable {
    /// Backups at any time of each `period`.
    pub(crate) fn every(period: u64) -> Timetable {
        Timetable { period, earliest: 0, window: period }
    }

    /// The interval between two backups.
    pub fn period(self) -> Duration {
        Duration::from_secs(self.period)
    }

    /// The same with an interval of at least `min`.
    #[must_use]
    pub fn at_least(self, min: Duration) -> Timetable {
        if self.period < min.as_secs() { Timetable::every(min.as_secs()) } else { self }
    }

    /// The first due time after `now` of the resource whose id hashes to `seed`.
    pub fn next_after(self, now: Wall, seed: u64) -> Wall {
        let (now, offset) = (now.as_secs(), (self.earliest + seed % self.window) % self.period);
        let since_latest = (now + self.period - offset) % self.period;
        Wall::from_micros((now + self.period - since_latest).saturating_mul(MICROS))
    }

    /// The last due time that is not after `now`.
    pub fn latest(self, now: Wall, seed: u64) -> Wall {
        Wall::from_micros(self.next_after(now, seed).as_micros().saturating_sub(self.period * MICROS))
    }
}
