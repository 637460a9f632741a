//! The units and ranges of flags that take a duration, a size or a boolean. The crate `world` has their syntax.

use std::time::Duration;

use world::number::QuantityError;
use world::{boolean, duration, size};

/// Why the value of a flag is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FlagError {
    #[error(transparent)]
    Quantity(#[from] QuantityError),
    #[error("give a duration from {min} to {max}")]
    DurationRange { min: &'static str, max: &'static str },
    #[error("give a rate from 1 to {} MiB per second", u32::MAX)]
    RateRange,
    #[error("give a whole percentage from 0 to 100")]
    Percent,
    #[error("give true or false")]
    Boolean,
}

fn check_range(span: Duration, min: &'static str, max: &'static str) -> Result<Duration, FlagError> {
    let range = duration::parse(min)?..=duration::parse(max)?;
    if range.contains(&span) { Ok(span) } else { Err(FlagError::DurationRange { min, max }) }
}

pub fn parse_timeout(text: &str) -> Result<Duration, FlagError> {
    check_range(duration::parse_or_seconds(text)?, "1s", "7d")
}

pub fn parse_bundle_timeout(text: &str) -> Result<Duration, FlagError> {
    check_range(duration::parse_or_seconds(text)?, "1s", "600s")
}

pub fn parse_sample_interval(text: &str) -> Result<Duration, FlagError> {
    check_range(duration::parse_or_seconds(text)?, "0.1s", "5s")
}

/// At most a part of the time after which a command to a node is sent again.
pub fn parse_fake_delay(text: &str) -> Result<Duration, FlagError> {
    check_range(duration::parse_or_seconds(text)?, "0s", "20s")
}

/// Parses `10` and `10%`.
pub fn parse_percent(text: &str) -> Result<u8, FlagError> {
    let number = text.trim().trim_end_matches('%').trim_end();
    number.parse().ok().filter(|percent| *percent <= 100).ok_or(FlagError::Percent)
}

pub fn parse_ttl(text: &str) -> Result<Duration, FlagError> {
    check_range(duration::parse(text)?, "1s", "30d")
}

pub fn parse_backup_age(text: &str) -> Result<Duration, FlagError> {
    check_range(duration::parse(text)?, "1s", "10000y")
}

/// Parses whole seconds. The text needs a unit, since a bare number could as well mean hours or days.
pub fn parse_lifetime(text: &str) -> Result<u64, QuantityError> {
    duration::parse(text).and_then(|_| parse_seconds(text))
}

pub fn parse_seconds(text: &str) -> Result<u64, QuantityError> {
    duration::parse_in(text, duration::SECOND)
}

pub fn parse_days(text: &str) -> Result<u64, QuantityError> {
    duration::parse_in(text, duration::DAY)
}

pub fn parse_mib(text: &str) -> Result<u64, QuantityError> {
    size::parse(text, size::MIB)
}

pub fn parse_gib(text: &str) -> Result<u64, QuantityError> {
    size::parse(text, size::GIB)
}

pub fn parse_mib_per_second(text: &str) -> Result<u32, FlagError> {
    u32::try_from(size::parse_rate(text, size::MIB)?).ok().filter(|rate| *rate > 0).ok_or(FlagError::RateRange)
}

pub fn parse_switch(text: &str) -> Result<bool, FlagError> {
    boolean::parse_switch(text).ok_or(FlagError::Boolean)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_flags_share_their_syntax() {
        for parse in [parse_timeout, parse_bundle_timeout, parse_ttl, parse_backup_age] {
            assert_eq!(parse("1 min 30s"), Ok(Duration::from_secs(90)));
            assert_eq!(parse("1M"), Err(QuantityError::MinutesOrMonths.into()));
            assert!(matches!(parse("0s"), Err(FlagError::DurationRange { .. })));
        }
    }

    #[test]
    fn lifetime_requires_a_unit() {
        assert_eq!(["90s", "1h30m", "7d"].map(parse_lifetime), [90, 5400, 604_800].map(Ok));
        assert!(["", "90", "-1h", "500ms"].map(parse_lifetime).iter().all(Result::is_err));
    }

    #[test]
    fn interval_has_optional_units_and_bounds() {
        assert_eq!(["0.5", "0.5s", "500 MS"].map(parse_sample_interval), [Duration::from_millis(500); 3].map(Ok));
        assert!(["0", "6", "1m", "nan", "", "-1"].map(parse_sample_interval).iter().all(Result::is_err));
    }
}
