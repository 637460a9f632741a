//! Test lab: nodes, guests and an external network, simulated in network namespaces of this machine.
//!
//! The agent's own code creates the networks. Only guests are simulated: each is a namespace whose `eth0` replaces a
//! tap. Tests and benchmarks thus send real packets through real rules without starting a VM.
//!
//! - [`Lab`]: an agent on this machine, and its guests
//! - [`clients`]: a guest's requests to its node, and its raw frames
//! - [`flow`]: datagrams that reveal bandwidth limits
//! - [`hosts`]: several hosts on one L2 segment, each with an agent
//! - [`topology`]: networks on several hosts, joined by a router
//! - [`physical`]: the external network and the internet behind it
//! - [`populated`]: a network with thousands of ports
//! - [`provider`]: a provider network on that physical network
//! - [`samples`]: sample network descriptions
//! - [`services`]: DHCP, DNS and metadata for one port, without sockets and without root
//!
//! Requires root and the Debian packages iproute2 and nftables, and panics without them. All names start with the lab's
//! tag: labs with different tags can run concurrently, and a new lab cleans up after a killed one with the same tag.

#![expect(clippy::unwrap_used, reason = "test and benchmark code fails by panicking")]

pub mod clients;
pub mod flow;
pub mod guest;
pub mod hosts;
pub mod physical;
pub mod populated;
pub mod provider;
pub mod samples;
pub mod services;
pub mod topology;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use driver::{NetworkState, PortState};

pub use guest::Guest;

use crate::rtnetlink::{self, Change, LinkType, Setting};
use crate::{Config, NodeNet, destroy_all, names, netns, programs};

/// Timeout long enough for a loaded machine. Passing tests do not wait this long.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait to confirm that something does not arrive.
pub const SILENCE: Duration = Duration::from_millis(400);

/// An agent of a cell on this machine.
pub struct Lab {
    /// Its networks.
    pub net: NodeNet,
    pub(crate) tag: &'static str,
    pub(crate) node: Option<&'static str>,
}

impl Lab {
    /// The first agent of a cell with this tag.
    pub fn new(tag: &'static str) -> Lab {
        clear(tag);
        Lab { net: open(tag, None), tag, node: None }
    }

    /// Another agent of the same cell on the same machine. It is cleaned up with the first agent.
    pub fn colocated(&self, node: &'static str) -> Lab {
        Lab { net: open(self.tag, Some(node)), tag: self.tag, node: Some(node) }
    }

    /// Drops all in-process state and reopens, like an agent restart.
    pub fn restart(&mut self) {
        self.net = open(self.tag, self.node);
    }

    /// Creates the WireGuard device on this thread's host and returns the node's public key.
    pub fn enable_wireguard(&self) -> String {
        let device = names::Tag::parse(self.tag, self.node).unwrap().tunnel();
        assert!(create_wireguard(&device), "neither the kernel nor wireguard-go can create a WireGuard device");
        self.net.public_key().unwrap()
    }

    /// The namespace into which the agent moves that device.
    pub fn tunnel_namespace(&self) -> String {
        self.net.tag().tunnel_namespace()
    }

    /// Starts a guest at a port of an ensured network. Its IPv4 address is configured, with a default route.
    pub fn guest(&self, network: &NetworkState, port: &PortState) -> Guest {
        with_ipv4(self.bare_guest(network, port), network)
    }

    /// Like `guest`, for a subport: its `eth0` is a VLAN device on that of `parent`, as a container's is.
    pub fn subport_guest(&self, parent: &Guest, network: &NetworkState, port: &PortState) -> Guest {
        let guest = self.unplugged_guest(network, port);
        let mac = Setting::MacAddress(names::Mac::parse(&port.mac).unwrap());
        let settings = vec![Setting::Parent("eth0"), mac, Setting::Namespace(&guest.namespace)];
        let create = Change::AddLink("vlan", settings, LinkType::Vlan(port.parent().unwrap().vlan));
        rtnetlink::apply(Some(&parent.namespace), &[create]).unwrap();
        ip(Some(&guest.namespace), "link set dev vlan name eth0\nlink set dev lo up\nlink set dev eth0 up");
        with_ipv4(guest, network)
    }

    /// The ifindex and MTU of a port's device on the node, if it has one.
    pub fn device(&self, port: &PortState) -> Option<(u32, u32)> {
        let link = rtnetlink::link(Some(&self.net.tag().network(port.network)), &names::tap(port.id)).unwrap();
        link.map(|link| (link.index, link.mtu))
    }

    /// Runs `ip link set` with these settings on a port's device on the node.
    pub fn set_device(&self, port: &PortState, settings: &str) {
        ip(Some(&self.net.tag().network(port.network)), &format!("link set dev {} {settings}", names::tap(port.id)));
    }

    /// Moves a port's device to another agent that has its network, as if its guest had migrated.
    pub fn move_device(&self, port: &PortState, to: &Lab) {
        self.set_device(port, &format!("netns {}", to.net.tag().network(port.network)));
    }

    /// A guest with no address other than its SLAAC address.
    pub fn bare_guest(&self, network: &NetworkState, port: &PortState) -> Guest {
        let guest = self.unplugged_guest(network, port);
        self.net.plug_veth(network.spec.id, port.id, &guest.namespace).unwrap();
        guest.ip(&["link", "set", "lo", "up"]);
        guest.ip(&["link", "set", "eth0", "up"]);
        guest
    }

    fn unplugged_guest(&self, network: &NetworkState, port: &PortState) -> Guest {
        let node = self.node.unwrap_or_default();
        let namespace = format!("msg-{}-{node}{}-{}", self.tag, network.spec.name, port.host_name);
        netns::ensure(&namespace).unwrap();
        let settings = [("ipv6/conf/default/accept_dad", "0"), ("ipv6/conf/default/router_solicitation_delay", "0")];
        netns::settings(&namespace, &settings).unwrap();
        Guest { namespace, mac: port.mac.clone(), addresses: port.addresses.clone() }
    }
}

fn with_ipv4(guest: Guest, network: &NetworkState) -> Guest {
    let gateway = network.spec.subnets[0].gateway.unwrap();
    guest.ip(&["address", "add", &guest.addresses[0].to_string(), "dev", "eth0"]);
    guest.ip(&["route", "add", "default", "via", &gateway.to_string()]);
    guest
}

impl Drop for Lab {
    fn drop(&mut self) {
        if self.node.is_none() {
            clear(self.tag);
        }
    }
}

/// Creates a WireGuard device in this thread's namespace, using the kernel or `wireguard-go` (which exits with the
/// device). Returns false if neither is available.
pub fn create_wireguard(device: &str) -> bool {
    let fallback = || Command::new("wireguard-go").arg(device).env("LOG_LEVEL", "silent").output();
    rtnetlink::apply(None, &[Change::AddLink(device, Vec::new(), LinkType::WireGuard)]).is_ok()
        || fallback().is_ok_and(|ended| ended.status.success())
}

/// Runs `ip` commands, one per line, in `namespace` or on the host, and returns their output.
pub(crate) fn ip(namespace: Option<&str>, commands: &str) -> String {
    programs::run(namespace, "ip", &["-batch", "-"], &format!("{commands}\n")).unwrap()
}

fn open(tag: &str, node: Option<&str>) -> NodeNet {
    let config = Config { tag: tag.to_string(), node: node.map(str::to_string) };
    NodeNet::with_resolvers(&config, &resolvers(tag)).unwrap()
}

/// The resolv.conf of this lab's host. It does not exist unless a test writes it.
pub(crate) fn resolvers(tag: &str) -> PathBuf {
    std::env::temp_dir().join(format!("node-net-{tag}-resolv.conf"))
}

fn clear(tag: &str) {
    for guest in netns::list().unwrap().into_iter().filter(|name| name.starts_with(&format!("msg-{tag}-"))) {
        netns::remove(&guest).unwrap();
    }
    destroy_all(tag).unwrap();
    let _there_was_none = std::fs::remove_file(resolvers(tag));
}
