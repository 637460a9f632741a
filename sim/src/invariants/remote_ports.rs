//! Each node knows where the remote ports of its networks are: a port with a wrong location is unreachable.

use std::collections::BTreeMap;

use driver::{NetworkId, PortId};
use driver_fake::FakeMachine;
use networks::Port;

use super::{Scene, all};

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let Ok(ports) = all::<Port>(scene.reader) else { return vec!["ports cannot be read".to_owned()] };
    wrong(&ports, scene.machine)
}

/// The differences between the nodes' knowledge and `ports`.
pub(crate) fn wrong(ports: &[Port], machine: &FakeMachine) -> Vec<String> {
    let mut locations: BTreeMap<NetworkId, BTreeMap<PortId, &str>> = BTreeMap::new();
    for port in ports {
        if let Some(node) = port.node() {
            locations.entry(port.network).or_default().insert(port.id, node);
        }
    }
    let mut complaints = Vec::new();
    for (network, ports) in &locations {
        for node in ports.values().copied().collect::<std::collections::BTreeSet<_>>() {
            let remote: BTreeMap<PortId, String> =
                ports.iter().filter(|(_, at)| **at != node).map(|(port, at)| (*port, (*at).to_owned())).collect();
            let known = machine.remote_ports(node, *network);
            if known.as_ref() != Some(&remote) {
                complaints.push(format!(
                    "{node} has {known:?} as the remote ports of network {network}, instead of {remote:?}"
                ));
            }
        }
    }
    complaints
}
