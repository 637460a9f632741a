//! The configuration in the store: its values, its history, and every change from now on.

use std::sync::Arc;

use store::{DecodeError, Reader, Record, Revision, Txn, View};

use crate::document::{Document, Slot, StoredValue, understand};
use crate::key::{FromValue, Key, Spec};
use crate::keys;
use crate::scope::{ConfigLocation, Scope};
use crate::stored::{Change, Head, ValueRecord};

/// All values and revoked keys in the state that `reader` shows. A record that this release cannot read is left out, and stays
/// unchanged.
pub fn document(reader: &Reader<'_>) -> Document {
    reader.skip_unreadable();
    let values = reader.all::<ValueRecord>().filter_map(|found| match found {
        Ok((set, _)) => Some((set.slot, set.configured)),
        Err(error) => {
            tracing::warn!(%error, "cannot read a configured value; it is not applied");
            None
        }
    });
    let refused = members::refused(reader);
    let (format, _) = store_format::mark::level(reader);
    Document { revision: revision(reader).as_u64(), values: values.collect(), refused, format }
}

/// The values that `key` is set to, at any scope.
pub fn values_anywhere<T: FromValue>(reader: &Reader<'_>, key: &Key<T>) -> Vec<T> {
    let values = document(reader).values;
    let of_key = values.iter().filter(|(slot, _)| slot.key == key.spec().name);
    let understood = of_key.filter_map(|(slot, configured)| understand(slot, configured).ok());
    understood.filter_map(|(_, value)| T::from_value(&value)).collect()
}

/// The value of `key` at `location`, in the state that `reader` shows. Reads only the scopes that cover the location.
pub fn value_at<T: FromValue>(reader: &Reader<'_>, key: &Key<T>, location: &ConfigLocation) -> T {
    let spec = key.spec();
    let configured = location.scopes().find_map(|scope| {
        let (set, _) = reader.get::<ValueRecord>(&Slot { key: spec.name.to_owned(), scope }).ok()??;
        understand(&set.slot, &set.configured).ok().map(|(_, value)| value)
    });
    T::from_value(&configured.unwrap_or_else(|| spec.default()))
        .expect("a key's shape produces only values of its type")
}

/// The scope for which the store's key `stored` holds a value of `spec`. `None` for any other key.
pub fn parse_scope(stored: &store::Key, spec: &Spec) -> Option<Scope> {
    let slot = stored.as_bytes().strip_prefix(VALUES_TABLE.as_bytes())?;
    let scope = slot.strip_prefix(spec.name.as_bytes())?.strip_prefix(b"@")?;
    Some(Scope::from_text(std::str::from_utf8(scope).ok()?))
}

/// The value in an entry of [`VALUES_TABLE`]. `None` if this release does not apply it.
pub fn decode_value<T: FromValue>(entry: &store::Entry) -> Option<T> {
    let (set, _) = ValueRecord::decode_entry(entry).ok()?;
    let (_, value) = understand(&set.slot, &set.configured).ok()?;
    T::from_value(&value)
}

/// The value of an integer key that can only be set for the whole cell, in the state that `reader` shows. For limits that
/// a transaction is checked against.
///
/// # Panics
/// If the key is not an integer.
pub fn cell_integer(reader: &Reader<'_>, spec: &Spec) -> u64 {
    let found = reader.get::<ValueRecord>(&Slot { key: spec.name.to_owned(), scope: Scope::Cell }).ok().flatten();
    let set = found.and_then(|(set, _)| spec.read(set.configured.schema, &set.configured.text));
    u64::from_value(&set.unwrap_or_else(|| spec.default())).expect("the key is an integer")
}

/// Whether servers restart automatically by default.
pub fn restarts_servers(reader: &Reader<'_>) -> bool {
    value_at(reader, &keys::AUTO_RESTART, &ConfigLocation::default())
}

/// Adds to `txn` a valid value for the whole cell, without an entry in the history. For a store that no process uses yet.
pub fn put_cell_value(txn: &mut Txn, spec: &Spec, text: &str) {
    let slot = Slot { key: spec.name.to_owned(), scope: Scope::Cell };
    let record = ValueRecord { slot, configured: StoredValue { schema: spec.schema, text: text.to_owned() } };
    txn.put(record.key(), record.encode());
}

/// The table that changes with the configured values.
pub const VALUES_TABLE: &str = ValueRecord::TABLE;

/// The history, the oldest change first, each with its revision.
pub fn history(reader: &Reader<'_>) -> Result<Vec<(Change, Revision)>, DecodeError> {
    let with_revision = |(change, modified): (Change, Revision)| {
        let revision = change.revision(modified);
        (change, revision)
    };
    reader.all::<Change>().map(|found| found.map(with_revision)).collect()
}

/// The oldest revision that can be restored.
pub fn reaches(reader: &Reader<'_>) -> Result<Revision, DecodeError> {
    Ok(reader.get::<Head>(Head::ID)?.map_or(Revision::ZERO, |(head, _)| head.forgotten))
}

/// The tables that [`revision`] reads.
const SOURCES: &[&str] = &[Head::TABLE, members::REFUSED_REVISION_TABLE, store_format::Mark::TABLE];

fn revision(reader: &Reader<'_>) -> Revision {
    let values = reader.entry(&Head::key_of(Head::ID)).map_or(Revision::ZERO, |entry| entry.modified);
    values.max(members::refused_revision(reader)).max(store_format::mark::level(reader).1)
}

/// Follows the configuration in a view.
pub struct Source {
    view: Arc<View>,
    /// The revision that was returned last.
    last_returned: Option<Revision>,
}

impl Source {
    /// Begins with the view's present state.
    pub fn new(view: &Arc<View>) -> Source {
        Source { view: Arc::clone(view), last_returned: None }
    }

    /// Returns the present configuration the first time, then each newer one; if there were several meanwhile, only the newest.
    /// May be dropped while it waits, without losing any.
    pub async fn next(&mut self) -> Document {
        let view = self.view.complete().await;
        loop {
            let (seen, now) = view.peek(|reader| (reader.revision(), revision(reader)));
            if self.last_returned.is_none_or(|last_returned| now > last_returned) {
                let document = view.peek(document);
                self.last_returned = Some(Revision::from_u64(document.revision));
                return document;
            }
            view.changed(SOURCES, seen).await;
        }
    }
}
