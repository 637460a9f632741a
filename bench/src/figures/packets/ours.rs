//! Paths through networks that the agent's code created.

use std::net::IpAddr;

use node_net::lab::hosts::{Hosts, parts};
use node_net::lab::physical::{Physical, WORLD, assign_floating_ip, external_address, gateway};
use node_net::lab::provider::Site;
use node_net::lab::samples;
use node_net::lab::topology::Topology;

use super::traffic::TrafficPath;

const TAG: &str = "bno";

fn hosts() -> Hosts {
    Hosts::new(TAG, &["node-2"])
}

/// Between two guests of one network on these hosts. `encrypted` enables encryption between the hosts.
fn network(at: [usize; 2], mtu: u16, encrypted: bool) -> TrafficPath {
    let hosts = hosts();
    let mut whole = samples::network(1);
    let spec = samples::spec(&mut whole);
    (spec.segment, spec.mtu) = (Some(7001), mtu);
    let mut desired = parts(&whole, &at, hosts.count());
    if encrypted {
        for (state, underlay) in desired.iter_mut().zip(hosts.encrypt()) {
            state.remote.underlay = underlay;
        }
    }
    for (host, state) in desired.iter().enumerate() {
        hosts.ensure(host, state).expect("the network can be created");
    }
    let guest = |port: usize| hosts.lab(at[port]).guest(&whole, &whole.ports[port]);
    let (from, to) = (guest(0), guest(1));
    hosts.inspect(whole.spec.id);
    TrafficPath { at: to.v4(), from, to, _hosts: hosts }
}

/// On one host.
pub fn near() -> TrafficPath {
    network([0, 0], super::MTU, false)
}

/// Across two hosts.
pub fn across(mtu: u16) -> TrafficPath {
    network([0, 1], mtu, false)
}

/// Across two hosts, encrypted.
pub fn encrypted(mtu: u16) -> TrafficPath {
    network([0, 1], mtu, true)
}

/// Between two networks that a router joins, each on a host of its own.
pub fn routed(mtu: u16) -> TrafficPath {
    let hosts = hosts();
    let mut topology = Topology::new(2, &[&[0], &[1]], hosts.count());
    for (network, _) in &mut topology.networks {
        samples::spec(network).mtu = mtu;
    }
    topology.ensure(&hosts);
    let (from, to) = (topology.guest(&hosts, 0, 0), topology.guest(&hosts, 1, 0));
    topology.inspect(&hosts);
    TrafficPath { at: to.v4(), from, to, _hosts: hosts }
}

/// A network whose router has an external gateway. The other host is the gateway node for SNAT.
fn with_external_gateway(floating: bool) -> (Hosts, Physical, Topology) {
    let hosts = hosts();
    let physical = Physical::new(&hosts, &[0, 1]);
    let mut topology = Topology::new(4, &[&[0, 1]], hosts.count());
    gateway(&mut topology, "10", 1);
    if floating {
        assign_floating_ip(&mut topology, (0, 0), 50);
    }
    topology.ensure(&hosts);
    (hosts, physical, topology)
}

/// From outside to a floating IP.
pub fn floating() -> TrafficPath {
    let (hosts, Physical(from), topology) = with_external_gateway(true);
    let to = topology.guest(&hosts, 0, 0);
    topology.inspect(&hosts);
    TrafficPath { from, to, at: external_address(50), _hosts: hosts }
}

/// To outside, through the router's SNAT address.
pub fn snat() -> TrafficPath {
    let (hosts, Physical(to), topology) = with_external_gateway(false);
    let from = topology.guest(&hosts, 0, 0);
    topology.inspect(&hosts);
    TrafficPath { from, to, at: IpAddr::V4(WORLD), _hosts: hosts }
}

/// From a guest on a flat provider network to the site's router.
pub fn provider() -> TrafficPath {
    let site = Site::new(TAG, 6, &[0]);
    let [from] = site.start();
    TrafficPath { at: site.router.v4(), from, to: site.router, _hosts: site.hosts }
}
