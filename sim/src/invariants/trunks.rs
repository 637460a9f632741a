//! A node has exactly the subports of the parent ports that it has, and no network without a port: a missing subport is
//! unreachable, and a leftover one gives a guest access to a network that it has lost.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use driver_fake::FakeMachine;
use networks::{Port, PortId};

use super::{Scene, all};

/// The name of all ports that are created to become subports. They are never a NIC.
pub(crate) const SUBPORT_NAME: &str = "subport";

/// The subports of a request that exceeds a transaction. Each such request names all VLAN ids of this range, and no other
/// request names any.
pub(crate) const LARGE_REQUEST_VLANS: Range<u16> = 100..150;

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let Ok(ports) = all::<Port>(scene.reader) else { return vec!["ports cannot be read".to_owned()] };
    let mut complaints = wrong(&ports, scene.machine, scene.guests.keys());
    let applied = ports.iter().filter_map(Port::subport).filter(|it| LARGE_REQUEST_VLANS.contains(&it.vlan)).count();
    if !applied.is_multiple_of(LARGE_REQUEST_VLANS.len()) {
        complaints.push(format!("a request was applied in part: {applied} of its subports are in a trunk"));
    }
    complaints
}

/// Each port that is on a node, with that node. A subport is on its parent's.
pub(super) fn located(ports: &[Port]) -> impl Iterator<Item = (&Port, &str)> {
    let bound: BTreeMap<PortId, &str> = ports.iter().filter_map(|port| Some((port.id, port.node()?))).collect();
    ports.iter().filter_map(move |port| {
        let carrier = port.subport().map_or(port.id, |subport| subport.parent);
        Some((port, *bound.get(&carrier)?))
    })
}

/// The differences between the subports on `nodes` and `ports`.
pub(crate) fn wrong<'n>(ports: &[Port], machine: &FakeMachine, nodes: impl Iterator<Item = &'n String>) -> Vec<String> {
    let mut complaints = Vec::new();
    let candidates: Vec<&Port> = ports.iter().filter(|port| port.standard.name == SUBPORT_NAME).collect();
    for node in nodes.filter(|_| !candidates.is_empty()) {
        let networks = machine.networks(node);
        let present: BTreeSet<PortId> = networks.values().flat_map(|ports| ports.iter().copied()).collect();
        for port in &candidates {
            let is_expected = port.subport().is_some_and(|subport| present.contains(&subport.parent));
            if present.contains(&port.id) != is_expected {
                let verb = if is_expected { "lacks" } else { "still has" };
                complaints.push(format!("{node} {verb} the subport {}", port.id));
            }
            if port.fixed_ips.is_empty() && networks.get(&port.network).is_some_and(|ports| ports.is_empty()) {
                complaints.push(format!("{node} still has the network {} without a port", port.network));
            }
        }
    }
    complaints
}
