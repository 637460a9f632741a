//! Changes that are in the file but not yet in the main table. They make a group commit cheap.
//!
//! Keys are scattered, so writing each change into the main table costs a 4 KiB page for a hundred bytes. Changes are
//! therefore appended to a table of recent rows, which fills pages sequentially. When it is large enough, changes go to
//! a second such table, and the first one is folded: its newest values are written to the main table in key order, one
//! slice with each group of commits. Neighbouring keys then share a page, and a frequently changed key is written once.
//! A fully folded table is emptied.
//!
//! Rows are numbered across both tables, which shows which table is older. Reading the main table, then the older rows,
//! then the newer ones always yields the newest state, wherever folding was interrupted.
//!
//! This module only keeps track and decides; `journal` runs the statements.

use std::collections::{BTreeMap, BTreeSet};

use store::{Entry, Key};

/// Values of at least this many bytes are written to the main table at once: they fill pages of their own anyway.
const LARGE_BYTES: usize = 2048;
/// Keys folded with each group, plus twice the number of its changes, so that folding finishes before the other table
/// is full.
const FOLD_KEYS_MIN: usize = 16;

/// One of the two tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Table {
    /// The first to be used.
    #[default]
    A,
    /// The other.
    B,
}

impl Table {
    pub(crate) fn other(self) -> Table {
        match self {
            Table::A => Table::B,
            Table::B => Table::A,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Table::A => "recent_a",
            Table::B => "recent_b",
        }
    }
}

/// The state of a key according to its newest row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RecentRow {
    /// The key has this value.
    Value(Entry),
    /// The key is deleted.
    Deleted,
    /// The key's value is already in the main table.
    InPlace,
}

impl RecentRow {
    /// The row for a change. `at_once`: the change was also written to the main table.
    pub(crate) fn of(entry: Option<&Entry>, at_once: bool) -> RecentRow {
        match entry {
            Some(_) if at_once => RecentRow::InPlace,
            Some(entry) => RecentRow::Value(entry.clone()),
            None => RecentRow::Deleted,
        }
    }
}

/// The newest unfolded row of each key.
#[derive(Debug)]
pub(crate) struct RecentRows {
    /// The row count at which the tables are switched.
    rows_max: u64,
    table: Table,
    rows: u64,
    next_row: i64,
    changes: BTreeMap<Key, RecentRow>,
    /// The rows of the older table in key order, and how many of them are folded.
    folding: Vec<(Key, RecentRow)>,
    folded: usize,
    /// The keys with large values. They are also deleted and replaced at once, so that their pages can be reused.
    large: BTreeSet<Key>,
}

/// The folding to do along with one group.
#[derive(Debug, Default)]
pub(crate) struct Slice {
    /// The keys to fold; [`RecentRow::InPlace`] is never written.
    pub(crate) keys: std::ops::Range<usize>,
    /// The table that is fully folded afterwards.
    pub(crate) empties: Option<Table>,
}

impl RecentRows {
    /// The state of a file: the rows of both tables, the older ones in `folding`.
    pub(crate) fn load(rows_max: u64, table: Table, last_row: i64, young: Rows, folding: Rows) -> RecentRows {
        RecentRows {
            rows_max,
            table,
            rows: young.count,
            next_row: last_row + 1,
            changes: young.newest,
            folding: folding.newest.into_iter().collect(),
            folded: 0,
            large: BTreeSet::new(),
        }
    }

    /// The newest row of each key.
    pub(crate) fn newest(&self) -> impl Iterator<Item = (&Key, &RecentRow)> {
        let older = self.folding.iter().filter(|(key, _)| !self.changes.contains_key(key));
        older.map(|(key, row)| (key, row)).chain(&self.changes)
    }

    /// The table that rows are appended to.
    pub(crate) fn table(&self) -> Table {
        self.table
    }

    /// The number of the next row.
    pub(crate) fn next_row(&self) -> i64 {
        self.next_row
    }

    /// Whether a change is written to the main table at once.
    pub(crate) fn at_once(&self, key: &Key, entry: Option<&Entry>) -> bool {
        is_large(entry) || self.large.contains(key)
    }

    /// Records the durable value of a key.
    pub(crate) fn note_size(&mut self, key: &Key, entry: Option<&Entry>) {
        if is_large(entry) {
            self.large.insert(key.clone());
        } else {
            self.large.remove(key);
        }
    }

    /// The slice to fold with a group of this many changes.
    pub(crate) fn slice(&self, changes: usize) -> Slice {
        if self.folding.is_empty() {
            return Slice::default();
        }
        let end = (self.folded + FOLD_KEYS_MIN + 2 * changes).min(self.folding.len());
        let empties = (end == self.folding.len()).then(|| self.table.other());
        Slice { keys: self.folded..end, empties }
    }

    /// The values to write to the main table for a slice, except for keys that have newer rows.
    pub(crate) fn folds(&self, slice: &Slice) -> impl Iterator<Item = (&Key, Option<&Entry>)> {
        let due = self.folding.get(slice.keys.clone()).unwrap_or_default();
        let still = due.iter().filter(|(key, _)| !self.changes.contains_key(key));
        still.filter_map(|(key, row)| match row {
            RecentRow::Value(entry) => Some((key, Some(entry))),
            RecentRow::Deleted => Some((key, None)),
            RecentRow::InPlace => None,
        })
    }

    /// Records that a group and its slice are durable.
    pub(crate) fn done(&mut self, group: Vec<(Key, RecentRow)>, slice: &Slice) {
        if slice.empties.is_some() {
            (self.folding, self.folded) = (Vec::new(), 0);
        } else {
            self.folded = self.folded.max(slice.keys.end);
        }
        self.rows += group.len() as u64;
        self.next_row += i64::try_from(group.len()).unwrap_or(i64::MAX);
        self.changes.extend(group);
        if self.rows >= self.rows_max && self.folding.is_empty() {
            self.folding = std::mem::take(&mut self.changes).into_iter().collect();
            (self.table, self.rows) = (self.table.other(), 0);
        }
    }
}

fn is_large(entry: Option<&Entry>) -> bool {
    entry.and_then(Entry::record).is_some_and(|bytes| bytes.len() >= LARGE_BYTES)
}

/// The rows of one table.
#[derive(Debug, Default)]
pub(crate) struct Rows {
    /// The row count.
    pub(crate) count: u64,
    /// The number of the last one; 0: there is none.
    pub(crate) last: i64,
    /// The newest row of each key.
    pub(crate) newest: BTreeMap<Key, RecentRow>,
}
