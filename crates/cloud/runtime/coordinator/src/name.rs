//! Which process acts under a coordinator's name: the one that took the name last.
//!
//! Two processes with one name may be alive: one that was paused or partitioned and presumed dead, and its replacement.
//! So each process takes the name when it starts, by writing the record `owner/NAME` with a random number, its
//! *incarnation*. An operation names the incarnation that it is assigned to, and no other process drives it. Taking
//! over the operations of an earlier incarnation raises their epochs, and requires that the process still has the name.
//! A superseded process that returns therefore fails to take over its successor's operations, learns that it has lost
//! the name, and stops.
//!
//! The record also lists the workflows that the process can run: during an upgrade, new operations are assigned to
//! coordinators that support them.

use std::sync::Arc;

use bytes::Bytes;
use proto::work::state::v1 as stored;
use store::{About, CommitError, Key, Reader, Record, RecordLimit, Redaction, Revision, Txn, View, WrittenBy};
use world::World;

use crate::workflow::Workflow;

/// How long to wait after a failure before asking the store again.
const RETRY_BACKOFF: std::time::Duration = std::time::Duration::from_millis(100);

/// The incarnation: a random number that each process draws when it starts, to distinguish processes with one name. All
/// zero means none.
pub type Incarnation = [u8; 16];

/// The incarnation that acts under `name` now, as far as this view knows; all zero if no process has taken the name yet.
pub fn present(reader: &Reader<'_>, name: &str) -> Incarnation {
    read_owner(reader, name).map(|owner| owner.incarnation).unwrap_or_default()
}

/// Whether the process that has `name` says that it can run operations of this kind and version.
pub fn runs(reader: &Reader<'_>, name: &str, kind: &str, version: u32) -> bool {
    read_owner(reader, name).is_some_and(|owner| owner.runs.contains(&workflow_id(kind, version)))
}

fn read_owner(reader: &Reader<'_>, name: &str) -> Option<Arc<Owner>> {
    let (owner, _) = reader.shared::<Owner>(name).ok()??;
    Some(owner)
}

fn workflow_id(kind: &str, version: u32) -> String {
    format!("{kind}/{version}")
}

/// Every name under which a coordinator has ever acted, as far as this view knows.
pub fn all(reader: &Reader<'_>) -> Vec<String> {
    let keys = reader.range(Owner::all()).map(|(key, _)| key.to_text());
    keys.filter_map(|key| key.strip_prefix(Owner::TABLE).map(str::to_owned)).collect()
}

/// The record of a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The name.
    pub name: String,
    /// The incarnation of the process that has it.
    pub incarnation: Incarnation,
    /// The workflows that this process can run, as kind/version; empty for a release that does not list them.
    pub runs: Vec<String>,
}

impl Owner {
    /// The record of a process that has begun to act under `name` and can run `workflows`.
    pub(crate) fn new(world: &World, name: &str, workflows: &[Workflow]) -> Owner {
        let runs = workflows.iter().map(|workflow| workflow_id(workflow.kind, workflow.version)).collect();
        Owner { name: name.to_owned(), incarnation: world.random(), runs }
    }
}

impl Record for Owner {
    const TABLE: &'static str = "owner/";
    const ABOUT: About<Owner> =
        About::new("owner of operations", WrittenBy::Cell, RecordLimit::Operators).with_redaction(Redaction::Included);
    type Stored = stored::Owner;
    type Id = str;

    fn id(&self) -> String {
        self.name.clone()
    }

    fn to_stored(&self) -> stored::Owner {
        stored::Owner { incarnation: Bytes::copy_from_slice(&self.incarnation), runs: self.runs.clone() }
    }

    fn from_stored(stored: stored::Owner) -> Result<Owner, String> {
        let incarnation = Incarnation::try_from(&stored.incarnation[..]).map_err(|error| error.to_string())?;
        // `name` is filled in from the key.
        Ok(Owner { name: String::new(), incarnation, runs: stored.runs })
    }
}

/// The name, held by this process.
#[derive(Clone, Debug)]
pub(crate) struct Name {
    key: Key,
    revision: Revision,
    incarnation: Incarnation,
}

impl Name {
    /// Takes the name of `own` from the process that had it. Waits for the store as long as necessary.
    pub(crate) async fn take(world: &World, view: &View, own: &Owner) -> Name {
        let name = &own.name;
        loop {
            match Name::try_take(view, own).await {
                Ok(Some(name)) => return name,
                Ok(None) => {}
                Err(reason) => tracing::warn!(name, reason, "cannot register the name of this coordinator yet"),
            }
            world.sleep(RETRY_BACKOFF).await;
        }
    }

    /// Returns `None` if another process has written the record meanwhile.
    async fn try_take(view: &View, own: &Owner) -> Result<Option<Name>, String> {
        let key = own.key();
        let read = view.read_skipping_unreadable(|reader| {
            reader.entry(&key).map(|entry| (entry.modified, entry.record().cloned()))
        });
        let found = read.await.map_err(|error| error.to_string())?;
        let mut txn = Txn::new();
        match found {
            // An earlier commit of ours with an unknown outcome did happen.
            Some((revision, Some(value))) if value == own.encode() => {
                return Ok(Some(Name { key, revision, incarnation: own.incarnation }));
            }
            Some((revision, _)) => txn.replace(key.clone(), revision, own.encode()),
            None => txn.create(key.clone(), own.encode()),
        };
        match view.store().commit(txn).await {
            Ok(revision) => Ok(Some(Name { key, revision, incarnation: own.incarnation })),
            Err(CommitError::Conflict { .. }) => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }

    /// The incarnation that has it.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Makes `txn` depend on this process still having the name. This precondition comes first, so that a conflict
    /// reports a lost name.
    pub(crate) fn bind(&self, txn: &mut Txn) {
        txn.preconditions.insert(0, store::Precondition::RevisionIs(self.key.clone(), self.revision));
    }

    /// Whether a conflict on `key` means that another process has the name now.
    pub(crate) fn is_lost_by(&self, key: &Key) -> bool {
        *key == self.key
    }
}
