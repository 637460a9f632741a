//! Connections of migrating ports, and SNAT beyond a node's own block.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use driver::connection::PortConnection;
use driver::{Direction, NetworkState, Nic, RouterState};

use super::hosts::{Hosts, parts};
use super::lab::{Guest, SILENCE, TIMEOUT, await_that, ip};
use super::physical::{Physical, WORLD, assign_floating_ip, gateway, raw, receive, send};
use super::samples;
use super::topology::{Topology, node_index};
use crate::netlink::conntrack::Conntrack;
use crate::tracked::tests::connection;
use crate::tracked::{ICMP, UDP};
use crate::{names, netns, nft, programs, rtnetlink, sys};

/// The wait for one attempt, while an announcement may be on its way.
const ATTEMPT: Duration = Duration::from_millis(50);

/// A network behind a router of format 3, whose ports accept no new connections.
fn topology(number: u16, at: &[usize], hosts: &Hosts, gateway_node: usize) -> Topology {
    let mut topology = Topology::new(number, &[at], hosts.count());
    gateway(&mut topology, "10", gateway_node);
    topology.router.has_network_peers = true;
    samples::edit(&mut topology.networks[0].0, 0).rules.retain(|rule| rule.direction == Direction::Egress);
    topology
}

pub(super) fn first_nic(network: &NetworkState) -> [Nic; 1] {
    let port = &network.ports[0];
    [Nic { port: port.id, network: port.network, mac: port.mac.clone(), mtu: network.spec.mtu }]
}

/// The first network of `host`, with a changed description of the router.
fn edit_router(topology: &Topology, host: usize, edit: impl FnOnce(&mut RouterState)) -> NetworkState {
    let mut network = topology.on(host).swap_remove(0);
    edit(Arc::make_mut(&mut network.remote.routers.get_mut(&topology.router.id).unwrap().state.value));
    network
}

/// Migrates the first port in the order of the agents. A host that gains the router learns of it last, and a host that
/// loses its last port removes it.
pub(super) fn migrate(hosts: &Hosts, topology: &mut Topology, to: usize) {
    let (network, at) = topology.networks[0].clone();
    let (from, nics) = (at[0], first_nic(&network));
    let without_router = |at: &[usize]| parts(&network, at, hosts.count()).swap_remove(to);
    if !at.contains(&to) {
        hosts.ensure(to, &without_router(&at)).unwrap();
    }
    let connections = hosts.lab(from).net.connections(&nics).unwrap();
    hosts.lab(to).net.expect_connections(&nics, connections);
    let namespace = |host: usize| hosts.lab(host).net.tag().network(network.spec.id);
    ip(Some(&namespace(from)), &format!("link set dev {} netns {}", names::tap(nics[0].port), namespace(to)));
    topology.networks[0].1[0] = to;
    topology.revision += 1;
    if !at.contains(&to) {
        hosts.ensure(to, &without_router(&topology.networks[0].1)).unwrap();
        // A host that had the router before still has the description that released it.
        let released = edit_router(topology, to, |router| {
            *router = RouterState { networks: Vec::new(), node_index: None, gateway: None, ..router.clone() };
        });
        hosts.ensure(to, &released).unwrap();
        topology.revision += 1;
    }
    topology.ensure(hosts);
    if !topology.networks[0].1.contains(&from) {
        hosts.on(from, |lab| lab.net.remove(network.spec.id)).unwrap();
    }
}

/// Both ends of a TCP connection, and of a UDP exchange, that a guest has opened.
pub(super) struct OpenSockets {
    tcp: [TcpStream; 2],
    udp: [UdpSocket; 2],
}

impl OpenSockets {
    pub(super) fn new(guest: &Guest, peer: &Guest, address: IpAddr) -> OpenSockets {
        let listener = peer.run(|| TcpListener::bind((address, 0))).unwrap();
        let near = guest.connect(address, listener.local_addr().unwrap().port()).unwrap();
        let tcp = [near, listener.accept().unwrap().0];
        tcp[1].set_read_timeout(Some(TIMEOUT)).unwrap();
        let far = peer.run(|| UdpSocket::bind((address, 0))).unwrap();
        let near = guest.run(|| UdpSocket::bind((tcp[0].local_addr()?.ip(), 0))).unwrap();
        far.set_read_timeout(Some(TIMEOUT)).unwrap();
        near.set_read_timeout(Some(ATTEMPT)).unwrap();
        near.connect(far.local_addr().unwrap()).unwrap();
        near.send(b"?").unwrap();
        far.connect(far.recv_from(&mut [0]).unwrap().1).unwrap();
        OpenSockets { tcp, udp: [near, far] }
    }

    /// The peer sends first. Its sockets are connected, so they accept only the guest's earlier address and port.
    pub(super) fn assert_open(&self, when: &str) {
        let [near, far] = &self.udp;
        await_that(&format!("a datagram arrives {when}"), || {
            let mut buffer = [0; 64];
            far.send(when.as_bytes()).unwrap();
            near.recv(&mut buffer).is_ok_and(|length| &buffer[..length] == when.as_bytes())
        });
        near.send(b"?").unwrap();
        far.recv(&mut [0]).expect(when);
        for (mut sender, mut receiver) in [(&self.tcp[1], &self.tcp[0]), (&self.tcp[0], &self.tcp[1])] {
            sender.write_all(b"x").expect(when);
            receiver.read_exact(&mut [0]).expect(when);
        }
    }
}

#[test]
fn snat_connections_follow_their_port() {
    let hosts = Hosts::new("ma", &["node-2", "node-3"]);
    let world = Physical::new(&hosts, &[0, 1, 2]);
    let mut topology = topology(130, &[0, 2], &hosts, 2);
    topology.ensure(&hosts);
    let guest = topology.guest(&hosts, 0, 0);
    let opened = OpenSockets::new(&guest, &world.0, WORLD.into());
    // The reply to this echo request is sent after the migration.
    world.0.run(|| std::fs::write("/proc/sys/net/ipv4/icmp_echo_ignore_all", "1")).unwrap();
    let (near, far) = (raw(&guest, ICMP.into()), raw(&world.0, ICMP.into()));
    far.bind(&SocketAddr::from((WORLD, 0)).into()).unwrap();
    send(&near, WORLD.into(), &[8, 0, 0xe5, 0xcb, 0x12, 0x34, 0, 0]);
    let (external, mut reply) = receive(&far);
    reply[..4].fill(0);
    let sum = crate::echo::checksum(&reply).to_be_bytes();
    reply[2..4].copy_from_slice(&sum);

    migrate(&hosts, &mut topology, 1);
    opened.assert_open("on a node that is new to the router");
    near.set_read_timeout(Some(ATTEMPT)).unwrap();
    await_that("the echo reply arrives", || {
        send(&far, external, &reply);
        (&near).read(&mut [0; 64]).is_ok()
    });
    migrate(&hosts, &mut topology, 2);
    opened.assert_open("on the gateway node");
    migrate(&hosts, &mut topology, 0);
    opened.assert_open("on its first node");
}

#[test]
fn former_gateway_node_announces_no_lost_address() {
    let hosts = Hosts::new("mh", &["node-2"]);
    let world = Physical::new(&hosts, &[0, 1]);
    let mut topology = topology(140, &[0, 1], &hosts, 0);
    topology.ensure(&hosts);
    let rules = "table arp seen {\n set senders { type ether_addr; flags dynamic; }\n chain arriving {
        type filter hook input priority 0; arp saddr ip 203.0.113.10 add @senders { arp saddr ether }\n }\n}\n";
    nft::apply(Some(&world.0.namespace), rules).unwrap();
    let has_announced = |host: usize| {
        let router = hosts.lab(host).net.tag().router(&topology.router.id);
        let mac = rtnetlink::link(Some(&router), names::ROUTER_UPLINK).unwrap().unwrap().mac.unwrap();
        programs::run(Some(&world.0.namespace), "nft", &["list", "ruleset"], "").unwrap().contains(&mac.to_string())
    };

    // The host loses its role together with its index, and so gets another MAC address.
    topology.router.gateway.as_mut().unwrap().gateway_node = Some(node_index(1));
    topology.revision += 1;
    hosts.ensure(0, &edit_router(&topology, 0, |router| router.node_index = None)).unwrap();
    hosts.ensure(1, &topology.on(1)[0]).unwrap();
    await_that("the new gateway node announces the address", || has_announced(1));
    assert!(!has_announced(0));
}

#[test]
fn filtered_and_floating_connections_follow_their_port() {
    let hosts = Hosts::new("mb", &["node-2"]);
    let world = Physical::new(&hosts, &[0, 1]);
    let mut topology = topology(132, &[0, 0, 1], &hosts, 1);
    assign_floating_ip(&mut topology, (0, 0), 50);
    topology.ensure(&hosts);
    let [guest, neighbour] = [0, 1].map(|port| topology.guest(&hosts, 0, port));
    guest.await_v6();
    neighbour.await_v6();
    let peers = [(&neighbour, neighbour.v4()), (&neighbour, neighbour.v6()), (&world.0, WORLD.into())];
    let opened = peers.map(|(peer, address)| OpenSockets::new(&guest, peer, address));
    migrate(&hosts, &mut topology, 1);
    opened.iter().for_each(|opened| opened.assert_open("after the migration"));
}

#[test]
fn destination_accepts_only_the_ports_own_connections() {
    let hosts = Hosts::new("mc", &["node-2"]);
    let _world = Physical::new(&hosts, &[0]);
    let mut topology = topology(134, &[1, 0], &hosts, 0);
    samples::edit(&mut topology.networks[0].0, 1).rules.clear();
    topology.ensure(&hosts);
    let nics = first_nic(&topology.networks[0].0);
    let sent = [
        (None, "198.19.134.5:1 192.0.2.1:2 192.0.2.1:2 198.19.134.5:1"),
        (Some("r134"), "198.19.134.5:1 192.0.2.1:2 192.0.2.1:2 203.0.113.10:2050"),
        // Of another port; from a local port to the migrating one; to an address that is not the router's.
        (None, "198.19.134.6:1 192.0.2.1:2 192.0.2.1:2 198.19.134.6:1"),
        (None, "198.19.134.6:3 198.19.134.5:4 198.19.134.5:4 198.19.134.6:3"),
        (Some("r134"), "198.19.134.5:3 192.0.2.1:2 192.0.2.1:2 203.0.113.11:2050"),
        (Some("other"), "198.19.134.5:4 192.0.2.1:2 192.0.2.1:2 203.0.113.10:2051"),
    ];
    let sent = sent.map(|(router, endpoints)| PortConnection {
        port: nics[0].port,
        router: router.map(str::to_owned),
        connection: connection(UDP, endpoints),
        is_inbound: false,
    });
    hosts.first.net.expect_connections(&nics, sent.to_vec());
    topology.networks[0].1[0] = 0;
    hosts.ensure(0, &topology.on(0)[0]).unwrap();
    let tag = hosts.first.net.tag();
    for (namespace, accepted) in [(tag.network(nics[0].network), &sent[0]), (tag.router("r134"), &sent[1])] {
        let found = sys::in_namespace(&netns::path(&namespace), || Conntrack::open()?.dump()).unwrap();
        let found: Vec<_> = found.iter().filter(|it| it.protocol == UDP).map(|it| (it.original, it.reply)).collect();
        assert_eq!(found, [(accepted.connection.original, accepted.connection.reply)]);
    }
}

#[test]
fn migrated_entry_does_not_open_a_later_port() {
    let hosts = Hosts::new("mg", &[]);
    let mut network = samples::network(136);
    samples::edit(&mut network, 1).rules.clear();
    let (whole, nics) = (network.clone(), first_nic(&network));
    network.ports.pop();
    hosts.ensure(0, &network).unwrap();
    let connection = connection(UDP, "198.19.136.6:3 198.19.136.5:4 198.19.136.5:4 198.19.136.6:3");
    let sent = PortConnection { port: nics[0].port, router: None, connection, is_inbound: false };
    hosts.first.net.expect_connections(&nics, vec![sent]);
    for state in [&network, &whole] {
        hosts.ensure(0, state).unwrap();
    }
    let [migrated, later] = [0, 1].map(|port| hosts.first.guest(&whole, &whole.ports[port]));
    let receiver = later.run(|| UdpSocket::bind("0.0.0.0:3")).unwrap();
    receiver.set_read_timeout(Some(SILENCE)).unwrap();
    migrated.run(|| UdpSocket::bind("0.0.0.0:4")?.send_to(b"!", (later.v4(), 3))).unwrap();
    assert!(receiver.recv(&mut [0]).is_err());
}

#[test]
fn busy_destination_gets_more_than_one_block() {
    const FLOWS: u16 = 2500;
    let hosts = Hosts::new("me", &["node-2", "node-3"]);
    let world = Physical::new(&hosts, &[0, 1, 2]);
    let mut topology = topology(138, &[0, 1], &hosts, 1);
    topology.ensure(&hosts);
    let guest = topology.guest(&hosts, 0, 0);
    let (near, far) = (raw(&guest, UDP.into()), world.0.run(|| UdpSocket::bind((WORLD, 53))).unwrap());
    far.set_read_timeout(Some(TIMEOUT)).unwrap();
    let ask = |port: u16| {
        send(&near, WORLD.into(), &[port.to_be_bytes(), [0, 53], [0, 8], [0, 0]].concat());
        far.recv_from(&mut [0]).unwrap().1
    };
    let external: Vec<SocketAddr> = (10_000..10_000 + FLOWS).map(ask).collect();
    assert_eq!(external.iter().collect::<BTreeSet<_>>().len(), usize::from(FLOWS));
    assert_eq!(external[0].port() / 1024, 1, "a quiet destination uses the node's own block");

    // A third node takes over block 3, and its connections are redirected.
    let (port, external) = (10_000_u16..).zip(external).filter(|(_, it)| it.port() / 1024 == 3).last().unwrap();
    let socket = guest.run(|| UdpSocket::bind(("0.0.0.0", port))).unwrap();
    socket.set_read_timeout(Some(ATTEMPT)).unwrap();
    let is_answered = || far.send_to(b"!", external).is_ok() && socket.recv(&mut [0]).is_ok();
    await_that("a reply reaches a spare block", is_answered);
    topology.networks[0].0.ports.push(samples::port(138, 7).into());
    topology.networks[0].1.push(2);
    topology.revision += 1;
    topology.ensure(&hosts);
    while socket.recv(&mut [0]).is_ok() {}
    await_that("a reply reaches a block that has changed owners", is_answered);
}
