//! Adds an entry to each commit that changes a resource for a request.
//!
//! The entry is an unconditional write in the same transaction, so it exists exactly if the change does. A transaction that
//! is resent after an unknown outcome gets a new entry: its own preconditions let at most one attempt succeed.
//!
//! A request may commit several times. A later commit gets an entry only if it starts an operation, changes a resource that
//! the request's earlier entries do not record, or deletes a resource that the request created.

use std::sync::{Arc, OnceLock, Weak};

use async_trait::async_trait;
use planted::Bug;
use proto::audit::state::v1::{Entry, Outcome, Resource, Usage};
use store::port::Snapshot;
use store::{
    CommitError, Key, KeyRange, Page, ReadError, Reader, Record, Revision, Store, Txn, View, Watch, WatchError,
};
use world::World;
use world::origin::{LoggedEntries, Origin, Resources};

use crate::catalog::Catalog;
use crate::entry::Author;
use crate::history;
use crate::log::AuditLog;
use crate::resources::{CREATED, DELETED, Describer, Effects, starts_operation};

/// The billable sizes that a transaction changes, given the state before it.
pub type Meter = fn(&Reader<'_>, &Txn) -> Vec<Usage>;

/// The action of an entry that only carries the history of operations.
pub const OPERATION_ENDED: &str = "operation ended";

/// The action of a commit that makes deletions final. Its entry lists the deleted resources.
pub const BIN_RELEASE: &str = "recycle bin release";

/// The most resources in one entry. A transaction changes at most 100 records; related resources come last.
const RESOURCES_MAX: usize = 160;

/// A store whose commits carry audit log entries.
pub struct Recorder {
    store: Arc<dyn Store>,
    author: Author,
    catalog: Arc<Catalog>,
    meter: Meter,
    view: OnceLock<Weak<View>>,
}

/// An unstamped entry, and the resources whose changes it records.
type Draft = (Entry, Option<Resources>);

impl Recorder {
    /// Records the commits of `process` to `store`. Commits fail until [`Recorder::attach`] is called.
    pub fn new(
        world: &World,
        store: Arc<dyn Store>,
        process: &str,
        tables: Vec<&'static store::Table>,
        meter: Meter,
    ) -> Arc<Recorder> {
        let author = Author { world: world.clone(), process: process.to_owned() };
        let catalog = Arc::new(Catalog::new(tables));
        Arc::new(Recorder { store, author, catalog, meter, view: OnceLock::new() })
    }

    /// Sets the view above this store, from which names are read, and returns the log for other entries.
    pub fn attach(&self, view: &Arc<View>) -> AuditLog {
        let _first_stays = self.view.set(Arc::downgrade(view));
        AuditLog::new(self.author.clone(), view, Arc::clone(&self.catalog))
    }

    async fn draft(&self, txn: &Txn, origin: Option<&Origin>) -> Result<Option<Draft>, CommitError> {
        let not_now = |reason: String| CommitError::NotNow { reason };
        let view = self.view.get().and_then(Weak::upgrade).ok_or_else(|| not_now("the process has no view".into()))?;
        let draft = |reader: &Reader<'_>| self.draft_on(reader, txn, origin);
        if let Ok(view) = view.try_complete() {
            return Ok(view.peek(draft));
        }
        Box::pin(view.read_skipping_unreadable(draft)).await.map_err(|error| not_now(error.reason))
    }

    fn draft_on(&self, reader: &Reader<'_>, txn: &Txn, origin: Option<&Origin>) -> Option<Draft> {
        let usage = (self.meter)(reader, txn);
        let describer = Describer { reader, catalog: &self.catalog };
        let ended_operations = history::describe_ended(&describer, txn, origin);
        match origin.and_then(|origin| self.change_entry(&describer, txn, origin)) {
            Some((entry, recorded)) => Some((Entry { usage, ended_operations, ..entry }, recorded)),
            None if usage.is_empty() && ended_operations.is_empty() => None,
            None => {
                let action = if usage.is_empty() { OPERATION_ENDED } else { "usage" };
                let entry = Entry {
                    actor: Some(self.author.actor()),
                    action: action.to_owned(),
                    outcome: Outcome::Success.into(),
                    usage,
                    ended_operations,
                    ..Entry::default()
                };
                Some((entry, None))
            }
        }
    }

    fn change_entry(&self, describer: &Describer<'_>, txn: &Txn, origin: &Origin) -> Option<Draft> {
        // A login has its own entry, and its commits only count the uses of a credential.
        // Background work is logged if it starts an operation, or names its subject.
        let is_routine = origin.is_background() && origin.subject.get().is_none() && !starts_operation(txn);
        if origin.login.lock().is_some() || is_routine {
            return None;
        }
        let Effects { mut changes, operation, is_change } = describer.effects(txn, &origin.path_ids);
        if origin.action == BIN_RELEASE {
            changes.splice(..0, describer.list_released(txn));
        }
        let logged = origin.logged.lock();
        if operation.is_none() {
            changes.retain(|change| is_unrecorded(&logged, &change.resource));
            if changes.is_empty() && (logged.has_entry || !is_change) {
                return None;
            }
        }
        drop(logged);
        let recorded = changes.iter().map(|it| (identity_of(&it.resource), it.resource.detail == CREATED)).collect();
        let (mut resources, related): (Vec<_>, Vec<_>) =
            changes.into_iter().map(|it| (it.resource, it.related)).unzip();
        // The volume API has the caller's project in its paths.
        let own_project = origin.actor.get().map(|actor| &actor.project_id);
        let is_new = |id: &&String| Some(*id) != own_project && !resources.iter().any(|known| known.id == **id);
        let addressed: Vec<_> =
            origin.path_ids.iter().filter(is_new).filter_map(|id| describer.find_anywhere(id)).collect();
        for other in related.into_iter().flatten().chain(addressed) {
            if !resources.iter().any(|known| known.id == other.id && known.r#type == other.r#type) {
                resources.push(other);
            }
        }
        resources.truncate(RESOURCES_MAX);
        let mut entry = self.author.entry_for(origin, Outcome::Success);
        // A request that is authenticated by a password in its body names only the user's id.
        if let Some(actor) = entry.actor.as_mut().filter(|actor| actor.name.is_empty() && !actor.id.is_empty()) {
            actor.name = describer.find_or_id(store::audit::USERS, &actor.id).name;
        }
        let entry = Entry { resources, operation: operation.unwrap_or_default().into(), ..entry };
        // Background work may last as long as the process, so its resources are not collected.
        Some((entry, (!origin.is_background()).then_some(recorded)))
    }

    /// Updates the request's state with the outcome of a commit that carried its entry under `key`.
    async fn note(&self, origin: &Origin, key: &Key, recorded: Resources, outcome: &Result<Revision, CommitError>) {
        match outcome {
            Ok(_) => {
                let mut logged = origin.logged.lock();
                logged.in_doubt.clear();
                confirm(&mut logged, recorded);
            }
            Err(CommitError::Unknown { .. }) => origin.logged.lock().in_doubt.push((key.to_string(), recorded)),
            // The refusal may be caused by an earlier attempt, whose outcome is final now.
            Err(CommitError::Conflict { .. } | CommitError::OverLimit { .. }) => {
                let in_doubt = std::mem::take(&mut origin.logged.lock().in_doubt);
                for (key, recorded) in in_doubt {
                    // Without proof, a later commit of the request repeats the resources: an entry is never omitted.
                    if let Ok(Some(_)) = self.store.get(&Key::from(key)).await {
                        confirm(&mut origin.logged.lock(), recorded);
                        return;
                    }
                }
            }
            Err(CommitError::NotNow { .. } | CommitError::Invalid(_)) => {}
        }
    }
}

fn identity_of(resource: &Resource) -> (String, String) {
    (resource.r#type.clone(), resource.id.clone())
}

fn is_unrecorded(logged: &LoggedEntries, resource: &Resource) -> bool {
    !logged.has_entry
        || logged.resources.get(&identity_of(resource)).is_none_or(|created| *created && resource.detail == DELETED)
}

fn confirm(logged: &mut LoggedEntries, recorded: Resources) {
    logged.has_entry = true;
    if logged.resources.is_empty() {
        logged.resources = recorded;
    } else {
        logged.resources.extend(recorded);
    }
}

#[async_trait]
impl Store for Recorder {
    async fn commit(&self, mut txn: Txn) -> Result<Revision, CommitError> {
        let origin = world::origin::current();
        let Some((entry, recorded)) = self.draft(&txn, origin.as_deref()).await? else {
            return self.store.commit(txn).await;
        };
        let entry = self.author.stamp(entry);
        let key = entry.key();
        if planted::is(Bug::AuditEntryAfterChange) {
            let revision = self.store.commit(std::mem::take(&mut txn)).await?;
            txn.create(key, entry.encode());
            let _best_effort = self.store.commit(txn).await;
            return Ok(revision);
        }
        txn.put(key.clone(), entry.encode());
        let outcome = self.store.commit(txn).await;
        if let Some((origin, recorded)) = origin.zip(recorded) {
            self.note(&origin, &key, recorded, &outcome).await;
        }
        outcome
    }

    async fn get(&self, key: &Key) -> Result<Option<store::Entry>, ReadError> {
        self.store.get(key).await
    }

    async fn range(&self, range: &KeyRange, limit: usize) -> Result<Page, ReadError> {
        self.store.range(range, limit).await
    }

    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        self.store.watch(range, after).await
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        self.store.snapshot().await
    }

    async fn head(&self) -> Result<Revision, ReadError> {
        self.store.head().await
    }

    fn head_now(&self) -> Option<Revision> {
        self.store.head_now()
    }
}
