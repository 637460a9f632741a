//! Baseline paths of kernel devices alone, without an agent and without filter rules.

use std::io::Write;
use std::net::IpAddr;
use std::process::{Command, Stdio};

use node_net::lab::hosts::{Hosts, at};
use node_net::lab::physical::{BRIDGE, Physical, WORLD};
use node_net::lab::provider::Site;
use node_net::lab::{Guest, create_wireguard};

use super::traffic::TrafficPath;

const TAG: &str = "bnb";
/// The guests' address ranges: the first is shared, and the second is for routed paths.
const RANGE: &str = "198.18.1";
const OTHER: &str = "198.18.2";
/// The range of the hosts' tunnel addresses.
const BETWEEN: &str = "198.18.9";

/// Hosts, with a handle to run commands in each.
struct Bare {
    hosts: Hosts,
    within: [Guest; 2],
}

impl Bare {
    fn new() -> Bare {
        Bare::on(Hosts::new(TAG, &["node-2"]))
    }

    fn on(hosts: Hosts) -> Bare {
        let within = [0, 1].map(|host| Guest::within(hosts.host(host), &[]));
        Bare { hosts, within }
    }

    /// Runs `ip` on a host.
    fn ip(&self, host: usize, args: &str) {
        self.within[host].ip(&args.split(' ').collect::<Vec<_>>());
    }

    /// A bridge on a host.
    fn bridge(&self, host: usize, mtu: u16) {
        self.ip(host, &format!("link add br0 mtu {mtu} type bridge forward_delay 0 mcast_snooping 0"));
        self.ip(host, "link set br0 up");
    }

    /// Adds a guest to a host's bridge, with the address `range`.`last`.
    fn guest(&self, host: usize, mtu: u16, range: &str, last: u8) -> Guest {
        let address = format!("{range}.{last}/24");
        let guest = self.hosts.unknown_endpoint(&format!("guest{last}"), &[&address]);
        let namespace = self.hosts.namespace(&format!("guest{last}"));
        self.ip(host, &format!("link add g{last} mtu {mtu} type veth peer name eth0 mtu {mtu} netns {namespace}"));
        self.ip(host, &format!("link set g{last} master br0 up"));
        guest.ip(&["address", "add", &address, "dev", "eth0"]);
        guest.ip(&["link", "set", "eth0", "up"]);
        guest
    }

    /// Adds a VXLAN device on each host that points to the other, using their addresses in `range`.
    fn vxlan(&self, mtu: u16, range: &str) {
        for host in 0..2 {
            let (local, remote) = (host + 1, 2 - host);
            let ends = format!("local {range}.{local} remote {range}.{remote}");
            self.ip(host, &format!("link add vx0 mtu {mtu} type vxlan id 42 {ends} dstport 4789"));
        }
    }

    /// Joins the bridges of both hosts with `vxlan`, and adds a guest to each.
    fn joined(self, mtu: u16, range: &str) -> TrafficPath {
        self.vxlan(mtu, range);
        for host in 0..2 {
            self.bridge(host, mtu);
            self.ip(host, "link set vx0 master br0 up");
        }
        let (from, to) = (self.guest(0, mtu, RANGE, 11), self.guest(1, mtu, RANGE, 12));
        TrafficPath { at: to.v4(), from, to, _hosts: self.hosts }
    }

    /// Enables IP forwarding on a host.
    fn forward(&self, host: usize) {
        let allow = || std::fs::write("/proc/sys/net/ipv4/ip_forward", "1");
        self.within[host].run(allow).expect("a namespace can forward");
    }

    /// Creates a WireGuard device on a host, and returns its public key.
    fn wireguard(&self, host: usize) -> Option<String> {
        let (own, device) = (&self.within[host], wireguard(host));
        own.run(|| Ok(create_wireguard(&device))).ok()?.then_some(())?;
        let private = wg(own, "genkey", "")?;
        wg(own, &format!("set {device} listen-port 51820 private-key /dev/stdin"), &private)?;
        self.ip(host, &format!("address add {BETWEEN}.{}/24 dev {device}", host + 1));
        self.ip(host, &format!("link set {device} up"));
        wg(own, "pubkey", &private)
    }
}

/// The name of a host's WireGuard device. `wireguard-go` needs names that are unique across namespaces.
fn wireguard(host: usize) -> String {
    format!("{TAG}{host}")
}

/// Runs `wg` in the namespace with this input, and returns its output.
fn wg(within: &Guest, args: &str, input: &str) -> Option<String> {
    let run = || {
        let mut command = Command::new("wg");
        let mut child = command.args(args.split(' ')).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(input.as_bytes())?;
        }
        child.wait_with_output()
    };
    let output = within.run(run).ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Two namespaces on a bridge.
pub fn near() -> TrafficPath {
    let bare = Bare::new();
    bare.bridge(0, super::MTU);
    let (from, to) = (bare.guest(0, super::MTU, RANGE, 11), bare.guest(0, super::MTU, RANGE, 12));
    TrafficPath { at: to.v4(), from, to, _hosts: bare.hosts }
}

/// Two hosts whose bridges are joined by VXLAN.
pub fn across(mtu: u16) -> TrafficPath {
    Bare::new().joined(mtu, &cable())
}

/// The address range of the underlay link.
fn cable() -> String {
    let address = at(0).ip().to_string();
    address.rsplit_once('.').map(|(range, _)| range.to_owned()).unwrap_or_default()
}

/// The same inside WireGuard; `None` if this machine lacks it.
pub fn encrypted(mtu: u16) -> Option<TrafficPath> {
    let bare = Bare::new();
    let keys = [bare.wireguard(0)?, bare.wireguard(1)?];
    for (host, namespace) in bare.within.iter().enumerate() {
        let other = 1 - host;
        let (key, allowed, endpoint) = (&keys[other], format!("{BETWEEN}.{}/32", other + 1), at(other).ip());
        let peer = format!("peer {key} allowed-ips {allowed} endpoint {endpoint}:51820");
        wg(namespace, &format!("set {} {peer}", wireguard(host)), "")?;
    }
    Some(bare.joined(mtu, BETWEEN))
}

/// Two subnets, each on a host that routes over VXLAN.
pub fn routed(mtu: u16) -> TrafficPath {
    let bare = Bare::new();
    bare.vxlan(mtu, &cable());
    for (host, (own, other)) in [(RANGE, OTHER), (OTHER, RANGE)].into_iter().enumerate() {
        bare.bridge(host, mtu);
        bare.ip(host, &format!("address add {own}.1/24 dev br0"));
        bare.ip(host, &format!("address add {BETWEEN}.{}/24 dev vx0", host + 1));
        bare.ip(host, "link set vx0 up");
        bare.ip(host, &format!("route add {other}.0/24 via {BETWEEN}.{}", 2 - host));
        bare.forward(host);
    }
    let (from, to) = (bare.guest(0, mtu, RANGE, 11), bare.guest(1, mtu, OTHER, 12));
    from.ip(&["route", "add", "default", "via", &format!("{RANGE}.1")]);
    to.ip(&["route", "add", "default", "via", &format!("{OTHER}.1")]);
    TrafficPath { at: to.v4(), from, to, _hosts: bare.hosts }
}

/// A guest behind a host that forwards to the external network, and an external peer.
fn outside() -> (Hosts, Guest, Guest) {
    let bare = Bare::new();
    let Physical(world) = Physical::new(&bare.hosts, &[0]);
    bare.bridge(0, super::MTU);
    bare.ip(0, &format!("address add {RANGE}.1/24 dev br0"));
    bare.ip(0, &format!("address add 203.0.113.10/24 dev {BRIDGE}"));
    bare.ip(0, "route add default via 203.0.113.1");
    bare.forward(0);
    let guest = bare.guest(0, super::MTU, RANGE, 11);
    guest.ip(&["route", "add", "default", "via", &format!("{RANGE}.1")]);
    world.ip(&["route", "add", &format!("{RANGE}.0/24"), "via", "203.0.113.10"]);
    (bare.hosts, guest, world)
}

/// From the external network.
pub fn from_outside() -> TrafficPath {
    let (hosts, to, from) = outside();
    TrafficPath { at: to.v4(), from, to, _hosts: hosts }
}

/// To the external network.
pub fn to_outside() -> TrafficPath {
    let (hosts, from, to) = outside();
    TrafficPath { at: IpAddr::V4(WORLD), from, to, _hosts: hosts }
}

/// From a guest on the host's bridge for the physical network to the site's router.
pub fn provider() -> TrafficPath {
    let Site { hosts, router, .. } = Site::new(TAG, 6, &[]);
    let bare = Bare::on(hosts);
    bare.bridge(0, super::MTU);
    bare.ip(0, "link set eth1 master br0");
    let from = bare.guest(0, super::MTU, "198.19.6", 5);
    TrafficPath { at: router.v4(), from, to: router, _hosts: bare.hosts }
}
