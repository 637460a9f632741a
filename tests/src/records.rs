//! The store of a cell, read from its file.
//!
//! A running cell locks its store, so this is for stopped or killed cells. It reads a copy, so that reading does not
//! recover writes that a kill left incomplete.

use std::collections::BTreeMap;
use std::path::Path;

use coordinator::progress::{NextStep, Progress};
use coordinator::{JournalEntry, Operation};
use harness::{Cell, SHARED_SUBNET};
use networks::Subnet;
use rusqlite::Connection;
use store::Record;

/// Generation counters, which do not represent allocations.
const GENERATIONS: &str = "p/generation/";

/// The contents of a store.
#[derive(Debug, Default)]
pub struct Records {
    /// Records by key.
    pub records: BTreeMap<String, Vec<u8>>,
    /// Counters by key.
    pub counters: BTreeMap<String, i64>,
}

/// Reads the store of a stopped cell.
pub fn read_stopped(cell: &Cell) -> Records {
    assert!(!cell.is_started(), "a running cell's store is locked");
    read(&cell.home())
}

/// Reads the store of the cell in `home`.
pub fn read(home: &Path) -> Records {
    let copy = tempfile::tempdir().expect("a directory for a copy");
    for name in ["cell.db", "cell.db-wal"] {
        let from = home.join("store").join(name);
        if from.exists() {
            std::fs::copy(&from, copy.path().join(name)).expect("the store can be copied");
        }
    }
    let connection = Connection::open(copy.path().join("cell.db")).expect("the store can be opened");
    let mut found = Records::default();
    let mut query = connection.prepare("SELECT key, kind = 'record', value FROM readable").expect("the store's layout");
    let mut rows = query.query(()).expect("the store can be read");
    while let Some(row) = rows.next().expect("the store can be read") {
        let key: String = row.get(0).expect("a key is text");
        if row.get(1).expect("a kind is known") {
            found.records.insert(key, row.get(2).expect("a record is bytes"));
        } else {
            found.counters.insert(key, row.get(2).expect("a counter is a number"));
        }
    }
    found
}

/// Sets a counter directly in a stopped cell's store.
pub fn set_counter(home: &Path, key: &str, number: i64) {
    change(home, "UPDATE {} SET value = ?2 WHERE key = CAST(?1 AS BLOB) AND kind = 1", (key, number));
}

/// Replaces a record directly in a stopped cell's store.
pub fn set_record(home: &Path, key: &str, value: &[u8]) {
    change(home, "UPDATE {} SET value = ?2 WHERE key = CAST(?1 AS BLOB) AND kind = 0", (key, value));
}

/// Removes a key directly from a stopped cell's store.
pub fn remove(home: &Path, key: &str) {
    change(home, "DELETE FROM {} WHERE key = CAST(?1 AS BLOB)", (key,));
}

/// A key may be in the main table and in the tables of recent writes.
fn change(home: &Path, statement: &str, with: impl rusqlite::Params + Clone) {
    let connection = Connection::open(home.join("store/cell.db")).expect("the store can be opened");
    let changed = ["entry", "recent_a", "recent_b"].into_iter().map(|table| {
        let changed = connection.execute(&statement.replace("{}", table), with.clone());
        changed.expect("the store can be changed")
    });
    assert!(changed.sum::<usize>() > 0, "the key does not exist");
}

impl Records {
    /// The IPv4 range of the shared network.
    pub fn shared_range(&self) -> String {
        let keys = self.under(Subnet::TABLE).into_iter();
        let mut subnets = keys.map(|key| Subnet::decode(&self.records[key]).expect("a subnet is readable"));
        let shared = subnets.find(|subnet| subnet.standard.name == SHARED_SUBNET);
        shared.expect("the cell has its shared network").cidr.to_string()
    }

    /// Keys that begin with `prefix`.
    pub fn under(&self, prefix: &str) -> Vec<&str> {
        self.records.keys().map(String::as_str).filter(|key| key.starts_with(prefix)).collect()
    }

    /// Counters under any of these prefixes that are not zero.
    pub fn nonzero_counters(&self, prefixes: &[&str]) -> BTreeMap<&str, i64> {
        let counts_changes = |key: &str| key.starts_with(GENERATIONS) || placement::is_change_counter(&key.into());
        let of = |key: &str| prefixes.iter().any(|prefix| key.starts_with(prefix)) && !counts_changes(key);
        self.counters
            .iter()
            .filter(|(key, value)| of(key) && **value != 0)
            .map(|(key, value)| (key.as_str(), *value))
            .collect()
    }

    /// The name of the step that each operation was in. `guests` is the state of the guests on the nodes at that time.
    ///
    /// The journal records a node step only together with the following step. So a boot whose guest runs, or a delete
    /// whose guest is gone, was already in the next step.
    pub fn steps_under_way(&self, guests: &BTreeMap<String, String>) -> Vec<String> {
        let mut found = Vec::new();
        for (key, bytes) in self.records.iter().filter(|(key, _)| key.starts_with(Operation::TABLE)) {
            let operation = Operation::decode(bytes).expect("an operation is readable");
            let id = &key[Operation::TABLE.len()..];
            if self.records.contains_key(&format!("w/next/{}", operation.subject)) && operation.abort.is_none() {
                // It is waiting for another operation's rollback.
                continue;
            }
            let journal = self.under(&format!("w/journal/{id}/")).into_iter();
            let journal: Vec<_> =
                journal.map(|key| JournalEntry::decode(&self.records[key]).expect("a journal is readable")).collect();
            let guest = guests.get(&operation.subject).map_or("gone", String::as_str);
            found.extend(step_under_way(&operation.kind, &journal, guest));
        }
        found
    }
}

fn step_under_way(kind: &str, journal: &[JournalEntry], guest: &str) -> Option<String> {
    let steps: &[&str] = match kind {
        "server.boot" => &["claim manifest", "build on node", "activate server"],
        "server.delete" => &["destroy on node", "release claims"],
        _ => return None,
    };
    let done = if kind == "server.boot" { guest.starts_with("running") } else { guest == "gone" };
    match Progress::replay(steps.len(), journal).next() {
        NextStep::Run(step) if steps[step].ends_with("on node") && done => Some(steps[step + 1].to_owned()),
        NextStep::Run(step) => Some(steps[step].to_owned()),
        NextStep::Undo(step) => Some(format!("undo of {}", steps[step])),
        NextStep::Succeed | NextStep::Fail(_) => None,
    }
}
