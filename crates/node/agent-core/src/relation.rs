//! A small many-to-many index.

use std::borrow::Borrow;
use std::collections::BTreeMap;

/// The values related to each key, in order. A key usually has one or two.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Relation<K, V>(BTreeMap<K, Vec<V>>);

impl<K, V> Default for Relation<K, V> {
    fn default() -> Relation<K, V> {
        Relation(BTreeMap::new())
    }
}

impl<K: Ord, V: Ord> Relation<K, V> {
    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> &[V]
    where
        K: Borrow<Q>,
    {
        self.0.get(key).map(Vec::as_slice).unwrap_or_default()
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        let values = self.0.entry(key).or_insert_with(|| Vec::with_capacity(1));
        if let Err(position) = values.binary_search(&value) {
            values.insert(position, value);
        }
    }

    pub(crate) fn remove(&mut self, key: &K, value: &V) {
        let Some(values) = self.0.get_mut(key) else { return };
        values.retain(|other| other != value);
        if values.is_empty() {
            self.0.remove(key);
        }
    }
}
