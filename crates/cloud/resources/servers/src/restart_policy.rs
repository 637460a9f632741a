//! The metadata items with which a tenant controls the automatic start of a server. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

/// Overrides the cell's setting.
pub const RESTART_KEY: &str = "mainstay:restart";
/// Lower numbers of a project start first.
pub const ORDER_KEY: &str = "mainstay:start-order";
/// The wait after the earlier servers have started.
pub const DELAY_KEY: &str = "mainstay:start-delay";
pub(crate) const KEYS: [&str; 3] = [RESTART_KEY, ORDER_KEY, DELAY_KEY];
const DELAY_MAX: Duration = Duration::from_secs(3600);

/// The index of the servers with a start order, by project.
pub(crate) const BY_START_ORDER: &str = "server with start order by project";

type Metadata = BTreeMap<String, String>;

/// A server's options for its automatic start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestartPolicy {
    /// `None`: the cell's setting applies.
    pub restarts: Option<bool>,
    /// `None`: it starts last.
    pub order: Option<u16>,
    /// The wait after the earlier servers have started.
    pub delay: Duration,
}

/// An item that would not take effect.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    /// The value is invalid.
    #[error("The metadata item {key} must be {expected}.")]
    Value {
        /// Its key.
        key: &'static str,
        /// The valid values.
        expected: &'static str,
    },
    /// The key resembles this one.
    #[error("A metadata key differs from {0} only in spelling, and would have no effect. Use that key.")]
    Misspelled(&'static str),
}

impl RestartPolicy {
    /// The policy in `metadata`. Invalid items, which an earlier release has accepted, are ignored.
    pub fn of(metadata: &Metadata) -> RestartPolicy {
        let mut policy = RestartPolicy::default();
        for key in KEYS {
            if let Some(value) = metadata.get(key) {
                let _invalid = policy.set(key, value);
            }
        }
        policy
    }

    /// Its position in the start order.
    pub fn rank(&self) -> u32 {
        self.order.map_or(u32::MAX, u32::from)
    }

    fn set(&mut self, key: &'static str, value: &str) -> Result<(), PolicyError> {
        let invalid = |expected| PolicyError::Value { key, expected };
        match (key, value.trim().to_ascii_lowercase().as_str()) {
            // Templates always set their keys.
            (_, "" | "default") => {}
            (RESTART_KEY, word) => {
                self.restarts = Some(world::boolean::parse_switch(word).ok_or(invalid("true, false or default"))?);
            }
            (ORDER_KEY, number) => {
                self.order = Some(number.parse().map_err(|_| invalid("a whole number from 0 to 65535"))?)
            }
            (_, span) => {
                self.delay = parse_delay(span).ok_or(invalid("whole seconds up to an hour, such as 30s or 2min"))?
            }
        }
        Ok(())
    }
}

fn parse_delay(text: &str) -> Option<Duration> {
    world::duration::parse_in(text, world::duration::SECOND)
        .ok()
        .map(Duration::from_secs)
        .filter(|delay| *delay <= DELAY_MAX)
}

/// Rejects new metadata with an item that would not take effect. Unchanged items are not checked.
pub(crate) fn check_change(before: &Metadata, after: &Metadata) -> Result<(), PolicyError> {
    fn letters(key: &str) -> impl Iterator<Item = u8> {
        key.bytes().filter(u8::is_ascii_alphanumeric).map(|letter| letter.to_ascii_lowercase())
    }
    let spellings = [
        (RESTART_KEY, "mainstay:auto-restart"),
        (ORDER_KEY, "mainstay:restart-order"),
        (DELAY_KEY, "mainstay:restart-delay"),
    ];
    for (written, value) in after.iter().filter(|(key, value)| before.get(*key) != Some(*value)) {
        for (key, synonym) in spellings {
            if written == key {
                RestartPolicy::default().set(key, value)?;
            } else if letters(written).eq(letters(key)) || letters(written).eq(letters(synonym)) {
                return Err(PolicyError::Misspelled(key));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(key: &str, value: &str) -> Metadata {
        [(key.to_owned(), value.to_owned())].into()
    }

    #[test]
    fn usual_spellings_are_understood() {
        assert_eq!(RestartPolicy::of(&item(RESTART_KEY, " False")).restarts, Some(false));
        assert_eq!(RestartPolicy::of(&item(RESTART_KEY, "")).restarts, None);
        assert_eq!(RestartPolicy::of(&item(ORDER_KEY, "010")).order, Some(10));
        assert_eq!(RestartPolicy::of(&item(DELAY_KEY, "2 Minutes")).delay, Duration::from_secs(120));
    }

    #[test]
    fn only_changed_invalid_items_are_refused() {
        for (key, value) in [
            (RESTART_KEY, "maybe"),
            (ORDER_KEY, "-1"),
            (DELAY_KEY, "2h"),
            (DELAY_KEY, "5ms"),
            ("Mainstay:start_order", "1"),
        ] {
            let metadata = item(key, value);
            assert!(check_change(&Metadata::new(), &metadata).is_err(), "{key}={value}");
            assert_eq!(check_change(&metadata, &metadata), Ok(()));
            assert_eq!(RestartPolicy::of(&metadata), RestartPolicy::default());
        }
    }
}
