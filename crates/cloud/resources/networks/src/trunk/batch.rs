//! The parts of a validated change of more subports than one transaction writes.
//!
//! Each batch is derived from the stored ports, so it continues wherever the previous one has ended, and leaves a valid
//! trunk. It does not write the trunk's record, whose revision number counts requests.

use std::collections::BTreeSet;

use store::port::LIMITS;
use store::{DecodeError, Reader, Record};

use super::{NewSubport, attach, detach, read_parent, subports_of, write_port};
use crate::error::NetError;
use crate::name::PortId;
use crate::plan::Plan;
use crate::record::port::Port;
use crate::record::trunk::Trunk;

/// Maximum subports of a batch.
const SUBPORTS_MAX: usize = 32;
/// Maximum preconditions and changes of a batch: two for each subport, and for the parent.
pub const OPERATIONS_MAX: usize = 2 * (SUBPORTS_MAX + 1);

/// A port that joins or leaves a trunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedSubport {
    /// The port, and its VLAN id in the trunk.
    pub subport: NewSubport,
    /// Its device owner outside the trunk.
    pub device_owner: String,
}

/// Adds some of `all` that are not in the trunk yet, and returns them. None are left if that is empty.
pub fn add(plan: &mut Plan<'_>, trunk: &Trunk, all: &[ChangedSubport]) -> Result<Vec<NewSubport>, NetError> {
    let members = find_members(plan.reader, trunk)?;
    let missing = all.iter().filter(|changed| !members.contains(&changed.subport.port));
    let batch: Vec<NewSubport> = take_batch(plan.reader, missing).iter().map(|changed| changed.subport).collect();
    if !batch.is_empty() {
        let (parent, revision) = read_parent(plan, trunk)?;
        attach(plan, trunk, &parent, &batch)?;
        write_port(plan, parent, revision);
    }
    Ok(batch)
}

/// Removes some of `all` that are in the trunk. Returns true if there was none.
pub fn remove(plan: &mut Plan<'_>, trunk: &Trunk, all: &[ChangedSubport]) -> Result<bool, NetError> {
    let members = find_members(plan.reader, trunk)?;
    let batch = take_batch(plan.reader, all.iter().filter(|changed| members.contains(&changed.subport.port)));
    if batch.is_empty() {
        return Ok(true);
    }
    for changed in batch {
        if let Some((port, revision)) = plan.reader.get::<Port>(&changed.subport.port)? {
            detach(plan, port, revision, &changed.device_owner);
        }
    }
    let (parent, revision) = read_parent(plan, trunk)?;
    write_port(plan, parent, revision);
    Ok(false)
}

fn find_members(reader: &Reader<'_>, trunk: &Trunk) -> Result<BTreeSet<PortId>, DecodeError> {
    Ok(subports_of(reader, trunk.parent)?.iter().map(|(port, _)| port.id).collect())
}

/// The first of `all` that fit a transaction. Tags can make ports large, but a single record always fits.
fn take_batch<'c>(reader: &Reader<'_>, all: impl Iterator<Item = &'c ChangedSubport>) -> Vec<&'c ChangedSubport> {
    let mut bytes = 0;
    let fitting = all.take(SUBPORTS_MAX).take_while(|changed| {
        let entry = reader.entry(&Port::key_of(&changed.subport.port));
        bytes += entry.and_then(store::Entry::record).map_or(0, |record| record.len());
        bytes <= LIMITS.value_bytes
    });
    fitting.collect()
}
