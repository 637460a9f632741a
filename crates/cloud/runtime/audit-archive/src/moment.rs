//! Times as operators write them after `--since` and `--until`. A time without an offset is UTC.

use time::{Date, Month, OffsetDateTime, PrimitiveDateTime, Time};
use world::Wall;

use crate::chain::DAY_US;

const SECOND_US: u64 = 1_000_000;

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
#[error(
    "{0:?} is not a time. Use today, yesterday, an age such as 30m, 2h or 7d, a date such as 2026-12-25, or \
     \"2026-12-25 14:30\" with an optional offset such as +01:00"
)]
pub struct ParseError(String);

/// Parses `now`, `today`, `yesterday`, an age, a date, or a date and a time.
pub fn parse(text: &str, now: Wall, bound: RangeEnd) -> Result<Wall, ParseError> {
    let lower = text.trim().to_ascii_lowercase();
    let today = now.as_micros() / DAY_US * DAY_US;
    let day = |start: u64| start + if bound == RangeEnd::Until { DAY_US } else { 0 };
    let micros = match lower.as_str() {
        "now" => Some(now.as_micros()),
        "today" => Some(day(today)),
        "yesterday" => Some(day(today.saturating_sub(DAY_US))),
        other => match (age(other), date(other)) {
            (Some(age), _) => Some(now.as_micros().saturating_sub(age)),
            (None, Some(date)) => micros(date.midnight(), 0).map(day),
            (None, None) => date_and_time(other, now),
        },
    };
    micros.map(Wall::from_micros).ok_or_else(|| ParseError(text.to_owned()))
}

/// `2h`, `1h30m`, `3 days ago`, in microseconds.
fn age(text: &str) -> Option<u64> {
    let span = text.strip_suffix("ago").or_else(|| text.strip_prefix('-')).unwrap_or(text);
    u64::try_from(world::duration::parse(span)?.as_micros()).ok()
}

/// `2026-12-25`, `2026/12/25`, `20261225`, `25.12.2026`, `25 dec 2026` or `dec 25, 2026`. `12/11/2026` is ambiguous.
fn date(text: &str) -> Option<Date> {
    let parts: Vec<&str> = text.split(['-', '/', '.', ',', ' ']).filter(|part| !part.is_empty()).collect();
    let (year, month, day) = match parts[..] {
        [joined] if joined.len() == 8 && joined.is_ascii() => (&joined[..4], &joined[4..6], &joined[6..]),
        [month, day, year] if named_month(month).is_some() => (year, month, day),
        [year, month, day] if year.len() == 4 => (year, month, day),
        [day, month, year] if named_month(month).is_some() || text.contains('.') => (year, month, day),
        _ => return None,
    };
    let month = named_month(month).or_else(|| Month::try_from(month.parse::<u8>().ok()?).ok())?;
    Date::from_calendar_date(year.parse().ok().filter(|_| year.len() == 4)?, month, day.parse().ok()?).ok()
}

/// The month whose English name begins with `text`, which has at least three letters.
fn named_month(text: &str) -> Option<Month> {
    let mut months = (0..12).map(|count| Month::January.nth_next(count));
    months.find(|month| text.len() >= 3 && month.to_string().to_ascii_lowercase().starts_with(text))
}

/// A day, which is today if it is omitted, then a time with optional seconds and offset. This includes RFC 3339.
fn date_and_time(text: &str, now: Wall) -> Option<u64> {
    let before_clock = text.split_once(':')?.0.trim_end_matches(|it: char| it.is_ascii_digit());
    let rest = &text[before_clock.len()..];
    let today = OffsetDateTime::from_unix_timestamp(i64::try_from(now.as_secs()).ok()?).ok()?.date();
    let day = match before_clock.trim_end() {
        "" | "today" => today,
        "yesterday" => today.previous_day()?,
        _ => date(before_clock.strip_suffix(['t', ' '])?)?,
    };
    let (clock, zone) =
        rest.split_at(rest.bytes().take_while(|byte| byte.is_ascii_digit() || b":.".contains(byte)).count());
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, "0"));
    let parts: Vec<u8> = clock.split(':').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    let ([hour, minute], second) = match parts[..] {
        [hour, minute] => ([hour, minute], 0),
        [hour, minute, second] => ([hour, minute], second),
        _ => return None,
    };
    let time = Time::from_hms_micro(hour, minute, second, format!("{fraction:0<6}")[..6].parse().ok()?).ok()?;
    micros(day.with_time(time), offset_seconds(zone.trim())?)
}

/// `z`, `utc`, `+01`, `+0100` or `+01:00`.
fn offset_seconds(zone: &str) -> Option<i64> {
    if ["", "z", "utc", "gmt"].contains(&zone) {
        return Some(0);
    }
    let (sign, digits) =
        zone.strip_prefix('+').map(|rest| (1, rest)).or_else(|| Some((-1, zone.strip_prefix('-')?)))?;
    let (hours, minutes) = digits.split_once(':').or_else(|| digits.split_at_checked(2)).unwrap_or((digits, ""));
    let minutes: u8 = if minutes.is_empty() { 0 } else { minutes.parse().ok().filter(|minutes| *minutes < 60)? };
    let hours: u8 = hours.parse().ok().filter(|hours| *hours < 24)?;
    Some(sign * (i64::from(hours) * 3600 + i64::from(minutes) * 60))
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
        for bad in ["", "2", "h", "ago", "2026-02-30", "12/11/26", "2026-12-25 25:00", "2026-12-25 14:30 CET", "é2h"] {
            assert!(parsed(bad, RangeEnd::Since).is_err(), "{bad}");
        }
    }
}
