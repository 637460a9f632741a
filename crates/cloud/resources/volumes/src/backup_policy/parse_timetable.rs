//! The syntax of a timetable: an interval, days, and times of day. Each is given at most once, in any order.

use std::collections::BTreeSet;

use world::duration;

use super::timetable::{DAY, FIRST_MONDAY, HOUR, MINUTE, MONTH, MonthDay, PERIOD_MAX, Timetable, WEEK};
use super::words::{KEEP, PolicyError, Words, ensure, parse_weekday};

/// A backup with a time of day starts within this many seconds after it.
const TIME_OF_DAY_WINDOW: u64 = 10 * MINUTE;
/// The day of a weekly backup that has only a time of day.
const SUNDAY: u8 = 6;
const INTERVALS: &str = "`hourly`, `daily`, `weekly`, `monthly`, `every` or `off`";

/// The parts of a timetable, in seconds.
#[derive(Default)]
struct Clauses {
    period: Option<u64>,
    /// Days since Monday.
    weekdays: BTreeSet<u8>,
    month_day: Option<MonthDay>,
    /// After midnight UTC. An offset can make them negative, or exceed a day.
    times: Vec<i64>,
    /// After the full hour.
    minute: Option<u64>,
}

/// Parses the words before the retention rules.
pub(super) fn parse_timetable(words: &mut Words) -> Result<Timetable, PolicyError> {
    let is_cron = words.0.iter().any(|word| word.contains('*'));
    ensure(!is_cron, "expressions of cron and systemd are not supported; write the days and times in words")?;
    let is_nightly = words.0.iter().any(|word| word.starts_with("night"));
    let has_half = words.0.iter().any(|word| word == "am" || word == "pm");
    // `nightly at 11` hardly means the morning.
    let is_evening_hour = |word: &str| matches!(word.split(':').next(), Some("7" | "8" | "9" | "10" | "11" | "12"));
    let may_be_evening =
        words.0.iter().take_while(|word| !KEEP.contains(&word.as_str())).any(|word| is_evening_hour(word));
    ensure(!is_nightly || has_half || !may_be_evening, "this hour of the night is ambiguous; add `am` or `pm`")?;
    let mut clauses = Clauses::default();
    while !words.0.is_empty() && !KEEP.contains(&words.peek(0)) {
        clauses.parse_next(words)?;
    }
    if clauses.period.is_none() && clauses.weekdays.is_empty() {
        return Err(words.reject(INTERVALS));
    }
    ensure(!is_nightly || !clauses.times.is_empty(), "`nightly` depends on the time zone; add a time of day")?;
    clauses.build()
}

impl Clauses {
    fn parse_next(&mut self, words: &mut Words) -> Result<(), PolicyError> {
        let is_separator = ["-", "/", "|", "with"].contains(&words.peek(0)) && KEEP.contains(&words.peek(1));
        if is_separator || ["backup", "backups"].contains(&words.peek(0)) {
            words.advance(1);
            return Ok(());
        }
        let has_every = words.skip(&["every", "each"]);
        let has_on = words.skip(&["on"]) || (self.period == Some(MONTH) && words.peek(0) == "day");
        let has_days = self.month_day.is_some() || !self.weekdays.is_empty();
        let has_time = self.minute.is_some() || !self.times.is_empty();
        let is_time = ["at", "starting"].contains(&words.peek(0)) || starts_with_time(words);
        if !has_days && let Some(day) = parse_month_day(words, has_on)? {
            self.month_day = Some(day);
        } else if !has_days && let Some(days) = parse_weekdays(words)? {
            self.weekdays = days;
        } else if has_on && !has_days {
            return Err(words.reject("a day of the week or of the month"));
        } else if !has_time && !has_every && is_time {
            self.parse_times(words)?;
        } else if has_days && (has_on || parse_day_group(words.peek(0)).is_some()) {
            return Err(PolicyError("all days share their times; list the days together".into()));
        } else if self.period.is_none() {
            self.period = Some(parse_interval(words, has_every)?);
        } else if self.period != Some(MONTH) || !words.skip(&["month"]) {
            return Err(words.reject("`keep` or the end"));
        }
        Ok(())
    }

    fn parse_times(&mut self, words: &mut Words) -> Result<(), PolicyError> {
        words.skip(&["starting"]);
        words.skip(&["at"]);
        if words.skip(&["minute"]) || words.peek(0).starts_with(':') {
            let parse = |word: &str| word.trim_start_matches(':').parse::<u64>().ok().filter(|minute| *minute < 60);
            self.minute = Some(words.require("a minute from 0 to 59", parse)? * MINUTE);
            return Ok(());
        }
        // In `at 2 and 4pm`, the first hour is ambiguous.
        let allows_more = starts_with_time(words);
        let mut times = vec![parse_time(words)?];
        while allows_more && (words.skip(&["at"]) || starts_with_time(words)) {
            times.push(parse_time(words)?);
        }
        let has_zone = words.skip(&["utc", "gmt", "z"]);
        let offset = words.accept(duration::parse_utc_offset);
        let next = words.peek(0);
        let is_known = KEEP.contains(&next)
            || ["", "on", "every", "each", "with", "-", "/", "|"].contains(&next)
            || parse_day_group(next).is_some()
            || parse_adverb(next).is_some();
        if !has_zone && offset.is_none() && !is_known {
            return Err(
                words.reject("`keep`, `UTC` or a UTC offset such as `+02:00` (policies have no daylight saving)")
            );
        }
        self.times = times.iter().map(|time| time - offset.unwrap_or(0)).collect();
        Ok(())
    }

    fn build(mut self) -> Result<Timetable, PolicyError> {
        // `daily on weekdays` and `twice a week on mon and thu` repeat every week.
        let days = self.weekdays.len() as u64;
        let period = self.period.filter(|period| days < 2 || ![DAY, WEEK / days].contains(period)).unwrap_or(WEEK);
        ensure(
            self.weekdays.is_empty() || period.is_multiple_of(WEEK),
            "only weekly backups can have a day of the week; monthly ones take `on the first sunday`",
        )?;
        ensure(self.month_day.is_none() || period == MONTH, "only monthly backups can have a day of the month")?;
        if let Some(minute) = self.minute {
            ensure(period.is_multiple_of(HOUR) && period < DAY, "only an interval of hours can have a minute")?;
            return Ok(Timetable::repeat(period, vec![minute], TIME_OF_DAY_WINDOW));
        }
        let window = if self.times.is_empty() { DAY } else { TIME_OF_DAY_WINDOW };
        if period == MONTH {
            ensure(self.times.len() < 2, "monthly backups can have only one time of day")?;
            let day = self.month_day.unwrap_or(MonthDay::Date(1));
            return Ok(Timetable::repeat_monthly(day, self.times.pop().unwrap_or(0), window));
        }
        if self.weekdays.is_empty() && self.times.is_empty() {
            return Ok(Timetable::every(period));
        }
        ensure(period != HOUR, "hourly backups have a minute such as `at :15`, and no time of day")?;
        ensure(
            period.is_multiple_of(DAY) || DAY.is_multiple_of(period),
            "with a time of day, the interval must be whole days, or divide a day",
        )?;
        if self.weekdays.is_empty() {
            self.weekdays.insert(SUNDAY);
        }
        if self.times.is_empty() {
            self.times.push(0);
        }
        let mut starts = BTreeSet::new();
        for day in self.weekdays {
            let midnight = FIRST_MONDAY + u64::from(day) * DAY;
            starts.extend(self.times.iter().map(|time| midnight.saturating_add_signed(*time) % period));
        }
        ensure(
            period >= DAY || starts.len() == 1,
            "the times contradict the interval; write `daily at` and the times",
        )?;
        Ok(Timetable::repeat(period, starts.into_iter().collect(), window.min(period)))
    }
}

fn parse_adverb(word: &str) -> Option<u64> {
    match word {
        "hourly" => Some(HOUR),
        "daily" | "everyday" | "nightly" | "night" => Some(DAY),
        "weekly" => Some(WEEK),
        "fortnightly" | "fortnight" => Some(2 * WEEK),
        "monthly" | "month" => Some(MONTH),
        "quarterly" => Some(3 * MONTH),
        "yearly" | "annually" => Some(12 * MONTH),
        _ => None,
    }
}

fn parse_unit(word: &str) -> Option<u64> {
    duration::parse_unit(word).map(|unit| unit.as_secs())
}

/// Parses `daily`, `twice a day`, or the words after `every`, into seconds.
fn parse_interval(words: &mut Words, has_every: bool) -> Result<u64, PolicyError> {
    const UNITS: &str = "minutes, hours, days or weeks";
    ensure(
        !words.skip(&["bi", "biweekly", "bimonthly"]),
        "`bi` can mean twice or every other; write `every 2 weeks`, or the days",
    )?;
    let seconds = if let Some(seconds) = words.accept(parse_adverb) {
        seconds
    } else if let Some(count) = parse_frequency(words) {
        words.skip(&["a", "an", "per", "every"]);
        words.require(UNITS, |word| parse_adverb(word).or_else(|| parse_unit(word)))? / count
    } else if !has_every {
        return Err(words.reject(INTERVALS));
    } else if words.skip(&["other"]) || (parse_unit(words.peek(1)).is_some() && words.skip(&["second"])) {
        2 * if parse_weekday(words.peek(0)).is_some() { WEEK } else { words.require(UNITS, parse_unit)? }
    } else if words.skip(&["half"]) {
        words.skip(&["a", "an", "-"]);
        words.require(UNITS, parse_unit)? / 2
    } else if let Some(seconds) = words.accept(parse_unit) {
        seconds
    } else {
        let mut terms = String::new();
        while !words.peek(0).starts_with(char::is_alphabetic) && parse_unit(words.peek(1)).is_some() {
            terms.extend(words.0.drain(..2));
        }
        if terms.is_empty() {
            words.accept(|word| word.parse::<u64>().ok());
            return Err(words.reject("an interval such as `6 hours`, or a day of the week"));
        }
        duration::parse_in(&terms, duration::SECOND).unwrap_or(0)
    };
    let limits = format!("the interval must be above 0, and at most {} days", PERIOD_MAX.as_secs() / DAY);
    ensure((1..=PERIOD_MAX.as_secs()).contains(&seconds), &limits)?;
    Ok(seconds)
}

/// Parses `once`, `twice` or `4 times`.
fn parse_frequency(words: &mut Words) -> Option<u64> {
    let (count, length) = match [words.peek(0), words.peek(1)] {
        ["once", _] => (1, 1),
        ["twice", _] => (2, 1),
        [count, "times" | "x"] => (count.parse().ok().filter(|count| *count > 0)?, 2),
        _ => return None,
    };
    words.advance(length);
    Some(count)
}

/// Parses `15th`, `last day` or `first sunday`, and where a day `is_expected`, `day 15` or `15`.
fn parse_month_day(words: &mut Words, is_expected: bool) -> Result<Option<MonthDay>, PolicyError> {
    let is_last = words.peek(0) == "last";
    let (number, length) = match [words.peek(0), words.peek(1)] {
        ["first", _] => ("1", 1),
        // Otherwise it is the unit.
        ["second", next] if is_expected || parse_weekday(next).is_some() => ("2", 1),
        ["third", _] => ("3", 1),
        ["fourth", _] => ("4", 1),
        ["last", _] => ("31", 1),
        [number, "st" | "nd" | "rd" | "th"] => (number, 2),
        ["day", number] if is_expected => (number, 2),
        [number, _] if is_expected && number.parse::<u8>().is_ok() => (number, 1),
        _ => return Ok(None),
    };
    let number = number.parse().unwrap_or(0);
    words.advance(length);
    if let Some(weekday) = words.accept(parse_weekday) {
        ensure(is_last || (1..=4).contains(&number), "a day of the week is the first to fourth, or the last")?;
        return Ok(Some(MonthDay::Weekday { weekday, latest: if is_last { number } else { 7 * number } }));
    }
    words.skip(&["day"]);
    ensure((1..=31).contains(&number), "the day of the month must be from 1 to 31")?;
    Ok(Some(MonthDay::Date(number)))
}

/// Parses a word into the first and the last of its days.
fn parse_day_group(word: &str) -> Option<[u8; 2]> {
    match word {
        "weekday" | "weekdays" | "workday" | "workdays" => Some([0, 4]),
        "weekend" | "weekends" => Some([5, SUNDAY]),
        _ => parse_weekday(word).map(|day| [day; 2]),
    }
}

/// Parses `mon wed`, `mon-fri` or `weekends`.
fn parse_weekdays(words: &mut Words) -> Result<Option<BTreeSet<u8>>, PolicyError> {
    let mut days = BTreeSet::new();
    while let Some([first, mut last]) = words.accept(parse_day_group) {
        if !KEEP.contains(&words.peek(1)) && words.skip(&["-", "to", "through", "thru"]) {
            last = words.require("a day of the week", parse_weekday)?;
            // `mon-wed-fri` may be a list.
            ensure(words.peek(0) != "-" || KEEP.contains(&words.peek(1)), "separate the days with commas")?;
        }
        days.extend((0..=(last + 7 - first) % 7).map(|step| (first + step) % 7));
    }
    Ok(Some(days).filter(|days| !days.is_empty()))
}

/// Whether a time follows that cannot be taken for a count or an offset.
fn starts_with_time(words: &Words) -> bool {
    let word = words.peek(0);
    let is_clock = word.contains(':') || ["am", "pm"].contains(&words.peek(1));
    ["midnight", "noon"].contains(&word) || (is_clock && word.starts_with(|letter: char| letter.is_ascii_digit()))
}

/// Parses a time of day into the seconds after midnight.
fn parse_time(words: &mut Words) -> Result<i64, PolicyError> {
    ensure(
        !words.peek(0).contains('-'),
        "a hyphen after a time can mean a range or an offset; write one time, as in `02:00 UTC-05:00`",
    )?;
    let [mut hours, minutes, seconds] = words.require("a time of day such as `02:30`", parse_clock)?;
    let is_afternoon = words.peek(0) == "pm";
    if words.skip(&["am", "pm"]) {
        ensure((1..=12).contains(&hours), "the hour before `am` or `pm` must be from 1 to 12")?;
        hours = hours % 12 + if is_afternoon { 12 } else { 0 };
    }
    Ok((hours * 60 + minutes) * 60 + seconds)
}

/// Parses `2`, `02:30`, `02:30:00`, `2.30`, `0230` or `noon`.
fn parse_clock(word: &str) -> Option<[i64; 3]> {
    let parts: Vec<&str> = match word {
        "midnight" => vec!["0"],
        "noon" => vec!["12"],
        _ if word.len() == 4 && word.bytes().all(|byte| byte.is_ascii_digit()) => vec![&word[..2], &word[2..]],
        _ => word.splitn(3, [':', '.']).collect(),
    };
    let mut clock = [0; 3];
    for (index, part) in parts.iter().enumerate() {
        let is_valid = |number: &u8| if index == 0 { *number < 24 } else { *number < 60 && part.len() == 2 };
        clock[index] = part.parse().ok().filter(is_valid)?.into();
    }
    Some(clock)
}
