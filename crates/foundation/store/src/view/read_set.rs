//! The part of a state that one read used: enough to give the same read the same result without the store. Pure.

use crate::port::{Entry, Key, KeyRange};

/// The most entries, keys and ranges in a set.
const ITEMS_MAX: usize = 8192;

/// The result of [`Reader::observed`](super::Reader::observed). Values are shared with the state, not copied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadSet {
    /// The entries that it saw, directly or through an index. A key may repeat.
    pub entries: Vec<(Key, Entry)>,
    /// The keys that it found absent.
    pub absent: Vec<Key>,
    /// The ranges that it scanned, perhaps in part.
    pub ranges: Vec<KeyRange>,
    /// The prefixes of the tables that it searched by an index.
    pub indexed_tables: Vec<&'static str>,
    /// Whether the read used more than a set holds.
    pub is_truncated: bool,
}

impl ReadSet {
    pub(super) fn add_key(&mut self, key: &Key, entry: Option<&Entry>) {
        if self.entries.last().is_some_and(|(last, _)| last == key) || !self.has_space() {
            return;
        }
        match entry {
            Some(entry) => self.entries.push((key.clone(), entry.clone())),
            None => self.absent.push(key.clone()),
        }
    }

    pub(super) fn add_range(&mut self, range: &KeyRange) {
        if self.has_space() {
            self.ranges.push(range.clone());
        }
    }

    pub(super) fn add_table(&mut self, table: &'static str) {
        if !self.indexed_tables.contains(&table) {
            self.indexed_tables.push(table);
        }
    }

    fn has_space(&mut self) -> bool {
        self.is_truncated |= self.entries.len() + self.absent.len() + self.ranges.len() >= ITEMS_MAX;
        !self.is_truncated
    }
}
