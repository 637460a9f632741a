//! The policy as an item of metadata.

use std::collections::BTreeMap;
use std::time::Duration;

use config::keys::BACKUP_INTERVAL_MIN;
use proto::release::Format;
use store::Reader;

use crate::backup_policy::parse::{Policy, PolicyError};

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

/// Rejects new metadata with a policy that would not run as written. Unchanged items are not checked.
pub fn check_change(reader: &Reader<'_>, before: &Metadata, after: &Metadata) -> Result<(), PolicyError> {
    if let Some(key) = after.keys().find(|key| is_misspelled(key) && !before.contains_key(*key)) {
        return Err(PolicyError(format!(
            "The metadata key {key:.64} has no effect. A backup policy is one item with the key {KEY}."
        )));
    }
    let Some(text) = text_in(after).filter(|text| Some(*text) != text_in(before)) else { return Ok(()) };
    let policy: Policy = text.parse().map_err(|error| {
        PolicyError(format!(
            "The backup policy in {KEY} is invalid: {error}. An example is `daily at 02:00, keep 7 daily 4 weekly`."
        ))
    })?;
    let min = interval_min(reader);
    if policy.timetable.period() < min {
        return Err(PolicyError(format!(
            "The backup policy in {KEY} has an interval below the minimum of {} seconds. Choose a longer one, or ask \
             the operator to lower {}.",
            min.as_secs(),
            BACKUP_INTERVAL_MIN.spec().name
        )));
    }
    if !store_format::mark::has_format(reader, Format::V3) {
        return Err(PolicyError(format!(
            "Backup policies ({KEY}) are not available yet. Ask the operator to run `mainstay upgrade finish`."
        )));
    }
    Ok(())
}

/// Whether a key differs from [`KEY`] only in letter case, punctuation or a suffix.
fn is_misspelled(key: &str) -> bool {
    let mut letters = key.bytes().filter(u8::is_ascii_alphanumeric).map(|letter| letter.to_ascii_lowercase());
    key != KEY && KEY.bytes().filter(u8::is_ascii_alphanumeric).all(|letter| letters.next() == Some(letter))
}
