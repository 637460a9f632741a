//! Divides a cell's keys into slices that one request can read. Pure.
//!
//! etcd scans all keys of a requested range, so a read is cheapest if each request returns its whole range. The keys of
//! large tables begin with a random hexadecimal id. One sixteenth of such a table thus shows its size, and equal
//! intervals of ids hold about equally many keys.
//!
//! A wrong or outdated layout affects only the cost: the slices of a range always cover it.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use bytes::Bytes;

/// The entries of a sample, which show the size of a table's entries.
pub(crate) const SAMPLE_ENTRIES: i64 = 8;
/// Bytes that a page should have.
pub(crate) const PAGE_BYTES: usize = 2 * 1024 * 1024;
/// A table has about this many keys for each one in its sampled range.
const SAMPLE_FACTOR: usize = 16;
/// Smaller tables share a slice with their neighbours: a request costs etcd as much as scanning this many keys.
const TABLE_KEYS_MIN: usize = 1024;
/// The most keys that a slice is planned for.
const SLICE_KEYS_MAX: usize = 8192;
/// The limit of a request exceeds the expected keys by this factor, because many keys may share one id.
const LIMIT_FACTOR: usize = 2;
/// Slices begin at prefixes of four hexadecimal digits.
const ID_PREFIXES: usize = 0x1_0000;

/// The range that is sampled of the table with this prefix. Its digit is a letter, so that tables with decimal keys, which
/// are not evenly distributed, are not divided.
pub(crate) fn sampled_range(table: &[u8]) -> Range<Bytes> {
    append(table, b"a")..append(table, b"b")
}

/// The content of a table's [`sampled_range`].
pub(crate) struct Sample {
    pub(crate) keys: usize,
    /// The average size of an entry.
    pub(crate) entry_bytes: usize,
}

/// A part of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Slice {
    pub(crate) range: Range<Bytes>,
    /// The limit for its first request; `None`: its content is unknown.
    pub(crate) limit: Option<usize>,
}

/// The start of each slice, with its [`Slice::limit`].
#[derive(Default)]
pub(crate) struct Layout(BTreeMap<Bytes, Option<usize>>);

impl Layout {
    /// Divides the table with this prefix, if it is large.
    pub(crate) fn add_table(&mut self, table: &[u8], sample: &Sample) {
        let keys = sample.keys.saturating_mul(SAMPLE_FACTOR);
        if keys < TABLE_KEYS_MIN {
            return;
        }
        let keys_per_slice = (PAGE_BYTES / sample.entry_bytes.max(1)).clamp(1, SLICE_KEYS_MAX);
        let slices = keys.div_ceil(keys_per_slice).min(ID_PREFIXES);
        let limit = Some(LIMIT_FACTOR * keys_per_slice);
        self.0.insert(Bytes::copy_from_slice(table), limit);
        for number in 1..slices {
            let id = format!("{:04x}", number * ID_PREFIXES / slices);
            self.0.insert(append(table, id.as_bytes()), limit);
        }
        // The next table may have far larger entries, so the limit must end with this one.
        if let Some(end) = store::KeyRange::prefix(table).end {
            self.0.entry(Bytes::copy_from_slice(end.as_bytes())).or_insert(None);
        }
    }

    /// Removes the first slice from `range`; `None`: the range is empty.
    pub(crate) fn take_slice(&self, range: &mut Range<Bytes>) -> Option<Slice> {
        if range.is_empty() {
            return None;
        }
        let limit = self.0.range::<Bytes, _>(..=&range.start).next_back().and_then(|(_, limit)| *limit);
        let next = self.0.range::<Bytes, _>((Bound::Excluded(&range.start), Bound::Excluded(&range.end))).next();
        let end = next.map_or(&range.end, |(start, _)| start).clone();
        let start = std::mem::replace(&mut range.start, end.clone());
        Some(Slice { range: start..end, limit })
    }
}

fn append(prefix: &[u8], suffix: &[u8]) -> Bytes {
    [prefix, suffix].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_slices(layout: &Layout, range: Range<&'static str>) -> Vec<Slice> {
        let mut rest = Bytes::from(range.start)..Bytes::from(range.end);
        std::iter::from_fn(|| layout.take_slice(&mut rest)).collect()
    }

    #[test]
    fn each_slice_of_a_table_of_ids_fits_one_request() {
        let ids = (0..50_000_u64).map(|number| number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let keys = Vec::from_iter(ids.map(|id| Bytes::from(format!("port/{id:016x}"))));
        let count = |range: &Range<Bytes>| keys.iter().filter(|key| range.contains(*key)).count();
        let mut layout = Layout::default();
        layout.add_table(b"port/", &Sample { keys: count(&sampled_range(b"port/")), entry_bytes: 400 });
        let slices = list_slices(&layout, "port/".."port0");
        assert_eq!(slices.len(), 10);
        assert!(slices.iter().all(|slice| slice.limit > Some(count(&slice.range))));
    }

    #[test]
    fn slices_cover_any_range_whatever_the_samples() {
        let mut layout = Layout::default();
        layout.add_table(b"a/", &Sample { keys: 3, entry_bytes: 0 });
        layout.add_table(b"b/", &Sample { keys: 5000, entry_bytes: 0 });
        layout.add_table(b"b/c/", &Sample { keys: usize::MAX, entry_bytes: usize::MAX });
        for range in ["".."z", "b/".."b0", "b/17".."b/c/8000", "b/1".."b/1\0", "y".."z"] {
            let mut covered = Bytes::from(range.start);
            for slice in list_slices(&layout, range.clone()) {
                assert!(slice.range.start == covered && !slice.range.is_empty() && slice.limit != Some(0));
                covered = slice.range.end;
            }
            assert_eq!(covered, range.end);
        }
        assert_eq!(list_slices(&layout, "b/".."b/"), []);
        for unknown in ["".."b/", "b0".."z"] {
            assert!(matches!(list_slices(&layout, unknown)[..], [Slice { limit: None, .. }]));
        }
    }
}
