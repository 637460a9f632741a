//! Port forwardings of floating IPs.

use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};

use driver::forwarding::{PortForwarding, PortMapping};

use super::hosts::Hosts;
use super::lab::{Guest, SILENCE, TIMEOUT, await_that, echoes};
use super::migration::migrate;
use super::physical::{Physical, WORLD, assign_floating_ip, external_address, gateway};
use super::topology::{Topology, node_index};
use crate::plan::v4;

const FLOATING: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 60);
const TCP: bool = false;
const UDP: bool = true;

fn forwardings(topology: &mut Topology) -> &mut Vec<PortForwarding> {
    topology.revision += 1;
    &mut topology.router.gateway.as_mut().unwrap().forwardings
}

/// Forwards ports of [`FLOATING`] to a port of the first network.
fn forward(topology: &mut Topology, port: usize, is_udp: bool, external: (u32, u32), internal: (u32, u32)) {
    let fixed = v4(topology.networks[0].0.ports[port].addresses[0].addr()).unwrap();
    let ports = PortMapping::decode(is_udp, external, internal).unwrap();
    forwardings(topology).push(PortForwarding { address: FLOATING, fixed, ports, qos: None });
}

/// Both ends of a connection from `client` to a forwarded port, which must arrive at `listener`.
fn connection(client: &Guest, port: u16, listener: &TcpListener) -> [TcpStream; 2] {
    let near = client.connect(FLOATING, port).unwrap();
    listener.set_nonblocking(true).unwrap();
    let far = std::cell::OnceCell::new();
    await_that("the connection arrives", || listener.accept().is_ok_and(|(stream, _)| far.set(stream).is_ok()));
    let far = far.into_inner().unwrap();
    far.set_read_timeout(Some(TIMEOUT)).unwrap();
    [near, far]
}

fn listen(guest: &Guest, port: u16) -> TcpListener {
    guest.run(|| TcpListener::bind(("0.0.0.0", port))).unwrap()
}

fn udp(guest: &Guest, address: impl Into<SocketAddr>) -> UdpSocket {
    let address = address.into();
    let socket = guest.run(|| UdpSocket::bind(address)).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket
}

fn assert_passes(mut sender: &TcpStream, mut receiver: &TcpStream, when: &str) {
    sender.write_all(b"x").expect(when);
    receiver.read_exact(&mut [0]).expect(when);
}

#[test]
fn forwarded_ports_reach_guests_on_every_host() {
    let hosts = Hosts::new("pa", &["node-2", "node-3"]);
    // The third host lacks the physical network. The last two ports have floating IPs of their own.
    let world = Physical::new(&hosts, &[0, 1]);
    let mut topology = Topology::new(158, &[&[0, 1, 2, 0, 1]], 3);
    gateway(&mut topology, "10", 0);
    topology.router.has_network_peers = true;
    assign_floating_ip(&mut topology, (0, 3), 50);
    assign_floating_ip(&mut topology, (0, 4), 51);
    for (port, external) in [(0, 2200), (1, 2201), (2, 2202)] {
        forward(&mut topology, port, TCP, (external, external), (22, 22));
    }
    for (external, internal) in [((100, 102), (200, 202)), ((300, 302), (300, 302)), ((400, 402), (53, 53))] {
        forward(&mut topology, 1, UDP, external, internal);
    }
    topology.ensure(&hosts);
    let guests: Vec<_> = (0..5).map(|port| topology.guest(&hosts, 0, port)).collect();
    for (server, port) in guests.iter().zip([2200, 2201, 2202]) {
        let listener = listen(server, 22);
        let inside = guests.iter().map(|guest| (guest, external_address(10)));
        for (client, seen) in inside.chain([(&world.0, external_address(1))]) {
            let [near, far] = connection(client, port, &listener);
            assert_eq!(far.peer_addr().unwrap().ip(), seen, "{} to {port}", client.v4());
            assert_passes(&far, &near, "in reply");
        }
    }
    assert!(world.0.cannot_connect(FLOATING, 22), "other ports are closed");

    let client = udp(&world.0, (WORLD, 0));
    for (external, internal) in [(101, 201), (302, 302), (402, 53)] {
        let server = udp(&guests[1], (guests[1].v4(), internal));
        client.connect((FLOATING, external)).unwrap();
        client.send(b"?").unwrap();
        let (_, from) = server.recv_from(&mut [0]).unwrap();
        assert_eq!(from.ip(), IpAddr::V4(WORLD));
        server.send_to(b"!", from).unwrap();
        client.recv(&mut [0]).unwrap();
    }

    // ICMP errors reach the client: from the guest, and from its node's router for a packet above the network's MTU.
    client.connect((FLOATING, 100)).unwrap();
    client.send(b"?").unwrap();
    assert_eq!(client.recv(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    client.send(&[0; 1472]).unwrap();
    assert_eq!(client.recv(&mut [0]).unwrap_err().raw_os_error(), Some(libc::EMSGSIZE));
}

#[test]
fn forwarded_connections_survive_migration_and_failover() {
    let mut hosts = Hosts::new("pb", &["node-2", "node-3"]);
    let world = Physical::new(&hosts, &[0, 1, 2]);
    let mut topology = Topology::new(152, &[&[0, 0, 1, 2]], 3);
    gateway(&mut topology, "10", 0);
    topology.router.has_network_peers = true;
    forward(&mut topology, 0, TCP, (8000, 8001), (80, 81));
    topology.ensure(&hosts);
    let guest = topology.guest(&hosts, 0, 0);
    let listener = listen(&guest, 81);
    let [client_first, server_first] = [(); 2].map(|()| connection(&world.0, 8001, &listener));
    let assert_open = |when: &str| {
        for (first, second) in [(&server_first[1], &server_first[0]), (&client_first[0], &client_first[1])] {
            assert_passes(first, second, when);
            assert_passes(second, first, when);
        }
    };
    assert_open("on the gateway node");
    migrate(&hosts, &mut topology, 1);
    assert_open("after a migration");
    hosts.first.restart();
    topology.ensure(&hosts);
    assert_open("after a restart of the gateway node's agent");

    world.disconnect(0);
    topology.router.gateway.as_mut().unwrap().gateway_node = Some(node_index(2));
    topology.revision += 1;
    for host in [1, 2] {
        hosts.ensure(host, &topology.on(host)[0]).unwrap();
    }
    assert_open("after a failover");

    world.disconnect(2);
    topology.router.gateway.as_mut().unwrap().gateway_node = Some(node_index(1));
    topology.revision += 1;
    hosts.ensure(1, &topology.on(1)[0]).unwrap();
    assert_open("after a failover to the guest's host");
}

#[test]
fn connections_end_with_their_port_forwarding() {
    let hosts = Hosts::new("pc", &[]);
    let world = Physical::new(&hosts, &[0]);
    let mut topology = Topology::new(154, &[&[0]], 1);
    gateway(&mut topology, "10", 0);
    forward(&mut topology, 0, TCP, (70, 70), (7, 7));
    forward(&mut topology, 0, TCP, (80, 80), (8, 8));
    topology.ensure(&hosts);
    let guest = topology.guest(&hosts, 0, 0);
    guest.echo(7);
    guest.echo(8);
    let [mut surviving, mut ended] = [70, 80].map(|port| world.0.connect(FLOATING, port).unwrap());
    assert!(echoes(&mut surviving) && echoes(&mut ended));

    forwardings(&mut topology).pop();
    topology.ensure(&hosts);
    ended.set_read_timeout(Some(SILENCE)).unwrap();
    assert!(!echoes(&mut ended) && echoes(&mut surviving));

    forwardings(&mut topology).clear();
    topology.ensure(&hosts);
    let uplink = crate::rtnetlink::link(Some(&hosts.first.net.tag().router("r154")), crate::names::ROUTER_UPLINK);
    assert!(uplink.unwrap().unwrap().addresses.iter().all(|address| address.addr() != FLOATING));
}
