//! The times at which a policy's backups are due.
//!
//! They are fixed points of the UTC clock, so a late backup does not shift the next one. Each resource has its own offset
//! within a window, which spreads the load.

use std::time::Duration;

use time::{Date, OffsetDateTime};
use world::Wall;

pub(crate) const MINUTE: u64 = 60;
pub(crate) const HOUR: u64 = 60 * MINUTE;
pub(crate) const DAY: u64 = 24 * HOUR;
pub(crate) const WEEK: u64 = 7 * DAY;
/// The mean length of a month.
pub(crate) const MONTH: u64 = world::duration::MONTH.as_secs();
/// The first Monday is this long after the beginning of 1970.
pub(crate) const FIRST_MONDAY: u64 = 4 * DAY;
const MICROS: u64 = 1_000_000;

/// The longest interval that a policy can name.
pub const PERIOD_MAX: Duration = Duration::from_secs(31 * DAY);

/// The day of a monthly backup. A date beyond the end of a month is its last day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MonthDay {
    Date(u8),
    /// The last such day, counted from Monday, up to the date `latest`.
    Weekday {
        weekday: u8,
        latest: u8,
    },
}

impl MonthDay {
    fn matches(self, date: Date) -> bool {
        let length = date.month().length(date.year());
        match self {
            MonthDay::Date(day) => date.day() == day.min(length),
            MonthDay::Weekday { weekday, latest } => {
                date.weekday().number_days_from_monday() == weekday
                    && (date.day()..date.day() + 7).contains(&latest.min(length))
            }
        }
    }
}

/// The beginnings of the windows, in seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Cycle {
    /// `starts` is ascending, below `period`, and not empty.
    Fixed { period: u64, starts: Vec<u64> },
    /// `time` counts from midnight UTC, and can lie on a neighbouring day.
    Monthly { day: MonthDay, time: i64 },
}

/// Recurring windows, with one backup in each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timetable {
    cycle: Cycle,
    /// The length of a window in seconds.
    window: u64,
}

impl Timetable {
    /// Backups at any time of each `period`.
    pub(crate) fn every(period: u64) -> Timetable {
        Timetable::repeat(period, vec![0], period)
    }

    pub(crate) fn repeat(period: u64, starts: Vec<u64>, window: u64) -> Timetable {
        Timetable { cycle: Cycle::Fixed { period, starts }, window }
    }

    pub(crate) fn repeat_monthly(day: MonthDay, time: i64, window: u64) -> Timetable {
        Timetable { cycle: Cycle::Monthly { day, time }, window }
    }

    /// The longest interval between two backups.
    pub fn period(&self) -> Duration {
        Duration::from_secs(self.list_intervals().into_iter().max().unwrap_or(0))
    }

    /// The shortest interval between two backups.
    pub fn shortest_interval(&self) -> Duration {
        Duration::from_secs(self.list_intervals().into_iter().min().unwrap_or(0))
    }

    fn list_intervals(&self) -> Vec<u64> {
        match &self.cycle {
            Cycle::Fixed { period, starts } => {
                let successors = starts[1..].iter().copied().chain([starts[0] + period]);
                successors.zip(starts).map(|(next, start)| next - start).collect()
            }
            Cycle::Monthly { day: MonthDay::Date(_), .. } => vec![28 * DAY, 31 * DAY],
            Cycle::Monthly { day: MonthDay::Weekday { .. }, .. } => vec![4 * WEEK, 5 * WEEK],
        }
    }

    /// Counts the backups in `seconds` on average, rounded up.
    pub(crate) fn count_within(&self, seconds: u64) -> u64 {
        match &self.cycle {
            Cycle::Fixed { period, starts } => seconds.saturating_mul(starts.len() as u64).div_ceil(*period),
            Cycle::Monthly { .. } => seconds.div_ceil(MONTH),
        }
    }

    /// The same with intervals of at least `min`, which is shorter than a month.
    #[must_use]
    pub fn at_least(mut self, min: Duration) -> Timetable {
        let min = min.as_secs();
        if let Cycle::Fixed { period, starts } = &mut self.cycle {
            if *period < min {
                return Timetable::every(min);
            }
            let next_cycle = starts[0] + *period;
            starts.dedup_by(|start, previous| *start - *previous < min || next_cycle - *start < min);
        }
        self
    }

    /// The first due time after `now` of the resource whose id hashes to `seed`.
    pub fn next_after(&self, now: Wall, seed: u64) -> Wall {
        let next = self.list_due_around(now.as_secs(), seed).into_iter().filter(|due| *due > now.as_secs()).min();
        Wall::from_micros(next.unwrap_or(u64::MAX).saturating_mul(MICROS))
    }

    /// The last due time that is not after `now`.
    pub fn latest(&self, now: Wall, seed: u64) -> Wall {
        let latest = self.list_due_around(now.as_secs(), seed).into_iter().filter(|due| *due <= now.as_secs()).max();
        Wall::from_micros(latest.unwrap_or(0) * MICROS)
    }

    /// Lists due times in seconds, among them the nearest on both sides of `now`.
    fn list_due_around(&self, now: u64, seed: u64) -> Vec<u64> {
        let delay = seed % self.window;
        match &self.cycle {
            Cycle::Fixed { period, starts } => {
                let ages = starts.iter().map(|start| (now + period - (start + delay) % period) % period);
                ages.flat_map(|age| [now.saturating_sub(age), now + period - age]).collect()
            }
            Cycle::Monthly { day, time } => {
                // Six weeks exceed the longest interval with any offset and delay.
                let midnights = (now.saturating_sub(6 * WEEK) / DAY..=(now + 6 * WEEK) / DAY).map(|days| days * DAY);
                let is_due = |midnight: &u64| {
                    OffsetDateTime::from_unix_timestamp(midnight.cast_signed()).is_ok_and(|at| day.matches(at.date()))
                };
                midnights.filter(is_due).map(|midnight| (midnight + delay).saturating_add_signed(*time)).collect()
            }
        }
    }
}
