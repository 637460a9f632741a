//! The policy as an item of metadata.

use std::collections::BTreeMap;
use std::time::Duration;

use config::keys::BACKUP_INTERVAL_MIN;
use store::Reader;

use super::parse::Policy;
use super::words::PolicyError;

/// The metadata key of a policy.
pub const KEY: &str = "mainstay:backup";
/// Values that mean no policy, for templates that always set the key.
const OFF: [&str; 3] = ["off", "none", ""];

type Metadata = BTreeMap<String, String>;

/// The text of the policy in `metadata`, unless it has none or that is `off`.
pub fn text_in(metadata: &Metadata) -> Option<&str> {
    let text = metadata.get(KEY)?.trim();
    (!OFF.iter().any(|off| text.eq_ignore_ascii_case(off))).then_some(text)
}

/// The shortest interval that the operator allows.
pub fn interval_min(reader: &Reader<'_>) -> Duration {
    Duration::from_secs(config::source::cell_integer(reader, BACKUP_INTERVAL_MIN.spec()))
}

/// Rejects new metadata with a policy that would not run as written, or with a key of Mainstay that is neither [`KEY`] nor
/// among `other_keys`. Unchanged items are not checked.
pub fn check_change(
    reader: &Reader<'_>,
    before: &Metadata,
    after: &Metadata,
    other_keys: &[&str],
) -> Result<(), PolicyError> {
    let known = [&[KEY], other_keys].concat();
    if let Some(key) = after.keys().find(|key| !before.contains_key(*key) && is_misspelled(key, &known)) {
        return Err(PolicyError(format!(
            "The metadata key {key:.64} has no effect here. Use {}, or a key without Mainstay's name.",
            known.join(", ")
        )));
    }
    let Some(text) = text_in(after).filter(|text| Some(*text) != text_in(before)) else { return Ok(()) };
    let policy = parse_new(text).map_err(|error| {
        PolicyError(format!(
            "The backup policy in {KEY} is invalid: {error}. An example is `daily at 02:00, keep 7 daily 4 weekly`."
        ))
    })?;
    let min = interval_min(reader);
    if policy.timetable.shortest_interval() < min {
        return Err(PolicyError(format!(
            "The backup policy in {KEY} has an interval below the minimum of {} seconds. Choose a longer one, or ask \
             the operator to lower {}.",
            min.as_secs(),
            BACKUP_INTERVAL_MIN.spec().name
        )));
    }
    Ok(())
}

/// Parses a policy that is being set. A stored one continues to run even if it is ambiguous.
pub(super) fn parse_new(text: &str) -> Result<Policy, PolicyError> {
    if world::boolean::parse_switch(text) == Some(false) {
        return Err(PolicyError("write `off` for no backups".into()));
    }
    let policy: Policy = text.parse()?;
    // `every 3M` may be meant as months, but `every 30M` hardly.
    let has_capital_m = text.split(|letter: char| !letter.is_alphabetic()).any(|word| word == "M");
    if has_capital_m && policy.timetable.period() <= Duration::from_secs(12 * 60) {
        return Err(PolicyError(world::number::QuantityError::MinutesOrMonths.to_string()));
    }
    Ok(policy)
}

/// Whether an unknown key has Mainstay's prefix, or resembles one of the `known` keys.
pub fn is_misspelled(key: &str, known: &[&str]) -> bool {
    let simplify = |text: &str| text.to_lowercase().replace(|letter: char| !letter.is_alphanumeric(), "");
    let letters = simplify(key);
    let has_prefix = key.split_once(':').is_some_and(|(prefix, _)| simplify(prefix) == "mainstay");
    let resembles = |other: String| {
        letters.starts_with(&other)
            || (letters.len().abs_diff(other.len()) <= 1 && strsim::osa_distance(&letters, &other) <= 1)
    };
    !known.contains(&key) && (has_prefix || known.iter().copied().map(simplify).any(resembles))
}
