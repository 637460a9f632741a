//! Values that this process has allocated but not yet seen committed.
//!
//! Without this, two concurrent creates in one process would read the same view and could choose the same address,
//! forcing one to retry. Between processes, only the store's preconditions decide.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use store::Key;

/// The picks of one process. Cloning shares them.
#[derive(Clone, Debug, Default)]
pub struct Picks {
    reserved: Arc<Mutex<BTreeSet<Key>>>,
}

/// The picks of one request, released on drop. Keep it until the commit's outcome is known.
#[derive(Debug)]
pub struct RequestPicks {
    picks: Picks,
    keys: Vec<Key>,
}

impl Picks {
    /// An empty set of picks for a request.
    pub fn begin(&self) -> RequestPicks {
        RequestPicks { picks: self.clone(), keys: Vec::new() }
    }
}

impl RequestPicks {
    /// Reserves `key`, unless another request of this process has.
    pub fn reserve(&mut self, key: &Key) -> bool {
        let is_taken = world::inputs::read("picked by another request", || {
            let is_fresh = self.picks.reserved.lock().insert(key.clone());
            if is_fresh {
                self.keys.push(key.clone());
            }
            !is_fresh
        });
        !is_taken
    }
}

impl Drop for RequestPicks {
    fn drop(&mut self) {
        let mut reserved = self.picks.reserved.lock();
        for key in &self.keys {
            reserved.remove(key);
        }
    }
}
