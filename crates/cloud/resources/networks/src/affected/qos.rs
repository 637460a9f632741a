//! Tracks the users of QoS policies, so that a change of rules reaches only the nodes that apply them.

use std::collections::{BTreeMap, BTreeSet};

use node_spec::qos::PortQos;

use super::Tracker;
use super::changes::{ChangeSet, Topic, Urgency};
use super::maps::remove;
use crate::floating::FloatingIp;
use crate::name::{FloatingIpId, NetworkId, PortId, QosPolicyId, RouterId};
use crate::qos::QosPolicy;
use crate::router::Router;

/// The source of the rules of a floating IP or a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Own(QosPolicyId),
    /// The policy of this external network, if it has one.
    Network(NetworkId),
}

impl Source {
    fn new(own: Option<QosPolicyId>, network: NetworkId) -> Source {
        own.map_or(Source::Network(network), Source::Own)
    }
}

/// The policies of one type of resource, indexed in both directions.
#[derive(Debug)]
pub(super) struct PolicyUsers<I, P = QosPolicyId> {
    policies: BTreeMap<I, P>,
    users: BTreeMap<P, BTreeSet<I>>,
}

impl<I, P> Default for PolicyUsers<I, P> {
    fn default() -> PolicyUsers<I, P> {
        PolicyUsers { policies: BTreeMap::new(), users: BTreeMap::new() }
    }
}

impl<I: Copy + Ord, P: Copy + Ord> PolicyUsers<I, P> {
    /// Records the policy of a resource. Returns whether it has changed.
    pub(super) fn note(&mut self, id: I, now: Option<P>) -> bool {
        let before = self.policies.remove(&id);
        if let Some(before) = &before {
            remove(&mut self.users, before, &id);
        }
        if let Some(policy) = now {
            self.policies.insert(id, policy);
            self.users.entry(policy).or_default().insert(id);
        }
        before != now
    }

    fn of(&self, policy: P) -> impl Iterator<Item = I> {
        self.users.get(&policy).into_iter().flatten().copied()
    }
}

/// All policies and their users.
#[derive(Debug, Default)]
pub(super) struct QosUsers {
    /// The rules of the policies that have an effect.
    rules: BTreeMap<QosPolicyId, PortQos>,
    pub(super) ports: PolicyUsers<PortId>,
    pub(super) networks: PolicyUsers<NetworkId>,
    floating_ips: PolicyUsers<FloatingIpId, Source>,
    gateways: PolicyUsers<RouterId, Source>,
}

impl QosUsers {
    /// Records a policy; `None`: it was deleted. Returns whether its rules have changed.
    pub(super) fn note_policy(&mut self, id: QosPolicyId, policy: Option<&QosPolicy>) -> bool {
        let before = self.rules.remove(&id);
        let now = policy.and_then(QosPolicy::described);
        self.rules.extend(now.map(|now| (id, now)));
        before != now
    }

    /// Records a floating IP; `None`: it was deleted. Returns whether its policy has changed.
    pub(super) fn note_floating_ip(&mut self, id: FloatingIpId, ip: Option<&FloatingIp>) -> bool {
        self.floating_ips.note(id, ip.map(|ip| Source::new(ip.qos_policy, ip.network)))
    }

    /// Records a router; `None`: it was deleted.
    pub(super) fn note_router(&mut self, id: RouterId, router: Option<&Router>) {
        let gateway = router.and_then(|router| router.gateway);
        self.gateways.note(id, gateway.map(|gateway| Source::new(gateway.qos_policy, gateway.network)));
    }
}

impl Tracker {
    /// The effect of changed rules on the resources that obey them.
    pub(super) fn qos_policy_changed(&self, policy: QosPolicyId, out: &mut ChangeSet) {
        let inheriting = self.qos.networks.of(policy).flat_map(|network| self.topics.ports(Topic::Network(network)));
        let inheriting = inheriting.copied().filter(|port| !self.qos.ports.policies.contains_key(port));
        for port in self.qos.ports.of(policy).chain(inheriting) {
            if let Some(node) = self.ports.get(&port).and_then(|port| port.node.as_ref()) {
                out.on(node, Urgency::Prompt).ports.insert(port);
            }
        }
        for source in self.qos.networks.of(policy).map(Source::Network).chain([Source::Own(policy)]) {
            self.resend_external(source, out);
        }
    }

    /// Records the policy of a network, and resends the floating IPs and gateways that inherit a new one.
    pub(super) fn set_network_qos(&mut self, id: NetworkId, policy: Option<QosPolicyId>, out: &mut ChangeSet) {
        if self.qos.networks.note(id, policy) {
            self.resend_external(Source::Network(id), out);
        }
    }

    fn resend_external(&self, source: Source, out: &mut ChangeSet) {
        for router in self.qos.gateways.of(source) {
            out.router(router, Urgency::Prompt);
        }
        for id in self.qos.floating_ips.of(source) {
            self.resend_floating_ip(id, out);
        }
    }

    /// Resends the descriptions that include a floating IP.
    pub(super) fn resend_floating_ip(&self, id: FloatingIpId, out: &mut ChangeSet) {
        if let Some((port, router)) = self.floating.target(id) {
            self.resend_association(port, router, out);
        }
        if let Some(router) = self.forwarding.get(&id) {
            out.router(*router, Urgency::Prompt);
        }
    }
}
