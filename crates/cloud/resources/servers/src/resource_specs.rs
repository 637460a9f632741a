//! The syntax of the extra specs `resources:CLASS` and `trait:NAME`.
//!
//! A key may name a group, as in `resources1:CLASS`. All groups apply to the host as a whole.

use std::collections::{BTreeMap, BTreeSet};

/// The resource class that a key requests.
pub(crate) fn parse_class(key: &str) -> Option<&str> {
    split("resources", key).map(|(_, class)| class)
}

/// The trait that a key requires or forbids.
pub(crate) fn parse_trait(key: &str) -> Option<&str> {
    split("trait", key).map(|(_, name)| name)
}

/// The amount of each class, over all groups.
pub(crate) fn sum_amounts(extra_specs: &BTreeMap<String, String>) -> BTreeMap<&str, u64> {
    let mut amounts = BTreeMap::new();
    for (key, value) in extra_specs {
        // A non-numeric value predates validation, and is ignored.
        if let Some((class, amount)) = parse_class(key).zip(value.parse::<u64>().ok()) {
            let sum = amounts.entry(class).or_insert(0);
            *sum = amount.saturating_add(*sum);
        }
    }
    amounts
}

/// The number of named groups that request resources.
pub(crate) fn count_groups(extra_specs: &BTreeMap<String, String>) -> usize {
    let groups = extra_specs.keys().filter_map(|key| split("resources", key)).map(|(group, _)| group);
    groups.filter(|group| !group.is_empty()).collect::<BTreeSet<_>>().len()
}

/// The group and the name in a key of `namespace`.
fn split<'a>(namespace: &str, key: &'a str) -> Option<(&'a str, &'a str)> {
    key.strip_prefix(namespace)?.split_once(':')
}
