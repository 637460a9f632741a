//! Recently decoded records, so that the view and its readers decode a value once.
//!
//! A record is found by its stored bytes, so the cache is never stale and needs no invalidation. Each value has one slot,
//! and replaces the previous occupant.

use std::any::Any;
use std::hash::BuildHasher;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use foldhash::fast::FixedState;
use parking_lot::Mutex;

use crate::table::{DecodeError, Record};

/// Enough for the records of the operations in progress.
const SLOTS: usize = 2048;
/// Larger values are decoded for each read.
const VALUE_BYTES_MAX: usize = 8192;

/// A decoded record of any table.
pub(super) type AnyRecord = Arc<dyn Any + Send + Sync>;

type Slot = Mutex<Option<(Bytes, AnyRecord)>>;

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
pub(super) struct RecordCache(OnceLock<Box<[Slot]>>);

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
        let slots = self.0.get_or_init(|| (0..SLOTS).map(|_| Slot::default()).collect());
        let slot = &slots[FixedState::default().hash_one(&value[..]) as usize % SLOTS];
        let mut occupant = slot.lock();
        let found = occupant.as_ref().filter(|(stored, record)| stored == value && has_type(&**record));
        if let Some(record) = found.map(|(_, record)| Arc::clone(record)) {
            if caching == Caching::Evict {
                *occupant = None;
            }
            return Ok(record);
        }
        drop(occupant);
        let record = decode(value)?;
        if caching == Caching::Retain {
            let _freed_without_the_lock = slot.lock().replace((value.clone(), Arc::clone(&record)));
        }
        Ok(record)
    }
}
