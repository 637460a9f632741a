//! Recently decoded records, so that the view and its readers decode a value once.
//!
//! A record is found by the address of its stored bytes, so a lookup does not read them. The cache keeps those bytes alive,
//! so it is never stale and needs no invalidation. Each address belongs to one small set, which evicts its least recently
//! used record.

use std::any::Any;
use std::hash::BuildHasher;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use foldhash::fast::FixedState;
use parking_lot::Mutex;

use crate::table::{DecodeError, Record};

/// Together enough for the records of the operations in progress.
const SETS: usize = 1024;
const SLOTS_PER_SET: usize = 4;
/// Larger values are decoded for each read.
const VALUE_BYTES_MAX: usize = 8192;

/// A decoded record of any table.
pub(super) type AnyRecord = Arc<dyn Any + Send + Sync>;

type Slot = Option<(Bytes, AnyRecord)>;

/// The most recently used record first, and the empty slots last.
type Set = Mutex<[Slot; SLOTS_PER_SET]>;

/// How a decode uses the cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Caching {
    /// The value is likely to be read again.
    Retain,
    /// The value was replaced.
    Evict,
    /// The value is one of a load.
    Bypass,
}

#[derive(Default)]
pub(super) struct RecordCache(OnceLock<Box<[Set]>>);

impl RecordCache {
    pub(super) fn decoded<R: Record + Send + Sync>(&self, value: &Bytes) -> Result<Arc<R>, DecodeError> {
        let record = self.decode::<R>(value, Caching::Retain)?;
        Ok(record.downcast().expect("a decoded record has the requested type"))
    }

    pub(super) fn decode<R: Record + Send + Sync>(
        &self,
        value: &Bytes,
        caching: Caching,
    ) -> Result<AnyRecord, DecodeError> {
        self.find_or(value, caching, |record| record.is::<R>(), |value| Ok(Arc::new(R::decode(value)?)))
    }

    /// Not generic, so that it is compiled once.
    fn find_or(
        &self,
        value: &Bytes,
        caching: Caching,
        has_type: fn(&(dyn Any + Send + Sync)) -> bool,
        decode: fn(&[u8]) -> Result<AnyRecord, DecodeError>,
    ) -> Result<AnyRecord, DecodeError> {
        if caching == Caching::Bypass || value.len() > VALUE_BYTES_MAX {
            return decode(value);
        }
        let sets = self.0.get_or_init(|| (0..SETS).map(|_| Set::default()).collect());
        let set = &sets[FixedState::default().hash_one(value.as_ptr().addr()) as usize % SETS];
        let mut slots = set.lock();
        let found = slots.iter().map_while(Option::as_ref).enumerate().find_map(|(at, (stored, record))| {
            let is_same = stored.as_ptr() == value.as_ptr() && stored.len() == value.len();
            (is_same && has_type(&**record)).then(|| (at, Arc::clone(record)))
        });
        if let Some((at, record)) = found {
            if caching == Caching::Evict {
                slots[at] = None;
                slots[at..].rotate_left(1);
            } else {
                slots[..=at].rotate_right(1);
            }
            return Ok(record);
        }
        drop(slots);
        let record = decode(value)?;
        if caching == Caching::Retain {
            let mut slots = set.lock();
            slots.rotate_right(1);
            let _freed_without_the_lock = slots[0].replace((value.clone(), Arc::clone(&record)));
            drop(slots);
        }
        Ok(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(cache: &RecordCache, value: &Bytes, caching: Caching) -> AnyRecord {
        cache.find_or(value, caching, |record| record.is::<Vec<u8>>(), |value| Ok(Arc::new(value.to_vec()))).unwrap()
    }

    #[test]
    fn record_in_use_outlasts_those_used_once() {
        let (cache, value) = (RecordCache::default(), Bytes::from_static(b"in use"));
        let first = find(&cache, &value, Caching::Retain);
        for number in 0..4 * SETS * SLOTS_PER_SET {
            find(&cache, &Bytes::from(number.to_string()), Caching::Retain);
            assert!(Arc::ptr_eq(&first, &find(&cache, &value, Caching::Retain)));
        }
        assert!(Arc::ptr_eq(&first, &find(&cache, &value, Caching::Evict)));
        assert!(!Arc::ptr_eq(&first, &find(&cache, &value, Caching::Retain)));
    }

    #[test]
    fn prefix_of_a_value_is_another_value() {
        let (cache, value) = (RecordCache::default(), Bytes::from_static(b"whole"));
        for value in [value.clone(), value.slice(..3)] {
            assert_eq!(find(&cache, &value, Caching::Retain).downcast_ref::<Vec<u8>>(), Some(&value.to_vec()));
        }
    }
}
