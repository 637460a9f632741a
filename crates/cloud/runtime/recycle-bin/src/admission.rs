//! Adds entries to the transactions of deletions. It never refuses a deletion: an entry that does not fit is left out.
//!
//! At a limit, an entry is left out if it would be the first victim. Otherwise it is written, and the release reconciler
//! removes the excess, as it does after concurrent deletions.

use bytes::Bytes;
use config::keys;
use config::source::cell_integer;
use store::port::LIMITS;
use store::{Key, Op, Reader, Record, Txn};

use crate::account::{Account, Rank, list_charges};
use crate::entry::{BinEntry, GIB};
use crate::ledger::Ledger;

/// The part of a transaction that entries leave to a commit hook or to a workflow's journal.
const RESERVED_OPERATIONS: usize = 8;
const RESERVED_BYTES: usize = 32 << 10;
/// An entry grows a little when its state changes, or its secrets are encrypted again.
const ENTRY_BYTES_MAX: usize = LIMITS.value_bytes - 4096;
/// The part of an entry for its saved records. Its name and its other fields need the rest.
const RECORDS_BYTES_MAX: usize = ENTRY_BYTES_MAX - 4096;
/// The note of an entry that lacks some of its resource's metadata.
const TRIMMED: &str = "trimmed";

/// The configured limits of one account, in its unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The account.
    pub account: Account,
    /// The most of each project.
    pub project: u64,
    /// The most of all projects.
    pub cell: u64,
}

impl Limit {
    /// All limits.
    pub fn read_all(reader: &Reader<'_>) -> [Limit; 3] {
        let project = cell_integer(reader, keys::BIN_PROJECT_ENTRIES.spec());
        let cell = cell_integer(reader, keys::BIN_CELL_ENTRIES.spec());
        let project_bytes = cell_integer(reader, keys::BIN_PROJECT_GIB.spec()).saturating_mul(GIB);
        [
            Limit { account: Account::DataEntries, project, cell },
            Limit { account: Account::MetadataEntries, project, cell },
            // The cell's data is bounded by the free space of each location.
            Limit { account: Account::Data, project: project_bytes, cell: u64::MAX },
        ]
    }

    /// The amount to release next. Victims are of the largest project, which is the first to exceed its limit.
    pub fn excess(&self, ledger: &Ledger) -> u64 {
        let largest = ledger.projects(&self.account).next().map_or(0, |(_, amount)| amount);
        largest.saturating_sub(self.project).max(ledger.usage(&self.account).retained.saturating_sub(self.cell))
    }

    fn admits(&self, ledger: &Ledger, entry: &BinEntry, rank: &Rank, amount: u64) -> bool {
        // Such an entry would displace others, and then be released itself.
        if amount > self.project.min(self.cell) {
            return false;
        }
        let Some(victims) = ledger.find_victims(&self.account) else { return true };
        let own = victims.amount_of(&entry.project).saturating_add(amount);
        let is_cell_full = ledger.usage(&self.account).retained.saturating_add(amount) > self.cell;
        let is_largest = victims.projects().next().is_none_or(|(_, largest)| own >= largest);
        let loses_entry = own > self.project || (is_cell_full && is_largest);
        !(loses_entry && victims.is_first(&entry.project, rank))
    }
}

/// Adds `entry` to the otherwise complete transaction of a deletion, if the bin [`admits`] it. Returns whether it did.
pub fn retain(reader: &Reader<'_>, txn: &mut Txn, entry: &BinEntry) -> bool {
    let encoded = EncodedEntry::new(entry);
    encoded.is_admitted(reader) && encoded.add_to(txn)
}

/// Whether the bin's limits allow `entry`. A refusal is logged.
pub fn admits(reader: &Reader<'_>, entry: &BinEntry) -> bool {
    EncodedEntry::new(entry).is_admitted(reader)
}

/// [`retain`] for an entry that was admitted earlier. Only the limits of a transaction apply.
pub fn insert(txn: &mut Txn, entry: &BinEntry) -> bool {
    EncodedEntry::new(entry).add_to(txn)
}

/// Drops new entries from a transaction that has grown beyond `operations_max` after they were added. Entries with disks
/// or owned keys stay, because nothing else would erase those.
pub fn shed_entries(txn: &mut Txn, operations_max: usize) {
    for position in (0..txn.ops.len()).rev() {
        if txn.operations() <= operations_max {
            return;
        }
        if let Op::Put(key, value) = &txn.ops[position]
            && key.as_bytes().starts_with(BinEntry::TABLE.as_bytes())
            && txn.preconditions.iter().all(|precondition| precondition.key() != key)
            && let Ok(entry) = BinEntry::decode(value)
            && !entry.needs_erase()
            && entry.owned_keys.is_empty()
        {
            log_refusal(&entry, "its transaction is full");
            txn.ops.remove(position);
        }
    }
}

impl BinEntry {
    /// Shrinks its copy of `record` until the entry can be stored. Each call of `shrink` removes some metadata, and returns
    /// whether there was any. Otherwise a tenant could make a deletion final by padding the resource.
    pub fn trim<R: Record>(&mut self, mut record: R, shrink: impl Fn(&mut R) -> bool) {
        while self.is_oversized() && shrink(&mut record) {
            if let Some(saved) = self.records.iter_mut().find(|saved| saved.key == record.key()) {
                saved.value = record.encode();
            }
            self.notes.insert(TRIMMED.to_owned(), String::new());
        }
    }

    /// The note for a plan, if the entry was [trimmed](BinEntry::trim).
    pub fn describe_trimming(&self) -> Option<String> {
        let text = "its metadata was too large for the recycle bin, and does not return completely";
        self.notes.contains_key(TRIMMED).then(|| text.to_owned())
    }

    fn is_oversized(&self) -> bool {
        let bytes: usize = self.records.iter().map(|saved| saved.key.as_bytes().len() + saved.value.len()).sum();
        bytes > RECORDS_BYTES_MAX
    }
}

struct EncodedEntry<'e> {
    entry: &'e BinEntry,
    key: Key,
    value: Bytes,
}

impl<'e> EncodedEntry<'e> {
    fn new(entry: &'e BinEntry) -> EncodedEntry<'e> {
        EncodedEntry { entry, key: BinEntry::key_of(&entry.id), value: entry.encode() }
    }

    fn bytes(&self) -> usize {
        self.key.as_bytes().len() + self.value.len()
    }

    fn is_storable(&self) -> bool {
        let fits = self.value.len() <= ENTRY_BYTES_MAX && self.key.as_bytes().len() <= LIMITS.key_bytes;
        if !fits {
            log_refusal(self.entry, "its records are too large");
        }
        fits
    }

    fn is_admitted(&self, reader: &Reader<'_>) -> bool {
        if !self.is_storable() {
            return false;
        }
        // Reading the ledger would load the whole table, or fail the deletion on an unreadable entry.
        if !reader.is_complete() || reader.has_unreadable() {
            return true;
        }
        let ledger = Ledger::of(reader);
        let rank = Rank::of(self.entry, self.key.clone());
        let charges = list_charges(self.entry, self.bytes());
        let is_admitted = Limit::read_all(reader).iter().all(|limit| {
            let charge = charges.iter().find(|(account, _)| *account == limit.account);
            charge.is_none_or(|(_, amount)| limit.admits(ledger, self.entry, &rank, *amount))
        });
        if !is_admitted {
            log_refusal(self.entry, "the bin is at a limit");
        }
        is_admitted
    }

    fn add_to(self, txn: &mut Txn) -> bool {
        // Two parts of one deletion may remove the same connection, and the store refuses a key that is written twice.
        if txn.ops.iter().any(|op| *op.key() == self.key) {
            return true;
        }
        if !self.is_storable() {
            return false;
        }
        let written: usize = txn.ops.iter().map(|op| if let Op::Put(_, value) = op { value.len() } else { 0 }).sum();
        if txn.operations() + RESERVED_OPERATIONS >= LIMITS.operations
            || written + self.bytes() + RESERVED_BYTES > LIMITS.bytes
        {
            log_refusal(self.entry, "its transaction is full");
            return false;
        }
        // It needs no precondition: the deletion's own lets only one attempt succeed.
        txn.put(self.key, self.value);
        true
    }
}

fn log_refusal(entry: &BinEntry, cause: &'static str) {
    tracing::info!(
        project = %entry.project, kind = entry.id.kind.as_str(), id = entry.id.resource, cause,
        "a deletion is not retained in the recycle bin"
    );
}
