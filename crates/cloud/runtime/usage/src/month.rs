//! Calendar months in UTC, and their spellings.

use std::fmt;

use time::{Date, OffsetDateTime};
use world::Wall;

const YEARS: std::ops::RangeInclusive<u32> = 1970..=9998;
const NAMES: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// A calendar month in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Month {
    /// Months since January of the year 0.
    index: u32,
}

impl Month {
    /// The month with this number, from 1 to 12; `None` if there is none.
    pub fn new(year: u32, number: u32) -> Option<Month> {
        (YEARS.contains(&year) && (1..=12).contains(&number)).then(|| Month { index: year * 12 + number - 1 })
    }

    /// The month that contains `time`.
    pub fn containing(time: Wall) -> Month {
        let date = i64::try_from(time.as_secs()).ok().and_then(|secs| OffsetDateTime::from_unix_timestamp(secs).ok());
        let month = date.and_then(|date| Month::new(date.year().unsigned_abs(), u8::from(date.month()).into()));
        month.unwrap_or(Month { index: YEARS.end() * 12 + 11 })
    }

    /// Reads `2026-11`, `2026/1`, `11/2026`, `202611`, `Nov 2026`, `last` or `current`.
    ///
    /// # Errors
    /// A message with the accepted forms.
    pub fn parse(text: &str, now: Wall) -> Result<Month, String> {
        let lower = text.to_lowercase();
        let current = Month::containing(now);
        let month = match words(&lower)[..] {
            ["last" | "previous"] | ["last" | "previous", "month"] => {
                let last = Month { index: current.index - 1 };
                Month::new(last.year(), last.number())
            }
            ["this" | "current"] | ["this" | "current", "month"] => Some(current),
            [joined] if joined.len() == 6 => joined.split_at_checked(4).and_then(|(year, month)| named(year, month)),
            [one, other] => named(one, other).or_else(|| named(other, one)),
            _ => None,
        };
        month.ok_or_else(|| {
            format!("{text:?} is not a month. Give a month and a four-digit year (2026-11, 11/2026, Nov 2026), last or current")
        })
    }

    /// The year.
    pub fn year(self) -> u32 {
        self.index / 12
    }

    /// The number within the year, from 1 to 12.
    pub fn number(self) -> u32 {
        self.index % 12 + 1
    }

    /// Its first instant.
    pub fn start(self) -> Wall {
        let month = time::Month::January.nth_next(self.number() as u8 - 1);
        let first = Date::from_calendar_date(self.year().cast_signed(), month, 1).expect("the year is at most 9999");
        Wall::from_micros(first.midnight().assume_utc().unix_timestamp().unsigned_abs() * 1_000_000)
    }

    /// The first instant after it.
    pub fn end(self) -> Wall {
        Month { index: self.index + 1 }.start()
    }
}

impl fmt::Display for Month {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:02}", self.year(), self.number())
    }
}

/// A time in RFC 3339, to the second.
pub(crate) fn timestamp(micros: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp((micros / 1_000_000).cast_signed()).ok();
    time.and_then(|time| time.format(&time::format_description::well_known::Rfc3339).ok()).unwrap_or_default()
}

/// The runs of digits and of letters.
fn words(text: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for mut part in text.split(|char: char| !char.is_alphanumeric()) {
        while !part.is_empty() {
            let is_number = part.starts_with(|char: char| char.is_ascii_digit());
            let (word, rest) =
                part.split_at(part.find(|char: char| char.is_ascii_digit() != is_number).unwrap_or(part.len()));
            words.push(word);
            part = rest;
        }
    }
    words
}

/// The month with this four-digit year, and this number or English name of at least three letters.
fn named(year: &str, month: &str) -> Option<Month> {
    let year = year.parse().ok().filter(|_| year.len() == 4)?;
    let number = match month.len() {
        0..=2 => month.parse().ok()?,
        _ => NAMES.into_iter().zip(1..).find(|(name, _)| name.starts_with(month))?.1,
    };
    Month::new(year, number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn months_are_read_as_people_write_them() {
        let now = Month::new(2027, 1).unwrap().start();
        let read = |text: &str| Month::parse(text, now).map(|month| month.to_string());
        for (month, spellings) in [
            ("2026-11", &["2026-11", "2026/11", "11/2026", "11.2026", "202611", " 2026\u{2013}11\r\n"][..]),
            ("2026-11", &["Nov 2026", "NOVEMBER, 2026", "nov. 2026", "2026-Nov", "nov2026", "\u{feff}2026-11"]),
            ("2026-01", &["2026-1", "1/2026", "01-2026"]),
            ("2026-09", &["Sept 2026"]),
            ("2026-12", &["last", "Last month", "previous"]),
            ("2027-01", &["current", "this month"]),
        ] {
            spellings.iter().for_each(|text| assert_eq!(read(text).as_deref(), Ok(month), "{text}"));
        }
        for text in
            ["", "2026", "nov", "2026-13", "2026-0", "11/26", "26-11", "2026-11-05", "ju 2026", "1969-12", "äöü"]
        {
            assert!(read(text).is_err_and(|error| error.contains("2026-11, 11/2026")), "{text}");
        }
    }

    #[test]
    fn months_have_their_calendar_lengths() {
        let february = Month::new(2028, 2).unwrap();
        assert_eq!(timestamp(february.start().as_micros()), "2028-02-01T00:00:00Z");
        assert_eq!(february.end().as_secs() - february.start().as_secs(), 29 * 86_400);
        assert_eq!(Month::containing(Wall::from_micros(february.end().as_micros() - 1)), february);
        assert_eq!(Month::new(2026, 12).unwrap().end(), Month::new(2027, 1).unwrap().start());
        assert!(february.end().is_before(Month::containing(Wall::from_micros(u64::MAX)).end()));
    }
}
