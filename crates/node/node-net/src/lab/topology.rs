//! Networks on several hosts, joined by a router.

use std::collections::BTreeMap;
use std::sync::Arc;

use driver::{NetworkState, PortTable, RemoteRouter, RemoteState, RouterState, VersionedState};
use ipnet::IpNet;

use super::Guest;
use super::hosts::{Hosts, name, parts, port_location};
use super::samples::{self, join};

/// Networks joined by a router. Port `n` of a network is on the host at index `n` of its list.
pub struct Topology {
    /// The networks, each with the hosts of its ports.
    pub networks: Vec<(NetworkState, Vec<usize>)>,
    /// The router, without its per-host fields.
    pub router: RouterState,
    /// Incremented with each change sent to hosts.
    pub revision: u64,
    hosts: usize,
}

impl Topology {
    /// Networks with ports on these hosts, numbered from `number`.
    pub fn new(number: u16, networks: &[&[usize]], hosts: usize) -> Topology {
        let router = format!("r{number}");
        let network = |(index, at): (usize, &&[usize])| {
            let number = number + u16::try_from(index).unwrap();
            let mut network = samples::network(number);
            samples::spec(&mut network).segment = Some(7000 + u32::from(number));
            network.ports = (5..).zip(*at).map(|(last, _)| Arc::new(samples::port(number, last))).collect();
            join(&mut network, number, &router);
            (network, at.to_vec())
        };
        let networks: Vec<_> = networks.iter().enumerate().map(network).collect();
        let router = RouterState {
            id: router,
            segment: Some(9000 + u32::from(number)),
            networks: networks.iter().map(|(network, _)| network.spec.id).collect(),
            node_index: None,
            peers: BTreeMap::new(),
            has_network_peers: false,
            gateway_network: None,
            gateway: None,
            routes: Vec::new(),
            finders: networks.iter().flat_map(finders).collect(),
        };
        Topology { networks, router, revision: 1, hosts }
    }

    /// The network descriptions for a host.
    pub fn on(&self, host: usize) -> Vec<NetworkState> {
        let has = |host: usize| self.networks.iter().any(|(_, at)| at.contains(&host));
        let others = (0..self.hosts).filter(|other| *other != host && has(*other));
        let state = RouterState {
            node_index: Some(node_index(host)),
            peers: others.map(|other| (node_index(other), name(other))).collect(),
            ..self.router.clone()
        };
        let elsewhere = |(network, at): &(NetworkState, Vec<usize>)| -> PortTable {
            let remote = network.ports.iter().zip(at).filter(|(_, at)| **at != host);
            remote.map(|(port, at)| port_location(port, *at)).collect()
        };
        let locations = self.networks.iter().map(elsewhere).collect();
        let remote_router =
            RemoteRouter { state: VersionedState::new(self.revision, state), locations: Some(locations), nodes: None };
        let remote_router = BTreeMap::from([(self.router.id.clone(), remote_router)]);
        let here = self.networks.iter().filter(|(_, at)| at.contains(&host));
        let part = |(network, at): &(NetworkState, Vec<usize>)| {
            let part = parts(network, at, self.hosts).swap_remove(host);
            NetworkState { remote: RemoteState { routers: remote_router.clone(), ..part.remote.clone() }, ..part }
        };
        here.map(part).collect()
    }

    /// Applies the networks on all hosts.
    pub fn ensure(&self, hosts: &Hosts) {
        for host in 0..self.hosts {
            for state in self.on(host) {
                hosts.ensure(host, &state).unwrap();
            }
        }
    }

    /// [Inspects](Hosts::inspect) the networks.
    pub fn inspect(&self, hosts: &Hosts) {
        self.networks.iter().for_each(|(network, _)| hosts.inspect(network.spec.id));
    }

    /// Starts the guest of a port.
    pub fn guest(&self, hosts: &Hosts, network: usize, port: usize) -> Guest {
        let (state, at) = &self.networks[network];
        hosts.lab(at[port]).guest(state, &state.ports[port])
    }
}

/// A network's first host resolves the addresses that belong to no known port.
fn finders((network, at): &(NetworkState, Vec<usize>)) -> impl Iterator<Item = (IpNet, u16)> {
    let finder = node_index(at[0]);
    network.spec.subnets.iter().map(move |subnet| (subnet.cidr, finder))
}

/// A host's node index in all routers.
pub fn node_index(host: usize) -> u16 {
    u16::try_from(host + 1).unwrap()
}
