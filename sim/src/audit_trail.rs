//! Checks at every durable commit that a client's change has exactly one audit log entry, and that no entry lacks its change.
//!
//! The changes are the creation of a server, a volume or an operation, which includes every deletion and action. The check does
//! not depend on responses, so it covers acknowledged and unacknowledged requests alike.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use audit_log::{Entry, Recorder, StoredEntry};
use coordinator::Operation;
use parking_lot::Mutex;
use servers::Server;
use store::{Batch, CommitError, Key, Op, Precondition, Record, Revision, Store, Txn};
use store_format::Mark;
use volumes::VolumeRecord;
use world::World;
use world::ids::uuid::Uuid;
use world::origin::{Actor, ActorType, Origin};

const TABLES: [&str; 3] = [Server::TABLE, VolumeRecord::TABLE, Operation::TABLE];

/// The requests of a run, and their entries. Cloning shares them.
#[derive(Clone, Default)]
pub struct AuditTrail(Arc<Mutex<Trail>>);

#[derive(Default)]
struct Trail {
    requests: u64,
    /// Whether the cell's format level has an audit log.
    is_enabled: bool,
    /// Whether a commit can hold several transactions.
    is_merging: bool,
    /// The requests that have tried to create each key. Undos can compete for one.
    attempts: BTreeMap<Key, BTreeSet<String>>,
    /// The keys whose creation an entry records.
    recorded: BTreeSet<Key>,
    first: Option<String>,
}

impl AuditTrail {
    /// The origin of a new request of a client.
    pub fn next_origin(&self) -> Arc<Origin> {
        self.origin_of(crate::cell::caller())
    }

    /// The origin of a new request of `caller`.
    pub fn origin_of(&self, caller: auth::Caller) -> Arc<Origin> {
        let trail = &mut *self.0.lock();
        trail.requests += 1;
        let actor = Actor {
            actor_type: ActorType::User,
            id: caller.user_id.to_string(),
            project_id: caller.project.map(|project| project.id.to_string()).unwrap_or_default(),
            name: caller.user_name,
            ..Actor::default()
        };
        let (request_id, action) = (format!("client-{}", trail.requests), "simulated request".to_owned());
        Arc::new(Origin { request_id, action, actor: OnceLock::from(actor), ..Origin::default() })
    }

    /// The product's recorder for `process`, over a store that notes the attempts of clients.
    pub fn recorder(&self, world: &World, store: Arc<dyn Store>, process: &str) -> Arc<Recorder> {
        let witness = Arc::new(Witness { store, trail: self.clone() });
        Recorder::new(world, witness, process, records::tables().collect(), usage::changes)
    }

    /// Commits can hold several transactions from now on, as on etcd.
    pub(crate) fn expect_merging(&self) {
        self.0.lock().is_merging = true;
    }

    /// Processes one durable commit.
    pub(crate) fn follow(&self, batch: &Batch) {
        let trail = &mut *self.0.lock();
        let written = || batch.events.iter().filter_map(|event| Some((&event.key, event.entry.as_ref()?)));
        let created = || written().filter(|(_, entry)| entry.created == batch.revision);
        let entries = created().filter(|(key, _)| is_in(key, StoredEntry::TABLE));
        let entries = entries.filter_map(|(_, entry)| StoredEntry::decode_entry(entry).ok());
        let entries: Vec<Entry> = entries.map(|(entry, _)| entry.0).collect();
        let mut complaints = Vec::new();
        // An import may create an id again, after a rollback.
        let is_import = entries.iter().any(|entry| entry.action == importer::Action::Create.audit_name());
        // So does an undo, whose commit changes the entry in the recycle bin.
        let is_undo = batch.events.iter().any(|event| is_in(&event.key, recycle_bin::BinEntry::TABLE));
        for key in entries.iter().flat_map(creations) {
            if !created().any(|(created, _)| *created == key) {
                complaints.push(format!("an audit log entry records the creation of {key}, which the commit lacks"));
            } else if !trail.recorded.insert(key.clone()) && !is_import && (!is_undo || is_in(&key, Operation::TABLE)) {
                complaints.push(format!("the creation of {key} has two audit log entries"));
            }
        }
        for (key, _) in created() {
            let Some(requests) = trail.attempts.remove(key).filter(|_| trail.is_enabled) else { continue };
            let of_requests = || entries.iter().filter(|entry| requests.contains(&entry.request_id));
            let mut count = of_requests().count();
            // Concurrent transactions of one request, such as an import, each add an entry to the merged commit.
            if trail.is_merging && count > 1 {
                count = of_requests().filter(|entry| creations(entry).contains(key)).count().max(1);
            }
            // An entry names only the first operation of its commit.
            if count != 1 || !(is_in(key, Operation::TABLE) || trail.recorded.contains(key)) {
                complaints.push(format!(
                    "one of {requests:?} has created {key} in a commit with {count} audit log entries for it"
                ));
            }
        }
        if let Some((_, mark)) = written().find(|(key, _)| **key == Mark::KEY) {
            trail.is_enabled = Mark::decode_entry(mark).is_ok_and(|(mark, _)| mark.version() > 1);
        }
        if let Some(complaint) = complaints.first() {
            trail.first.get_or_insert_with(|| format!("at revision {}, {complaint}", batch.revision));
        }
    }

    /// Forgets the creations that were checked so far.
    pub(crate) fn forget_history(&self) {
        self.0.lock().recorded.clear();
    }

    /// The first violation.
    pub fn violation(&self) -> Option<String> {
        self.0.lock().first.clone()
    }
}

fn is_in(key: &Key, table: &str) -> bool {
    key.as_bytes().starts_with(table.as_bytes())
}

/// The keys whose creation `entry` records.
fn creations(entry: &Entry) -> Vec<Key> {
    let created = entry.resources.iter().filter(|resource| resource.detail == "created");
    let resources = created.filter_map(|resource| match resource.r#type.as_str() {
        "server" => Some(Server::key_of_text(&resource.id)),
        "volume" | "snapshot" | "backup" => Some(VolumeRecord::key_of_text(&resource.id)),
        _ => None,
    });
    resources
        .chain(
            Uuid::from_slice(&entry.operation)
                .ok()
                .map(|id| Operation::key_of(&coordinator::OperationId::from_uuid(id))),
        )
        .collect()
}

/// Notes the keys that each request tries to create.
struct Witness {
    store: Arc<dyn Store>,
    trail: AuditTrail,
}

#[async_trait]
impl store::double::Double for Witness {
    fn real(&self) -> &dyn Store {
        &*self.store
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        if let Some(origin) = world::origin::current().filter(|origin| !origin.is_background()) {
            let is_new = |key: &Key| txn.preconditions.contains(&Precondition::Absent(key.clone()));
            let keys = txn.ops.iter().filter(|op| matches!(op, Op::Put(..))).map(Op::key);
            let created = keys.filter(|key| TABLES.iter().any(|table| is_in(key, table)) && is_new(key));
            for key in created {
                self.trail.0.lock().attempts.entry(key.clone()).or_default().insert(origin.request_id.clone());
            }
        }
        self.store.commit(txn).await
    }
}

#[cfg(test)]
mod tests {
    use planted::Bug;

    use crate::sweep::{Script, trial};

    #[test]
    fn entry_in_a_second_commit_is_a_violation() {
        let script = Script::all().next().unwrap();
        assert_eq!(trial::run(script, 1, &[]).violations, Vec::<String>::new());
        let _planted = planted::plant(Some(Bug::AuditEntryAfterChange));
        let violations = trial::run(script, 1, &[]).violations;
        assert!(violations.iter().any(|it| it.contains("with 0 audit log entries")), "{violations:?}");
    }
}
