//! Bandwidth limits on a router's uplink that is a VLAN device.

use driver::Direction::{Egress, Ingress};
use node_net::lab::flow::{Flow, assert_one_limit, assert_unlimited, retain_idle_flows, slow};
use node_net::lab::hosts::Hosts;
use node_net::lab::physical::{Physical, WORLD, assign_floating_ip, gateway};
use node_net::lab::samples;
use node_net::lab::topology::Topology;

#[test]
fn floating_ip_and_gateway_are_limited_on_a_vlan() {
    let hosts = Hosts::new("qv", &["node-2"]);
    let world = Physical::new(&hosts, &[0, 1]);
    world.tag(42);
    let mut topology = Topology::new(166, &[&[0, 0, 1]], 2);
    gateway(&mut topology, "10", 1);
    topology.router.gateway.as_mut().unwrap().vlan = Some(42);
    assign_floating_ip(&mut topology, (0, 0), 50);
    topology.ensure(&hosts);
    retain_idle_flows(&hosts, &topology.router.id);
    let flows = [0, 1, 2].map(|port| Flow::open(&topology.guest(&hosts, 0, port), 0, &world.0, WORLD.into()));
    for [limited, other] in [[Egress, Ingress], [Ingress, Egress]] {
        samples::edit(&mut topology.networks[0].0, 0).floating[0].qos = slow(limited);
        topology.router.gateway.as_mut().unwrap().qos = slow(limited);
        topology.revision += 1;
        topology.ensure(&hosts);
        assert_one_limit(&flows[..1], limited);
        assert_one_limit(&flows[1..], limited);
        assert_unlimited(&flows, other);
    }
}
