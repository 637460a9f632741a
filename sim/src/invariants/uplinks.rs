//! Each node connects its provider networks to the bridge in its mapping: a port
//! on any other bridge is unreachable. No load balancer stays on a node without the bridge while an enabled node has it.

use config::source::VALUES_TABLE;
use networks::{Network, Port};
use nodes::uplinks::PhysnetMappings;
use placement::Node;
use store::KeyRange;

use super::balancing::stored;
use super::trunks;
use crate::cell::Cell;

/// The changes that coordinators and nodes have yet to make by themselves.
pub(crate) fn pending(cell: &Cell) -> Vec<String> {
    stored::<Network>(cell).iter().flat_map(|network| check_network(cell, network)).collect()
}

fn check_network(cell: &Cell, network: &Network) -> Vec<String> {
    let Some(provider) = &network.provider else { return Vec::new() };
    let mappings = read_mappings(cell);
    let find_bridge = |node: &Node| mappings.find(node).and_then(|mapping| mapping.bridge(&provider.physical));
    let nodes = stored::<Node>(cell);
    let has_candidate = nodes.iter().any(|node| node.disabled.is_none() && find_bridge(node).is_some());
    let ports = stored::<Port>(cell);
    let mut complaints = Vec::new();
    for (port, name) in trunks::located(&ports).filter(|(port, _)| port.network == network.id) {
        let expected = nodes.iter().find(|node| node.name == name).and_then(find_bridge);
        let actual = cell.machine.uplink_bridge(name, network.id);
        if actual.as_deref() != expected {
            complaints.push(format!("{name} connects the port {} to {actual:?} instead of {expected:?}", port.id));
        }
        if port.balancer().is_some() && expected.is_none() && has_candidate {
            complaints.push(format!("the load balancer of the port {} is disconnected on {name}", port.id));
        }
    }
    complaints
}

/// The mappings in force.
fn read_mappings(cell: &Cell) -> PhysnetMappings {
    let mut mappings = PhysnetMappings::default();
    for (key, entry) in cell.store.durable().range(&KeyRange::prefix(VALUES_TABLE.as_bytes()), usize::MAX).entries {
        mappings.apply(&key, Some(&entry));
    }
    mappings
}
