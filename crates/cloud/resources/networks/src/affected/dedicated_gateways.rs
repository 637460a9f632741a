//! Tracks the nodes that run a router without a server behind it.
//!
//! A node's peers, its index in a router and the frames that other nodes accept from it all follow from port locations. So a
//! dedicated gateway node gets a placeholder port in one network of the router, with the router's id and no address.

use super::Tracker;
use super::changes::{ChangeSet, Topic, Urgency};
use super::tracked::TrackedPort;
use crate::name::{NetworkId, PortId, RouterId};
use crate::router_nodes::DedicatedGateway;

/// The first byte of a locally administered unicast MAC address.
const LOCAL_UNICAST: u8 = 0x02;

impl Tracker {
    /// The stored dedicated gateway node of a router.
    pub fn dedicated_gateway(&self, router: RouterId) -> Option<&DedicatedGateway> {
        self.assignments.get(&router)?.dedicated_gateway.as_ref()
    }

    /// Whether a server or a load balancer has a bound port in `network`.
    pub fn has_guests(&self, network: NetworkId) -> bool {
        let is_placeholder = |port: &PortId| self.dedicated_gateway(RouterId::from_uuid(*port.as_uuid())).is_some();
        !self.topics.ports(Topic::Network(network)).all(is_placeholder)
    }

    /// Binds the router's placeholder port as its stored nodes say.
    pub(super) fn follow_dedicated_gateway(&mut self, router: RouterId, out: &mut ChangeSet) {
        let id = PortId::from_uuid(*router.as_uuid());
        let wanted = self.dedicated_gateway(router).map(|gateway| (gateway.network, self.node_name(&gateway.node)));
        let bound = self.ports.get(&id).and_then(TrackedPort::binding);
        if bound == wanted.as_ref().map(|(network, node)| (*network, node)) {
            return;
        }
        if let Some((_, node)) = bound {
            out.on(node, Urgency::Prompt).released.insert(router);
            // Another cloud may get the addresses once the node has confirmed this.
            self.activations.add(node, router.as_uuid(), out);
        }
        let placeholder = wanted.map(|(network, node)| {
            out.on(&node, Urgency::Prompt).routers.insert(router);
            // No frame has this address. It only must not hide that of a port.
            let mut mac = [LOCAL_UNICAST; 6];
            mac[1..].copy_from_slice(&router.as_uuid().as_bytes()[11..]);
            self.profiles.create_placeholder(network, node, mac)
        });
        self.replace_port(id, placeholder, out);
    }
}
