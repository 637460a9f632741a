//! Audits the resource accounting of a cell, from the store alone.
//!
//! At every revision, each unit of a limited resource is in one state: free, claimed by an operation, or allocated to a
//! consumer. A counter changes only in the commit that writes or removes the record of the holder. So an account
//! balances if its counter is the sum of its entries, and each entry is a record with an existing holder. This crate
//! repairs nothing; it reports each inconsistency as a defect.
//!
//! - [`account`]: accounts, entries, findings. [`snapshot`]: all records that hold resources, read once.
//! - [`capacity`], [`quotas`], [`ports`]: the accounts of nodes, of quota, of networks and addresses.
//! - [`groups`]: the references of security groups.
//! - [`sharing`]: RBAC policies and external networks.
//! - [`network_references`]: assigned QoS policies, and the targets of port forwardings.
//! - [`reservations`]: the slots of reservations, and the state of those that are claimed in batches.
//! - [`load_balancers`]: the ports, members and health records of load balancers.
//! - [`bin`]: the entries of the recycle bin.
//! - [`mod@compare`]: the inventory of a node or a pool, compared with the resources placed there.
//! - [`content`]: the images, backups and volumes whose data has no replica.
//!
//! Deliberately absent: commits, RPC, time, and indexes, so that the entries alone suffice for an audit.

pub mod account;
mod bin;
mod capacity;
mod compare;
pub mod content;
mod groups;
mod load_balancers;
mod network_references;
mod ports;
mod quotas;
mod reservations;
mod sharing;
mod snapshot;
#[cfg(test)]
mod tests;
mod trunks;

use std::collections::BTreeMap;

use store::{Entry, Key, KeyRange, Reader, Table};

pub use account::{Account, Finding, FindingKind, Holder, Posting};
pub use compare::{Comparison, compare, compare_pool};
pub use reservations::incomplete_reservations;

use account::Ledger;
use snapshot::RecordSnapshot;

/// All accounts of the state, sorted by key.
pub fn accounts(reader: &Reader<'_>) -> Vec<Account> {
    build_ledger(reader).accounts.into_values().collect()
}

/// All inconsistencies. A healthy cell has none, at any revision.
pub fn balance(reader: &Reader<'_>) -> Vec<Finding> {
    let mut findings = check_accounts(reader);
    findings.extend(damaged(reader));
    findings
}

/// The findings of [`balance`] that depend on more than one entry.
pub fn check_accounts(reader: &Reader<'_>) -> Vec<Finding> {
    let mut ledger = build_ledger(reader);
    let unbalanced = ledger.accounts.values().filter_map(Account::imbalance);
    ledger.findings.extend(unbalanced);
    ledger.findings
}

/// The finding of [`balance`] for a record that cannot be read.
pub fn check_entry(key: &Key, entry: &Entry) -> Option<Finding> {
    let mut tables = crate::tables().filter(|table| key.as_bytes().starts_with(table.prefix.as_bytes()));
    tables.find_map(|table| find_damage(table, key, entry))
}

/// Posts all records to their accounts, then adds the store's counters.
fn build_ledger(reader: &Reader<'_>) -> Ledger {
    let mut ledger = Ledger { accounts: BTreeMap::new(), findings: Vec::new() };
    let snapshot = RecordSnapshot::read(reader);
    capacity::post_all(&snapshot, &mut ledger);
    reservations::check(&snapshot, &mut ledger);
    quotas::post_all(reader, &snapshot, &mut ledger);
    ports::post_all(&snapshot, &mut ledger);
    groups::check(reader, &snapshot, &mut ledger);
    network_references::check(reader, &snapshot, &mut ledger);
    sharing::check(reader, &snapshot, &mut ledger);
    trunks::check(reader, &snapshot, &mut ledger);
    load_balancers::check(reader, &snapshot, &mut ledger);
    bin::check(reader, &mut ledger);
    for (key, entry) in reader.range(KeyRange::all()) {
        count(&snapshot, key, entry, &mut ledger);
    }
    ledger
}

/// All records that cannot be read.
fn damaged(reader: &Reader<'_>) -> Vec<Finding> {
    let findings = crate::tables().flat_map(|table| {
        let range = reader.range(KeyRange::prefix(table.prefix.as_bytes()));
        range.filter_map(|(key, entry)| find_damage(table, key, entry))
    });
    findings.collect()
}

fn find_damage(table: &Table, key: &Key, entry: &Entry) -> Option<Finding> {
    let text = (table.damage)(entry)?;
    Some(Finding { kind: FindingKind::Damaged, about: key.to_string(), text, behind: Vec::new() })
}

/// Records the store's count for an account, if `entry` is an account's counter or claim.
fn count(snapshot: &RecordSnapshot, key: &Key, entry: &Entry, ledger: &mut Ledger) {
    match &entry.value {
        store::Value::Counter(number) => {
            if *key == nodes::aggregate::sequence_key() {
                quotas::check_sequence(snapshot, *number, ledger);
            } else if let Some(account) = ledger.accounts.get_mut(key) {
                account.count = *number;
            } else if let Some(mut account) = empty(snapshot, key) {
                account.count = *number;
                ledger.accounts.insert(key.clone(), account);
            } else if !capacity::is_explained(snapshot, key) {
                ledger.findings.push(Finding {
                    kind: FindingKind::Unexplained,
                    about: key.to_string(),
                    text: format!("the counter stands at {number}, and its purpose is unknown"),
                    behind: Vec::new(),
                });
            }
        }
        store::Value::Record(owner) => {
            ports::count(key, owner, ledger);
            capacity::check_name(snapshot, key, owner, ledger);
        }
    }
}

/// The account of a counter that has no entries.
fn empty(snapshot: &RecordSnapshot, key: &Key) -> Option<Account> {
    capacity::empty(snapshot, key).or_else(|| quotas::empty(key)).or_else(|| ports::empty(snapshot, key))
}
