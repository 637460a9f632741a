//! One real host in a routed network of any size, whose ports are all in the default security group.

use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use driver::{Direction, NetworkState, PortId, PortState, PortTable, Protocol, RouterState, Rule, VersionedState};
use ipnet::IpNet;
use world::ids::uuid::Uuid;

use super::hosts::{self, Hosts};
use super::physical::gateway;
use super::samples;
use super::topology::{Topology, node_index};
use crate::NodeNet;

const NUMBER: u16 = 9;

/// The size of a network.
#[derive(Clone, Copy)]
pub struct Size {
    /// The ports on the real host, each with an open tap.
    pub local_ports: u16,
    /// The ports on the other nodes.
    pub remote_ports: u16,
    /// The other nodes, 1 to 250. They exist only in the description.
    pub peers: usize,
}

/// A network on the first host of a lab.
pub struct PopulatedNetwork {
    state: NetworkState,
    rules: Vec<Rule>,
    taps: Vec<Vec<OwnedFd>>,
    next_port: u16,
}

impl PopulatedNetwork {
    /// Creates the network with its router and taps. The host needs the physical network.
    pub fn new(hosts: &Hosts, size: Size) -> PopulatedNetwork {
        let nodes: Vec<usize> = (0..=size.peers).collect();
        let mut topology = Topology::new(NUMBER, &[nodes.as_slice()], nodes.len());
        topology.router.has_network_peers = true;
        gateway(&mut topology, "10", 0);
        let mut state = topology.on(0).remove(0);
        state.ports = Default::default();
        samples::spec(&mut state).subnets[0].cidr = "198.19.0.0/16".parse().unwrap();
        samples::join(&mut state, NUMBER, &topology.router.id);
        let remote = samples::group(&mut state, 1, &[]);
        let mut rules = Vec::new();
        for ipv6 in [false, true] {
            rules.push(samples::rule(Direction::Egress, ipv6, Protocol::Any));
            rules.push(Rule { remote, ..samples::rule(Direction::Ingress, ipv6, Protocol::Any) });
        }
        let mut network = PopulatedNetwork { state, rules, taps: Vec::new(), next_port: 0 };
        let locate = |number: u16| hosts::port_location(&network.create_member(), 1 + usize::from(number) % size.peers);
        let locations: PortTable = (0..size.remote_ports).map(locate).collect();
        for router in network.state.remote.routers.values_mut() {
            router.locations = Some(vec![locations.clone()]);
        }
        network.state.remote.locations = Some(locations);
        hosts.on(0, |lab| {
            lab.net.ensure(&network.state).unwrap();
            for _ in 0..size.local_ports {
                network.add_port(&lab.net);
                network.plug_port(&lab.net);
            }
        });
        network
    }

    /// Describes a new port, and adds its addresses to the group.
    fn create_member(&mut self) -> PortState {
        self.next_port += 1;
        // Every other address, so that the members do not merge into a few ranges.
        let [high, low] = (4096 + 2 * self.next_port).to_be_bytes();
        let port = PortState {
            id: PortId::from_uuid(Uuid::from_u128(self.next_port.into())),
            mac: format!("fa:16:3e:01:{high:02x}:{low:02x}"),
            addresses: vec![
                IpNet::new(IpAddr::V4(Ipv4Addr::new(198, 19, high, low)), 16).unwrap(),
                format!("fd00:213:{NUMBER:x}::f816:3eff:fe01:{high:02x}{low:02x}/64").parse().unwrap(),
            ],
            host_name: format!("guest{}", self.next_port),
            rules: self.rules.clone(),
            ..samples::port(NUMBER, 5)
        };
        for group in self.state.groups.values_mut() {
            Arc::make_mut(group).members.extend(port.addresses.iter().map(|address| IpNet::from(address.addr())));
        }
        port
    }

    /// Applies a description with one more local port. Like the following methods, it must run on the host.
    pub fn add_port(&mut self, net: &NodeNet) {
        let port = self.create_member();
        self.state.ports.push(Arc::new(port));
        net.ensure(&self.state).unwrap();
    }

    /// Opens the tap of the last port.
    pub fn plug_port(&mut self, net: &NodeNet) {
        let port = &self.state.ports[self.state.ports.len() - 1];
        self.taps.push(net.plug(port.network, port.id, 1).unwrap());
    }

    /// Removes the last port with its tap.
    pub fn remove_port(&mut self, net: &NodeNet) {
        let port = self.state.ports.pop().unwrap();
        self.taps.pop();
        net.unplug(port.network, port.id).unwrap();
        for group in self.state.groups.values_mut() {
            port.addresses.iter().for_each(|address| Arc::make_mut(group).members.remove(address.addr().into()));
        }
        net.ensure(&self.state).unwrap();
    }

    /// Makes one of the other nodes leave the router, or join it again.
    pub fn toggle_node(&mut self, net: &NodeNet, host: usize) {
        for router in self.state.remote.routers.values_mut() {
            let mut state = RouterState::clone(&router.state.value);
            if state.peers.remove(&node_index(host)).is_none() {
                state.peers.insert(node_index(host), hosts::name(host));
            }
            router.state = VersionedState::new(router.state.revision + 1, state);
        }
        net.ensure(&self.state).unwrap();
    }
}
