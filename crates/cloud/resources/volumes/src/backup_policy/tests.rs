//! The syntax, the due times and the retention of policies.

use std::collections::BTreeSet;

use world::Wall;

use crate::backup_policy::Policy;
use crate::backup_policy::timetable::{DAY, HOUR, MINUTE, WEEK};

/// Monday, 2024-01-01, 00:00 UTC.
const MONDAY: u64 = 1_704_067_200;

fn policy(text: &str) -> Policy {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn at(seconds: u64) -> Wall {
    Wall::from_micros((MONDAY + seconds) * 1_000_000)
}

#[test]
fn spellings_of_a_policy_are_equal() {
    for spellings in [
        &["daily at 02:00, keep 7 daily 4 weekly", " DAILY  at 2am UTC; Keep 7 daily and 4 weekly backups "][..],
        &[
            "daily at 23:30",
            "every day at 11:30 pm, keep 7",
            "daily at 01:30 +02:00 keep last 7",
            "daily at 18 UTC-5:30",
        ],
        &["hourly", "every hour", "every 60min", "Every 1 h"],
        &["weekly at 00:00", "weekly on Sun at 12am", "every week on sundays at 0:00Z"],
    ] {
        spellings.iter().for_each(|text| assert_eq!(policy(text), policy(spellings[0]), "{text}"));
    }
}

#[test]
fn invalid_policy_names_its_cause() {
    for (text, cause) in [
        ("dayly", "found `dayly`"),
        ("0 2 * * *", "expected `hourly`"),
        ("daily 02:00", "expected `keep` or the end, but found `02:00`"),
        ("daily at 24:00", "a time of day"),
        ("daily at 2:5", "a time of day"),
        ("daily at 14pm", "from 1 to 12"),
        ("daily at 02:00 CET", "UTC offset"),
        ("daily at 02:00 ü", "found `ü`"),
        ("daily on monday", "only weekly"),
        ("hourly at 02:00", "only daily and weekly"),
        ("every 0 minutes", "above 0"),
        ("every 1.5 hours", "a whole number"),
        ("every 18446744073709551615 days", "at most 31 days"),
        ("daily, keep", "found the end"),
        ("daily, keep 0", "between 1 and 500"),
        ("daily, keep 400 daily 101 weekly", "between 1 and 500"),
        ("daily, keep 30 days", "`daily`, `weekly`"),
        ("daily, keep 3 daily 4 daily", "two numbers"),
    ] {
        let error = text.parse::<Policy>().unwrap_err().to_string();
        assert!(error.contains(cause), "{text}: {error}");
    }
}

#[test]
fn due_times_repeat_and_are_spread_over_their_window() {
    for (text, earliest, window, period) in [
        ("hourly", 0, HOUR, HOUR),
        ("daily at 02:00", 2 * HOUR, 10 * MINUTE, DAY),
        ("weekly on tuesday", DAY, DAY, WEEK),
        ("weekly on tuesday at 01:00 +03:00", 22 * HOUR, 10 * MINUTE, WEEK),
    ] {
        let (timetable, mut times) = (policy(text).timetable, BTreeSet::new());
        for seed in (1..100).map(|number| number * 7919) {
            let due = timetable.next_after(at(0), seed);
            assert!(!due.is_before(at(earliest)) && due.is_before(at(earliest + window)), "{text}: {due:?}");
            assert_eq!(timetable.next_after(due, seed).as_secs(), due.as_secs() + period, "{text}");
            assert_eq!(timetable.latest(due, seed), due, "{text}");
            times.insert(due.sort_key());
        }
        assert_eq!(times.len(), 99, "{text}");
    }
}

/// The days of the backups that remain after one on each of `days`.
fn remaining(text: &str, days: impl Iterator<Item = u64>) -> Vec<u64> {
    let (retention, mut backups) = (policy(text).retention, Vec::new());
    for day in days {
        backups.push(day);
        let times: Vec<Wall> = backups.iter().map(|day| at(day * DAY + HOUR)).collect();
        let mut retained = retention.retained(&times).into_iter();
        backups.retain(|_| retained.next() == Some(true));
    }
    backups
}

#[test]
fn retention_has_the_newest_backup_of_each_period() {
    assert_eq!(remaining("daily, keep 7 daily 4 weekly", 0..56), [34, 41, 48, 49, 50, 51, 52, 53, 54, 55]);
    assert_eq!(remaining("daily, keep 2, 3 monthly", 0..70), [30, 59, 68, 69]);
    assert_eq!(remaining("daily, keep 0 daily 2 yearly", 360..370), [365, 369]);
}

#[test]
fn outage_does_not_shorten_the_history() {
    assert_eq!(remaining("daily, keep 3 daily", [0, 1, 2, 400].into_iter()), [1, 2, 400]);
}
