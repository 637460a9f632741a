//! Removes networks that become unused without an action: those of subports, and those of a dedicated gateway node.
//!
//! The removal is not logged. Until the log is compacted, each new process finds the network unused and repeats it.

use driver::{NetworkId, PortState, VersionedState};

use crate::core::Core;
use crate::effect::Effect;
use crate::entry::Entry;

impl Core {
    /// Starts to remove `network` if it has no port, and no action is responsible for it. Returns whether it did.
    pub(crate) fn collect_if_unused(&mut self, network: NetworkId, out: &mut Vec<Effect>) -> bool {
        let is_unused = self.state.described.networks.contains_key(&network) && !self.is_referenced(network);
        if is_unused {
            self.collect_network(network, out);
        }
        is_unused
    }

    /// The driver has removed a network that was unused.
    pub(crate) fn network_collected(&mut self, network: NetworkId) {
        if self.is_referenced(network) {
            self.network_wanted(network);
        } else {
            self.state.described.network_gone(network);
            self.forget_remote_ports(network);
        }
    }

    /// Whether a subport is on `network`, or is being logged.
    pub(crate) fn has_subport_on(&self, network: NetworkId) -> bool {
        let joins = |port: &VersionedState<PortState>| port.value.network == network && port.value.parent().is_some();
        let adds_one = |entry: &Entry| {
            matches!(entry, Entry::Port(port) if joins(port))
                || matches!(entry, Entry::Begun(begun) if begun.ports.iter().any(joins))
        };
        self.state.described.has_subport_on(network)
            || self.appends.values().flat_map(|(entries, _)| entries).any(adds_one)
    }

    /// Whether the node joins `network` as a dedicated gateway node, or that is being logged.
    pub(crate) fn is_gateway_for(&self, network: NetworkId) -> bool {
        let joins =
            |entry: &Entry| matches!(entry, Entry::Router(router) if router.value.gateway_network == Some(network));
        self.state.described.is_gateway_network(network)
            || self.appends.values().flat_map(|(entries, _)| entries).any(joins)
    }

    /// The ids of the routers in which this node has a role or an index without a guest. It may have missed their release.
    pub fn list_guestless_routers(&self) -> Vec<String> {
        let described = &self.state.described;
        described.gateway_networks.keys().chain(described.list_unreleased_routers()).cloned().collect()
    }

    /// Unlike [`Core::is_used`], this counts NICs that are being removed: their action removes the network.
    fn is_referenced(&self, network: NetworkId) -> bool {
        self.state.users_of(*network.as_uuid()).next().is_some()
            || self.state.balancers.on_network(network).next().is_some()
            || self.is_used(network)
    }
}
