//! Deleted resources and removed connections, as entries of the recycle bin.
//!
//! Entries are derived from a finished transaction, so they cover its side effects too: the association of a deleted
//! port, or the rules that refer to a deleted group. A resource is saved without its connections, each of which can then
//! have a conflict of its own.
//!
//! Out of scope: the reverse direction ([`crate::restore`]), and the attachments of ports to servers and load balancers,
//! which belong to their crates.

mod connection;
mod removals;

use std::collections::BTreeMap;
use std::time::Duration;

use recycle_bin::{BinEntry, Deletion, EntryKind};
use store::{DecodeError, Reader, Txn};
use world::World;

use crate::import::Blueprint;
use crate::record::port::Port;
use crate::segment::Segment;
use removals::Removal;

pub use connection::{Connection, Link, Mapping, describe_rule};

/// Maximum connections of a transaction that get an entry each. Beyond that, those of one kind share entries.
const SEPARATE_CONNECTIONS_MAX: usize = 4;
/// The size from which a shared entry takes no more connections, well below the store's limit for a value.
const SHARED_ENTRY_BYTES: usize = 128 * 1024;

/// A deleted resource.
#[derive(Clone, Debug)]
pub struct DeletedResource {
    /// Its record.
    pub blueprint: Blueprint,
    /// The VNI of a network or router.
    pub vni: Option<u32>,
    /// The port with its addresses, for a port or a floating IP.
    pub port: Option<Port>,
}

impl DeletedResource {
    /// The resource of `entry`. `None` for a connection, and for the entries of other services.
    pub fn decode(entry: &BinEntry) -> Result<Option<DeletedResource>, DecodeError> {
        #[expect(clippy::wildcard_enum_match_arm, reason = "the other kinds belong to other modules")]
        let blueprint = match entry.id.kind {
            EntryKind::AddressScope => Blueprint::AddressScope(entry.saved()?),
            EntryKind::SubnetPool => Blueprint::SubnetPool(entry.saved()?),
            EntryKind::QosPolicy => Blueprint::QosPolicy(entry.saved()?),
            EntryKind::AddressGroup => Blueprint::AddressGroup(entry.saved()?),
            EntryKind::SecurityGroup => Blueprint::SecurityGroup(entry.saved()?),
            EntryKind::Network => Blueprint::Network(entry.saved()?),
            EntryKind::Subnet => Blueprint::Subnet(entry.saved()?),
            EntryKind::Port => Blueprint::Port(entry.saved()?),
            EntryKind::Trunk => Blueprint::Trunk { trunk: entry.saved()?, subports: Vec::new() },
            EntryKind::Router => Blueprint::Router { router: entry.saved()?, gateway_port: None },
            EntryKind::FloatingIp => Blueprint::FloatingIp(entry.saved()?),
            _ => return Ok(None),
        };
        let vni = entry.saved_all::<Segment>().next().transpose()?.map(|segment| segment.number);
        let port = entry.saved_all::<Port>().next().transpose()?;
        Ok(Some(DeletedResource { blueprint, vni, port }))
    }
}

/// The note of a security group whose deletion has removed rules of other projects.
pub const FOREIGN_RULES: &str = "foreign_rules";

/// Adds entries for the resources and connections that `txn` removes, within the bin's limits. Call it once, and last.
pub fn retain(world: &World, reader: &Reader<'_>, txn: &mut Txn) {
    for entry in build_entries(reader, txn, &|deletion| recycle_bin::new_entry(world, reader, deletion)) {
        recycle_bin::retain(reader, txn, &entry);
    }
}

/// [`retain`] for a step of an operation, whose request has been granted this `retention`.
pub fn retain_for(world: &World, reader: &Reader<'_>, txn: &mut Txn, retention: Duration) {
    retain_with(reader, txn, &|deletion| BinEntry::new(world, reader, deletion, retention));
}

/// [`retain_for`] with the caller's empty entries, which can name the request.
pub fn retain_with(reader: &Reader<'_>, txn: &mut Txn, create: &dyn Fn(Deletion<'_>) -> BinEntry) {
    for entry in build_entries(reader, txn, &|deletion| Some(create(deletion))) {
        recycle_bin::insert(txn, &entry);
    }
}

fn build_entries(
    reader: &Reader<'_>,
    txn: &Txn,
    new_entry: &dyn Fn(Deletion<'_>) -> Option<BinEntry>,
) -> Vec<BinEntry> {
    let removals = removals::list(reader, txn).unwrap_or_else(|error| {
        tracing::warn!(%error, "a deletion is not retained in the recycle bin");
        Vec::new()
    });
    let rules = removals.iter().filter(|it| it.kind == EntryKind::SecurityGroupRule);
    let rule_owners: Vec<_> = rules.map(|it| it.project.clone()).collect();
    let build = |removal: Removal| {
        let Removal { project, kind, id, name, created, records, reservation } = removal;
        let mut entry = new_entry(Deletion { project: &project, kind, resource: &id, name: &name, created })?;
        entry.records = records;
        if kind == EntryKind::SecurityGroup && rule_owners.iter().any(|owner| *owner != project) {
            entry.notes.insert(FOREIGN_RULES.to_owned(), String::new());
        }
        reservation.add_to(&mut entry);
        Some(entry)
    };
    let mut entries: Vec<BinEntry> = removals.into_iter().filter_map(build).collect();
    // Resources come first, in case the transaction cannot take every entry.
    let connections: Vec<BinEntry> = entries.extract_if(.., |entry| entry.id.kind.is_connection()).collect();
    entries.extend(if connections.len() > SEPARATE_CONNECTIONS_MAX { combine(connections) } else { connections });
    entries
}

/// Merges the entries of each project and kind. One write can remove more connections than a transaction has operations.
fn combine(entries: Vec<BinEntry>) -> Vec<BinEntry> {
    let mut shared = BTreeMap::new();
    for entry in entries {
        let alike: &mut Vec<BinEntry> = shared.entry((entry.project.clone(), entry.id.kind)).or_default();
        let weigh = |entry: &BinEntry| entry.records.iter().map(|saved| saved.value.len()).sum::<usize>();
        match alike.last_mut() {
            Some(last) if weigh(last) < SHARED_ENTRY_BYTES => {
                last.name = "several, removed together".to_owned();
                last.created = last.created.earlier(entry.created);
                last.records.extend(entry.records);
                last.references.extend(entry.references);
                last.holdings.extend(entry.holdings);
            }
            Some(_) | None => alike.push(entry),
        }
    }
    shared.into_values().flatten().collect()
}
