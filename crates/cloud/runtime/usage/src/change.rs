//! The billable sizes that a transaction changes. They are derived from the records, so no request or workflow can omit
//! one.

use audit_log::Usage;
use bytes::Bytes;
use store::{Entry, Key, Op, Precondition, Reader, Revision, Txn};

use crate::size::{ResourceType, Size};

/// The changes of billable size in `txn`, given the state before it. Each has the new size and the previous one.
pub fn changes(reader: &Reader<'_>, txn: &Txn) -> Vec<Usage> {
    let changed = |op: &Op| match op {
        Op::Put(key, value) => change(reader, txn, key, Some(value)),
        Op::Delete(key) => change(reader, txn, key, None),
        Op::Add { .. } => None,
    };
    txn.ops.iter().filter_map(changed).collect()
}

fn change(reader: &Reader<'_>, txn: &Txn, key: &Key, value: Option<&Bytes>) -> Option<Usage> {
    let table = ResourceType::table_of(key)?;
    let before = reader.entry(key).and_then(Entry::record).and_then(|value| Size::of(table, value));
    let after = value.and_then(|value| Size::of(table, value));
    let revision = required_revision(txn, key).map_or(reader.revision(), |required| required.max(reader.revision()));
    // A view that is behind the transaction cannot show that the size is unchanged. A redundant item is harmless.
    if before == after && revision == reader.revision() {
        return None;
    }
    let usage = match &after {
        Some(after) => after.to_usage(reader, key),
        None => {
            let (resource_type, project) =
                before.as_ref().map_or((table, String::new()), |it| (it.resource_type(), it.project()));
            Usage { resource: Some(resource_type.resource(key, project)), ended: true, ..Usage::default() }
        }
    };
    let previous = before.map(|before| Box::new(before.to_usage(reader, key)));
    Some(Usage { previous, revision: revision.as_u64(), ..usage })
}

/// The revision of the record that `txn` replaces or removes.
fn required_revision(txn: &Txn, key: &Key) -> Option<Revision> {
    txn.preconditions.iter().find_map(|precondition| match precondition {
        Precondition::RevisionIs(guarded, revision) => (guarded == key).then_some(*revision),
        Precondition::Absent(_) | Precondition::Exists(_) | Precondition::CounterIs(..) => None,
    })
}
