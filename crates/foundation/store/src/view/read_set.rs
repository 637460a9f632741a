//! The part of a state that one read used: enough to give the same read the same result without the store. Pure.

use crate::dictionary::{Dictionary, Id};
use crate::port::{Entry, Key, KeyRange};

/// The most entries, keys and ranges in a set.
const ITEMS_MAX: usize = 8192;

/// The result of [`Reader::observed`](crate::Reader::observed).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadSet<'a> {
    /// The entries that it saw, directly or through an index. A key may repeat.
    pub entries: Vec<(&'a Key, &'a Entry)>,
    /// The keys that it found absent.
    pub absent: Vec<Key>,
    /// The ranges that it scanned, perhaps in part.
    pub ranges: Vec<KeyRange>,
    /// The prefixes of the tables that it searched by an index.
    pub indexed_tables: Vec<&'static str>,
    /// Whether the read used more than a set holds.
    pub is_truncated: bool,
}

/// The set of a read in progress. It borrows nothing, so that a reader remains covariant.
#[derive(Default)]
pub(super) struct Observations {
    entries: Vec<Id>,
    rest: ReadSet<'static>,
}

impl Observations {
    pub(super) fn add_key(&mut self, key: &[u8], id: Option<Id>) {
        match id {
            Some(id) => self.add_entry(id),
            None if self.has_space() => self.rest.absent.push(Key::new(key.to_vec())),
            None => {}
        }
    }

    pub(super) fn add_entry(&mut self, id: Id) {
        if self.entries.is_empty() {
            self.entries.reserve(16);
        }
        if self.entries.last() != Some(&id) && self.has_space() {
            self.entries.push(id);
        }
    }

    pub(super) fn add_range(&mut self, range: &KeyRange) {
        if self.has_space() {
            self.rest.ranges.push(range.clone());
        }
    }

    pub(super) fn add_table(&mut self, table: &'static str) {
        if !self.rest.indexed_tables.contains(&table) {
            self.rest.indexed_tables.push(table);
        }
    }

    pub(super) fn finish(self, entries: &Dictionary<Key, Entry>) -> ReadSet<'_> {
        let ReadSet { absent, ranges, indexed_tables, is_truncated, .. } = self.rest;
        let entries = self.entries.iter().map(|id| entries.item(*id)).collect();
        ReadSet { entries, absent, ranges, indexed_tables, is_truncated }
    }

    fn has_space(&mut self) -> bool {
        self.rest.is_truncated |= self.entries.len() + self.rest.absent.len() + self.rest.ranges.len() >= ITEMS_MAX;
        !self.rest.is_truncated
    }
}
