//! The backups that a policy retains.
//!
//! Rules count backups and periods that have a backup, never age. So an outage does not shorten the history.

use time::OffsetDateTime;
use world::Wall;

use crate::backup_policy::timetable::{DAY, FIRST_MONDAY, HOUR, WEEK};

/// The period of which a rule retains the newest backup. Periods are in UTC, and weeks begin on Monday.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retention(pub(crate) Vec<(Period, usize)>);

impl Retention {
    /// For each backup in `started`, the oldest first, whether it is retained. The newest always is.
    pub fn retained(&self, started: &[Wall]) -> Vec<bool> {
        let mut retained = vec![false; started.len()];
        for &(period, count) in &self.0 {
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
