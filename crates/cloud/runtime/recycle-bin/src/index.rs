//! Lookups of entries. They return entries in every state.

use std::fmt::Display;

use store::{DecodeError, Index, KeyRange, Reader, Record, Revision};

use crate::entry::BinEntry;
use crate::kind::EntryKind;
use crate::ledger::Ledger;

/// The index of entries by the id of their project.
pub const BY_PROJECT: &str = "bin entries by project";
/// The index of entries by each of their [references](BinEntry::references).
pub const BY_REFERENCE: &str = "bin entries by reference";

/// The indexes of this crate. Deletions through a view without them are not retained.
pub fn indexes() -> Vec<Index> {
    vec![
        Index::of::<BinEntry>(BY_PROJECT, |entry, terms| terms.add(&entry.project)),
        Index::of::<BinEntry>(BY_REFERENCE, |entry, terms| terms.extend(&entry.references)),
        Ledger::INDEX,
    ]
}

/// The newest entry of one resource.
pub fn find_latest(
    reader: &Reader<'_>,
    kind: EntryKind,
    resource: impl Display,
) -> Result<Option<(BinEntry, Revision)>, DecodeError> {
    reader.range(range_of(kind, &resource)).next_back().map(|(_, stored)| BinEntry::decode_entry(stored)).transpose()
}

fn range_of(kind: EntryKind, resource: &dyn Display) -> KeyRange {
    KeyRange::prefix(format!("{}{}/{resource}@", BinEntry::TABLE, kind.as_str()).as_bytes())
}

/// The entries that have `reference`, in the order of their deletion.
pub fn list_referrers(reader: &Reader<'_>, reference: &str) -> Result<Vec<(BinEntry, Revision)>, DecodeError> {
    let mut entries = reader.by::<BinEntry>(BY_REFERENCE, reference).collect::<Result<Vec<_>, _>>()?;
    entries.sort_by_key(|(entry, _)| entry.id.sequence);
    Ok(entries)
}

/// Whether any entry has `reference`.
pub fn is_referenced(reader: &Reader<'_>, reference: &str) -> bool {
    reader.keys_by(BY_REFERENCE, reference).next().is_some()
}
