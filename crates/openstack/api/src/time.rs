//! Timestamps in the formats of OpenStack's services. All are UTC.

use time::OffsetDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use world::Wall;

const SECONDS: &[BorrowedFormatItem<'static>] = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");
const MICROS: &[BorrowedFormatItem<'static>] =
    format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:6]");

const HTTP: &[BorrowedFormatItem<'static>] =
    format_description!("[weekday repr:short], [day] [month repr:short] [year] [hour]:[minute]:[second] GMT");

fn format(wall: Wall, format: &[BorrowedFormatItem<'static>]) -> String {
    let moment = OffsetDateTime::from_unix_timestamp_nanos(i128::from(wall.as_micros()) * 1000)
        .unwrap_or(OffsetDateTime::UNIX_EPOCH);
    moment.format(format).expect("a date and a time have all parts that the formats above name")
}

/// `2026-11-22T12:00:00Z`: Nova, Neutron, Glance.
pub fn rfc3339(wall: Wall) -> String {
    format(wall, SECONDS)
}

/// `2026-11-22T12:00:00.123456Z`: Keystone's tokens.
pub fn rfc3339_micro(wall: Wall) -> String {
    let mut text = format(wall, MICROS);
    text.push('Z');
    text
}

/// `2026-11-22T12:00:00.123456`, without a zone: Nova's older fields, Keystone's application credentials.
pub fn iso_micro(wall: Wall) -> String {
    format(wall, MICROS)
}

/// `2026-11-22T12:00:00`, without a zone: Octavia.
pub fn iso_seconds(wall: Wall) -> String {
    let mut text = format(wall, SECONDS);
    text.pop();
    text
}

/// `Sun, 22 Nov 2026 12:00:00 GMT`: headers.
pub fn http_date(wall: Wall) -> String {
    format(wall, HTTP)
}

/// Parses any common ISO 8601 form: with a zone, without one (as UTC), or only a date.
pub fn parse(text: &str) -> Option<Wall> {
    use time::format_description::well_known::Iso8601;
    use time::{Date, PrimitiveDateTime};
    let mut text = text.trim().to_ascii_uppercase();
    for sign in ["+", "-", "Z"] {
        text = text.replace(&format!(" {sign}"), sign);
    }
    // The first space replaces the T; any other is an unescaped plus from a query string.
    if !text.contains('T') {
        text = text.replacen(' ', "T", 1);
    }
    text = text.replace(' ', "+");
    let moment = OffsetDateTime::parse(&text, &Iso8601::PARSING)
        .or_else(|_| PrimitiveDateTime::parse(&text, &Iso8601::PARSING).map(PrimitiveDateTime::assume_utc))
        .or_else(|_| Date::parse(&text, &Iso8601::PARSING).map(|day| day.midnight().assume_utc()))
        .ok()?;
    u64::try_from(moment.unix_timestamp_nanos() / 1000).ok().map(Wall::from_micros)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_and_read() {
        let wall = Wall::from_micros(1_795_348_800_000_042);
        assert_eq!(rfc3339(wall), "2026-11-22T12:00:00Z");
        assert_eq!(rfc3339_micro(wall), "2026-11-22T12:00:00.000042Z");
        assert_eq!(iso_micro(wall), "2026-11-22T12:00:00.000042");
        assert_eq!(iso_seconds(wall), "2026-11-22T12:00:00");
        assert_eq!(http_date(wall), "Sun, 22 Nov 2026 12:00:00 GMT");
        for text in ["2026-11-22T12:00:00.000042Z", "2026-11-22T12:00:00.000042", "2026-11-22 13:00:00.000042+01:00"] {
            assert_eq!(parse(text), Some(wall), "{text}");
        }
    }

    #[test]
    fn common_iso_8601_forms_are_parsed() {
        let noon = Some(Wall::from_micros(1_795_348_800_000_000));
        for text in [
            "2026-11-22t12:00:00z",
            " 2026-11-22T12:00\n",
            "20261122T120000Z",
            "2026-11-22 12:00:00 Z",
            "2026-11-22T13:00:00+0100",
            "2026-11-22T13:00:00+01",
            "2026-11-22T13:00:00 01:00",
            "2026-11-22 13:00:00 +01:00",
            "2026-11-22 13:00:00 01:00",
            "2026-11-22T07:00:00-05:00",
        ] {
            assert_eq!(parse(text), noon, "{text:?}");
        }
        assert_eq!(parse("2026-11-22"), Some(Wall::from_micros(1_795_305_600_000_000)));
        for text in ["", "yesterday", "2026-13-22", "22.11.2026", "1066-10-14T09:00:00Z"] {
            assert_eq!(parse(text), None, "{text:?}");
        }
    }
}
