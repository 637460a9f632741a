//! The records in a bundle: running operations, the subjects with everything that they refer to, and the cell's inventory.
//!
//! All come from the view, so they are available without a quorum. Entries are copied under the view's lock in small batches,
//! and decoded outside it.

mod related;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use coordinator::{JournalEntry, Operation};
use diagnostics::{Part, Provider, Request};
use proto::diagnostics::v1::{FindSubjectsRequest, FindSubjectsResponse};
use serde_json::{Value, json};
use servers::list::{self, Existence, ListEntry, ListScope};
use servers::{Migration, Server, ServerId};
use store::{CompleteView, Entry, Key, KeyRange, Reader, Record, View};
use world::{Wall, World};

use self::related::{StoreEntry, copy_range, render};

const SAME_NAME_MAX: usize = 20;
/// Of failed servers, of running operations, and of the newest servers.
const SUBJECTS_MAX: usize = 100;
const OPERATIONS_MAX: usize = 5000;
const JOURNAL_ENTRIES_MAX: usize = 200;
const ENTRIES_PER_TABLE_MAX: usize = 20_000;

/// The tables that operators fill, small ones first.
const INVENTORY: [&str; 12] = [
    "cell/",
    "owner/",
    "quota/defaults/",
    "srv/aggregate/",
    "srv/fence/",
    "srv/flavor/",
    "vol/type/",
    "p/node/",
    "p/provider/",
    "p/used/",
    "member/",
    "process/",
];

/// Provides `cell/operations.jsonl`, `cell/records.jsonl` and `cell/inventory.jsonl`.
pub struct RecordFiles {
    /// The world of the process.
    pub world: World,
    /// Its view of the store.
    pub view: Arc<View>,
}

#[async_trait::async_trait]
impl Provider for RecordFiles {
    fn name(&self) -> &'static str {
        "records"
    }

    async fn find_subjects(&self, request: &FindSubjectsRequest) -> FindSubjectsResponse {
        let now = self.world.wall();
        // `collect` reports a view that is still loading.
        self.view.complete_soon().await.map(|view| view.peek(|reader| find(reader, request, now))).unwrap_or_default()
    }

    async fn collect(&self, request: &Request, part: &mut Part) {
        if !request.includes_records {
            return;
        }
        let view = match self.view.complete_soon().await {
            Ok(view) => view,
            Err(error) => return part.omit(format_args!("the records are missing: {error}")),
        };
        if let ((), Some(stale)) = view.read_or_peek(|_| ()).await {
            let as_of = diagnostics::timestamp(stale.as_of);
            part.omit(format_args!(
                "the records are as of {as_of}, because the store does not answer: {}",
                stale.reason
            ));
        }
        let mut subjects = request.subjects.clone();
        if !request.only_subjects {
            let now = self.world.wall();
            let (newest, count) = view.peek(|reader| {
                reader.skip_unreadable();
                let newest = list::in_order(reader, Existence::All, ListScope::All, None, now, |_| true).flatten();
                let newest: Vec<String> = newest.take(SUBJECTS_MAX).map(|server| server.id.to_string()).collect();
                (newest, reader.count(Server::all()))
            });
            subjects.extend(newest);
            if count > SUBJECTS_MAX {
                part.omit(format_args!(
                    "of {count} servers, only the newest {SUBJECTS_MAX} and those with failed or running operations have \
                     their records; use --server for another"
                ));
            }
        }
        let records = related::records(&view, &subjects, part).await;
        part.add_lines("cell/records.jsonl", &records, Value::clone).await;
        add_operations(&view, request, part).await;
        let mut inventory = Vec::new();
        for table in INVENTORY {
            let range = KeyRange::prefix(table.as_bytes());
            let entries = view.peek(|reader| copy_range(reader, range, ENTRIES_PER_TABLE_MAX));
            if entries.len() == ENTRIES_PER_TABLE_MAX {
                part.omit(format_args!(
                    "cell/inventory.jsonl has only the first {ENTRIES_PER_TABLE_MAX} keys of {table}"
                ));
            }
            inventory.extend(entries);
        }
        part.add_lines("cell/inventory.jsonl", &inventory, |(key, entry)| render(key, entry, None)).await;
    }
}

async fn add_operations(view: &CompleteView, request: &Request, part: &mut Part) {
    let entries: Vec<StoreEntry> = view.peek(|reader| match request.only_subjects {
        true => request.subjects.iter().flat_map(|subject| operations_of(reader, subject)).collect(),
        false => copy_range(reader, Operation::all(), OPERATIONS_MAX),
    });
    if entries.len() == OPERATIONS_MAX {
        part.omit(format_args!("cell/operations.jsonl is limited to {OPERATIONS_MAX} running operations"));
    }
    part.add_lines("cell/operations.jsonl", &entries, |(key, entry)| with_journal(view, key, entry)).await;
}

fn with_journal(view: &CompleteView, key: &Key, entry: &Entry) -> Value {
    let mut line = render(key, entry, None);
    if let Ok((operation, _)) = Operation::decode_entry(entry) {
        let journal = view.peek(|reader| copy_range(reader, JournalEntry::of(operation.id), JOURNAL_ENTRIES_MAX));
        let journal: Vec<Value> = journal.iter().map(|(key, entry)| render(key, entry, Some(&operation))).collect();
        line["journal"] = json!(journal);
    }
    line
}

/// The running and the queued operation of `subject`.
fn operations_of(reader: &Reader<'_>, subject: &str) -> Vec<StoreEntry> {
    let locks = [coordinator::record::busy_key(subject), coordinator::record::next_key(subject)];
    let ids = locks.iter().filter_map(|key| world::ids::uuid::Uuid::from_slice(reader.entry(key)?.record()?).ok());
    ids.flat_map(|id| {
        copy_range(reader, KeyRange::one(&Operation::key_of(&coordinator::OperationId::from_uuid(id))), 1)
    })
    .collect()
}

fn find(reader: &Reader<'_>, request: &FindSubjectsRequest, now: Wall) -> FindSubjectsResponse {
    reader.skip_unreadable();
    let mut found = FindSubjectsResponse { revision: reader.revision().as_u64(), ..FindSubjectsResponse::default() };
    let by_id = |id: &str| list::find_with_deleted(reader, &id.parse::<ServerId>().ok()?).ok().flatten();
    let name = request.server.as_str();
    let mut matches: Vec<Server> = by_id(name).into_iter().collect();
    if name.is_empty() {
        let failed = list::with_status(reader, ("ERROR", None), None, |_| true).into_iter().flatten().flatten();
        matches.extend(failed.take(SUBJECTS_MAX).filter(|server| server.updated.as_micros() >= request.since_us));
        for (operation, _) in reader.all::<Operation>().take(SUBJECTS_MAX).flatten() {
            matches.extend(by_id(&operation.subject));
            found.subjects.push(operation.subject);
        }
    } else if matches.is_empty() {
        let is_named = |entry: &ListEntry<'_>| entry.name == name;
        let named = list::in_order(reader, Existence::All, ListScope::All, None, now, is_named);
        matches.extend(named.take(SAME_NAME_MAX).flatten());
    }
    found.subjects.splice(..0, matches.iter().map(|server| server.id.to_string()));
    for server in matches {
        let migration = Migration::open(reader, server.id).ok().flatten();
        found.nodes.extend(migration.and_then(|(migration, _)| migration.other_node().map(str::to_owned)));
        found.nodes.extend(server.node);
        if !name.is_empty() {
            // The subject of an attachment is the volume or the port.
            found.subjects.extend(related::attached_to(reader, server.id));
        }
    }
    found
}
