//! A set of ids that is read in the order of their texts, and is sorted only while it has readers. Pure.
//!
//! An insertion into a large [`Order`] misses the cache many times, and most large sets are rarely read. So a set that
//! has changed much since its last read becomes a hash set, and the next read sorts it. Those changes amortize the sort.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use hashbrown::HashTable;

use super::order::{Id, Order, Texts};
use super::spread;

/// A set remains sorted for this many changes after a read, plus half its size.
const UNREAD_CHANGES_MIN: u32 = 256;

pub(crate) struct IdSet {
    /// The ids, if they are sorted.
    sorted: OnceLock<Order>,
    /// The ids otherwise. After a sort, the next change frees it.
    unsorted: HashTable<Id>,
    len: u32,
    unread_changes: AtomicU32,
}

impl Default for IdSet {
    fn default() -> IdSet {
        IdSet { sorted: Order::default().into(), unsorted: HashTable::new(), len: 0, unread_changes: AtomicU32::new(0) }
    }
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
            None if self.unsorted.find(spread(id), |other| *other == id).is_some() => false,
            None => {
                self.unsorted.insert_unique(spread(id), id, |other| spread(*other));
                true
            }
        };
        self.len += u32::from(is_new);
    }

    /// Removes `id`, whose text must still be available.
    pub(crate) fn remove(&mut self, id: Id, texts: &impl Texts) {
        self.count_change();
        let was_present = match self.sorted.get_mut() {
            Some(order) => order.remove(id, texts),
            None => self.unsorted.find_entry(spread(id), |other| *other == id).map(|found| found.remove().0).is_ok(),
        };
        self.len -= u32::from(was_present);
        if self.len() < self.unsorted.capacity() / 8 {
            self.unsorted.shrink_to(2 * self.len(), |other| spread(*other));
        }
    }

    /// The ids in order.
    pub(crate) fn order(&self, texts: &impl Texts) -> &Order {
        // Concurrent readers should not write to a shared cache line.
        if self.unread_changes.load(Ordering::Relaxed) > 0 {
            self.unread_changes.store(0, Ordering::Relaxed);
        }
        self.sorted.get_or_init(|| {
            // Texts with adjacent ids tend to be adjacent in memory.
            let mut ids = Vec::from_iter(self.unsorted.iter().copied());
            ids.sort_unstable();
            Order::of(ids, texts)
        })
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
            self.unsorted = HashTable::with_capacity(self.len as usize);
            for id in order.skipping(0) {
                self.unsorted.insert_unique(spread(id), id, |other| spread(*other));
            }
            self.sorted = OnceLock::new();
        } else if self.unsorted.capacity() > 0 {
            self.unsorted = HashTable::new();
        }
    }
}
