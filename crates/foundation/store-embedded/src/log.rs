//! The changes that are only in the log table, and where a flush moves them. Pure: `journal` runs the statements.
//!
//! Keys are scattered, so writing a change into a table in key order costs a 4 KiB page for a hundred bytes. A group
//! therefore only appends to the log. Most of its rows are soon replaced or deleted. When the log is long, a flush moves
//! the surviving rows and empties it:
//!
//! - Records are appended to the heap, in the order of their revisions. That costs the same in a store of any size.
//! - Counters, which are small and change often, and audit log entries, whose keys rise, go to the sorted table.
//!
//! Outside the log, a key has one row. The number of a heap row follows from its revision, so a flush finds the row that
//! a change replaces without an index.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use foldhash::fast::RandomState;
use store::core::KeyChange;
use store::{Entry, Key, Revision, Value};

/// The number of the log's first row. It exceeds those of the heap, because a higher number means a newer row.
pub(crate) const FIRST_LOG_ROW: i64 = 1 << 62;
/// Bits of a heap row's number below its revision. A commit changes fewer keys, and a revision has 53 bits.
const POSITION_BITS: u32 = 8;
/// The log is flushed at this many bytes of values.
const BYTES_MAX: usize = 16 << 20;
/// Values of at least this many bytes fill pages of their own.
const LARGE_BYTES: usize = 2048;
/// The log is flushed when that frees this many bytes of large values.
const FREED_BYTES_MAX: usize = 512 << 10;
/// The log is flushed when this fraction of its row limit replaces rows of the heap, each of which may cost a page.
const REPLACED_DIVISOR: u64 = 8;
/// After a flush has failed for lack of space, one group for this many rows skips the attempt.
const RETRY_ROWS: u64 = 256;

/// The number, key and entry of a row; without an entry it is a tombstone.
pub(crate) type Row<'a> = (i64, &'a Key, Option<&'a Entry>);

/// The location of a key's row outside the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Location {
    Sorted,
    /// Among the heap's rows of this revision, or in the sorted table if the previous release wrote it.
    Heap(Revision),
}

impl Location {
    fn of(key: &Key, entry: &Entry) -> Location {
        let is_counter = matches!(entry.value, Value::Counter(_));
        if is_counter || key.as_bytes().starts_with(Key::AUDIT_ENTRIES.as_bytes()) {
            Location::Sorted
        } else {
            Location::Heap(entry.modified)
        }
    }
}

/// The combined effect of the log's rows on one key.
#[derive(Debug)]
struct LoggedChange {
    replaces: Option<Location>,
    entry: Option<Entry>,
}

/// The content of the log table.
#[derive(Debug)]
pub(crate) struct Log {
    rows_max: u64,
    rows: u64,
    next_row: i64,
    bytes: usize,
    freed_bytes: usize,
    replaced_rows: u64,
    /// The number of groups that will not attempt a flush.
    postponed: u64,
    /// Without keys that were created and deleted within the log.
    changes: HashMap<Key, LoggedChange, RandomState>,
}

/// The writes of a flush, in the order in which they must be made.
#[derive(Debug, Default)]
pub(crate) struct Flush<'a> {
    /// The replaced records, with their revisions.
    pub(crate) replaced: Vec<(Revision, &'a Key)>,
    /// The changes of the sorted table; `None` deletes.
    pub(crate) sorted: Vec<(&'a Key, Option<&'a Entry>)>,
    /// The new rows of the heap, with their numbers.
    pub(crate) heap: Vec<Row<'a>>,
}

impl<'a> Flush<'a> {
    fn add(&mut self, key: &'a Key, replaces: Option<Location>, entry: Option<&'a Entry>) {
        let location = entry.map(|entry| Location::of(key, entry));
        match replaces {
            Some(Location::Heap(revision)) => self.replaced.push((revision, key)),
            Some(Location::Sorted) if location != replaces => self.sorted.push((key, None)),
            Some(Location::Sorted) | None => {}
        }
        match location {
            Some(Location::Sorted) => self.sorted.push((key, entry)),
            Some(Location::Heap(revision)) => self.heap.push((*heap_rows(revision).start(), key, entry)),
            None => {}
        }
    }
}

/// The numbers that the heap's rows of `revision` may have.
pub(crate) fn heap_rows(revision: Revision) -> RangeInclusive<i64> {
    let first = (revision.as_u64() << POSITION_BITS).cast_signed();
    first..=first + ((1 << POSITION_BITS) - 1)
}

impl Log {
    /// An empty log, which is to be flushed at `rows_max` rows.
    pub(crate) fn new(rows_max: u64) -> Log {
        let changes = HashMap::default();
        Log {
            rows_max,
            rows: 0,
            next_row: FIRST_LOG_ROW,
            bytes: 0,
            freed_bytes: 0,
            replaced_rows: 0,
            postponed: 0,
            changes,
        }
    }

    /// The number of the next row.
    pub(crate) fn next_row(&self) -> i64 {
        self.next_row
    }

    /// Notes that the table has a row with this number.
    pub(crate) fn continue_after(&mut self, row: i64) {
        self.next_row = self.next_row.max(row.saturating_add(1));
    }

    /// Whether the next group should flush it.
    pub(crate) fn is_long(&self) -> bool {
        self.rows >= self.rows_max
            || self.bytes >= BYTES_MAX
            || self.freed_bytes >= FREED_BYTES_MAX
            || self.replaced_rows > self.rows_max / REPLACED_DIVISOR
    }

    /// Notes that a flush has failed for lack of space.
    pub(crate) fn postpone_flush(&mut self) {
        self.postponed = self.rows / RETRY_ROWS;
    }

    /// Whether a group should attempt a flush that is due. One that `deletes` always does, because it may free the space.
    pub(crate) fn attempts_flush(&mut self, deletes: bool) -> bool {
        let attempts = deletes || self.postponed == 0;
        self.postponed = self.postponed.saturating_sub(1);
        attempts
    }

    /// Adds a row that changes `key` from `before` to `after`.
    pub(crate) fn add(&mut self, key: &Key, before: Option<&Entry>, after: Option<&Entry>) {
        let size = |entry: Option<&Entry>| entry.and_then(Entry::record).map_or(0, |bytes| bytes.len());
        self.rows += 1;
        self.bytes += size(after);
        if size(before) >= LARGE_BYTES {
            self.freed_bytes += size(before);
        }
        match self.changes.get_mut(key) {
            Some(change) if change.replaces.is_none() && after.is_none() => drop(self.changes.remove(key)),
            Some(change) => change.entry = after.cloned(),
            None => {
                let replaces = before.map(|before| Location::of(key, before));
                self.replaced_rows += u64::from(matches!(replaces, Some(Location::Heap(_))));
                self.changes.insert(key.clone(), LoggedChange { replaces, entry: after.cloned() });
            }
        }
    }

    /// Notes that the table was emptied.
    pub(crate) fn clear(&mut self) {
        let mut changes = std::mem::take(&mut self.changes);
        changes.clear();
        *self = Log { changes, ..Log::new(self.rows_max) };
    }

    /// The writes that make its rows and those of `group` unnecessary, each list in the order of its table.
    pub(crate) fn flush_with<'a>(&'a self, group: &[&'a KeyChange]) -> Flush<'a> {
        let mut group: HashMap<&Key, &KeyChange, RandomState> = group.iter().map(|&it| (&it.key, it)).collect();
        let mut flush = Flush::default();
        for (key, logged) in &self.changes {
            let entry = group.remove(key).map_or(&logged.entry, |newer| &newer.after);
            flush.add(key, logged.replaces, entry.as_ref());
        }
        for (key, change) in group {
            let replaces = change.before.as_ref().map(|before| Location::of(key, before));
            flush.add(key, replaces, change.after.as_ref());
        }
        flush.replaced.sort_unstable();
        flush.sorted.sort_unstable_by_key(|(key, _)| *key);
        flush.heap.sort_unstable_by_key(|(number, key, _)| (*number, *key));
        for of_revision in flush.heap.chunk_by_mut(|one, other| one.0 == other.0) {
            for (position, (number, ..)) in (0_i64..).zip(of_revision) {
                *number += position;
            }
        }
        flush
    }
}
