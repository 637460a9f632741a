//! The capacity of pools and the identity of NFS shares, derived from the reports in the nodes' records.
//!
//! Only the reports of nodes for which a pool is configured count, so no other node can make it unusable.

use node_spec::known_bugs::Version;
use node_spec::pool::{PoolReport, PoolSpace, display_name};
use placement::Node;
use recycle_bin::{Account, Ledger, Location};
use store::{Index, Key, Reader, Record, Terms};

use crate::error::VolumeError;
use crate::reach;

/// The index of nodes by `POOL/MARKER/TIME` of each report. A Ceph pool's marker is empty.
const BY_REPORT: &str = "node by pool report";

pub(crate) fn index() -> Index {
    Index::of::<Node>(BY_REPORT, terms)
}

fn terms(node: &Node, terms: &mut Terms) {
    let reports = PoolReport::all(&node.facts).filter(|(_, it)| it.space.is_some() || it.marker.is_some());
    terms.extend(
        reports
            .filter(|_| !node.is_retired())
            .map(|(pool, report)| format!("{pool}/{}/{:020}", report.marker.unwrap_or_default(), report.measured_us)),
    );
}

/// The report of the node with this key.
fn report(reader: &Reader<'_>, key: &Key, pool: &str) -> Option<PoolReport> {
    let (node, _) = Node::decode_entry(reader.entry(key)?).ok()?;
    PoolReport::of(&node.facts, pool).filter(|_| reach::is_configured(reader, &node, pool))
}

/// The marker of an NFS pool's share: the oldest that any node has found. A share that was mounted by mistake has
/// received its marker later.
pub fn marker(reader: &Reader<'_>, pool: &str) -> Option<String> {
    let prefix = format!("{pool}/");
    reader.terms_under(BY_REPORT, &prefix, (None, None)).find_map(|(_, key)| report(reader, key, pool))?.marker
}

/// The latest measurement of a pool, by a node that can use it.
pub fn space(reader: &Reader<'_>, pool: &str) -> Option<PoolSpace> {
    find_latest_report(reader, pool)?.space
}

/// The report with that measurement.
pub fn find_latest_report(reader: &Reader<'_>, pool: &str) -> Option<PoolReport> {
    let prefix = format!("{pool}/{}/", marker(reader, pool).unwrap_or_default());
    let newest_first = reader.terms_under(BY_REPORT, &prefix, (None, None)).rev();
    newest_first.filter_map(|(_, key)| report(reader, key, pool)).find(|report| report.space.is_some())
}

/// The version with a known bug that an OSD of a Ceph pool runs, according to the latest measurement.
pub fn bad_version(reader: &Reader<'_>, pool: &str) -> Option<Version> {
    let prefix = format!("{pool}//");
    reader
        .terms_under(BY_REPORT, &prefix, (None, None))
        .rev()
        .find_map(|(_, key)| report(reader, key, pool))?
        .bad_version
}

/// Refuses to migrate existing data into such a pool.
pub(crate) fn require_safe_version(reader: &Reader<'_>, pool: Option<&str>) -> Result<(), VolumeError> {
    match pool.filter(|pool| bad_version(reader, pool).is_some()) {
        Some(pool) => Err(VolumeError::Conflict(format!(
            "Backend {pool} runs a version of Ceph that can damage data. Choose another volume type, or contact your operator."
        ))),
        None => Ok(()),
    }
}

/// Why a node with this report cannot use a pool whose share has `marker`, if it cannot.
pub fn fault(report: PoolReport, marker: Option<&str>) -> Option<String> {
    let other_share = || "it has mounted another share than the other nodes: mount the pool's share".to_owned();
    report.error.or_else(|| (report.marker.as_deref() != marker).then(other_share))
}

/// Whether the recycle bin has disks in a pool that it can release, or is erasing.
fn has_reclaimable_space(reader: &Reader<'_>, pool: &str) -> bool {
    let ledger = Ledger::of(reader);
    let account = Account::Location(Location::Pool(pool.to_owned()));
    ledger.usage(&account).releasing > 0 || ledger.victims(&account).next().is_some()
}

/// Refuses new data in a full pool, unless the recycle bin is about to free space, for which the node then waits.
pub fn require_space(reader: &Reader<'_>, pool: Option<&str>) -> Result<(), VolumeError> {
    match pool
        .filter(|pool| space(reader, pool).is_some_and(PoolSpace::is_full) && !has_reclaimable_space(reader, pool))
    {
        Some(pool) => Err(VolumeError::Conflict(format!(
            "Backend {} is full. Delete volumes or snapshots, choose another volume type, or contact your operator.",
            display_name(pool)
        ))),
        None => Ok(()),
    }
}

/// Chooses among the backends that a volume type matches, in the order of [`crate::VolumeType::backends`]. A type that
/// allows local disks gets the first. One that requires a pool gets `current`, or else the one with the most free space.
pub(crate) fn choose(reader: &Reader<'_>, backends: Vec<Option<String>>, current: Option<&str>) -> Option<String> {
    if backends.contains(&None) {
        return backends.into_iter().next().flatten();
    }
    // An unknown capacity ranks below any pool with space, and above a full one.
    let rank = |pool: &String| {
        let free = space(reader, pool).map_or(1, |space| if space.is_full() { 0 } else { space.free_bytes });
        std::cmp::Reverse((current == Some(pool.as_str()), free))
    };
    backends.into_iter().flatten().min_by_key(rank)
}
