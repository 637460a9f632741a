//! Chooses the hosts of a reservation's slots: a pure function of the records and the proposed hosts.

use std::collections::BTreeMap;

use placement::{Allocations, Claim, ClaimError, Holder, Manifest, Node};
use store::{DecodeError, Reader, Txn};

use crate::location::GroupPlacement;
use crate::reservation::{CONSUMER, Reservation};

/// The reason reported if no host gives a more specific one.
const TOO_FEW: &str = "there are too few hosts";

/// Why the slots cannot be allocated.
#[derive(Debug)]
pub(super) enum SlotsError {
    /// These hosts lack the capacity.
    NoCapacity(String),
    /// A record cannot be read.
    Damaged(DecodeError),
}

impl From<DecodeError> for SlotsError {
    fn from(error: DecodeError) -> SlotsError {
        SlotsError::Damaged(error)
    }
}

/// The order in which hosts are used, unless the server group's policy decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FillOrder {
    /// Round-robin.
    RoundRobin,
    /// Fill each host before the next: a transaction fits more slots on fewer hosts.
    Pack,
}

/// Claims a slot for each server on `hosts`, subject to capacity and the server group's policy.
pub(super) fn allocate(
    reader: &Reader<'_>,
    reservation: &Reservation,
    group: &GroupPlacement,
    resources: &BTreeMap<String, u64>,
    hosts: &[String],
    order: FillOrder,
) -> Result<Txn, SlotsError> {
    let mut nodes = Vec::new();
    for host in hosts {
        nodes.extend(reader.get::<Node>(host)?.map(|(node, _)| node));
    }
    if group.policy != "affinity" {
        return allocate_among(reader, reservation, group, resources, nodes, order);
    }
    // All on the first host that has capacity for all.
    let mut refusal = TOO_FEW.to_owned();
    for node in nodes {
        match allocate_among(reader, reservation, group, resources, vec![node], order) {
            Err(SlotsError::NoCapacity(reason)) => refusal = reason,
            ended => return ended,
        }
    }
    Err(SlotsError::NoCapacity(refusal))
}

fn allocate_among(
    reader: &Reader<'_>,
    reservation: &Reservation,
    group: &GroupPlacement,
    resources: &BTreeMap<String, u64>,
    mut nodes: Vec<Node>,
    order: FillOrder,
) -> Result<Txn, SlotsError> {
    let mut manifest = Manifest::new(reader);
    let mut next = 0;
    nodes.retain(|node| group.free_slots(&node.name) > 0);
    // How many more servers of the group each node may have.
    let mut remaining: Vec<u32> = nodes.iter().map(|node| group.free_slots(&node.name)).collect();
    for slot in &reservation.slots {
        let (at, takes) = first_fit(&manifest, &nodes, next, resources)?;
        let claim = Claim {
            consumer: *slot,
            holder: Holder::Consumer,
            allocations: takes,
            project: reservation.project.to_string(),
            user: String::new(),
            consumer_type: CONSUMER.into(),
            changes: 0,
            client_updated: None,
        };
        manifest.take_new(&claim).map_err(|error| SlotsError::NoCapacity(error.to_string()))?;
        next = if group.policy == "soft-affinity" || order == FillOrder::Pack { at } else { at + 1 };
        remaining[at] -= 1;
        if remaining[at] == 0 {
            (next, _) = (at, (remaining.remove(at), nodes.remove(at)));
        }
    }
    Ok(manifest.finish())
}

/// The first of `nodes` with capacity for one more slot, starting at `next` and wrapping around.
fn first_fit(
    manifest: &Manifest<'_>,
    nodes: &[Node],
    next: usize,
    resources: &BTreeMap<String, u64>,
) -> Result<(usize, Allocations), SlotsError> {
    let mut refusal = TOO_FEW.to_owned();
    for tried in 0..nodes.len() {
        let at = (next + tried) % nodes.len();
        match manifest.divide(nodes[at].provider, resources) {
            Ok(takes) => return Ok((at, takes)),
            Err(ClaimError::Damaged(error)) => return Err(error.into()),
            Err(error @ (ClaimError::NoCapacity { .. } | ClaimError::NoProvider(_))) => refusal = error.to_string(),
        }
    }
    Err(SlotsError::NoCapacity(refusal))
}
