//! A physical network attached to hosts, and the internet behind it.

use std::net::{IpAddr, Ipv4Addr};

use driver::{FloatingAddress, Gateway};

use super::hosts::Hosts;
use super::topology::{Topology, node_index};
use super::{Guest, ip, samples};
use crate::netns;

/// The hosts' bridge for it.
pub const BRIDGE: &str = "br-ex";
/// An address on the simulated internet.
pub const WORLD: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 80);

/// The upstream router, which also simulates the internet.
pub struct Physical(
    /// The internet endpoint.
    pub Guest,
);

impl Physical {
    /// Connects these hosts.
    pub fn new(hosts: &Hosts, on: &[usize]) -> Physical {
        let world = hosts.unknown_endpoint("world", &["192.0.2.80/32", "2001:db8:80::80/128"]);
        netns::settings(&world.namespace, &[("ipv6/conf/default/accept_dad", "0")]).unwrap();
        ip(Some(&world.namespace), "link add br0 type bridge forward_delay 0 mcast_snooping 0");
        ip(Some(&world.namespace), "link set br0 up");
        ip(Some(&world.namespace), "address add 203.0.113.1/24 dev br0");
        ip(Some(&world.namespace), "address add 2001:db8:113::1/64 dev br0 nodad");
        ip(Some(&world.namespace), &format!("address add {WORLD}/32 dev lo"));
        ip(Some(&world.namespace), "address add 2001:db8:80::80/128 dev lo nodad");
        for number in on {
            let host = hosts.host(*number);
            ip(Some(&world.namespace), &format!("link add name o{number} type veth peer name eth1 netns {host}"));
            ip(Some(&world.namespace), &format!("link set dev o{number} master br0 up"));
            ip(Some(&host), &format!("link add {BRIDGE} type bridge forward_delay 0 mcast_snooping 0"));
            ip(Some(&host), &format!("link set dev eth1 master {BRIDGE} up"));
            ip(Some(&host), &format!("link set dev {BRIDGE} up"));
        }
        Physical(world)
    }

    /// Moves the upstream router's addresses to this VLAN.
    pub fn tag(&self, vlan: u16) {
        for (family, own) in [("-4", "203.0.113.1"), ("-6", "2001:db8:113::1")] {
            self.0.ip(&[family, "address", "flush", "to", own]);
        }
        let device = format!("v{vlan}");
        ip(Some(&self.0.namespace), &format!("link add link br0 name {device} type vlan id {vlan}"));
        ip(Some(&self.0.namespace), &format!("link set dev {device} up"));
        ip(Some(&self.0.namespace), &format!("address add 203.0.113.1/24 dev {device}"));
        ip(Some(&self.0.namespace), &format!("address add 2001:db8:113::1/64 dev {device} nodad"));
    }

    /// Disconnects a host from the physical network.
    pub fn disconnect(&self, host: usize) {
        self.0.ip(&["link", "set", "dev", &format!("o{host}"), "down"]);
    }
}

/// Gives the router an external gateway with `address`, on the host `gateway_node`.
pub fn gateway(topology: &mut Topology, address: &str, gateway_node: usize) {
    topology.router.gateway = Some(Gateway {
        bridge: Some(BRIDGE.into()),
        vlan: None,
        mac: format!("fa:16:3e:ee:00:{:02x}", topology.networks[0].0.spec.id.as_uuid().as_bytes()[15]),
        addresses: vec![
            format!("203.0.113.{address}/24").parse().unwrap(),
            format!("2001:db8:113::{address}/64").parse().unwrap(),
        ],
        next_hops: vec!["203.0.113.1".parse().unwrap(), "2001:db8:113::1".parse().unwrap()],
        snat: true,
        gateway_node: Some(node_index(gateway_node)),
        mtu: 1500,
        floating: Vec::new(),
        forwardings: Vec::new(),
        qos: None,
    });
}

/// An address in the external subnet.
pub fn external_address(last: u8) -> IpAddr {
    [203, 0, 113, last].into()
}

/// Assigns a floating IP to the port.
pub fn assign_floating_ip(topology: &mut Topology, (network, port): (usize, usize), last: u8) {
    let (address, router) = (external_address(last), topology.router.id.clone());
    let port = samples::edit(&mut topology.networks[network].0, port);
    let fixed = port.addresses[0].addr();
    port.floating = vec![FloatingAddress { address, fixed, router, qos: None }];
}
