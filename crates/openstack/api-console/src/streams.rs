//! Bounds the responses that a user can hold open. Admission control counts a request only until its head is sent.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// The number of open streams per user.
pub(crate) type StreamCounts = Arc<Mutex<BTreeMap<String, usize>>>;

/// A guard for one open stream.
pub(crate) struct StreamSlot(StreamCounts, String);

impl StreamSlot {
    pub(crate) fn acquire(open: &StreamCounts, user: &str, streams_max: usize) -> Option<StreamSlot> {
        let mut counts = open.lock();
        let count = Some(counts.entry(user.to_owned()).or_default()).filter(|count| **count < streams_max)?;
        *count += 1;
        Some(StreamSlot(Arc::clone(open), user.to_owned()))
    }
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        let mut counts = self.0.lock();
        if let Some(count) = counts.remove(&self.1).filter(|count| *count > 1) {
            counts.insert(self.1.clone(), count - 1);
        }
    }
}
