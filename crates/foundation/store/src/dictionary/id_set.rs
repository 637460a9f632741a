//! A set of ids that is read in the order of their texts, and is sorted only while it has readers. Pure.
//!
//! An insertion into an [`Order`] misses the cache many times, and most sets are rarely read. So a set is unsorted until
//! its first read, and again when it has changed much since its last. Those changes amortize the next sort.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use hashbrown::HashTable;

use super::order::{Id, Order, Texts};
use super::spread;

/// A set remains sorted for this many changes after a read, plus half its size.
const UNREAD_CHANGES_MIN: u32 = 256;

#[derive(Default)]
pub(crate) struct IdSet {
    /// The ids, if they are sorted.
    sorted: OnceLock<Order>,
    /// The ids otherwise. After a sort, the next change frees it.
    unsorted: UnsortedIds,
    len: u32,
    unread_changes: AtomicU32,
}

/// Ids without the order of their texts.
enum UnsortedIds {
    /// In ascending order of the ids themselves. A load assigns them in that order, so it only appends.
    Ascending(Vec<Id>),
    /// The form after any other change.
    Hashed(HashTable<Id>),
}

impl IdSet {
    pub(crate) fn len(&self) -> usize {
        self.len as usize
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds `id`, unless it is present.
    pub(crate) fn insert(&mut self, id: Id, texts: &impl Texts) {
        self.count_change();
        let is_new = match self.sorted.get_mut() {
            Some(order) => order.insert(id, texts),
            None => self.unsorted.insert(id),
        };
        self.len += u32::from(is_new);
    }

    /// Removes `id`, whose text must still be available.
    pub(crate) fn remove(&mut self, id: Id, texts: &impl Texts) {
        self.count_change();
        let was_present = match self.sorted.get_mut() {
            Some(order) => order.remove(id, texts),
            None => self.unsorted.remove(id),
        };
        self.len -= u32::from(was_present);
    }

    /// The ids in order.
    pub(crate) fn order(&self, texts: &impl Texts) -> &Order {
        // Concurrent readers should not write to a shared cache line.
        if self.unread_changes.load(Ordering::Relaxed) > 0 {
            self.unread_changes.store(0, Ordering::Relaxed);
        }
        // Texts with adjacent ids tend to be adjacent in memory.
        self.sorted.get_or_init(|| Order::of(self.unsorted.to_ascending(), texts))
    }

    #[cfg(test)]
    pub(super) fn is_sorted(&self) -> bool {
        self.sorted.get().is_some()
    }

    /// Drops the representation that is not needed any more.
    fn count_change(&mut self) {
        let Some(order) = self.sorted.get_mut() else { return };
        let changes = self.unread_changes.get_mut();
        *changes += 1;
        if *changes > UNREAD_CHANGES_MIN + self.len / 2 {
            self.unsorted = UnsortedIds::hash(order.skipping(0), self.len as usize);
            self.sorted = OnceLock::new();
        } else {
            self.unsorted = UnsortedIds::default();
        }
    }
}

impl Default for UnsortedIds {
    fn default() -> UnsortedIds {
        UnsortedIds::Ascending(Vec::new())
    }
}

impl UnsortedIds {
    /// Hashes `count` different ids.
    fn hash(ids: impl Iterator<Item = Id>, count: usize) -> UnsortedIds {
        let mut table = HashTable::with_capacity(count);
        for id in ids {
            table.insert_unique(spread(id), id, |other| spread(*other));
        }
        UnsortedIds::Hashed(table)
    }

    /// Adds `id`. Returns whether it was absent.
    fn insert(&mut self, id: Id) -> bool {
        match self {
            UnsortedIds::Ascending(ids) if ids.last().is_none_or(|last| *last < id) => {
                ids.push(id);
                true
            }
            UnsortedIds::Ascending(ids) if ids.last() == Some(&id) => false,
            UnsortedIds::Ascending(ids) => {
                *self = UnsortedIds::hash(ids.iter().copied(), ids.len());
                self.insert(id)
            }
            UnsortedIds::Hashed(table) if table.find(spread(id), |other| *other == id).is_some() => false,
            UnsortedIds::Hashed(table) => {
                table.insert_unique(spread(id), id, |other| spread(*other));
                true
            }
        }
    }

    /// Removes `id`. Returns whether it was present.
    fn remove(&mut self, id: Id) -> bool {
        match self {
            UnsortedIds::Ascending(ids) => {
                *self = UnsortedIds::hash(ids.iter().copied(), ids.len());
                self.remove(id)
            }
            UnsortedIds::Hashed(table) => {
                let Ok(found) = table.find_entry(spread(id), |other| *other == id) else { return false };
                found.remove();
                if table.len() < table.capacity() / 8 {
                    table.shrink_to(2 * table.len(), |other| spread(*other));
                }
                true
            }
        }
    }

    fn to_ascending(&self) -> Vec<Id> {
        match self {
            UnsortedIds::Ascending(ids) => ids.clone(),
            UnsortedIds::Hashed(table) => {
                let mut ids = Vec::from_iter(table.iter().copied());
                ids.sort_unstable();
                ids
            }
        }
    }
}
