//! The syntax of a policy: a timetable, then optionally `keep` and retention rules.
//!
//! Letter case, commas and extra spaces do not matter. Any word that is not understood is an error.

use std::collections::VecDeque;
use std::str::FromStr;

use crate::backup_policy::retention::{Period, Retention};
use crate::backup_policy::timetable::{DAY, FIRST_MONDAY, HOUR, MINUTE, PERIOD_MAX, Timetable, WEEK};

/// The number of backups that a policy without `keep` retains.
const KEEP_DEFAULT: usize = 7;
/// The largest sum of a policy's counts. One record lists all of its backups.
const KEEP_MAX: usize = 500;
/// A backup with a time of day starts within this many seconds after it.
const TIME_OF_DAY_WINDOW: u64 = 10 * MINUTE;
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
/// The day of a weekly backup that has only a time of day.
const SUNDAY: u64 = 6;

/// When to take backups, and which to retain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// When backups are due.
    pub timetable: Timetable,
    /// Which backups are retained.
    pub retention: Retention,
}

/// Why a policy is refused. The text names the cause and the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PolicyError(pub(crate) String);

impl FromStr for Policy {
    type Err = PolicyError;

    fn from_str(text: &str) -> Result<Policy, PolicyError> {
        let mut words = Words::of(text);
        let timetable = timetable(&mut words)?;
        let retention = match words.next() {
            None => Retention(vec![(Period::Backup, KEEP_DEFAULT)]),
            Some(word) if word == "keep" => retention(&mut words)?,
            other => return Err(expected("`keep` or the end", other.as_deref())),
        };
        Ok(Policy { timetable, retention })
    }
}

/// The remaining words of a policy, in lower case. A number and its unit are separate words.
struct Words(VecDeque<String>);

impl Words {
    fn of(text: &str) -> Words {
        let (mut spaced, mut previous) = (String::new(), ' ');
        for letter in text.to_lowercase().chars() {
            if previous.is_ascii_digit() && letter.is_alphabetic() {
                spaced.push(' ');
            }
            spaced.push(if matches!(letter, ',' | ';') { ' ' } else { letter });
            previous = letter;
        }
        Words(spaced.split_whitespace().filter(|word| *word != "and").map(str::to_owned).collect())
    }

    fn next(&mut self) -> Option<String> {
        self.0.pop_front()
    }

    /// Removes the next word if `parse` understands it.
    fn parsed<T>(&mut self, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let value = parse(self.0.front()?)?;
        self.0.pop_front();
        Some(value)
    }

    fn skip(&mut self, word: &str) -> bool {
        self.parsed(|next| (next == word).then_some(())).is_some()
    }

    fn required<T>(&mut self, description: &str, parse: impl FnOnce(&str) -> Option<T>) -> Result<T, PolicyError> {
        self.parsed(parse).ok_or_else(|| expected(description, self.0.front().map(String::as_str)))
    }
}

fn expected(description: &str, found: Option<&str>) -> PolicyError {
    let found = found.map_or_else(|| "the end".to_owned(), |word| format!("`{word:.32}`"));
    PolicyError(format!("expected {description}, but found {found}"))
}

fn timetable(words: &mut Words) -> Result<Timetable, PolicyError> {
    let period = match words.next().as_deref() {
        Some("hourly") => HOUR,
        Some("daily") => DAY,
        Some("weekly") => WEEK,
        Some("every") => interval(words)?,
        other => return Err(expected("`hourly`, `daily`, `weekly`, `every` or `off`", other)),
    };
    let day = words.skip("on").then(|| words.required("a day of the week", weekday)).transpose()?;
    let time = words.skip("at").then(|| time_of_day(words)).transpose()?;
    if day.is_some() && period != WEEK {
        return Err(PolicyError("only weekly backups can have a day of the week".into()));
    }
    if time.is_some() && period != DAY && period != WEEK {
        return Err(PolicyError("only daily and weekly backups can have a time of day".into()));
    }
    if day.is_none() && time.is_none() {
        return Ok(Timetable::every(period));
    }
    let midnight = FIRST_MONDAY + day.unwrap_or(SUNDAY) * DAY;
    let earliest = midnight.saturating_add_signed(time.unwrap_or(0)) % period;
    Ok(Timetable { period, earliest, window: if time.is_some() { TIME_OF_DAY_WINDOW } else { DAY } })
}

/// The seconds of `6 hours` or `hour`.
fn interval(words: &mut Words) -> Result<u64, PolicyError> {
    let count: u64 = words.parsed(|word| word.parse().ok()).unwrap_or(1);
    let unit = words.required("a whole number of minutes, hours, days or weeks", |word| match word {
        "s" | "sec" | "secs" | "second" | "seconds" => Some(1),
        "m" | "min" | "mins" | "minute" | "minutes" => Some(MINUTE),
        "h" | "hr" | "hrs" | "hour" | "hours" => Some(HOUR),
        "d" | "day" | "days" => Some(DAY),
        "w" | "week" | "weeks" => Some(WEEK),
        _ => None,
    })?;
    let seconds = Some(count.saturating_mul(unit)).filter(|seconds| (1..=PERIOD_MAX.as_secs()).contains(seconds));
    seconds.ok_or_else(|| {
        PolicyError(format!("the interval must be above 0, and at most {} days", PERIOD_MAX.as_secs() / DAY))
    })
}

fn weekday(word: &str) -> Option<u64> {
    let word = word.strip_suffix("days").map_or_else(|| word.to_owned(), |stem| format!("{stem}day"));
    (0..).zip(WEEKDAYS).find(|(_, name)| word.len() >= 3 && name.starts_with(&word)).map(|(day, _)| day)
}

/// The seconds after midnight UTC. A UTC offset can make them negative, or exceed a day.
fn time_of_day(words: &mut Words) -> Result<i64, PolicyError> {
    let (hours, minutes) = words.required("a time of day such as `02:30`", clock)?;
    let half = words.parsed(|word| [("am", 0), ("pm", 12)].into_iter().find(|(name, _)| *name == word));
    let hours = match half {
        Some((_, added)) if (1..=12).contains(&hours) => hours % 12 + added,
        Some((name, _)) => return Err(PolicyError(format!("the hour before `{name}` must be from 1 to 12"))),
        None => hours,
    };
    let offset = match words.0.front() {
        Some(word) if word != "keep" => words.required("`keep`, `UTC` or a UTC offset such as `+02:00`", utc_offset)?,
        Some(_) | None => 0,
    };
    Ok((hours * 60 + minutes - offset) * 60)
}

/// The hours and minutes of `2` or `02:30`.
fn clock(word: &str) -> Option<(i64, i64)> {
    let (hours, minutes) = word.split_once(':').unwrap_or((word, "00"));
    let (hours, minutes): (u8, u8) = (hours.parse().ok()?, minutes.parse().ok().filter(|_| minutes.len() == 2)?);
    (hours < 24 && minutes < 60).then_some((hours.into(), minutes.into()))
}

/// The minutes of `utc`, `utc+2` or `-05:30`.
fn utc_offset(word: &str) -> Option<i64> {
    let offset = ["utc", "gmt", "z"].into_iter().find_map(|zone| word.strip_prefix(zone)).unwrap_or(word);
    let minutes =
        |text: &str| clock(text).filter(|(hours, _)| *hours <= 14).map(|(hours, minutes)| hours * 60 + minutes);
    match offset.split_at_checked(1) {
        Some(("+", rest)) => minutes(rest),
        Some(("-", rest)) => minutes(rest).map(|minutes| -minutes),
        Some(_) | None => offset.is_empty().then_some(0),
    }
}

fn retention(words: &mut Words) -> Result<Retention, PolicyError> {
    let mut rules: Vec<(Period, usize)> = Vec::new();
    while rules.is_empty() || !words.0.is_empty() {
        let is_last = words.skip("last");
        let description = match rules.last() {
            Some((Period::Backup, _)) => "`hourly`, `daily`, `weekly`, `monthly`, `yearly` or a number of backups",
            Some(_) | None => "a number of backups",
        };
        let count = words.required(description, |word| word.parse().ok())?;
        let period = if is_last { None } else { words.parsed(period) }.unwrap_or(Period::Backup);
        words.skip("backups");
        if rules.iter().any(|(other, _)| *other == period) {
            return Err(PolicyError("`keep` has two numbers for the same period".into()));
        }
        rules.push((period, count));
    }
    match rules.iter().fold(0, |sum: usize, (_, count)| sum.saturating_add(*count)) {
        1..=KEEP_MAX => Ok(Retention(rules)),
        _ => Err(PolicyError(format!("the numbers after `keep` must add up to between 1 and {KEEP_MAX}"))),
    }
}

fn period(word: &str) -> Option<Period> {
    match word {
        "hourly" => Some(Period::Hour),
        "daily" => Some(Period::Day),
        "weekly" => Some(Period::Week),
        "monthly" => Some(Period::Month),
        "yearly" => Some(Period::Year),
        _ => None,
    }
}
