//! The transactions that secrets and containers share. Each changes a record together with its quota counters.

use std::str::FromStr;

use store::about::Counts;
use store::{Key, Reader, Record, Revision, Txn};
use world::TimeBounds;

use crate::error::Error;
use crate::header::{Access, Header};
use crate::quota::{self, Resource};

/// Bounds the ACL, the consumers, the metadata and the entries of one record together.
const RECORD_BYTES_MAX: usize = 64 << 10;

/// A secret, a container or an order.
pub trait Item: Record<Id: Copy + FromStr + Send + Sync> + Clone + PartialEq + Send + Sync {
    /// The quota that counts it.
    const RESOURCE: Resource;
    /// The right to see its attributes.
    const DESCRIBE: Access;
    /// The right to delete it.
    const DELETE: Access;

    /// The error for an id that does not exist.
    fn report_missing(id: Self::Id) -> Error;

    /// Its owner, name, ACL and consumers.
    fn header(&self) -> &Header;

    /// The same, for changes.
    fn header_mut(&mut self) -> &mut Header;

    /// Whether it must be treated as absent.
    fn may_have_expired(&self, _time: TimeBounds) -> bool {
        false
    }

    /// Removes its references to deleted secrets.
    fn drop_dangling(&mut self, _reader: &Reader<'_>) {}

    /// The key of its payload, if it has one.
    fn payload_key(&self) -> Option<Key> {
        None
    }
}

/// The counters in which `item` is counted.
pub(crate) fn list_counts<I: Item>(item: &I) -> Counts {
    let header = item.header();
    let amounts = [(I::RESOURCE, 1), (Resource::Consumers, header.consumers.len() as u64)];
    let used = amounts.into_iter().filter(|(_, amount)| *amount > 0);
    used.map(|(resource, amount)| (resource.usage_key(&header.project), amount)).collect()
}

/// The unexpired item with this id.
pub(crate) fn find<I: Item>(reader: &Reader<'_>, id: I::Id, time: TimeBounds) -> Result<(I, Revision), Error> {
    let found = reader.get::<I>(&id)?.filter(|(item, _)| !item.may_have_expired(time));
    let mut found = found.ok_or_else(|| I::report_missing(id))?;
    found.0.drop_dangling(reader);
    Ok(found)
}

pub(crate) fn create<I: Item>(reader: &Reader<'_>, txn: &mut Txn, item: &I) -> Result<(), Error> {
    create_all(reader, txn, &[item])
}

/// Creates items of one project, if its quota admits them all.
pub(crate) fn create_all<I: Item>(reader: &Reader<'_>, txn: &mut Txn, items: &[&I]) -> Result<(), Error> {
    let Some(first) = items.first() else { return Ok(()) };
    quota::charge(reader, txn, &first.header().project, I::RESOURCE, items.len())?;
    for item in items {
        txn.absent(item.key());
        put(txn, *item)?;
    }
    Ok(())
}

/// Replaces `old`, which was read at `revision`.
pub(crate) fn replace<I: Item>(
    reader: &Reader<'_>,
    txn: &mut Txn,
    old: &I,
    revision: Revision,
    new: &I,
) -> Result<(), Error> {
    let project = &new.header().project;
    let before = old.header().consumers.len();
    let after = new.header().consumers.len();
    quota::charge(reader, txn, project, Resource::Consumers, after.saturating_sub(before))?;
    quota::refund(txn, project, Resource::Consumers, before.saturating_sub(after));
    txn.unchanged(new.key(), revision);
    put(txn, new)
}

pub(crate) fn remove<I: Item>(txn: &mut Txn, item: &I, revision: Revision) {
    let header = item.header();
    txn.remove(item.key(), revision);
    if let Some(key) = item.payload_key() {
        txn.delete(key);
    }
    quota::refund(txn, &header.project, I::RESOURCE, 1);
    quota::refund(txn, &header.project, Resource::Consumers, header.consumers.len());
}

fn put<I: Item>(txn: &mut Txn, item: &I) -> Result<(), Error> {
    let value = item.encode();
    if value.len() > RECORD_BYTES_MAX {
        let part = "the metadata, ACL, consumers and entries of a secret or container";
        return Err(Error::TooLarge { part, bytes_max: RECORD_BYTES_MAX });
    }
    txn.put(item.key(), value);
    Ok(())
}
