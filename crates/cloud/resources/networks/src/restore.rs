//! Restores the entries that [`crate::deleted`] has written.
//!
//! Each resource or connection returns in one commit, which also removes it from the bin. It passes through the ordinary
//! create or update function, with its quota. That runs as an administrator, since tenants cannot choose ids or all
//! addresses, so [`rights`] decides first whether the requester could have the same thing today.

mod adapt;
mod connection;
mod forecast;
mod queue;
mod resource;
mod rights;

use recycle_bin::{BinEntry, EntryId};
use store::{Reader, Record};

use crate::deleted::{Connection, DeletedResource};
use crate::error::NetError;
use crate::picks::Picks;
use crate::plan::{GivenValues, Plan, Requester};

pub use adapt::{AdaptedSubject, adapt};
pub use queue::RestoreQueues;
pub use resource::{AdjustedResource, adjust};

/// The subject of a restore.
#[derive(Clone, Debug)]
pub enum RestoreSubject {
    /// A resource.
    Resource(Box<DeletedResource>),
    /// A connection.
    Connection(Box<Connection>),
}

impl RestoreSubject {
    /// The subjects of `entry`. Entries of other services have none.
    pub fn decode_all(entry: &BinEntry) -> Result<Vec<RestoreSubject>, NetError> {
        if let Some(resource) = DeletedResource::decode(entry)? {
            return Ok(vec![RestoreSubject::Resource(Box::new(resource))]);
        }
        let connections = Connection::decode_all(entry.id.kind, &entry.records)?;
        Ok(connections.into_iter().map(Box::new).map(RestoreSubject::Connection).collect())
    }

    /// Whether it exists again. For a connection, an equivalent one suffices.
    pub fn exists(&self, reader: &Reader<'_>) -> Result<bool, NetError> {
        match self {
            RestoreSubject::Resource(resource) => Ok(resource.blueprint.read_stored(reader)?.is_some()),
            RestoreSubject::Connection(removed) => connection::exists(reader, &removed.link),
        }
    }

    /// Checks that `requester` may restore it. The resources that it refers to may still be absent.
    pub fn permit(&self, reader: &Reader<'_>, requester: &Requester) -> Result<(), NetError> {
        let rights = rights::TenantRights { reader, requester };
        match self {
            RestoreSubject::Resource(_) | RestoreSubject::Connection(_) if requester.admin => Ok(()),
            RestoreSubject::Resource(resource) => rights.permit_resource(resource),
            RestoreSubject::Connection(removed) => rights.permit_link(&removed.link),
        }
    }
}

/// Restores a subject of the requester's entry `id`, unless it exists.
pub fn restore(plan: &mut Plan<'_>, id: &EntryId, deleted: &RestoreSubject) -> Result<(), NetError> {
    if deleted.exists(plan.reader)? {
        return Ok(());
    }
    deleted.permit(plan.reader, plan.requester)?;
    let administrator = Requester { project: plan.requester.project.clone(), admin: true };
    // With the process's picks, a concurrent repetition of this restore would appear to use its addresses.
    let mut privileged = Plan::new(plan.reader, plan.world, &Picks::default(), &administrator);
    privileged.given = Some(GivenValues { is_restore: true, ..GivenValues::default() });
    consume(&mut privileged, id, deleted)?;
    match deleted {
        RestoreSubject::Resource(resource) => resource::create(&mut privileged, resource)?,
        RestoreSubject::Connection(removed) => connection::create(&mut privileged, &removed.link)?,
    }
    plan.bypass_bin();
    plan.merge(privileged.finish().0);
    Ok(())
}

/// Removes `deleted` from its entry, and the entry with its last subject.
fn consume(plan: &mut Plan<'_>, id: &EntryId, deleted: &RestoreSubject) -> Result<(), NetError> {
    let released = || NetError::Invalid("it has left the recycle bin, and can no longer be restored".into());
    let is_available = |entry: &BinEntry| entry.is_retained() && entry.project == plan.requester.project;
    let found = plan.reader.get::<BinEntry>(id)?.filter(|(entry, _)| is_available(entry));
    let (mut entry, revision) = found.ok_or_else(released)?;
    if let RestoreSubject::Connection(removed) = deleted {
        if !removed.remove_from(&mut entry) {
            return Err(released());
        }
        if !entry.records.is_empty() {
            plan.txn.replace(entry.key(), revision, entry.encode());
            return Ok(());
        }
    }
    recycle_bin::consume(&mut plan.txn, &entry, revision).map_err(|_| released())
}
