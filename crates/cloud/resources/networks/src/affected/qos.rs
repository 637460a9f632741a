//! Tracks the ports and networks that have a QoS policy, so that a change of it reaches only their nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::Tracker;
use super::changes::{ChangeSet, Topic, Urgency};
use super::maps::remove;
use crate::name::{NetworkId, PortId, QosPolicyId};

/// The policies of ports, or of networks, indexed in both directions.
#[derive(Debug)]
pub(super) struct PolicyUsers<I> {
    policies: BTreeMap<I, QosPolicyId>,
    users: BTreeMap<QosPolicyId, BTreeSet<I>>,
}

impl<I> Default for PolicyUsers<I> {
    fn default() -> PolicyUsers<I> {
        PolicyUsers { policies: BTreeMap::new(), users: BTreeMap::new() }
    }
}

impl<I: Copy + Ord> PolicyUsers<I> {
    /// Records the policy of a port or a network.
    pub(super) fn note(&mut self, id: I, now: Option<QosPolicyId>) {
        if let Some(before) = self.policies.remove(&id) {
            remove(&mut self.users, &before, &id);
        }
        if let Some(policy) = now {
            self.policies.insert(id, policy);
            self.users.entry(policy).or_default().insert(id);
        }
    }

    fn of(&self, policy: QosPolicyId) -> impl Iterator<Item = I> {
        self.users.get(&policy).into_iter().flatten().copied()
    }
}

/// All users of policies.
#[derive(Debug, Default)]
pub(super) struct QosUsers {
    pub(super) ports: PolicyUsers<PortId>,
    pub(super) networks: PolicyUsers<NetworkId>,
}

impl Tracker {
    /// The effect of a changed policy on the bound ports that obey it.
    pub(super) fn qos_policy_changed(&self, policy: QosPolicyId, out: &mut ChangeSet) {
        let inheriting = self.qos.networks.of(policy).flat_map(|network| self.topics.ports(Topic::Network(network)));
        let inheriting = inheriting.copied().filter(|port| !self.qos.ports.policies.contains_key(port));
        for port in self.qos.ports.of(policy).chain(inheriting) {
            if let Some(node) = self.ports.get(&port).and_then(|port| port.node.as_ref()) {
                out.on(node, Urgency::Prompt).ports.insert(port);
            }
        }
    }
}
