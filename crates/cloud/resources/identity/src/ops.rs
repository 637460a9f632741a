//! Operations on identity's records, one file per kind.
//!
//! Each operation decides on the newest state and commits conditionally on that state's revisions. It validates its
//! input, but does no authorization: callers do that first.

pub mod access_rules;
pub mod assignments;
pub mod catalog;
pub mod configs;
pub mod consumers;
pub mod credentials;
pub mod domains;
pub(crate) mod federated_ids;
pub mod filters;
pub mod grants;
pub mod groups;
pub mod hierarchy;
pub mod key_manager;
pub mod limits;
pub mod mappings;
pub mod neighbours;
pub(crate) mod passwords;
pub mod project_limits;
pub mod projects;
pub mod providers;
pub mod roles;
pub mod tags;
pub mod trusts;
pub mod user_credentials;
pub mod users;

use store::{Reader, Record, Revision, Txn};

use crate::error::Error;
use crate::record::{Epoch, NameClaim, NameOf};
use crate::remove::CascadeDelete;

/// Claims an unused name.
pub(crate) fn claim(
    reader: &Reader<'_>,
    txn: &mut Txn,
    (kind, label): (NameOf, &'static str),
    (scope, name): (&str, &str),
    id: &str,
) -> Result<(), Error> {
    let key = kind.key(scope, name);
    if reader.entry(&key).is_some() {
        return Err(Error::duplicate(label, name));
    }
    txn.create(key, NameClaim { name: name.to_owned(), id: id.to_owned() }.encode());
    Ok(())
}

/// Releases the old name and claims the new one.
pub(crate) fn rename(
    reader: &Reader<'_>,
    txn: &mut Txn,
    kind: (NameOf, &'static str),
    scope: &str,
    (old, new): (&str, &str),
    id: &str,
) -> Result<(), Error> {
    if old != new {
        claim(reader, txn, kind, (scope, new), id)?;
        txn.delete(kind.0.key(scope, old));
    }
    Ok(())
}

/// Returns the record unless it is being deleted, since another record will depend on it.
fn require_live<R: CascadeDelete>(reader: &Reader<'_>, id: &R::Id) -> Result<(R, Revision), Error> {
    let found = reader.get::<R>(id)?.filter(|(record, _)| !record.deleting());
    found.ok_or_else(|| Error::not_found(R::KIND, id))
}

/// Requires in `txn` that the record is unchanged, so that a concurrent deletion causes a conflict.
pub(crate) fn depend_on<R: CascadeDelete>(reader: &Reader<'_>, txn: &mut Txn, id: &R::Id) -> Result<R, Error> {
    let (record, revision) = require_live::<R>(reader, id)?;
    txn.unchanged(record.key(), revision);
    Ok(record)
}

/// [`depend_on`] for an id as a request gives it. Text that is no id names no record.
fn depend_on_by_text<R>(reader: &Reader<'_>, txn: &mut Txn, text: &str) -> Result<R, Error>
where
    R: CascadeDelete<Id: std::str::FromStr>,
{
    let id = text.parse().map_err(|_| Error::not_found(R::KIND, text))?;
    depend_on::<R>(reader, txn, &id)
}

/// Notes in `txn` that it creates a reference that blocks deletion of a service, region or project. A concurrent
/// deletion that missed the reference conflicts and is retried.
pub(crate) fn link(txn: &mut Txn) {
    let key = Epoch::key_of_links();
    if txn.ops.iter().all(|op| *op.key() != key) {
        txn.put(key, Epoch { reason: "something was made that belongs to another thing".to_owned() }.encode());
    }
}

/// Requires in the deleting `txn` that no blocking reference was created since this state.
pub(crate) fn require_no_link(reader: &Reader<'_>, txn: &mut Txn) {
    let key = Epoch::key_of_links();
    let revision = reader.revision_of(&key);
    txn.as_read(key, revision);
}

/// Applies a field of a patch.
fn set<T>(field: &mut T, new: &Option<T>)
where
    T: Clone,
{
    if let Some(new) = new {
        field.clone_from(new);
    }
}
