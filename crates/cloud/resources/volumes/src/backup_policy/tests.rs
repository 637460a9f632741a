//! The syntax, the due times and the retention of policies.

use std::collections::BTreeSet;
use std::time::Duration;

use world::Wall;

use crate::backup_policy::metadata::{is_misspelled, parse_new};
use crate::backup_policy::timetable::{DAY, HOUR, MINUTE, WEEK};
use crate::backup_policy::{KEY, Policy};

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
        ("0 2 * * *", "cron"),
        ("daily 2", "expected `keep` or the end, but found `2`"),
        ("daily at 24:00", "a time of day"),
        ("daily at 2:5", "a time of day"),
        ("daily at 14pm", "from 1 to 12"),
        ("daily at 02:00 CET", "UTC offset"),
        ("daily at 02:00 ü", "found `ü`"),
        ("daily on monday", "only weekly"),
        ("hourly at 02:00", "no time of day"),
        ("every 0 minutes", "above 0"),
        ("every 6", "an interval"),
        ("nightly at 11", "`am` or `pm`"),
        ("every 1M", "ambiguous"),
        ("biweekly", "twice or every other"),
        ("quarterly", "at most 31 days"),
        ("disabled", "`off`"),
        ("daily at 02:00-04:00", "a range or an offset"),
        ("daily at 02:00 Europe/Berlin", "daylight saving"),
        ("daily at 2 and 4pm", "found `4`"),
        ("mon at 02:00 and fri at 04:00", "share their times"),
        ("every 2nd sunday", "`monthly`"),
        ("every 5 hours at 02:00", "divide a day"),
        ("twice daily at 02:00 and 10:00", "contradict"),
        ("monthly on the 32nd", "from 1 to 31"),
        ("every 18446744073709551615 days", "at most 31 days"),
        ("daily, keep", "found the end"),
        ("daily, keep 0", "between 1 and 500"),
        ("daily, keep 400 daily 101 weekly", "between 1 and 500"),
        ("hourly, keep 30 days", "not 720"),
        ("daily, keep 6m", "minutes or months"),
        ("daily, keep 1 year 6 months", "ambiguous"),
        ("daily, keep forever", "at most 500"),
        ("daily, keep 3 daily 4 daily", "two numbers"),
    ] {
        let error = parse_new(text).unwrap_err().to_string();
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

#[test]
fn typed_timetables_are_due_on_the_right_days() {
    // The first due times after the start of Monday, 2024-01-01.
    for (expected, spellings) in [
        ("1-1 02:00, 1-2 02:00", "daily 02:00|nightly at 2 a.m.|every night at 0200|at 02:00:00 every day|2am daily"),
        ("1-1 01:00, 1-2 01:00", "daily at 02:00+01:00|daily at 2.00 +0100|once a day at 8pm (UTC -5)"),
        ("1-2 00:00, 1-3 00:00", "@daily|daily at midnight.|\"everyday\"|each day"),
        ("1-7 03:00, 1-14 03:00", "every sunday at 03:00|Sundays 3am|weekly at 03:00 on Sun|weekly, sun, 03:00"),
        (
            "1-1 22:00, 1-2 22:00, 1-3 22:00, 1-4 22:00, 1-5 22:00, 1-8 22:00",
            "weekdays at 22:00|Mon..Fri 22:00|daily mon-fri at 10pm|every monday to friday at 22:00",
        ),
        (
            "1-1 12:00, 1-4 12:00, 1-8 12:00",
            "weekly on monday and thursday at noon|Mon/Thu 12:00|twice a week on mon, thu 12pm",
        ),
        ("1-5 23:00, 1-6 23:00, 1-12 23:00", "on weekends at 01:00 +02:00"),
        ("1-1 02:00, 1-1 14:00, 1-2 02:00", "daily at 02:00 and 14:00|twice a day at 2am|every 12h starting at 14:00"),
        ("1-1 00:15, 1-1 01:15", "hourly at :15|every hour at minute 15"),
        ("1-1 01:30, 1-1 03:00", "every 1h30m|every 1.5 hours|16 times per day|every 90M"),
        (
            "1-14 00:00, 1-28 00:00",
            "every other sunday|every second week at 0|every two weeks on sunday|fortnightly at 00:00",
        ),
        ("2-1 00:00, 3-1 00:00", "monthly|every month|once a month|on the first day of each month"),
        ("1-15 04:00, 2-15 04:00", "monthly on the 15th at 04:00|monthly on day 15 at 4|every 15th of the month 4am"),
        ("1-31 00:00, 2-29 00:00, 3-31 00:00", "monthly on the last day of the month|monthly on 31"),
        ("1-31 23:00, 2-29 23:00", "monthly at 01:00+02:00"),
        ("1-7 00:00, 2-4 00:00, 3-3 00:00, 4-7 00:00", "first sunday of the month|monthly on the 1st Sun"),
        ("1-26 00:00, 2-23 00:00, 3-29 00:00", "last friday of every month"),
    ] {
        for text in spellings.split('|') {
            let timetable = policy(text).timetable;
            let mut due = timetable.next_after(at(0), 0);
            for expected in expected.split(", ") {
                let time = time::OffsetDateTime::from_unix_timestamp(due.as_secs().cast_signed()).unwrap();
                let found =
                    format!("{}-{} {:02}:{:02}", u8::from(time.month()), time.day(), time.hour(), time.minute());
                assert_eq!(found, expected, "{text}");
                let next = timetable.next_after(due, 0);
                let interval = Duration::from_secs(next.as_secs() - due.as_secs());
                assert!((timetable.shortest_interval()..=timetable.period()).contains(&interval), "{text}");
                assert_eq!(timetable.latest(next.before(Duration::from_secs(1)), 0), due, "{text}");
                due = next;
            }
        }
    }
}

#[test]
fn typed_retention_has_the_right_counts() {
    for (rules, spellings) in [
        (
            "7",
            "daily, keep 7 days|daily; retention: 7d|daily, keep for a week|daily keep=7|daily - retain seven copies",
        ),
        ("7", "daily, keep the 7 most recent backups|daily (keep latest 7)"),
        ("48", "hourly, keep 2 days"),
        ("5", "weekly, keep 30 days|weekdays, keep 1 week"),
        ("12", "monthly, keep 12 months|monthly, keep 1 year"),
        ("7 daily", "daily, keep last 7 daily|daily, keep 7 dailies"),
        (
            "7 daily 4 weekly",
            "daily --keep-daily 7 --keep-weekly 4|daily, keep daily=7 weekly=4|daily keep 7x daily + 4 weeks",
        ),
        ("3, 7 daily", "hourly keep-last=3,keep-daily=7|hourly, keep last 3, daily 7"),
        ("7, 4 weekly 6 monthly", "daily, keep 7 days, 4 weeks and 6 months"),
    ] {
        for text in spellings.split('|') {
            assert_eq!(policy(text).retention.rules, policy(&format!("daily keep {rules}")).retention.rules, "{text}");
        }
    }
}

#[test]
fn age_survives_an_outage_and_a_slower_timetable() {
    assert_eq!(remaining("daily, keep 3 days", 0..10), [7, 8, 9]);
    assert_eq!(remaining("daily, keep 3 days", [0, 1, 2, 400].into_iter()), [1, 2, 400]);
    assert_eq!(remaining("weekly, keep 3 days", 0..10), [7, 8, 9]);
}

#[test]
fn raised_minimum_drops_times_that_are_too_close() {
    let timetable = policy("daily at 00:10, 00:40, 12:00 and 23:50").timetable.at_least(Duration::from_secs(HOUR));
    assert_eq!(timetable, policy("daily at 00:10 and 12:00").timetable);
}

#[test]
fn only_keys_meant_for_mainstay_are_misspelled() {
    for key in ["mainstay:bakup", " Mainstay:schedule", "mainsaty:backup", "mainstay_bakup", "mainstay.backups"] {
        assert!(is_misspelled(key, &[KEY]), "{key}");
    }
    for key in [KEY, "backup", "mainstay", "mainstay_cell", "main:backup"] {
        assert!(!is_misspelled(key, &[KEY]), "{key}");
    }
}
