//! Durations as people write and read them: the forms of systemd, Go and ISO 8601.

use std::time::Duration;

use crate::number::{Decimal, QuantityError, divide, parse_count};

/// A second.
pub const SECOND: Duration = Duration::from_secs(1);
/// A day.
pub const DAY: Duration = Duration::from_secs(86_400);
/// A twelfth of 365.25 days, as in systemd.
pub const MONTH: Duration = Duration::from_secs(2_629_800);
const HOUR: Duration = Duration::from_secs(3600);

/// Parses a duration such as `26h`, `1h30m`, `1.5 Days` or `PT90M`. Each number needs a unit.
pub fn parse(text: &str) -> Result<Duration, QuantityError> {
    let text = text.trim();
    if text.contains(':') {
        return Err(QuantityError::Colon);
    }
    match text.split_once(' ') {
        Some(("a" | "an" | "one", unit)) => add_terms(&format!("1 {unit}")),
        _ if text.starts_with(['P', 'p']) => {
            // In ISO 8601, the position decides the meaning of `M`.
            let upper = text[1..].to_ascii_uppercase();
            let (date, time) = upper.split_once('T').unwrap_or((&upper, ""));
            add_terms(&format!("{} {}", date.replace('M', "months"), time.replace('M', "min")))
        }
        _ => add_terms(text),
    }
}

/// Like [`parse`], but a bare number counts seconds.
pub fn parse_or_seconds(text: &str) -> Result<Duration, QuantityError> {
    if text.contains(char::is_alphabetic) { parse(text) } else { parse(&format!("{text}s")) }
}

/// Parses a duration into a whole number of `unit`, which a bare number counts.
pub fn parse_in(text: &str, unit: Duration) -> Result<u64, QuantityError> {
    let is_bare = !text.contains(|letter: char| letter.is_alphabetic() || letter == ':');
    if is_bare { parse_count(text) } else { divide(parse(text)?.as_nanos(), unit.as_nanos()) }
}

/// Parses the name of a unit, in any letter case.
pub fn parse_unit(name: &str) -> Option<Duration> {
    Some(match name.to_lowercase().as_str() {
        "ns" | "nsec" | "nanosecond" | "nanoseconds" => Duration::from_nanos(1),
        "us" | "\u{b5}s" | "\u{3bc}s" | "usec" | "microsecond" | "microseconds" => Duration::from_micros(1),
        "ms" | "msec" | "msecs" | "millis" | "millisecond" | "milliseconds" => Duration::from_millis(1),
        "s" | "sec" | "secs" | "second" | "seconds" => SECOND,
        "m" | "min" | "mins" | "minute" | "minutes" => 60 * SECOND,
        "h" | "hr" | "hrs" | "hour" | "hours" => HOUR,
        "d" | "day" | "days" => DAY,
        "w" | "wk" | "wks" | "week" | "weeks" => 7 * DAY,
        "mo" | "month" | "months" => MONTH,
        "y" | "yr" | "yrs" | "year" | "years" => 12 * MONTH,
        _ => return None,
    })
}

fn add_terms(text: &str) -> Result<Duration, QuantityError> {
    let mut rest = text.trim();
    let mut nanos: u128 = 0;
    let mut previous_unit = None;
    while previous_unit.is_none() || !rest.is_empty() {
        let (number, after) = Decimal::split(rest)?;
        let (name, after) = after.split_at(after.find(|letter: char| !letter.is_alphabetic()).unwrap_or(after.len()));
        if name.is_empty() {
            return Err(QuantityError::NoUnit);
        }
        // `M` is a month for systemd, and a minute elsewhere. The neighbours in `1H30M` and `5M30S` leave no doubt.
        let precedes_seconds = after.trim_start_matches(|letter: char| !letter.is_alphabetic()) == "S";
        if name == "M" && previous_unit != Some(HOUR) && !precedes_seconds {
            return Err(QuantityError::MinutesOrMonths);
        }
        let unit = parse_unit(name).ok_or_else(|| QuantityError::UnknownUnit(name.to_owned()))?;
        nanos = nanos.saturating_add(number.scale(divide(unit.as_nanos(), 1)?)?);
        previous_unit = Some(unit);
        rest = after.trim_start_matches(',').trim_start().trim_start_matches("and ").trim_start();
    }
    // Timestamps are microseconds in 64 bits, and callers add durations to them.
    Ok(Duration::from_micros(divide(nanos / 1000, 1)?) + Duration::from_nanos(divide(nanos % 1000, 1)?))
}

/// Parses a UTC offset in lower case into seconds: `z`, `utc`, `gmt+2`, `+0100` or `-05:30`.
pub fn parse_utc_offset(text: &str) -> Option<i64> {
    let offset = ["utc", "ut", "gmt", "z"].into_iter().find_map(|zone| text.strip_prefix(zone)).unwrap_or(text);
    let (sign, digits) = match offset.split_at_checked(1) {
        Some(("+", digits)) => (1, digits),
        Some(("-", digits)) => (-1, digits),
        _ => return offset.is_empty().then_some(0),
    };
    let compact = digits.split_at_checked(2).filter(|_| digits.len() == 4);
    let (hours, minutes) = digits.split_once(':').or(compact).unwrap_or((digits, "00"));
    let hours: u8 = hours.parse().ok().filter(|hours| *hours <= 14)?;
    let minutes: u8 = minutes.parse().ok().filter(|count| *count < 60 && minutes.len() == 2)?;
    Some(sign * (i64::from(hours) * 3600 + i64::from(minutes) * 60))
}

/// Rounds a duration for a message, as in `3 days`.
pub fn describe(span: Duration) -> String {
    let seconds = span.as_secs();
    let units = [(86_400, "days"), (3600, "hours"), (60, "minutes")];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= length * 3 / 2).unwrap_or((1, "s"));
    format!("{} {unit}", seconds.saturating_add(length / 2) / length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_of_systemd_go_and_iso_8601_are_parsed() {
        for (millis, spellings) in [
            (500, "500ms|.5s|0,5 sec|500000\u{b5}s|500000000ns|PT0.5S|500 MS"),
            (330_000, "5m30s|5M30S|5.5min|+330s"),
            (5_400_000, "1h30m|1H30M|1h30m0s|1.5h| 90 Minutes |1hr 30min|1 hour, and 30 minutes|PT1H30M|pt90m"),
            (604_800_000, "7d|1w|a week|P1W|P6DT24H|7\u{a0}days"),
            (31_557_600_000, "1y|12 months|P12M|P1Y"),
        ] {
            for text in spellings.split('|') {
                assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
            }
        }
    }

    #[test]
    fn ambiguous_and_invalid_durations_name_their_cause() {
        for (cause, spellings) in [
            (QuantityError::MinutesOrMonths, "3M|1 M|1y6M|1M2d|1M 2DAYS"),
            (QuantityError::NoUnit, "90|1h30|1 2h"),
            (QuantityError::NoNumber, "|s|P|PT|infinity|1h ago"),
            (QuantityError::Negative, "-1h|1h-5m"),
            (QuantityError::Colon, "1:30"),
            (QuantityError::AmbiguousSeparator, "1,500s"),
            (QuantityError::UnknownUnit("é".into()), "5é"),
            (QuantityError::TooLarge, "9999999999999999999d|99999999999999999999999999999999999y"),
        ] {
            for text in spellings.split('|') {
                assert_eq!(parse(text), Err(cause.clone()), "{text}");
            }
        }
    }
}
