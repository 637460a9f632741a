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
use crate::name::{FloatingIpId, PortId, RouterId};
use crate::record::floating::FloatingIp;
use crate::record::router::Router;

/// Ids of ports, trunks, routers and floating IPs, by node.
pub type ResourcesByNode = BTreeMap<NodeName, BTreeSet<Uuid>>;

#[derive(Debug, Default)]
pub(super) struct Activations {
    /// Activations that were not taken yet. A node is also listed if its disabled ports or gateways have changed.
    new: ResourcesByNode,
    disabled: ResourcesByNode,
    gateways: ResourcesByNode,
}

impl Activations {
    pub(super) fn add(&mut self, node: &NodeName, id: &Uuid, out: &mut ChangeSet) {
        self.new.entry(Arc::clone(node)).or_default().insert(*id);
        // Only a push confirms it.
        out.on(node, Urgency::Batched);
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

    /// Records a router's new gateway node, and activates the router there.
    pub(super) fn move_gateway(
        &mut self,
        id: RouterId,
        (before, now): (Option<&NodeName>, Option<&NodeName>),
        out: &mut ChangeSet,
    ) {
        if let Some(node) = before {
            remove(&mut self.gateways, node, id.as_uuid());
            self.new.entry(Arc::clone(node)).or_default();
        }
        if let Some(node) = now {
            self.gateways.entry(Arc::clone(node)).or_default().insert(*id.as_uuid());
            self.add(node, id.as_uuid(), out);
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
        if let Some(node) = now.profile.gateway_of.and_then(|router| self.gateway_node(router).cloned()) {
            self.activations.add(&node, id.as_uuid(), out);
        }
        if !is_same_node {
            for (floating_ip, router) in self.floating.of_port(id) {
                if let Some(node) = self.gateway_node(router).cloned() {
                    self.activations.add(&node, floating_ip.as_uuid(), out);
                }
            }
        }
    }

    /// Makes the nodes of a staged router confirm that they no longer answer for it.
    pub(super) fn release_router(&mut self, router: Option<&Router>, out: &mut ChangeSet) {
        if let Some(router) = router.filter(|router| router.standard.is_staged()) {
            self.await_router_nodes(router.id, router.id.as_uuid(), out);
        }
    }

    /// The same for a floating IP.
    pub(super) fn release_floating_ip(&mut self, ip: Option<&FloatingIp>, out: &mut ChangeSet) {
        if let Some(ip) = ip.filter(|ip| ip.standard.is_staged())
            && let Some(router) = ip.router()
        {
            self.await_router_nodes(router, ip.id.as_uuid(), out);
        }
    }

    fn await_router_nodes(&mut self, router: RouterId, resource: &Uuid, out: &mut ChangeSet) {
        for node in self.nodes_running(router).cloned().collect::<BTreeSet<NodeName>>() {
            self.activations.add(&node, resource, out);
            out.on(&node, Urgency::Prompt);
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
        for node in own.into_iter().chain(self.gateway_node(router).cloned()) {
            self.activations.add(&node, id.as_uuid(), out);
        }
    }
}
