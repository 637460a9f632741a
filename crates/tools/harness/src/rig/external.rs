//! An external network: a separate switch that connects this machine and every node. Each node has a bridge on it, as
//! an operator would create for a physical network.

use std::process::Command;

use super::net::ip;
use super::{HostRole, Net, Rig};

/// Each node's bridge to the external network.
pub const BRIDGE: &str = "br-ex";

/// The external network; it is removed with its rig.
pub struct ExternalNetwork {
    number: u8,
    switch: String,
}

impl ExternalNetwork {
    /// Creates it and connects all nodes of `rig`.
    pub fn create(rig: &Rig) -> ExternalNetwork {
        let outside = ExternalNetwork::beside(&rig.net);
        for host in rig.hosts().into_iter().filter(|host| host.kind == HostRole::Node) {
            outside.plug(&host.name());
        }
        outside
    }

    /// Creates it for the hosts of `net`, without connecting any.
    pub fn beside(net: &Net) -> ExternalNetwork {
        let outside = ExternalNetwork { number: net.number(), switch: net.namespace("outside") };
        let (switch, near) = (&outside.switch, format!("msq{}o", outside.number));
        ip(&["netns", "add", switch]);
        ip(&["-n", switch, "link", "add", "bridge", "type", "bridge", "forward_delay", "0"]);
        ip(&["-n", switch, "link", "set", "bridge", "up"]);
        ip(&["link", "add", &near, "type", "veth", "peer", "name", "machine", "netns", switch]);
        ip(&["-n", switch, "link", "set", "machine", "master", "bridge", "up"]);
        ip(&["address", "add", &format!("{}/24", outside.address(1)), "dev", &near]);
        ip(&["link", "set", &near, "up"]);
        outside
    }

    /// Gives a node its link and its bridge.
    pub fn plug(&self, node: &str) {
        let namespace = Net::of(self.number).namespace(node);
        ip(&["-n", &self.switch, "link", "add", node, "type", "veth", "peer", "name", "eth1", "netns", &namespace]);
        ip(&["-n", &self.switch, "link", "set", node, "master", "bridge", "up"]);
        self.add_bridge(node);
    }

    /// Removes a node's link.
    pub fn unplug(&self, node: &str) {
        ip(&["-n", &self.switch, "link", "delete", node]);
    }

    /// Creates the bridge of a node that has a link.
    pub fn add_bridge(&self, node: &str) {
        let namespace = Net::of(self.number).namespace(node);
        ip(&["-n", &namespace, "link", "add", BRIDGE, "type", "bridge", "forward_delay", "0"]);
        ip(&["-n", &namespace, "link", "set", "eth1", "master", BRIDGE, "up"]);
        ip(&["-n", &namespace, "link", "set", BRIDGE, "up"]);
    }

    /// An address in it. This machine has the first and is the gateway.
    pub fn address(&self, octet: u8) -> String {
        format!("198.18.{}.{octet}", self.number)
    }

    /// Sets a node's link up or down.
    pub fn cable(&self, node: &str, plugged: bool) {
        ip(&["-n", &self.switch, "link", "set", node, if plugged { "up" } else { "down" }]);
    }

    /// The node that answers ARP for an address that was just contacted.
    ///
    /// # Panics
    /// If none does.
    pub fn answering(&self, address: &str) -> String {
        let output_of = |program: &str, args: &[&str]| {
            let output = Command::new(program).args(args).output().expect("iproute2 is installed");
            String::from_utf8(output.stdout).expect("the output is UTF-8")
        };
        let neighbour = output_of("ip", &["neighbour", "show", address, "dev", &format!("msq{}o", self.number)]);
        let mac = neighbour.split_whitespace().nth(2).unwrap_or_else(|| panic!("no node answers for {address}"));
        let learnt = output_of("bridge", &["-netns", &self.switch, "fdb", "show", "br", "bridge"]);
        let port = learnt.lines().find(|line| line.starts_with(mac)).and_then(|line| line.split_whitespace().nth(2));
        port.unwrap_or_else(|| panic!("{mac} is behind no port:\n{learnt}")).to_owned()
    }

    /// Its CIDR.
    pub fn range(&self) -> String {
        format!("{}/24", self.address(0))
    }
}
