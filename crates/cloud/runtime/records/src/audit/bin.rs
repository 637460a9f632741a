//! The invariants of the recycle bin, and the disks that its entries account for.
//!
//! A resource with data either exists or has one entry; it has both only while an operation deletes or restores it.
//! Otherwise the entry's release would erase data that is in use.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::record::{busy_key, next_key};
use node_spec::{GuestId, VolumeId};
use recycle_bin::{BinEntry, EntryKind, EntryState, Location};
use servers::Server;
use servers::recycle::replaced::is_unconfirmed;
use store::{DecodeError, Reader, Record};
use volumes::VolumeRecord;

use crate::audit::account::{FindingKind, Ledger};
use crate::audit::snapshot::all;

pub(crate) fn check(reader: &Reader<'_>, ledger: &mut Ledger) {
    let mut with_disks = BTreeSet::new();
    for entry in all::<BinEntry>(reader) {
        let mut report = |kind: FindingKind, text: &str| {
            let behind = vec![format!("the deleted {} {}", entry.id.kind, entry.id.resource)];
            ledger.report(kind, entry.key(), text.to_owned(), behind);
        };
        for saved in &entry.records {
            let value = store::Value::Record(saved.value.clone());
            let stored = store::Entry { value, created: store::Revision::ZERO, modified: store::Revision::ZERO };
            if let Some(damage) = crate::table_of(saved.key.as_bytes()).and_then(|table| (table.damage)(&stored)) {
                report(FindingKind::Damaged, &damage);
            }
        }
        if !entry.needs_erase() {
            continue;
        }
        if !with_disks.insert(entry.id.resource.clone()) {
            report(FindingKind::NoHolder, "another entry has the same disks");
        }
        if is_busy(reader, &entry) {
            continue;
        }
        let records = [Server::key_of_text(&entry.id.resource), VolumeRecord::key_of_text(&entry.id.resource)];
        let problem = match (entry.state, records.iter().any(|key| reader.entry(key).is_some())) {
            (EntryState::Retained, false) | (EntryState::Restoring, true) => continue,
            (EntryState::Retained | EntryState::Releasing(_), true) => "its disks belong to a resource that exists",
            (EntryState::Restoring, false) => "it is being restored, and its resource does not exist",
            (EntryState::Releasing(_), false) => "it is released, and no operation erases its disks",
        };
        report(FindingKind::NoHolder, problem);
    }
}

fn is_busy(reader: &Reader<'_>, entry: &BinEntry) -> bool {
    [busy_key(&entry.id.resource), next_key(&entry.id.resource)].iter().any(|key| reader.entry(key).is_some())
}

/// The deleted disks of one node or pool, each with whether it must be present. While an operation runs, it need not be.
#[derive(Default)]
pub(crate) struct RetainedDisks {
    pub(crate) guests: BTreeMap<GuestId, bool>,
    pub(crate) volumes: BTreeMap<VolumeId, bool>,
}

impl RetainedDisks {
    pub(crate) fn read(reader: &Reader<'_>, location: &Location) -> Result<RetainedDisks, DecodeError> {
        let mut disks = RetainedDisks::default();
        for found in reader.all::<BinEntry>() {
            let (entry, _) = found?;
            if entry.holdings.iter().all(|holding| holding.location != *location) {
                continue;
            }
            let is_required = entry.is_retained() && !is_busy(reader, &entry);
            let is_node = matches!(location, Location::Node(_));
            if entry.id.kind == EntryKind::Server && is_node {
                // Deleting a lost server accepts its loss. Its node may have been replaced, and then retains nothing.
                let was_lost = entry.saved::<Server>().is_ok_and(|server| server.is_lost());
                let guest = entry.id.resource.parse::<GuestId>().ok();
                disks.guests.extend(guest.map(|guest| (guest, is_required && !was_lost && !is_unconfirmed(&entry))));
            }
            for volume in entry.saved_all::<VolumeRecord>() {
                let volume = volume?;
                // A server can have files on its node, and its root disk in a pool.
                if volume.node.is_some() && volume.pool.is_none() == is_node {
                    disks.volumes.insert(volume.id, is_required);
                }
            }
        }
        Ok(disks)
    }
}
