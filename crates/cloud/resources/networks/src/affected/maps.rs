//! Maps of counts and of sets, without empty entries.

use std::collections::{BTreeMap, BTreeSet};

/// Increases a count. Returns whether the key is new.
pub(super) fn increase<K: Ord + Clone>(counts: &mut BTreeMap<K, u32>, key: &K) -> bool {
    let count = counts.entry(key.clone()).or_default();
    *count += 1;
    *count == 1
}

/// Decreases a count. Returns whether that removed the key.
pub(super) fn decrease<K: Ord>(counts: &mut BTreeMap<K, u32>, key: &K) -> bool {
    let Some(count) = counts.get_mut(key) else { return false };
    *count -= 1;
    *count == 0 && counts.remove(key).is_some()
}

/// [`decrease`] in a map of such maps.
pub(super) fn decrease_in<O: Ord, K: Ord>(maps: &mut BTreeMap<O, BTreeMap<K, u32>>, outer: &O, key: &K) -> bool {
    let Some(counts) = maps.get_mut(outer) else { return false };
    let is_removed = decrease(counts, key);
    if counts.is_empty() {
        maps.remove(outer);
    }
    is_removed
}

/// Removes a value from the set of `key`.
pub(super) fn remove<K: Ord, V: Ord>(sets: &mut BTreeMap<K, BTreeSet<V>>, key: &K, value: &V) {
    if let Some(set) = sets.get_mut(key) {
        set.remove(value);
        if set.is_empty() {
            sets.remove(key);
        }
    }
}
