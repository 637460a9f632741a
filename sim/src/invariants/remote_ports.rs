//! Each node knows where the remote ports of its networks are, and the current endpoints of their nodes: a port with a wrong
//! location is unreachable.

use std::collections::BTreeMap;

use driver::{NetworkId, PortId};
use driver_fake::FakeMachine;
use networks::Port;

use super::{Scene, all, trunks};

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let Ok(ports) = all::<Port>(scene.reader) else { return vec!["ports cannot be read".to_owned()] };
    wrong(&ports, scene.machine)
}

/// The differences between the nodes' knowledge and `ports`.
pub(crate) fn wrong(ports: &[Port], machine: &FakeMachine) -> Vec<String> {
    let mut locations: BTreeMap<NetworkId, BTreeMap<PortId, &str>> = BTreeMap::new();
    for (port, node) in trunks::located(ports) {
        locations.entry(port.network).or_default().insert(port.id, node);
    }
    let mut complaints = Vec::new();
    for (network, ports) in &locations {
        for node in ports.values().copied().collect::<std::collections::BTreeSet<_>>() {
            let remote: BTreeMap<PortId, String> =
                ports.iter().filter(|(_, at)| **at != node).map(|(port, at)| (*port, (*at).to_owned())).collect();
            complaints.extend(remote.values().find_map(|peer| wrong_peer(machine, node, peer)));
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

/// The address inside the tunnel derives from the key, so it also shows a key from before a boot.
fn wrong_peer(machine: &FakeMachine, node: &str, peer: &str) -> Option<String> {
    let known = machine.underlay(node).and_then(|underlay| Some(underlay.peers.get(peer)?.vxlan_endpoint));
    let actual = machine.underlay(peer).and_then(|underlay| underlay.own);
    (known.is_none() || known != actual)
        .then(|| format!("{node} has {known:?} as the endpoint of {peer}, instead of {actual:?}"))
}
