//! A map whose items are found by hash, are iterated in the order of their keys, and have small ids by which other
//! structures refer to them. Pure: no result depends on the hashes.
//!
//! Keys are grouped by their first bytes, and each group is [sorted only while it has readers](id_set).

mod id_set;
mod order;

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::ops::Bound;

use foldhash::fast::RandomState;
use hashbrown::HashTable;

use crate::port::Key;
use crate::prefixes::head;

pub(crate) use id_set::IdSet;
pub(crate) use order::{Id, Ids, Texts, sorted};

/// Slots per allocation. Growth never copies more than one.
const CHUNK_SLOTS: usize = 1024;

/// A key of a dictionary.
pub(crate) trait Text {
    /// The number of bytes that the keys of a group share: 1 to 8.
    const GROUP_BYTES: u32;

    fn text(&self) -> &[u8];
}

impl Text for Key {
    // Enough to separate the large tables, and too few to split one into many groups.
    const GROUP_BYTES: u32 = 6;

    fn text(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl Text for Box<str> {
    const GROUP_BYTES: u32 = 1;

    fn text(&self) -> &[u8] {
        self.as_bytes()
    }
}

/// The hash of a key in one dictionary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyHash(u32);

impl KeyHash {
    /// The form for a [`HashTable`].
    pub(crate) fn spread(self) -> u64 {
        spread(self.0)
    }
}

pub(crate) struct Dictionary<K, V> {
    slots: Slots<K, V>,
    vacant: Vec<Id>,
    hasher: RandomState,
    /// Each id with the hash of its key, so that growth reads no keys.
    hashed: HashTable<(KeyHash, Id)>,
    /// By the first bytes of their keys. None is empty.
    groups: BTreeMap<u64, IdSet>,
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
            groups: BTreeMap::new(),
        }
    }
}

impl<K, V> std::fmt::Debug for Dictionary<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} items", self.hashed.len())
    }
}

impl<K: Text, V> Dictionary<K, V> {
    pub(crate) fn hash(&self, key: &[u8]) -> KeyHash {
        KeyHash((self.hasher.hash_one(key) >> 32) as u32)
    }

    pub(crate) fn find(&self, key: &[u8]) -> Option<Id> {
        self.find_hashed(self.hash(key), key)
    }

    pub(crate) fn find_hashed(&self, hash: KeyHash, key: &[u8]) -> Option<Id> {
        let found = self.hashed.find(hash.spread(), |(other, id)| *other == hash && self.slots.text(*id) == key);
        found.map(|(_, id)| *id)
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&V> {
        self.find(key).map(|id| self.item(id).1)
    }

    pub(crate) fn item(&self, id: Id) -> (&K, &V) {
        let (key, value) = self.slots.get(id);
        (key, value)
    }

    pub(crate) fn value_mut(&mut self, id: Id) -> &mut V {
        &mut self.slots.slot_mut(id).as_mut().expect("an id is used only while its item exists").1
    }

    /// Adds an item whose key is absent.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Id {
        self.insert_hashed(self.hash(key.text()), key, value)
    }

    /// The same, with the key's [hash](Dictionary::hash).
    pub(crate) fn insert_hashed(&mut self, hash: KeyHash, key: K, value: V) -> Id {
        let (id, group) = (self.vacant.pop().unwrap_or_else(|| self.slots.grow()), group_of::<K>(key.text()));
        *self.slots.slot_mut(id) = Some((key, value));
        self.hashed.insert_unique(hash.spread(), (hash, id), |(hash, _)| hash.spread());
        self.groups.entry(group).or_default().insert(id, &self.slots);
        id
    }

    /// Removes an item, and returns its value. Its id may be reused.
    pub(crate) fn remove(&mut self, id: Id) -> Option<V> {
        let hash = self.hash(self.slots.text(id));
        if let Ok(found) = self.hashed.find_entry(hash.spread(), |(_, other)| *other == id) {
            found.remove();
        }
        let group = group_of::<K>(self.slots.text(id));
        if let Some(ids) = self.groups.get_mut(&group) {
            ids.remove(id, &self.slots);
            if ids.is_empty() {
                self.groups.remove(&group);
            }
        }
        self.vacant.push(id);
        self.slots.slot_mut(id).take().map(|(_, value)| value)
    }

    /// The ids of the keys in `from..to`, in order. Groups between those of the bounds are sorted when they are reached.
    pub(crate) fn range<'d>(
        &'d self,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = Id> + use<'d, K, V> {
        let (first, last) = (group_of::<K>(from), to.map(group_of::<K>));
        let part = |group: u64| {
            let order = self.groups.get(&group).map(|ids| ids.order(&self.slots));
            order.map(|order| order.range(Bound::Included(from), to, &self.slots)).unwrap_or_default()
        };
        let has_more = last.is_none_or(|last| first < last);
        let bounds = (Bound::Excluded(first), last.map_or(Bound::Unbounded, Bound::Excluded));
        let between = if has_more { self.groups.range(bounds) } else { Default::default() };
        let back = last.filter(|_| has_more).map(part).unwrap_or_default();
        part(first).chain(between.flat_map(|(_, ids)| ids.order(&self.slots).skipping(0))).chain(back)
    }

    /// All items, in order.
    pub(crate) fn items(&self) -> impl Iterator<Item = (&K, &V)> {
        self.range(b"", None).map(|id| self.item(id))
    }

    /// A copy of all items, without sorting any: the keys of each list precede those of the next.
    pub(crate) fn copy_by_group<T>(&self, copy: impl Fn(&K, &V) -> T) -> Vec<Vec<T>> {
        let groups = Vec::from_iter(self.groups.keys().copied());
        let mut copies = Vec::from_iter(self.groups.values().map(|ids| Vec::with_capacity(ids.len())));
        for (key, value) in self.slots.0.iter().flatten().flatten() {
            let group = group_of::<K>(key.text());
            copies[groups.partition_point(|other| *other < group)].push(copy(key, value));
        }
        copies
    }
}

fn group_of<K: Text>(text: &[u8]) -> u64 {
    (head(text) >> (128 - 8 * K::GROUP_BYTES)) as u64
}

/// A [`HashTable`] uses both the lowest and the highest bits of a hash.
fn spread(number: u32) -> u64 {
    let product = u64::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    product ^ (product >> 32)
}

#[cfg(test)]
mod tests;
