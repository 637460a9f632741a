//! Each node has the members of the security groups and address groups that its ports' rules name: a wrong list admits
//! or drops the wrong traffic.

use std::collections::{BTreeMap, BTreeSet};

use driver_fake::FakeMachine;
use networks::{AddressGroup, Port, Remote, SecurityGroup};

use super::balancing::stored;
use super::{Scene, all, trunks};
use crate::cell::Cell;

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let (Ok(ports), Ok(groups)) = (all::<Port>(scene.reader), all::<SecurityGroup>(scene.reader)) else {
        return vec!["ports or security groups cannot be read".to_owned()];
    };
    let Ok(address_groups) = all::<AddressGroup>(scene.reader) else {
        return vec!["address groups cannot be read".to_owned()];
    };
    wrong(&ports, &groups, address_groups, scene.machine)
}

/// The members that nodes have not applied. Only address groups change without an operation or a new location of a port.
pub(crate) fn pending(cell: &Cell) -> Vec<String> {
    let address_groups = stored::<AddressGroup>(cell);
    if address_groups.is_empty() {
        return Vec::new();
    }
    wrong(&stored::<Port>(cell), &stored::<SecurityGroup>(cell), address_groups, &cell.machine)
}

fn wrong(
    ports: &[Port],
    groups: &[SecurityGroup],
    address_groups: Vec<AddressGroup>,
    machine: &FakeMachine,
) -> Vec<String> {
    let (mut members, mut named) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeSet::new());
    members.extend(address_groups.into_iter().map(|group| (group.id.on_nodes(), group.addresses)));
    let nodes: BTreeMap<_, _> = trunks::located(ports).map(|(port, node)| (port.id, node)).collect();
    for port in ports {
        for group in groups.iter().filter(|group| port.groups.contains(&group.id)) {
            let pairs = port.allowed_pairs.iter().map(|pair| pair.address.trunc());
            let ranges = members.entry(group.id).or_default();
            ranges.extend(pairs.chain(port.fixed_ips.iter().map(|fixed| fixed.address.into())));
            for rule in group.rules.iter().filter(|_| port.admin_state_up) {
                let remote = match rule.remote {
                    Remote::Group(remote) => remote,
                    Remote::AddressGroup(remote) => remote.on_nodes(),
                    Remote::Any | Remote::Prefix(_) => continue,
                };
                named.extend(nodes.get(&port.id).map(|node| (*node, port.network, remote)));
            }
        }
    }
    let mut complaints = Vec::new();
    for (node, network, group) in named {
        let state = machine.group(node, network, group);
        let known: BTreeSet<_> = state.iter().flat_map(|state| state.members.iter()).collect();
        let expected = members.get(&group).cloned().unwrap_or_default();
        if known != expected {
            complaints.push(format!("{node} has {known:?} as the members of group {group}, instead of {expected:?}"));
        }
    }
    complaints
}
