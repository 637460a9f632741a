//! Times as operators write them after `--since` and `--until`. A time without an offset is UTC.
//!
//! Times are often pasted, so the output of `date`, systemd, Git and web servers is understood too.

use time::{Date, Month, OffsetDateTime, PrimitiveDateTime, Time, Weekday};
use world::number::{Decimal, QuantityError};
use world::{Wall, duration};

use crate::chain::DAY_US;

const SECOND_US: u64 = 1_000_000;
/// Abbreviations of time zones that have one common meaning, unlike CST, IST or BST, by their hours east of UTC.
const ZONES: [(i64, &[&str]); 15] = [
    (-8, &["pst"]),
    (-7, &["pdt", "mst"]),
    (-6, &["mdt"]),
    (-5, &["est", "cdt"]),
    (-4, &["edt"]),
    (0, &["wet"]),
    (1, &["cet", "west"]),
    (2, &["cest", "eet", "sast"]),
    (3, &["eest", "msk"]),
    (8, &["hkt", "awst"]),
    (9, &["jst", "kst"]),
    (10, &["aest"]),
    (11, &["aedt"]),
    (12, &["nzst"]),
    (13, &["nzdt"]),
];
/// A date without a year that is more days ahead than this belongs to the previous year.
const DAYS_AHEAD_MAX: i64 = 183;

/// The end of a range that a time stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeEnd {
    /// A day means its start.
    Since,
    /// A day means its end, so that the range includes it.
    Until,
}

/// The text is not a time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a time: {cause}")]
pub struct ParseError {
    text: String,
    cause: Cause,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Cause {
    #[error(
        "use today, yesterday, an age such as 30m, 2h or 7d, a date such as 2026-12-25, or \"2026-12-25 14:30\" with an \
         optional offset such as +01:00"
    )]
    Syntax,
    #[error(transparent)]
    Age(QuantityError),
    #[error("the order of day and month is ambiguous; write YEAR-MONTH-DAY")]
    DayOrMonth,
    #[error("its year is ambiguous; add it")]
    NoYear,
    #[error("that date is a {0}; correct the date or the day of the week")]
    WrongWeekday(Weekday),
    #[error("the time zone {0:?} is unknown or ambiguous; write an offset such as +01:00")]
    Zone(String),
}

/// Parses `now`, an age, a Unix time, a month, a day, or a day and a time.
pub fn parse(text: &str, now: Wall, bound: RangeEnd) -> Result<Wall, ParseError> {
    let bare = text.trim().trim_matches(['"', '\'', '[', ']']);
    let time = match parse_relative(bare, now) {
        Ok(time) => Ok(time),
        Err(cause @ QuantityError::MinutesOrMonths) => Err(Cause::Age(cause)),
        Err(_) => parse_absolute(&bare.to_ascii_lowercase(), now, bound).map(Wall::from_micros),
    };
    time.map_err(|cause| ParseError { text: text.to_owned(), cause })
}

/// Parses `now`, `2h`, `3 days ago`, `last week`, `now-1h` or `+1h`.
fn parse_relative(text: &str, now: Wall) -> Result<Wall, QuantityError> {
    // The duration retains its letter case, which distinguishes `m` from `M`.
    let lower = text.to_ascii_lowercase();
    let prefix = ["now", "last ", "past "].into_iter().find(|prefix| lower.starts_with(prefix)).unwrap_or_default();
    let span = text[prefix.len()..lower.strip_suffix("ago").unwrap_or(&lower).len()].trim();
    match (prefix, span.strip_prefix('+'), duration::parse_unit(span)) {
        _ if lower == "now" => Ok(now),
        ("last " | "past ", _, Some(_)) => Ok(now.before(duration::parse(&format!("1{span}"))?)),
        (_, Some(ahead), _) => Ok(now + duration::parse(ahead)?),
        _ => Ok(now.before(duration::parse(span.strip_prefix('-').unwrap_or(span))?)),
    }
}

fn parse_absolute(text: &str, now: Wall, bound: RangeEnd) -> Result<u64, Cause> {
    if let Some(micros) = parse_unix_time(text) {
        return Ok(micros);
    }
    let now = i64::try_from(now.as_secs()).ok().and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok());
    let today = now.ok_or(Cause::Syntax)?.date();
    let text = expand_clock(text);
    if let Some(colon) = text.find(':') {
        let (day, clock) = text.split_at(text[..colon].trim_end_matches(is_digit).len());
        return parse_day_and_clock(day, clock, today);
    }
    let (first, days) = match parse_whole_month(&text) {
        Some(first) => (first, first.month().length(first.year())),
        None => (parse_day(text.strip_suffix(" utc").unwrap_or(&text), today)?, 1),
    };
    let start = micros(first.midnight(), 0).ok_or(Cause::Syntax)?;
    Ok(start + if bound == RangeEnd::Until { u64::from(days) * DAY_US } else { 0 })
}

fn is_digit(letter: char) -> bool {
    letter.is_ascii_digit()
}

fn count_digits(text: &str) -> usize {
    text.bytes().take_while(u8::is_ascii_digit).count()
}

/// Parses `@SECONDS`, or bare seconds, milliseconds or microseconds.
fn parse_unix_time(text: &str) -> Option<u64> {
    let (digits, unit_ns) = match count_digits(text) {
        // From 2001 to 2033 a Unix time begins with 1, which no compact date such as 2026122514 does.
        length @ (10 | 13 | 16) if text.starts_with('1') => (text, 10_u64.pow(u32::try_from(19 - length).ok()?)),
        _ => (text.strip_prefix('@')?, 1000 * SECOND_US),
    };
    let (number, _) = Decimal::split(digits).ok().filter(|(_, rest)| rest.is_empty())?;
    u64::try_from(number.scale(unit_ns).ok()? / 1000).ok()
}

/// Rewrites the time of day, if there is one, so that it has the first colon of the text.
fn expand_clock(text: &str) -> String {
    // ISO 8601's basic format: `20261225t143000z`.
    if let Some((day, clock)) = text.split_once('t').filter(|(day, _)| day.ends_with(is_digit)) {
        match count_digits(clock) {
            2 if !clock[2..].starts_with(':') => return format!("{day} {}:00{}", &clock[..2], &clock[2..]),
            4 => return format!("{day} {}:{}", &clock[..2], &clock[2..]),
            6 => return format!("{day} {}:{}:{}", &clock[..2], &clock[2..4], &clock[4..]),
            _ => {}
        }
    }
    let half = text.find("am").or_else(|| text.find("pm")).map(|at| text.split_at(at));
    match (text.split_once(':'), half) {
        (_, Some((hour, rest))) if !hour.contains(':') => format!("{}:00 {rest}", hour.trim_end()),
        // The common log format: `25/dec/2026:14:30:00`.
        (Some((day, clock)), _) if day.rsplit_once('/').is_some_and(|(_, year)| count_digits(year) == year.len()) => {
            format!("{day} {clock}")
        }
        _ => text.replace("midnight", "00:00").replace("noon", "12:00"),
    }
}

fn split_date(text: &str) -> Vec<&str> {
    let parts = text.split(|letter: char| letter.is_whitespace() || "-/.,".contains(letter));
    parts.filter(|part| !["", "at", "of"].contains(part)).collect()
}

/// Parses `2026-12` or `dec 2026` into its first day.
fn parse_whole_month(text: &str) -> Option<Date> {
    let [first, second] = split_date(text)[..] else { return None };
    build_date(first, second, "1").or_else(|| build_date(second, first, "1"))
}

/// Parses a date, a day of the week, or both.
fn parse_day(text: &str, today: Date) -> Result<Date, Cause> {
    let parts = split_date(text);
    let is_dotted = text.contains('.');
    match parts[..] {
        ["today"] => Ok(today),
        ["yesterday"] => today.previous_day().ok_or(Cause::Syntax),
        ["tomorrow"] => today.next_day().ok_or(Cause::Syntax),
        ["last", name] => Ok(today.prev_occurrence(parse_weekday(name).ok_or(Cause::Syntax)?)),
        _ => match parts.first().and_then(|name| parse_weekday(name)) {
            None => parse_date(&parts, is_dotted, today),
            Some(weekday) if parts.len() > 1 => {
                let date = parse_date(&parts[1..], is_dotted, today)?;
                if date.weekday() == weekday { Ok(date) } else { Err(Cause::WrongWeekday(date.weekday())) }
            }
            Some(weekday) if weekday == today.weekday() => Ok(today),
            Some(weekday) => Ok(today.prev_occurrence(weekday)),
        },
    }
}

/// Parses the parts of `2026-12-25`, `20261225`, `25.12.2026`, `12/25/2026`, `25 dec 2026` or `dec 25`.
fn parse_date(parts: &[&str], is_dotted: bool, today: Date) -> Result<Date, Cause> {
    let date = match *parts {
        [joined] if joined.len() == 8 && joined.is_ascii() => build_date(&joined[..4], &joined[4..6], &joined[6..]),
        [year, month, day] if count_digits(year) == 4 => build_date(year, month, day),
        [first, second, year] => match (build_date(year, second, first), build_date(year, first, second)) {
            (Some(one), Some(other)) if one != other && !is_dotted => return Err(Cause::DayOrMonth),
            (day_first, month_first) => day_first.or(month_first),
        },
        [month, day] | [day, month] if parse_month_name(month).is_some() => {
            let date = build_date(&today.year().to_string(), month, day).ok_or(Cause::Syntax)?;
            match (date - today).whole_days() {
                // East of Greenwich, it may already be tomorrow.
                ..=1 => Some(date),
                2..=DAYS_AHEAD_MAX => return Err(Cause::NoYear),
                _ => date.replace_year(today.year() - 1).ok(),
            }
        }
        _ => None,
    };
    date.ok_or(Cause::Syntax)
}

fn build_date(year: &str, month: &str, day: &str) -> Option<Date> {
    let month = parse_month_name(month).or_else(|| Month::try_from(month.parse::<u8>().ok()?).ok())?;
    let day = ["st", "nd", "rd", "th"].iter().find_map(|suffix| day.strip_suffix(suffix)).unwrap_or(day);
    Date::from_calendar_date(year.parse().ok().filter(|_| year.len() == 4)?, month, day.parse().ok()?).ok()
}

fn parse_month_name(text: &str) -> Option<Month> {
    (0..12).map(|count| Month::January.nth_next(count)).find(|month| abbreviates(text, month))
}

fn parse_weekday(text: &str) -> Option<Weekday> {
    (0..7).map(|count| Weekday::Monday.nth_next(count)).find(|weekday| abbreviates(text, weekday))
}

fn abbreviates(text: &str, name: &impl ToString) -> bool {
    text.len() >= 3 && name.to_string().to_ascii_lowercase().starts_with(text)
}

/// Parses a day, which is today if it is empty, and a clock with the words that follow it.
fn parse_day_and_clock(day: &str, clock: &str, today: Date) -> Result<u64, Cause> {
    // `2026-12-25-05:00` may be a date with an offset.
    let is_separator = |letter: char| letter.is_whitespace() || "t_".contains(letter);
    let mut day =
        if day.is_empty() { "today" } else { day.strip_suffix(is_separator).ok_or(Cause::Syntax)? }.to_owned();
    let (clock, rest) =
        clock.split_at(clock.find(|letter| !is_digit(letter) && !":.,".contains(letter)).unwrap_or(clock.len()));
    let mut time = parse_clock(clock).ok_or(Cause::Syntax)?;
    let mut offset = None;
    for word in rest.split_whitespace() {
        match word {
            "am" | "pm" if (1..=12).contains(&time.hour()) => {
                let hour = time.hour() % 12 + if word == "pm" { 12 } else { 0 };
                time = time.replace_hour(hour).map_err(|_| Cause::Syntax)?;
            }
            "am" | "pm" => return Err(Cause::Syntax),
            "today" | "yesterday" if day == "today" => word.clone_into(&mut day),
            // `date` prints the year last.
            _ if count_digits(word) == 4 => day.extend([" ", word]),
            // Mail and JavaScript add the zone's name in parentheses, and Go its abbreviation.
            _ if offset.is_some() && word.starts_with('(') => break,
            _ if offset.is_some() && parse_zone(word) == offset => {}
            _ if offset.is_none() || (offset == Some(0) && word.starts_with(['+', '-'])) => {
                offset = Some(parse_zone(word).ok_or_else(|| Cause::Zone(word.to_uppercase()))?);
            }
            _ => return Err(Cause::Syntax),
        }
    }
    micros(parse_day(&day, today)?.with_time(time), offset.unwrap_or(0)).ok_or(Cause::Syntax)
}

fn parse_clock(text: &str) -> Option<Time> {
    let (clock, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    let parts: Vec<u8> = clock.split(':').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    match parts[..] {
        [hour, minute] if fraction.is_empty() => Time::from_hms(hour, minute, 0).ok(),
        [hour, minute, second] => {
            Time::from_hms_micro(hour, minute, second, format!("{fraction:0<6.6}").parse().ok()?).ok()
        }
        _ => None,
    }
}

fn parse_zone(word: &str) -> Option<i64> {
    let named = ZONES.iter().find(|(_, names)| names.contains(&word));
    named.map(|(hours, _)| hours * 3600).or_else(|| duration::parse_utc_offset(word))
}

/// Microseconds since 1970; 0 for earlier times.
fn micros(local: PrimitiveDateTime, offset_seconds: i64) -> Option<u64> {
    let micros = local.assume_utc().unix_timestamp_nanos() / 1000 - i128::from(offset_seconds) * i128::from(SECOND_US);
    u64::try_from(micros.max(0)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::timestamp;

    #[test]
    fn common_spellings_are_parsed_and_others_rejected() {
        let now = parse("2026-12-26T16:00:00Z", Wall::default(), RangeEnd::Since).unwrap();
        let parsed = |text: &str, bound| parse(text, now, bound).map(|at| timestamp(at.as_micros()));
        for (text, expected) in [
            (" Yesterday ", "2026-12-25T00:00:00.000000Z"),
            ("2h", "2026-12-26T14:00:00.000000Z"),
            ("1h30m", "2026-12-26T14:30:00.000000Z"),
            ("3 days ago", "2026-12-23T16:00:00.000000Z"),
            ("2026/1/5", "2026-01-05T00:00:00.000000Z"),
            ("2026-12-25 14:30", "2026-12-25T14:30:00.000000Z"),
            ("2026-12-25T00:30:15.25+01:00", "2026-12-24T23:30:15.250000Z"),
            ("2026-12-25 14:30:00.123456789 -0530", "2026-12-25T20:00:00.123456Z"),
            ("2026-12-25 14:30:00 UTC", "2026-12-25T14:30:00.000000Z"),
            ("yesterday 14:30", "2026-12-25T14:30:00.000000Z"),
            ("9:05+01:00", "2026-12-26T08:05:00.000000Z"),
            ("20261225", "2026-12-25T00:00:00.000000Z"),
            ("5.1.2026", "2026-01-05T00:00:00.000000Z"),
            ("5 Oct 2026 14:30", "2026-10-05T14:30:00.000000Z"),
            ("June 5, 2026", "2026-06-05T00:00:00.000000Z"),
            ("1960-01-01", "1970-01-01T00:00:00.000000Z"),
        ] {
            assert_eq!(parsed(text, RangeEnd::Since).as_deref(), Ok(expected), "{text}");
        }
        for day in ["yesterday", "2026-12-25"] {
            assert_eq!(parsed(day, RangeEnd::Until).as_deref(), Ok("2026-12-26T00:00:00.000000Z"));
        }
        for ambiguous in ["12/11/2026", "12-11-2026", "2026-12-25-05:00", "5 ju 2026"] {
            assert!(parsed(ambiguous, RangeEnd::Since).is_err(), "{ambiguous}");
        }
        for bad in ["", "2", "h", "ago", "2026-02-30", "12/11/26", "2026-12-25 25:00", "2026-12-25 14:30 IST", "é2h"] {
            assert!(parsed(bad, RangeEnd::Since).is_err(), "{bad}");
        }
    }

    fn parse_at_new_year(text: &str, bound: RangeEnd) -> Result<String, ParseError> {
        let now = parse("2027-01-01 14:00", Wall::default(), RangeEnd::Since).unwrap();
        parse(text, now, bound).map(|at| timestamp(at.as_micros()))
    }

    #[test]
    fn output_of_other_programs_is_parsed() {
        for spellings in [
            "Fri 2026-12-25 14:00:00 UTC|Fri 2026-12-25 15:00:00 CET|Dec 25 14:00:00|2026-12-25T15:00:00+0100",
            "Fri Dec 25 14:00:00 UTC 2026|Fri Dec 25 09:00:00 AM EST 2026|Fri 25 Dec 2026 02:00:00 PM UTC",
            "Fri, 25 Dec 2026 14:00:00 GMT|Fri, 25 Dec 2026 15:00:00 +0100 (CET)|Fri Dec 25 15:00:00 2026 +0100",
            "2026-12-25T14:00:00,000000000+00:00|20261225T140000Z|2026-12-25 14:00:00 +0000 UTC",
            "[25/Dec/2026:14:00:00 +0000]|Fri Dec 25 2026 15:00:00 GMT+0100 (Central European Time)",
            "@1798207200|1798207200.000000|1798207200000|12/25/2026, 2:00:00\u{202f}PM|25/12/2026 16:00 UTC +2",
            "December 25th, 2026 at 2pm|last friday 14:00|last week|a week ago|now-7d|P7D|-1W|Past 7 days",
        ] {
            for text in spellings.split('|') {
                assert_eq!(parse_at_new_year(text, RangeEnd::Since).unwrap(), "2026-12-25T14:00:00.000000Z", "{text}");
            }
        }
        for text in ["2026-12", "Dec 2026", "thursday", "midnight today", "2026-12-31 UTC", "2027-01-01T01+01:00"] {
            assert_eq!(parse_at_new_year(text, RangeEnd::Until).unwrap(), "2027-01-01T00:00:00.000000Z", "{text}");
        }
    }

    #[test]
    fn ambiguous_times_name_their_cause() {
        for (text, cause) in [
            ("3M", Cause::Age(QuantityError::MinutesOrMonths)),
            ("3M ago", Cause::Age(QuantityError::MinutesOrMonths)),
            ("01/02/2026", Cause::DayOrMonth),
            ("Feb 1", Cause::NoYear),
            ("Mon 2026-12-25", Cause::WrongWeekday(Weekday::Friday)),
            ("14:00 CST", Cause::Zone("CST".into())),
            ("14:00 +01:00 +02:00", Cause::Syntax),
            ("2026122514", Cause::Syntax),
        ] {
            assert_eq!(parse_at_new_year(text, RangeEnd::Since).unwrap_err().cause, cause, "{text}");
        }
    }
}
