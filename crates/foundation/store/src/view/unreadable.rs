//! The records of a state that this process cannot decode: damaged ones, and those of a newer release.
//!
//! They must never look absent. A read that meets one fails, even if its caller skips decoding errors. A record of a newer
//! version is indexed by the fields that this release knows, so only the lists that contain it fail. If even that is
//! impossible, every lookup in the indexes of its table fails.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::about::Table;
use crate::port::{Entry, Key, KeyRange, Value};

/// Finds the table of a key.
pub type TableOf = fn(&[u8]) -> Option<&'static Table>;

/// A record that cannot be decoded.
pub(super) struct UnreadableRecord {
    pub(super) cause: String,
    /// The record relabelled as the newest known version, if it can be decoded that way. Only indexes see it.
    pub(super) indexed_as: Option<Bytes>,
}

impl UnreadableRecord {
    /// Examines an entry; `None`: it is readable.
    pub(super) fn examine(table: &Table, entry: &Entry) -> Option<UnreadableRecord> {
        let cause = (table.damage)(entry)?;
        let newer = entry.record().filter(|bytes| bytes.first().is_some_and(|version| *version > table.version));
        let relabelled = newer.map(|bytes| Bytes::from([&[table.version], &bytes[1..]].concat()));
        let decodes =
            |bytes: &Bytes| (table.damage)(&Entry { value: Value::Record(bytes.clone()), ..*entry }).is_none();
        Some(UnreadableRecord { cause, indexed_as: relabelled.filter(decodes) })
    }
}

/// The unreadable records of one table.
pub(super) fn in_table<'a>(
    all: &'a BTreeMap<Key, UnreadableRecord>,
    table: &str,
) -> impl Iterator<Item = (&'a Key, &'a UnreadableRecord)> + use<'a> {
    let range = KeyRange::prefix(table.as_bytes());
    all.range(range.start.clone()..).take_while(move |(key, _)| range.contains(key))
}
