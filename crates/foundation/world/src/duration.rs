//! Durations as people write and read them.

use std::time::Duration;

/// Parses a duration such as `26h`, `1h30m` or `2 Days`. Each number needs a unit.
pub fn parse(text: &str) -> Option<Duration> {
    let lower = text.to_ascii_lowercase();
    let mut rest = lower.trim();
    let mut total = None;
    while !rest.is_empty() {
        let (count, after) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
        let after = after.trim_start();
        let (unit, after) = after.split_at(after.bytes().take_while(u8::is_ascii_alphabetic).count());
        let seconds: u64 = match unit {
            "s" | "sec" | "secs" | "second" | "seconds" => 1,
            "m" | "min" | "mins" | "minute" | "minutes" => 60,
            "h" | "hour" | "hours" => 3600,
            "d" | "day" | "days" => 86_400,
            "w" | "week" | "weeks" => 7 * 86_400,
            _ => return None,
        };
        let micros = count.parse::<u64>().ok()?.checked_mul(seconds * 1_000_000)?;
        total = Some(micros.checked_add(total.unwrap_or(0))?);
        rest = after.trim_start();
    }
    total.map(Duration::from_micros)
}

/// Rounds a duration for a message, as in `3 days`.
pub fn describe(span: Duration) -> String {
    let seconds = span.as_secs();
    let units = [(86_400, "days"), (3600, "hours"), (60, "minutes")];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= length * 3 / 2).unwrap_or((1, "s"));
    format!("{} {unit}", seconds.saturating_add(length / 2) / length)
}
