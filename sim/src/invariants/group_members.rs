//! Each node has the members of the security groups that its ports' rules name: a wrong list admits or drops the wrong
//! traffic.

use std::collections::{BTreeMap, BTreeSet};

use networks::{Port, Remote, SecurityGroup};

use super::{Scene, all};

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let (Ok(ports), Ok(groups)) = (all::<Port>(scene.reader), all::<SecurityGroup>(scene.reader)) else {
        return vec!["ports or security groups cannot be read".to_owned()];
    };
    let (mut members, mut named) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeSet::new());
    for port in &ports {
        for group in groups.iter().filter(|group| port.groups.contains(&group.id)) {
            let pairs = port.allowed_pairs.iter().map(|pair| pair.address.trunc());
            let ranges = members.entry(group.id).or_default();
            ranges.extend(pairs.chain(port.fixed_ips.iter().map(|fixed| fixed.address.into())));
            for rule in group.rules.iter().filter(|_| port.admin_state_up) {
                if let (Some(node), Remote::Group(remote)) = (port.node(), rule.remote) {
                    named.insert((node, port.network, remote));
                }
            }
        }
    }
    let mut complaints = Vec::new();
    for (node, network, group) in named {
        let state = scene.machine.group(node, network, group);
        let known: BTreeSet<_> = state.iter().flat_map(|state| state.members.iter()).collect();
        let expected = members.get(&group).cloned().unwrap_or_default();
        if known != expected {
            complaints.push(format!("{node} has {known:?} as the members of group {group}, instead of {expected:?}"));
        }
    }
    complaints
}
