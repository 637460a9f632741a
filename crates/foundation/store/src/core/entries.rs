//! The entries of a core: found by a hash of their key, and listed in key order.
//!
//! Each entry is stored once, in a numbered slot. The hash index and the order hold only slot numbers, so a lookup
//! compares one key, and only the creation or deletion of a key searches the order.

use std::hash::BuildHasher;

use foldhash::fast::RandomState;
use hashbrown::HashTable;

use crate::port::{Entry, Key};

/// Slots are allocated in pages of this many, so that growth never copies all of them.
const PAGE_SLOTS: usize = 4096;
/// A leaf of the order is split beyond this many keys.
const LEAF_MAX: usize = 512;

/// The hash of a key. The index stores it, so that it can grow without reading any key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyHash(u32);

impl KeyHash {
    /// The form for a [`HashTable`], which uses both the lowest and the highest bits.
    pub(super) fn spread(self) -> u64 {
        u64::from(self.0).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

#[derive(Debug, Default)]
struct Slots {
    pages: Vec<Vec<Option<(Key, Entry)>>>,
    free: Vec<u32>,
}

impl Slots {
    fn get(&self, slot: u32) -> &(Key, Entry) {
        let slot = slot as usize;
        self.pages[slot / PAGE_SLOTS][slot % PAGE_SLOTS].as_ref().expect("index and order name only occupied slots")
    }

    fn key(&self, slot: u32) -> &Key {
        &self.get(slot).0
    }

    fn get_mut(&mut self, slot: u32) -> &mut Option<(Key, Entry)> {
        let slot = slot as usize;
        &mut self.pages[slot / PAGE_SLOTS][slot % PAGE_SLOTS]
    }

    fn occupy(&mut self, key: Key, entry: Entry) -> u32 {
        if let Some(slot) = self.free.pop() {
            *self.get_mut(slot) = Some((key, entry));
            return slot;
        }
        match self.pages.last() {
            None => self.pages.push(Vec::new()),
            Some(last) if last.len() == PAGE_SLOTS => self.pages.push(Vec::with_capacity(PAGE_SLOTS)),
            Some(_) => {}
        }
        let last = self.pages.len() - 1;
        let slot = last * PAGE_SLOTS + self.pages[last].len();
        self.pages[last].push(Some((key, entry)));
        u32::try_from(slot).expect("four billion entries do not fit into memory")
    }

    fn release(&mut self, slot: u32) {
        *self.get_mut(slot) = None;
        self.free.push(slot);
    }
}

/// The slots of the keys from `start` up to the start of the next leaf, in key order.
#[derive(Debug)]
struct Leaf {
    start: Key,
    slots: Vec<u32>,
}

/// An ordered map from keys to entries.
#[derive(Debug)]
pub(super) struct Entries {
    slots: Slots,
    hasher: RandomState,
    index: HashTable<(KeyHash, u32)>,
    /// The first leaf starts at the empty key, and is never removed.
    leaves: Vec<Leaf>,
}

impl Default for Entries {
    fn default() -> Entries {
        let leaves = vec![Leaf { start: Key::from_static(b""), slots: Vec::new() }];
        Entries { slots: Slots::default(), hasher: RandomState::default(), index: HashTable::new(), leaves }
    }
}

impl FromIterator<(Key, Entry)> for Entries {
    /// The keys may come in any order. The last entry of a key counts.
    fn from_iter<I: IntoIterator<Item = (Key, Entry)>>(all: I) -> Entries {
        let (mut entries, mut order, mut is_sorted) = (Entries::default(), Vec::<(u64, u32)>::new(), true);
        for (key, entry) in all {
            if let Some(slot) = entries.store(entries.hash(&key), key, entry) {
                let follows = |(_, last): &(u64, u32)| entries.slots.key(*last) < entries.slots.key(slot);
                is_sorted = is_sorted && order.last().is_none_or(follows);
                order.push((0, slot));
            }
        }
        if !is_sorted {
            sort(&entries.slots, &mut order, 0);
        }
        for (number, chunk) in order.chunks(LEAF_MAX).enumerate() {
            let slots: Vec<u32> = chunk.iter().map(|(_, slot)| *slot).collect();
            match number {
                0 => entries.leaves[0].slots = slots,
                _ => entries.leaves.push(Leaf { start: entries.slots.key(slots[0]).clone(), slots }),
            }
        }
        entries
    }
}

/// Sorts slots by their keys, which agree in the first `depth` bytes. Eight bytes of each key at a time are copied
/// beside its slot, because comparing the keys themselves would miss the cache in every comparison.
fn sort(slots: &Slots, order: &mut [(u64, u32)], depth: usize) {
    let mut has_bytes = false;
    for (digits, slot) in order.iter_mut() {
        let rest = slots.key(*slot).as_bytes().get(depth..).unwrap_or_default();
        let (mut bytes, length) = ([0; 8], rest.len().min(8));
        bytes[..length].copy_from_slice(&rest[..length]);
        *digits = u64::from_be_bytes(bytes);
        has_bytes |= length > 0;
    }
    if !has_bytes {
        // They differ only in trailing zeros.
        return order.sort_unstable_by_key(|(_, slot)| slots.key(*slot).as_bytes().len());
    }
    order.sort_unstable();
    for equal in order.chunk_by_mut(|one, other| one.0 == other.0).filter(|equal| equal.len() > 1) {
        sort(slots, equal, depth + 8);
    }
}

impl Entries {
    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    pub(super) fn hash(&self, key: &Key) -> KeyHash {
        KeyHash((self.hasher.hash_one(key.as_bytes()) >> 32) as u32)
    }

    /// The stored key and its entry.
    pub(super) fn find(&self, hash: KeyHash, key: &Key) -> Option<&(Key, Entry)> {
        self.slot_of(hash, key).map(|slot| self.slots.get(slot))
    }

    /// The entries from `start` on, in key order.
    pub(super) fn starting_at(&self, start: &Key) -> impl Iterator<Item = &(Key, Entry)> {
        let leaves = &self.leaves[self.leaf_of(start)..];
        let skipped = leaves[0].slots.partition_point(|slot| self.slots.key(*slot) < start);
        leaves.iter().flat_map(|leaf| &leaf.slots).skip(skipped).map(|slot| self.slots.get(*slot))
    }

    /// Sets the entry of `key`; `None` removes it.
    pub(super) fn set(&mut self, hash: KeyHash, key: Key, entry: Option<Entry>) {
        let Some(entry) = entry else { return self.remove(hash, &key) };
        if let Some(slot) = self.store(hash, key, entry) {
            self.add_to_order(slot);
        }
    }

    fn slot_of(&self, hash: KeyHash, key: &Key) -> Option<u32> {
        let is_key = |(stored, slot): &(KeyHash, u32)| *stored == hash && self.slots.key(*slot) == key;
        self.index.find(hash.spread(), is_key).map(|(_, slot)| *slot)
    }

    fn leaf_of(&self, key: &Key) -> usize {
        self.leaves.partition_point(|leaf| leaf.start <= *key) - 1
    }

    /// Stores an entry. Returns its slot if the key is new, and so not in the order yet.
    fn store(&mut self, hash: KeyHash, key: Key, entry: Entry) -> Option<u32> {
        if let Some(slot) = self.slot_of(hash, &key) {
            *self.slots.get_mut(slot) = Some((key, entry));
            return None;
        }
        let slot = self.slots.occupy(key, entry);
        self.index.insert_unique(hash.spread(), (hash, slot), |(hash, _)| hash.spread());
        Some(slot)
    }

    fn add_to_order(&mut self, slot: u32) {
        let key = self.slots.key(slot);
        let number = self.leaf_of(key);
        if self.leaves[number].slots.len() == LEAF_MAX {
            let slots = self.leaves[number].slots.split_off(LEAF_MAX / 2);
            self.leaves.insert(number + 1, Leaf { start: self.slots.key(slots[0]).clone(), slots });
            return self.add_to_order(slot);
        }
        let leaf = &mut self.leaves[number].slots;
        leaf.insert(leaf.partition_point(|other| self.slots.key(*other) < key), slot);
    }

    fn remove(&mut self, hash: KeyHash, key: &Key) {
        let Some(slot) = self.slot_of(hash, key) else { return };
        if let Ok(found) = self.index.find_entry(hash.spread(), |(_, other)| *other == slot) {
            found.remove();
        }
        let number = self.leaf_of(key);
        let leaf = &mut self.leaves[number].slots;
        let position = leaf.iter().position(|other| *other == slot).expect("the order has every key");
        leaf.remove(position);
        if leaf.is_empty() && number > 0 {
            self.leaves.remove(number);
        } else if leaf.len() < leaf.capacity() / 4 {
            leaf.shrink_to(2 * leaf.len());
        }
        self.slots.release(slot);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::port::{Revision, Value};

    fn entry(number: u64) -> Entry {
        Entry { value: Value::Counter(number), created: Revision::ZERO, modified: Revision::ZERO }
    }

    /// Keys with long common prefixes, of which some are prefixes of others or end in zeros.
    fn key(number: u64) -> Key {
        let table = ["", "a/", "a/long/common/prefix/"][(number % 3) as usize];
        Key::from(format!("{table}{}{}", number / 12, "\0".repeat((number / 3 % 4 * 5) as usize)))
    }

    fn assert_same(entries: &Entries, model: &BTreeMap<Key, Entry>) {
        assert_eq!(entries.len(), model.len());
        for start in (0..12_000).step_by(1999).map(key).chain([Key::from("")]) {
            let listed = entries.starting_at(&start).map(|(key, entry)| (key, entry));
            assert!(listed.eq(model.range(start.clone()..)), "from {start}");
        }
        for key in (0..12_000).map(key) {
            assert_eq!(entries.find(entries.hash(&key), &key).map(|(_, entry)| entry), model.get(&key));
        }
    }

    #[test]
    fn agrees_with_a_tree_while_it_grows_and_shrinks() {
        let mut seed = 1_u64;
        let mut draw = |below: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) % below
        };
        let unsorted: Vec<_> = (0..6000).map(|number| (key(draw(12_000)), entry(number))).collect();
        let mut model: BTreeMap<Key, Entry> = unsorted.iter().cloned().collect();
        let mut entries: Entries = unsorted.into_iter().collect();
        assert_same(&entries, &model);
        for deleted_percent in [10, 90, 100, 0] {
            for number in 0..12_000 {
                let key = key(if deleted_percent == 100 { number } else { draw(12_000) });
                let entry = (draw(100) >= deleted_percent).then(|| entry(number));
                match entry.clone() {
                    Some(entry) => model.insert(key.clone(), entry),
                    None => model.remove(&key),
                };
                entries.set(entries.hash(&key), key, entry);
            }
            assert_same(&entries, &model);
            assert_same(&model.clone().into_iter().collect(), &model);
        }
        assert!(entries.slots.pages.len() <= 3, "slots are reused");
    }
}
