//! Hosts that share only an L2 segment, each with an agent.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use driver::underlay::{Peer, Tunnel};
use driver::{NetworkId, NetworkState, PortLocation, PortState, RemoteState, Underlay};

use super::guest::echoes;
use super::{Guest, Lab, ip};
use crate::names::Mac;
use crate::sys::in_namespace;
use crate::{NetError, netns};

/// The VXLAN port of all hosts.
pub const PORT: u16 = 5010;

/// Hosts on one L2 segment, each with an agent.
pub struct Hosts {
    /// The first host's agent.
    pub first: Lab,
    /// The other hosts' agents.
    pub others: Vec<Lab>,
}

impl Hosts {
    /// A host for the first agent, and one for each of `nodes`.
    pub fn new(tag: &'static str, nodes: &[&'static str]) -> Hosts {
        let first = Lab::new(tag);
        let others: Vec<Lab> = nodes.iter().map(|node| first.colocated(node)).collect();
        let hosts = Hosts { first, others };
        hosts.clear();
        let cable = hosts.cable();
        create_namespace(&cable);
        ip(Some(&cable), "link add br0 type bridge\nlink set br0 up");
        for number in 0..hosts.count() {
            let host = hosts.host(number);
            create_namespace(&host);
            ip(Some(&cable), &format!("link add name p{number} type veth peer name eth0 netns {host}"));
            ip(Some(&cable), &format!("link set dev p{number} master br0 up"));
            ip(Some(&host), &format!("address add {}/24 dev eth0\nlink set dev eth0 up", at(number).ip()));
        }
        hosts
    }

    /// An endpoint in its own namespace, unknown to all agents.
    pub fn unknown_endpoint(&self, name: &str, addresses: &[&str]) -> Guest {
        let namespace = self.namespace(name);
        create_namespace(&namespace);
        Guest::within(namespace, addresses)
    }

    /// Enables encryption between all hosts. Returns each host's underlay description.
    pub fn encrypt(&self) -> Vec<Arc<Underlay>> {
        let all = 0..self.count();
        let keys: Vec<String> = all.clone().map(|host| self.on(host, Lab::enable_wireguard)).collect();
        let inside = |host: usize| SocketAddr::new(format!("fd00:77::{}", host + 1).parse().unwrap(), PORT);
        let tunnel = |host: usize| Tunnel { key: keys[host].clone(), endpoint: (at(host).ip(), PORT + 1).into() };
        let peer = |host: usize| (name(host), Peer { vxlan_endpoint: inside(host), tunnel: Some(tunnel(host)) });
        let underlay_of = |host: usize| {
            let peers = all.clone().filter(|other| *other != host).map(peer).collect();
            let (own, tunnel_port) = (Some(inside(host)), Some(PORT + 1));
            Arc::new(Underlay { revision: 2, own, tunnel_port, may_isolate_tunnel: true, peers, ..Underlay::default() })
        };
        all.clone().map(underlay_of).collect()
    }

    /// The number of hosts.
    pub fn count(&self) -> usize {
        1 + self.others.len()
    }

    /// The agent of a host.
    pub fn lab(&self, number: usize) -> &Lab {
        if number == 0 { &self.first } else { &self.others[number - 1] }
    }

    /// The full name of a namespace of this lab.
    pub fn namespace(&self, name: &str) -> String {
        format!("msg-{}-{name}", self.first.tag)
    }

    /// The namespace of the shared L2 segment.
    pub fn cable(&self) -> String {
        self.namespace("cable")
    }

    /// The namespace of a host.
    pub fn host(&self, number: usize) -> String {
        self.namespace(&format!("host{number}"))
    }

    /// Runs a closure with a host's agent, in that host's namespace.
    pub fn on<T: Send>(&self, number: usize, action: impl FnOnce(&Lab) -> T + Send) -> T {
        let lab = self.lab(number);
        in_namespace(&netns::path(&self.host(number)), || Ok(action(lab))).unwrap()
    }

    /// Applies a network description on a host.
    pub fn ensure(&self, number: usize, state: &NetworkState) -> Result<(), NetError> {
        self.on(number, |lab| lab.net.ensure(state))
    }

    /// Inspects a network on all hosts, as their monitors do after a device has changed. That installs its flow cache.
    pub fn inspect(&self, network: NetworkId) {
        for host in 0..self.count() {
            self.on(host, |lab| lab.net.repair(network)).unwrap();
        }
    }

    /// Runs `action`, and returns the number of frames that have entered a network's bridge on a host meanwhile.
    pub fn count_bridged(&self, host: usize, network: NetworkId, action: impl FnOnce()) -> usize {
        let namespace = self.lab(host).net.tag().network(network);
        let nft = |command| crate::programs::run(Some(&namespace), "nft", &[command], "").unwrap();
        nft("table bridge lab { chain counting { type filter hook prerouting priority -400; counter; }; }");
        action();
        let listed = nft("list table bridge lab");
        nft("delete table bridge lab");
        listed.split_whitespace().skip_while(|word| *word != "packets").nth(1).unwrap().parse().unwrap()
    }

    fn clear(&self) {
        for name in (0..self.count()).map(|number| self.host(number)).chain([self.cable()]) {
            netns::remove(&name).unwrap();
        }
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Creates a namespace whose bridges bypass netfilter, as on a host.
fn create_namespace(namespace: &str) {
    netns::ensure(namespace).unwrap();
    let firewall = ["iptables", "ip6tables", "arptables"].map(|part| format!("bridge/bridge-nf-call-{part}"));
    netns::settings(namespace, &firewall.each_ref().map(|name| (name.as_str(), "0"))).unwrap();
    ip(Some(namespace), "link set dev lo up");
}

/// A host's VXLAN endpoint.
pub fn at(host: usize) -> SocketAddr {
    SocketAddr::new(IpAddr::from([198, 18, 77, u8::try_from(host + 1).unwrap()]), PORT)
}

/// A host's name.
pub fn name(host: usize) -> String {
    format!("n{host}")
}

/// A port's location, as sent to other hosts.
pub fn port_location(port: &PortState, host: usize) -> PortLocation {
    PortLocation {
        addresses: port.addresses.iter().map(ipnet::IpNet::addr).collect(),
        host_name: port.host_name.clone(),
        domain: port.domain.clone(),
        project: port.project.clone(),
        ..PortLocation::minimal(port.id, name(host).into(), Mac::parse(&port.mac).unwrap().0)
    }
}

/// The underlay description for `host`: the VXLAN endpoints of all hosts.
pub fn underlay(host: usize, hosts: usize) -> Arc<Underlay> {
    let peer = |other: usize| (name(other), Peer { vxlan_endpoint: at(other), tunnel: None });
    let peers = (0..hosts).filter(|other| *other != host).map(peer).collect();
    Arc::new(Underlay { revision: 1, own: Some(at(host)), peers, ..Underlay::default() })
}

/// The network as each host sees it: port `n` is on host `at_hosts[n]`.
pub fn parts(whole: &NetworkState, at_hosts: &[usize], hosts: usize) -> Vec<NetworkState> {
    let part = |host: usize| {
        let elsewhere = whole.ports.iter().zip(at_hosts).filter(|(_, at)| **at != host);
        let locations = elsewhere.map(|(port, at)| port_location(port, *at)).collect();
        let here = whole.ports.iter().zip(at_hosts).filter(|(_, at)| **at == host);
        NetworkState {
            ports: here.map(|(port, _)| Arc::clone(port)).collect(),
            remote: RemoteState {
                underlay: underlay(host, hosts),
                locations: Some(locations),
                routers: BTreeMap::new(),
            },
            ..whole.clone()
        }
    };
    (0..hosts).map(part).collect()
}

/// Whether `from` gets an echo from `to`.
pub fn reaches(from: &Guest, to: IpAddr) -> bool {
    from.connect(to, 7).is_ok_and(|mut stream| echoes(&mut stream))
}
