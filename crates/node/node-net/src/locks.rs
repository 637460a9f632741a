//! Per-key locks: an operation on one key never waits for another key.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// In-memory state per key, each behind its own lock.
pub(crate) struct Locks<K, V>(Mutex<BTreeMap<K, Arc<Mutex<V>>>>);

impl<K, V> Default for Locks<K, V> {
    fn default() -> Locks<K, V> {
        Locks(Mutex::default())
    }
}

impl<K: Ord + Clone, V: Default> Locks<K, V> {
    /// The entry for `key`, created with the default value if missing.
    pub(crate) fn of(&self, key: &K) -> Arc<Mutex<V>> {
        self.0.lock().entry(key.clone()).or_default().clone()
    }

    /// The entry for `key`, if it exists.
    pub(crate) fn get(&self, key: &K) -> Option<Arc<Mutex<V>>> {
        self.0.lock().get(key).cloned()
    }

    /// All entries.
    pub(crate) fn list(&self) -> Vec<Arc<Mutex<V>>> {
        self.0.lock().values().cloned().collect()
    }

    /// Drops the entry of a deleted resource. `entry` is the caller's own reference, which must be unlocked.
    pub(crate) fn forget(&self, key: &K, entry: Arc<Mutex<V>>) {
        let mut all = self.0.lock();
        // Any other holder is about to recreate the resource.
        if Arc::strong_count(&entry) == 2 {
            all.remove(key);
        }
    }
}
