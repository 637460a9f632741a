//! Deletes the records that no tenant can list any more: expired secrets, and everything of a deleted project.
//!
//! Each function adds one batch to a transaction, and is repeated until that stays empty.

use store::{DecodeError, Key, Reader, Txn};
use world::TimeBounds;

use crate::container::Container;
use crate::index::{BY_EXPIRY, BY_PROJECT, format_expiry, format_term};
use crate::item::{self, Item};
use crate::order::Order;
use crate::secret::Secret;

/// The audit log's reason for [`remove_expired`].
pub const EXPIRY_REASON: &str = "the secret has expired";
/// A secret takes three of a transaction's 100 operations, and a container or an order two.
const BATCH_RECORDS_MAX: usize = 12;

/// Removes expired secrets of `project`.
pub fn remove_expired(reader: &Reader<'_>, txn: &mut Txn, project: &str, time: TimeBounds) -> Result<(), DecodeError> {
    // The earlier bound, so that a clock that jumps ahead deletes nothing.
    let end = format_expiry(project, time.earliest());
    let expired = reader.terms_under(BY_EXPIRY, &format!("{project}/"), (None, Some(&end)));
    remove_first::<Secret>(reader, txn, expired.map(|(_, key)| key))
}

/// Removes secrets, orders and containers of `project`.
pub fn remove_all(reader: &Reader<'_>, txn: &mut Txn, project: &str) -> Result<(), DecodeError> {
    remove_first::<Secret>(reader, txn, reader.keys_by(BY_PROJECT, &format_term::<Secret>(project)))?;
    remove_first::<Order>(reader, txn, reader.keys_by(BY_PROJECT, &format_term::<Order>(project)))?;
    remove_first::<Container>(reader, txn, reader.keys_by(BY_PROJECT, &format_term::<Container>(project)))
}

fn remove_first<'k, I: Item>(
    reader: &Reader<'_>,
    txn: &mut Txn,
    keys: impl Iterator<Item = &'k Key>,
) -> Result<(), DecodeError> {
    for entry in keys.take(BATCH_RECORDS_MAX).filter_map(|key| reader.entry(key)) {
        let item = I::decode_entry(entry)?.0;
        // The audit log records background work only if it names a subject.
        world::origin::acts_on(&item.id());
        item::remove(txn, &item, entry.modified);
    }
    Ok(())
}
