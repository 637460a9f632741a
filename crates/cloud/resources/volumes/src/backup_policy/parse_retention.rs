//! The syntax of retention rules: `5`, `7 daily`, `30 days`, or `keep-daily=7` as in restic and Proxmox.

use world::duration;

use super::retention::{KEEP_MAX, Period, Retention};
use super::timetable::{DAY, HOUR, MONTH, Timetable, WEEK};
use super::words::{KEEP, PolicyError, Words, ensure};

/// The number of backups that a policy without `keep` retains.
const KEEP_DEFAULT: usize = 7;
/// Words before a rule that add no meaning.
const FILLERS: &[&str] = &["last", "latest", "newest", "most", "recent", "only", "plus", "+", "-", "/"];
const NOUNS: &[&str] = &["backup", "backups", "copy", "copies", "snapshot", "snapshots", "versions", "generations"];

/// Parses the words after the timetable.
pub(super) fn parse_retention(words: &mut Words, timetable: &Timetable) -> Result<Retention, PolicyError> {
    let mut retention = Retention::default();
    if words.0.is_empty() {
        retention.rules.push((Period::Backup, KEEP_DEFAULT));
    }
    // In `last 3 daily 7` each number follows its period. In `7 daily 3`, which format 3 accepts, it does not.
    let is_number_last = words.peek(1) == "last" && words.0.back().is_some_and(|word| word.parse::<usize>().is_ok());
    if is_number_last && parse_period(words.peek(3)).is_some() {
        words.0.insert(3, KEEP[0].to_owned());
    }
    while !words.0.is_empty() {
        let (period, count) = parse_rule(words, timetable, &mut retention)?;
        ensure(
            retention.rules.iter().all(|(other, _)| *other != period),
            "`keep` has two numbers for the same period",
        )?;
        retention.rules.push((period, count));
        words.skip(&["most"]);
        words.skip(&["recent"]);
        words.skip(NOUNS);
    }
    let sum = retention.rules.iter().fold(0, |sum: usize, (_, count)| sum.saturating_add(*count));
    let limits = format!("`keep` must add up to between 1 and {KEEP_MAX} backups, not {sum}");
    ensure((1..=KEEP_MAX).contains(&sum), &limits)?;
    Ok(retention)
}

/// Parses the rule after those in `retention`, and notes there if it is an age.
fn parse_rule(
    words: &mut Words,
    timetable: &Timetable,
    retention: &mut Retention,
) -> Result<(Period, usize), PolicyError> {
    let previous = retention.rules.last().map(|(period, _)| *period);
    words.skip(KEEP);
    while words.skip(FILLERS) {}
    let needs_unit = previous.is_none() && words.skip(&["for", "within"]);
    ensure(
        !words.skip(&["all", "forever", "unlimited"]),
        &format!("a policy retains at most {KEEP_MAX} backups; give a number"),
    )?;
    let leading_period = words.accept(parse_period);
    let count: usize =
        words.require("a number of backups", |word| if word == "a" { Some(1) } else { word.parse().ok() })?;
    words.skip(&["x"]);
    if let Some(period) = leading_period.or_else(|| words.accept(parse_period)) {
        return Ok((period, count));
    }
    ensure(words.peek(0) != "m", "`m` can mean minutes or months; write the word")?;
    let Some(unit) = words.accept(duration::parse_unit).map(|unit| unit.as_secs()) else {
        return if needs_unit { Err(words.reject("a unit such as `days`")) } else { Ok((Period::Backup, count)) };
    };
    if previous.is_none() {
        let age = unit.saturating_mul(count as u64);
        // A backup can start this much late, which must not decide whether it is retained.
        retention.age = age.saturating_sub(HOUR.min(timetable.shortest_interval().as_secs() / 2));
        return Ok((Period::Backup, usize::try_from(timetable.count_within(age)).unwrap_or(usize::MAX)));
    }
    // `7 days 4 weeks` are tiers, but `1 year 6 months` may be a sum.
    let tiers = [
        (HOUR, Period::Hour),
        (DAY, Period::Day),
        (WEEK, Period::Week),
        (MONTH, Period::Month),
        (12 * MONTH, Period::Year),
    ];
    let is_longer = unit.saturating_mul(count as u64) > retention.age;
    let tier = tiers.into_iter().find(|(length, period)| *length == unit && previous < Some(*period) && is_longer);
    let ambiguous =
        || PolicyError("these ages are ambiguous; write one age, or tiers such as `7 daily 4 weekly`".into());
    Ok((tier.ok_or_else(ambiguous)?.1, count))
}

fn parse_period(word: &str) -> Option<Period> {
    match word {
        "hourly" | "hourlies" => Some(Period::Hour),
        "daily" | "dailies" => Some(Period::Day),
        "weekly" | "weeklies" => Some(Period::Week),
        "monthly" | "monthlies" => Some(Period::Month),
        "yearly" | "yearlies" | "annual" | "annually" => Some(Period::Year),
        _ => None,
    }
}
