//! The networks of the simulated hosts: for each, the state that its agent applied last.

use std::collections::BTreeMap;
use std::sync::Arc;

use driver::{
    GroupId, GroupState, NetworkId, NetworkState, PortId, PortState, PortTable, RouterState, SharedVec, Underlay,
};

#[derive(Default)]
struct FakeNetwork {
    /// `None`: a boot has removed its devices.
    ports: Option<SharedVec<Arc<PortState>>>,
    groups: Vec<Arc<GroupState>>,
    routers: Vec<Arc<RouterState>>,
    locations: Option<PortTable>,
    /// The bridge of its uplink.
    bridge: Option<String>,
}

#[derive(Default)]
struct Host {
    networks: BTreeMap<NetworkId, FakeNetwork>,
    /// The newest one, as in a real host's tunnel.
    underlay: Option<Arc<Underlay>>,
    /// Whether the running agent process has applied `underlay`.
    is_underlay_current: bool,
}

/// The networks of all nodes of a machine.
#[derive(Default)]
pub(crate) struct Networks(BTreeMap<String, Host>);

impl Networks {
    pub(crate) fn ensure(&mut self, node: &str, state: &NetworkState) {
        if !self.0.contains_key(node) {
            self.0.insert(node.to_owned(), Host::default());
        }
        let Some(host) = self.0.get_mut(node) else { return };
        let underlay = &state.remote.underlay;
        let known = host.underlay.as_ref().filter(|_| host.is_underlay_current);
        if known.is_none_or(|known| !underlay.peers.is_older_than(&known.peers)) {
            (host.underlay, host.is_underlay_current) = (Some(Arc::clone(underlay)), true);
        }
        let network = host.networks.entry(state.spec.id).or_default();
        network.ports = Some(state.ports.clone());
        network.bridge = state.spec.uplink.as_ref().map(|uplink| uplink.bridge.clone());
        network.groups = state.groups.values().cloned().collect();
        network.routers = state.remote.routers.values().map(|router| Arc::clone(&router.state.value)).collect();
        // The previous locations stay until new ones are received.
        network.locations = state.remote.locations.clone().or(network.locations.take());
    }

    pub(crate) fn remove(&mut self, node: &str, network: NetworkId) {
        if let Some(host) = self.0.get_mut(node) {
            host.networks.remove(&network);
        }
    }

    pub(crate) fn boot(&mut self, node: &str) {
        if let Some(host) = self.0.get_mut(node) {
            host.underlay = None;
            host.networks.values_mut().for_each(|network| network.ports = None);
        }
    }

    /// The tunnel outlives an agent process, but each process numbers the versions of its underlay from the start.
    pub(crate) fn restart_agent(&mut self, node: &str) {
        if let Some(host) = self.0.get_mut(node) {
            host.is_underlay_current = false;
        }
    }

    fn get(&self, node: &str, network: NetworkId) -> Option<&FakeNetwork> {
        self.0.get(node)?.networks.get(&network)
    }

    pub(crate) fn has(&self, node: &str, network: NetworkId) -> bool {
        self.get(node, network).is_some_and(|network| network.ports.is_some())
    }

    pub(crate) fn has_port(&self, node: &str, network: NetworkId, port: PortId) -> bool {
        self.port(node, network, port).is_some()
    }

    pub(crate) fn port(&self, node: &str, network: NetworkId, port: PortId) -> Option<&Arc<PortState>> {
        self.get(node, network)?.ports.as_ref()?.iter().find(|known| known.id == port)
    }

    pub(crate) fn routers(&self, node: &str, network: NetworkId) -> Vec<Arc<RouterState>> {
        self.get(node, network).map(|network| network.routers.clone()).unwrap_or_default()
    }

    pub(crate) fn ports(&self, node: &str) -> BTreeMap<NetworkId, Arc<[PortId]>> {
        let networks = self.0.get(node).into_iter().flat_map(|host| &host.networks);
        let ports = networks.filter_map(|(id, network)| {
            let mut ports: Vec<PortId> = network.ports.as_ref()?.iter().map(|port| port.id).collect();
            ports.sort_unstable();
            Some((*id, ports.into()))
        });
        ports.collect()
    }

    pub(crate) fn bridge(&self, node: &str, network: NetworkId) -> Option<String> {
        self.get(node, network)?.bridge.clone()
    }

    pub(crate) fn locations(&self, node: &str, network: NetworkId) -> Option<PortTable> {
        self.get(node, network)?.locations.clone()
    }

    pub(crate) fn group(&self, node: &str, network: NetworkId, group: GroupId) -> Option<Arc<GroupState>> {
        self.get(node, network)?.groups.iter().find(|known| known.id == group).cloned()
    }

    pub(crate) fn underlay(&self, node: &str) -> Option<Arc<Underlay>> {
        self.0.get(node)?.underlay.clone()
    }
}
