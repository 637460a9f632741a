//! The backups that a policy retains.
//!
//! Rules count backups and periods that have a backup, and an age only adds to them. So an outage does not shorten the
//! history.

use time::OffsetDateTime;
use world::Wall;

use crate::backup_policy::timetable::{DAY, FIRST_MONDAY, HOUR, WEEK};

/// The largest sum of a policy's counts. One record lists all of its backups.
pub(crate) const KEEP_MAX: usize = 500;

/// The period of which a rule retains the newest backup. Periods are in UTC, and weeks begin on Monday.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Period {
    /// Each backup is a period of its own.
    Backup,
    Hour,
    Day,
    Week,
    Month,
    Year,
}

impl Period {
    /// A number that the backups of one period share.
    fn number(self, position: usize, time: Wall) -> u64 {
        let seconds = time.as_secs();
        let month = || {
            let time = i64::try_from(seconds).ok().and_then(|it| OffsetDateTime::from_unix_timestamp(it).ok());
            time.map_or(0, |time| u64::from(time.year().unsigned_abs()) * 12 + u64::from(u8::from(time.month())) - 1)
        };
        match self {
            Period::Backup => position as u64,
            Period::Hour => seconds / HOUR,
            Period::Day => seconds / DAY,
            Period::Week => (seconds + WEEK - FIRST_MONDAY) / WEEK,
            Period::Month => month(),
            Period::Year => month() / 12,
        }
    }
}

/// Rules, each of which retains the newest backup of some of the latest periods. One backup can satisfy several rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    pub(crate) rules: Vec<(Period, usize)>,
    /// Backups within this many seconds of the newest are retained too: an earlier timetable may have taken more of them.
    pub(crate) age: u64,
}

impl Retention {
    /// For each backup in `started`, the oldest first, whether it is retained. The newest always is.
    pub fn retained(&self, started: &[Wall]) -> Vec<bool> {
        let mut retained = vec![false; started.len()];
        let newest = started.last().map_or(0, |time| time.as_secs());
        for (is_retained, time) in retained.iter_mut().zip(started).rev().take(KEEP_MAX) {
            *is_retained = newest.abs_diff(time.as_secs()) < self.age;
        }
        for &(period, count) in &self.rules {
            let mut previous = None;
            let newest_of_each = started.iter().enumerate().rev().filter(|&(position, &time)| {
                let number = period.number(position, time);
                previous.replace(number) != Some(number)
            });
            newest_of_each.take(count).for_each(|(position, _)| retained[position] = true);
        }
        retained
    }
}
