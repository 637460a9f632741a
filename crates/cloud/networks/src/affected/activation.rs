//! Tracks the resources whose status waits for a node: ports that were enabled, routers that a node has joined, and
//! floating IPs that were associated.
//!
//! Other changes, such as a new name or security group rule, activate nothing, so that a status does not flap while
//! they are pushed. A newly bound port is confirmed by the command that describes it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use world::ids::uuid::Uuid;

use super::Tracker;
use super::changes::{ChangeSet, NodeName, Urgency};
use super::maps::remove;
use super::tracked::TrackedPort;
use crate::name::{FloatingIpId, NetworkId, PortId, RouterId};
use crate::router_nodes::RouterNodes;

/// Ids of ports, routers and floating IPs, by node.
pub type ResourcesByNode = BTreeMap<NodeName, BTreeSet<Uuid>>;

/// The nodes of a router.
#[derive(Debug, Default)]
struct Assignment {
    /// Sorted.
    nodes: Vec<NodeName>,
    gateway_node: Option<NodeName>,
    finders: Vec<(NetworkId, NodeName)>,
}

#[derive(Debug, Default)]
pub(super) struct Activations {
    /// Activations that were not taken yet. A node is also listed if its disabled ports or gateways have changed.
    new: ResourcesByNode,
    disabled: ResourcesByNode,
    gateways: ResourcesByNode,
    assignments: BTreeMap<RouterId, Assignment>,
}

impl Activations {
    fn add(&mut self, node: &NodeName, id: &Uuid, out: &mut ChangeSet) {
        self.new.entry(Arc::clone(node)).or_default().insert(*id);
        // Only a push confirms it.
        out.on(node, Urgency::Batched);
    }

    fn gateway_node(&self, router: RouterId) -> Option<NodeName> {
        self.assignments.get(&router)?.gateway_node.clone()
    }

    /// Records whether a port is disabled, and on which node.
    pub(super) fn note_port(&mut self, id: PortId, before: Option<&TrackedPort>, now: Option<&TrackedPort>) {
        let disabled_on = |port: Option<&TrackedPort>| port.filter(|port| !port.profile.is_enabled)?.node.clone();
        let (was, is) = (disabled_on(before), disabled_on(now));
        if was == is {
            return;
        }
        if let Some(node) = was {
            remove(&mut self.disabled, &node, id.as_uuid());
            self.new.entry(node).or_default();
        }
        if let Some(node) = is {
            self.disabled.entry(Arc::clone(&node)).or_default().insert(*id.as_uuid());
            self.new.entry(node).or_default();
        }
    }

    /// Records the nodes of a router, and activates it on new ones and on a new gateway node.
    fn note_assignment(&mut self, id: RouterId, now: Assignment, out: &mut ChangeSet) {
        let before = self.assignments.remove(&id).unwrap_or_default();
        for node in now.nodes.iter().filter(|node| before.nodes.binary_search(node).is_err()) {
            self.add(node, id.as_uuid(), out);
        }
        // Running guests depend on the nodes with a role.
        let has_new_role = before.gateway_node != now.gateway_node
            || before.finders.iter().any(|finder| !now.finders.contains(finder));
        if has_new_role && !before.nodes.is_empty() {
            out.router(id, Urgency::Prompt);
        }
        if before.gateway_node != now.gateway_node {
            if let Some(node) = before.gateway_node {
                remove(&mut self.gateways, &node, id.as_uuid());
                self.new.entry(node).or_default();
            }
            if let Some(node) = &now.gateway_node {
                self.gateways.entry(Arc::clone(node)).or_default().insert(*id.as_uuid());
                self.add(node, id.as_uuid(), out);
            }
        }
        if !now.nodes.is_empty() {
            self.assignments.insert(id, now);
        }
    }
}

impl Tracker {
    /// Removes and returns the resources that were activated since the last call. Each of their nodes has a change to
    /// push. A node whose [disabled ports](Tracker::disabled_on) or [gateways](Tracker::gateways_on) have changed is
    /// listed too.
    pub fn take_activated(&mut self) -> ResourcesByNode {
        std::mem::take(&mut self.activations.new)
    }

    /// The disabled ports of a node's guests.
    pub fn disabled_on(&self, node: &str) -> impl Iterator<Item = Uuid> {
        self.activations.disabled.get(node).into_iter().flatten().copied()
    }

    /// The routers whose gateway node is `node`.
    pub fn gateways_on(&self, node: &str) -> impl Iterator<Item = Uuid> {
        self.activations.gateways.get(node).into_iter().flatten().copied()
    }

    /// The floating IPs that are associated with a port.
    pub fn floating_ips_of(&self, port: PortId) -> impl Iterator<Item = FloatingIpId> {
        self.floating.of_port(port).map(|(id, _)| id)
    }

    /// Records the stored nodes of a router.
    pub(super) fn assign(&mut self, id: RouterId, stored: Option<&RouterNodes>, out: &mut ChangeSet) {
        let mut now = stored.map_or_else(Assignment::default, |stored| {
            let name = |index: &u16| stored.nodes.get(index).map(|node| self.node_name(node));
            Assignment {
                nodes: stored.nodes.values().map(|node| self.node_name(node)).collect(),
                gateway_node: stored.gateway_node.as_ref().and_then(name),
                finders: stored.finders.iter().filter_map(|(network, index)| Some((*network, name(index)?))).collect(),
            }
        });
        now.nodes.sort_unstable();
        self.activations.note_assignment(id, now, out);
    }

    /// Activates the resources that a change of a port concerns.
    pub(super) fn activate_port(
        &mut self,
        id: PortId,
        before: Option<&TrackedPort>,
        now: &TrackedPort,
        out: &mut ChangeSet,
    ) {
        let was_enabled = before.is_none_or(|before| before.profile.is_enabled);
        let is_same_node = before.is_some_and(|before| before.node == now.node);
        if let Some(node) = now.node.as_ref().filter(|_| now.profile.is_enabled && !was_enabled && is_same_node) {
            self.activations.add(node, id.as_uuid(), out);
        }
        let is_same_interface = before.is_some_and(|before| before.profile.router == now.profile.router);
        if now.profile.router.is_some() && now.profile.is_enabled && !(is_same_interface && was_enabled) {
            for node in self.topics.nodes(now.profile.network) {
                self.activations.add(node, id.as_uuid(), out);
            }
        }
        if let Some(node) = now.profile.gateway_of.and_then(|router| self.activations.gateway_node(router)) {
            self.activations.add(&node, id.as_uuid(), out);
        }
        if !is_same_node {
            for (floating_ip, router) in self.floating.of_port(id) {
                if let Some(node) = self.activations.gateway_node(router) {
                    self.activations.add(&node, floating_ip.as_uuid(), out);
                }
            }
        }
    }

    /// Activates a floating IP on the nodes that may translate it.
    pub(super) fn activate_floating_ip(
        &mut self,
        id: FloatingIpId,
        (port, router): (PortId, RouterId),
        out: &mut ChangeSet,
    ) {
        let own = self.ports.get(&port).and_then(|port| port.node.clone());
        for node in own.into_iter().chain(self.activations.gateway_node(router)) {
            self.activations.add(&node, id.as_uuid(), out);
        }
    }
}
