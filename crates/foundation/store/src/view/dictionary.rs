//! A map whose items are found by hash, are iterated in the order of their keys, and have small ids by which other
//! structures refer to them. Pure: no result depends on the hashes.

use std::hash::BuildHasher;
use std::ops::Bound;

use foldhash::fast::RandomState;
use hashbrown::HashTable;

use super::order::{Id, Ids, Order, Texts};
use crate::port::Key;

/// Slots per allocation. Growth never copies more than one.
const CHUNK_SLOTS: usize = 1024;

/// A key of a dictionary.
pub(super) trait Text {
    fn text(&self) -> &[u8];
}

impl Text for Key {
    fn text(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl Text for Box<str> {
    fn text(&self) -> &[u8] {
        self.as_bytes()
    }
}

pub(super) struct Dictionary<K, V> {
    slots: Slots<K, V>,
    vacant: Vec<Id>,
    hasher: RandomState,
    /// Each id with the hash of its key, so that growth reads no keys.
    hashed: HashTable<(u32, Id)>,
    order: Order,
}

struct Slots<K, V>(Vec<Vec<Option<(K, V)>>>);

impl<K, V> Slots<K, V> {
    fn get(&self, id: Id) -> &(K, V) {
        let slot = &self.0[id as usize / CHUNK_SLOTS][id as usize % CHUNK_SLOTS];
        slot.as_ref().expect("an id is used only while its item exists")
    }

    fn slot_mut(&mut self, id: Id) -> &mut Option<(K, V)> {
        &mut self.0[id as usize / CHUNK_SLOTS][id as usize % CHUNK_SLOTS]
    }

    /// Adds an empty slot.
    fn grow(&mut self) -> Id {
        if self.0.last().is_none_or(|chunk| chunk.len() == CHUNK_SLOTS) {
            self.0.push(Vec::with_capacity(if self.0.is_empty() { 0 } else { CHUNK_SLOTS }));
        }
        let last = self.0.len() - 1;
        let id = last * CHUNK_SLOTS + self.0[last].len();
        self.0[last].push(None);
        Id::try_from(id).expect("memory ends before the ids do")
    }
}

impl<K: Text, V> Texts for Slots<K, V> {
    fn text(&self, id: Id) -> &[u8] {
        self.get(id).0.text()
    }
}

impl<K: Text, V> Texts for Dictionary<K, V> {
    fn text(&self, id: Id) -> &[u8] {
        self.slots.text(id)
    }
}

impl<K, V> Default for Dictionary<K, V> {
    fn default() -> Dictionary<K, V> {
        Dictionary {
            slots: Slots(Vec::new()),
            vacant: Vec::new(),
            hasher: RandomState::default(),
            hashed: HashTable::new(),
            order: Order::default(),
        }
    }
}

impl<K: Text, V> Dictionary<K, V> {
    pub(super) fn find(&self, key: &[u8]) -> Option<Id> {
        let hash = self.hash(key);
        let found = self.hashed.find(widen(hash), |(other, id)| *other == hash && self.slots.text(*id) == key);
        found.map(|(_, id)| *id)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&V> {
        self.find(key).map(|id| self.item(id).1)
    }

    pub(super) fn item(&self, id: Id) -> (&K, &V) {
        let (key, value) = self.slots.get(id);
        (key, value)
    }

    pub(super) fn value_mut(&mut self, id: Id) -> &mut V {
        &mut self.slots.slot_mut(id).as_mut().expect("an id is used only while its item exists").1
    }

    /// Adds an item whose key is absent.
    pub(super) fn insert(&mut self, key: K, value: V) -> Id {
        let hash = self.hash(key.text());
        let id = self.vacant.pop().unwrap_or_else(|| self.slots.grow());
        *self.slots.slot_mut(id) = Some((key, value));
        self.hashed.insert_unique(widen(hash), (hash, id), |(hash, _)| widen(*hash));
        self.order.insert(id, &self.slots);
        id
    }

    /// Removes an item. Its id may be reused.
    pub(super) fn remove(&mut self, id: Id) {
        let hash = self.hash(self.slots.text(id));
        if let Ok(found) = self.hashed.find_entry(widen(hash), |(_, other)| *other == id) {
            found.remove();
        }
        self.order.remove(id, &self.slots);
        *self.slots.slot_mut(id) = None;
        self.vacant.push(id);
    }

    /// The ids of the keys in `from..to`, in order.
    pub(super) fn range<'d>(&'d self, from: &[u8], to: Option<&[u8]>) -> Ids<'d> {
        self.order.range(Bound::Included(from), to, &self.slots)
    }

    /// All items, in order.
    pub(super) fn items(&self) -> impl Iterator<Item = (&K, &V)> {
        self.order.skipping(0).map(|id| self.item(id))
    }

    fn hash(&self, key: &[u8]) -> u32 {
        (self.hasher.hash_one(key) >> 32) as u32
    }
}

/// The table uses the lowest and the highest bits of a hash.
fn widen(hash: u32) -> u64 {
    (u64::from(hash) << 32) | u64::from(hash)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Keys with long shared prefixes, with NUL bytes, and keys that are prefixes of others.
    fn key(number: u64) -> Box<str> {
        let table = ["", "a/", "addr/0123456789/", "addr/0123456780/", "b\0"][(number % 5) as usize];
        format!("{table}{}", format!("{:o}", number / 5 % 700).replace('7', "\0")).into()
    }

    #[test]
    fn dictionary_agrees_with_a_sorted_map() {
        let (mut dictionary, mut model) = (Dictionary::<Box<str>, u64>::default(), BTreeMap::new());
        let mut seed = 1_u64;
        let mut random = move || {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            seed >> 33
        };
        for step in 0..40_000 {
            // The map alternately fills and empties.
            let (name, fills) = (key(random()), step / 10_000 % 2 == 0);
            assert_eq!(dictionary.get(name.as_bytes()), model.get(&name));
            match dictionary.find(name.as_bytes()) {
                None if fills || step % 50 == 0 => {
                    dictionary.insert(name.clone(), step);
                    model.insert(name, step);
                }
                Some(id) if !fills || step % 50 == 0 => {
                    dictionary.remove(id);
                    model.remove(&name);
                }
                Some(_) | None => {}
            }
            if step % 400 == 0 {
                let (from, to, passed) = (key(random()), key(random()), (random() % 4000) as usize);
                let names = |ids: &mut dyn Iterator<Item = Id>| Vec::from_iter(ids.map(|id| dictionary.item(id).0));
                let mut expected = Vec::from_iter(model.keys().filter(|name| (&from..&to).contains(name)));
                assert_eq!(names(&mut dictionary.range(from.as_bytes(), Some(to.as_bytes()))), expected);
                expected.reverse();
                assert_eq!(names(&mut dictionary.range(from.as_bytes(), Some(to.as_bytes())).rev()), expected);
                assert_eq!(names(&mut dictionary.order.skipping(passed)), Vec::from_iter(model.keys().skip(passed)));
                assert!(dictionary.items().eq(&model));
            }
        }
    }
}
