//! Router uplinks and SNAT.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;

use super::hosts::Hosts;
use super::lab::{Guest, Lab, SILENCE, TIMEOUT, await_that, echoes};
use super::physical::{BRIDGE, Physical, WORLD, gateway, raw, receive, seen_as, send};
use super::samples::{self, join};
use super::topology::Topology;
use crate::{names, rtnetlink};

const ECHO: i32 = 1;
/// Protocols without ports. With each, only one guest at a time can talk to a given remote address.
const PORTLESS: [i32; 3] = [252, 253, 254];

/// Asserts that an ICMP echo request gets a reply.
fn pings(guest: &Guest, to: IpAddr) {
    let socket = raw(guest, ECHO);
    // The checksum of a message with type 8 and id 0x1234 is the complement of their sum.
    let request = [8, 0, 0xe5, 0xcb, 0x12, 0x34, 0, 0];
    send(&socket, to, &request);
    let (from, answer) = receive(&socket);
    assert_eq!((from, &answer[..2], &answer[4..]), (to, &[0, 0][..], &request[4..]));
}

/// The error caused by a datagram to a closed port.
fn refusal(guest: &Guest, to: SocketAddr) -> ErrorKind {
    let socket = guest.run(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.connect(to).unwrap();
    socket.send(b"?").unwrap();
    socket.recv(&mut [0; 8]).unwrap_err().kind()
}

/// Whether an external reply of the physical network's full MTU arrives. Guests have a smaller MTU.
fn answers_large(guest: &Guest, world: &Guest) -> bool {
    let far = world.run(|| UdpSocket::bind((WORLD, 0))).unwrap();
    let near = guest.run(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    for socket in [&far, &near] {
        socket.set_read_timeout(Some(SILENCE)).unwrap();
    }
    let mut buffer = [0; 1472];
    near.send_to(b"?", far.local_addr().unwrap()).unwrap();
    let asked = far.recv_from(&mut buffer);
    // The kernel may reject a size that it has just learned is too large.
    asked.is_ok_and(|(_, from)| far.send_to(&[1; 1472], from).is_ok())
        && near.recv(&mut buffer).is_ok_and(|length| length == 1472)
}

#[test]
fn guests_of_all_hosts_share_one_snat_address() {
    let hosts = Hosts::new("ox", &["node-2", "node-3"]);
    // The second host lacks the physical network; the third is the gateway node.
    let world = Physical::new(&hosts, &[0, 2]);
    let mut topology = Topology::new(90, &[&[0, 1, 2]], 3);
    gateway(&mut topology, "10", 2);
    topology.ensure(&hosts);
    world.report_client_addresses(7);
    let guests = [0, 1, 2].map(|port| topology.guest(&hosts, 0, port));
    for (port, portless) in PORTLESS.into_iter().enumerate() {
        let guest = &guests[port];
        assert_eq!(seen_as(guest, WORLD, 7), "203.0.113.10", "guest {port}");
        pings(guest, WORLD.into());
        pings(guest, "203.0.113.10".parse().unwrap());
        assert_eq!(refusal(guest, (WORLD, 9).into()), ErrorKind::ConnectionRefused, "ICMP errors reach guest {port}");
        await_that("large external datagrams arrive after path MTU discovery", || answers_large(guest, &world.0));
        let (near, far) = (raw(guest, portless), raw(&world.0, portless));
        far.bind(&SocketAddr::from((WORLD, 0)).into()).unwrap();
        send(&near, WORLD.into(), b"what has no ports");
        let (from, content) = receive(&far);
        assert_eq!((from.to_string(), &*content), ("203.0.113.10".into(), &b"what has no ports"[..]));
        send(&far, from, b"back");
        assert_eq!(receive(&near), (WORLD.into(), b"back".to_vec()));
    }
    pings(&world.0, "203.0.113.10".parse().unwrap());
    let guest = topology.networks[0].0.ports[0].addresses[0].addr();
    world.0.ip(&["route", "add", &guest.to_string(), "via", "203.0.113.10"]);
    assert!(world.0.cannot_connect(guest, 7), "a guest without a floating IP is unreachable from outside");

    // A tunnel never falls idle, so its conntrack entry on the guest's host would not expire.
    gateway(&mut topology, "10", 0);
    topology.revision += 1;
    topology.ensure(&hosts);
    let far = raw(&world.0, PORTLESS[0]);
    send(&raw(&guests[0], PORTLESS[0]), WORLD.into(), b"after a failover to the guest's host");
    assert_eq!(receive(&far).0.to_string(), "203.0.113.10");
}

#[test]
fn connections_survive_gateway_failover_and_agent_restart() {
    let hosts = Hosts::new("oy", &["node-2", "node-3"]);
    let world = Physical::new(&hosts, &[0, 1, 2]);
    let mut topology = Topology::new(92, &[&[0, 1, 2]], 3);
    gateway(&mut topology, "10", 2);
    topology.ensure(&hosts);
    world.0.echo(7);
    let range = topology.networks[0].0.spec.subnets[1].cidr.to_string();
    world.0.ip(&["-6", "route", "add", &range, "via", "2001:db8:113::10"]);
    let guest = topology.guest(&hosts, 0, 0);
    guest.await_v6();
    let mut open = [world.0.v4(), world.0.v6()].map(|address| guest.connect(address, 7).unwrap());
    assert!(open.iter_mut().all(echoes));

    // The gateway node fails, and another host takes its role.
    world.disconnect(2);
    gateway(&mut topology, "10", 1);
    topology.revision = 2;
    for host in [1, 0] {
        for state in topology.on(host) {
            hosts.ensure(host, &state).unwrap();
        }
    }
    assert!(open.iter_mut().all(echoes), "existing connections survive");

    let mut hosts = hosts;
    hosts.first.restart();
    let mut without_remote_state = topology.on(0);
    without_remote_state[0].remote.routers.values_mut().for_each(|router| router.locations = None);
    for state in [&without_remote_state[0], &topology.on(0)[0]] {
        hosts.ensure(0, state).unwrap();
        assert!(open.iter_mut().all(echoes), "a restarted agent breaks no connection");
    }
}

/// The port count, MAC address and MTU of a host's bridge.
fn bridge(hosts: &Hosts, host: usize) -> (usize, Option<names::Mac>, u32) {
    let links = rtnetlink::links(Some(&hosts.host(host))).unwrap();
    let ports = links.values().filter(|link| link.master.as_deref() == Some(BRIDGE)).count();
    (ports, links[BRIDGE].mac, links[BRIDGE].mtu)
}

#[test]
fn routers_with_one_range_share_a_bridge_and_leave_it() {
    let hosts = Hosts::new("oz", &["node-2"]);
    let world = Physical::new(&hosts, &[0, 1]);
    world.report_client_addresses(7);
    let before = bridge(&hosts, 0);
    let mut one = Topology::new(94, &[&[0, 1]], 2);
    let mut other = Topology::new(95, &[&[0, 1]], 2);
    // The other tenant has chosen the same addresses.
    let (like, network) = (one.networks[0].0.clone(), &mut other.networks[0].0);
    samples::spec(network).subnets.clone_from(&like.spec.subnets);
    for (position, like) in like.ports.iter().enumerate().take(network.ports.len()) {
        let port = &mut network.ports[position];
        Arc::make_mut(port).addresses.clone_from(&like.addresses);
    }
    join(network, 95, "r95");
    gateway(&mut one, "10", 0);
    gateway(&mut other, "20", 1);
    for topology in [&one, &other] {
        topology.ensure(&hosts);
    }
    for (topology, address) in [(&one, "203.0.113.10"), (&other, "203.0.113.20")] {
        for port in 0..2 {
            assert_eq!(seen_as(&topology.guest(&hosts, 0, port), WORLD, 7), address);
        }
    }
    assert_eq!(bridge(&hosts, 0), (before.0 + 2, before.1, before.2));

    for topology in [&one, &other] {
        hosts.on(0, |lab| lab.net.remove(topology.networks[0].0.spec.id)).unwrap();
    }
    assert_eq!((bridge(&hosts, 0), hosts.on(0, Lab::resources)), (before, vec![]));
    one.ensure(&hosts);
    assert_eq!(bridge(&hosts, 0).0, before.0 + 1);
    hosts.on(0, |_| crate::destroy_all("oz")).unwrap();
    assert_eq!(bridge(&hosts, 0), before);

    // A missing bridge does not prevent the network from being set up.
    let mut missing = one.on(1);
    let router = missing[0].remote.routers.get_mut("r94").unwrap();
    let mut state = (*router.state.value).clone();
    state.gateway.as_mut().unwrap().bridge = Some("br-none".into());
    router.state = driver::VersionedState::new(3, state);
    hosts.ensure(1, &missing[0]).unwrap();
    let namespace = names::Tag::parse("oz", Some("node-2")).unwrap().router("r94");
    assert_eq!(rtnetlink::link(Some(&namespace), names::ROUTER_UPLINK).unwrap(), None);
}
