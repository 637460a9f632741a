//! A provider network on two hosts, and the site's router.

use std::net::TcpStream;

use driver::NetworkState;
use driver::network::Uplink;
use ipnet::IpNet;

use super::clients::await_that;
use super::guest::echoes;
use super::hosts::{Hosts, name, parts};
use super::physical::{BRIDGE, Physical};
use super::{Guest, ip, samples};
use crate::bridges::HostDevices;
use crate::programs;

/// Enough frames of one flow that the flow cache samples one of them.
pub const VOLLEY: usize = 400;

/// The lab. Its fields may be changed before [`Site::ensure`].
pub struct Site {
    /// The hosts, which both have the physical network.
    pub hosts: Hosts,
    /// The switch between them: the bridge `br0`, with the port `oN` for host N.
    pub switch: Guest,
    /// The router, which has the gateway addresses of the network.
    pub router: Guest,
    /// The network with all its ports, and without an uplink.
    pub network: NetworkState,
    /// The host of each port.
    pub placement: Vec<usize>,
    /// The network's VLAN id.
    pub vlan: Option<u16>,
    number: u16,
}

impl Site {
    /// The sample network `number` as a flat network, with a port on each host of `placement`.
    pub fn new(tag: &'static str, number: u16, placement: &[usize]) -> Site {
        let hosts = Hosts::new(tag, &["node-2"]);
        let Physical(switch) = Physical::new(&hosts, &[0, 1]);
        let mut network = samples::network(number);
        samples::spec(&mut network).segment = Some(7000 + u32::from(number));
        network.ports = (5..).zip(placement).map(|(last, _)| samples::port(number, last).into()).collect();
        let mut router = hosts.unknown_endpoint("router", &[]);
        router.mac = samples::other_mac(0xfe);
        let peer = format!("name eth0 address {} netns {}", router.mac, router.namespace);
        ip(Some(&switch.namespace), &format!("link add name router up master br0 type veth peer {peer}"));
        let subnets = network.spec.subnets.iter();
        router.addresses =
            subnets.map(|subnet| IpNet::new(subnet.gateway.unwrap(), subnet.cidr.prefix_len()).unwrap()).collect();
        configure(&router, "eth0");
        Site { hosts, switch, router, network, placement: placement.to_vec(), vlan: None, number }
    }

    /// Moves the router's addresses to a VLAN.
    pub fn tag_router(&self, vlan: u16) {
        let commands = format!("address flush dev eth0\nlink add link eth0 name tagged type vlan id {vlan}");
        ip(Some(&self.router.namespace), &commands);
        configure(&self.router, "tagged");
    }

    /// Removes the subnets and the addresses of the ports from the descriptions. Guests still use those addresses.
    pub fn remove_subnets(&mut self) {
        samples::spec(&mut self.network).subnets.clear();
        for port in 0..self.placement.len() {
            samples::edit(&mut self.network, port).addresses.clear();
        }
    }

    /// The network's description for a host.
    pub fn describe(&self, host: usize) -> NetworkState {
        let mut state = parts(&self.network, &self.placement, self.hosts.count()).swap_remove(host);
        samples::spec(&mut state).uplink = Some(Uplink { bridge: BRIDGE.into(), vlan: self.vlan, node: name(host) });
        state
    }

    /// Applies the network on both hosts.
    pub fn ensure(&self) {
        for host in 0..self.hosts.count() {
            self.hosts.ensure(host, &self.describe(host)).unwrap();
        }
    }

    /// Applies the network, and starts a guest with both addresses at each of its first ports.
    pub fn start<const N: usize>(&self) -> [Guest; N] {
        self.ensure();
        let guests = std::array::from_fn(|port| {
            let addressed = samples::port(self.number, u8::try_from(5 + port).unwrap());
            let guest = self.hosts.lab(self.placement[port]).guest(&samples::network(self.number), &addressed);
            configure(&guest, "eth0");
            guest
        });
        self.inspect();
        self.await_forwarding();
        guests
    }

    /// The kernel may take a second to notify a bridge that a port has a carrier. Raw frames are not sent again.
    fn await_forwarding(&self) {
        let mut namespaces = vec![self.switch.namespace.clone()];
        for host in 0..self.hosts.count() {
            namespaces.extend([self.hosts.host(host), self.namespace(host)]);
        }
        for namespace in namespaces {
            await_that("all bridge ports forward", || {
                let ports = programs::run(Some(&namespace), "bridge", &["link", "show"], "").unwrap();
                !ports.contains("state disabled")
            });
        }
    }

    /// The network's namespace on a host.
    pub(crate) fn namespace(&self, host: usize) -> String {
        self.hosts.lab(host).net.tag().network(self.network.spec.id)
    }

    /// Inspects the network on both hosts, as their monitors do after a device has changed.
    pub fn inspect(&self) {
        self.hosts.inspect(self.network.spec.id);
    }

    /// Inspects these networks on a host, and returns the problems that its agent would report.
    pub fn find_problems(&self, host: usize, networks: &[NetworkState]) -> Vec<String> {
        self.hosts.on(host, |lab| {
            let mut problems = HostDevices::read(lab.net.tag()).unwrap().describe_shared_macs(networks);
            problems.extend(networks.iter().flat_map(|network| lab.net.repair(network.spec.id).unwrap()));
            problems
        })
    }

    /// Runs `action`, and returns the number of frames that have entered the network's bridge on a host meanwhile.
    pub fn count_bridged(&self, host: usize, action: impl FnOnce()) -> usize {
        self.hosts.count_bridged(host, self.network.spec.id, action)
    }

    /// Checks that both directions of a connection to an echo server use the flow cache of a host.
    #[track_caller]
    pub fn assert_cached(&self, host: usize, stream: &mut TcpStream) {
        let bridged = self.count_bridged(host, || assert!((0..VOLLEY).all(|_| echoes(stream))));
        assert!(bridged < VOLLEY, "{bridged} frames of {VOLLEY} round trips have entered the bridge");
    }
}

fn configure(endpoint: &Guest, device: &str) {
    let v4 = format!("address replace {} dev {device}", endpoint.addresses[0]);
    let v6 = format!("address replace {} dev {device} nodad", endpoint.addresses[1]);
    // The query makes the kernel process the carrier change.
    ip(Some(&endpoint.namespace), &format!("link set dev {device} up\nlink show dev {device}\n{v4}\n{v6}"));
}
