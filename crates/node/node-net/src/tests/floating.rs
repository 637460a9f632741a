//! Floating IPs.

use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};

use super::hosts::{Hosts, reaches};
use super::lab::{Lab, TIMEOUT, await_that, echoes};
use super::physical::{Physical, WORLD, assign_floating_ip, external_address, gateway, seen_as};
use super::samples;
use super::topology::Topology;

#[test]
fn floating_ip_works_both_ways_from_everywhere() {
    let hosts = Hosts::new("fx", &["node-2"]);
    let world = Physical::new(&hosts, &[0, 1]);
    world.report_client_addresses(7);
    // On each host, each network has one port with a floating IP and one without.
    let mut topology = Topology::new(100, &[&[0, 0, 1, 1], &[0, 1]], 2);
    gateway(&mut topology, "10", 0);
    for (port, last) in [((0, 0), 50), ((0, 2), 52), ((1, 0), 54)] {
        assign_floating_ip(&mut topology, port, last);
    }
    topology.ensure(&hosts);
    let guests: Vec<_> = (0..4).map(|port| topology.guest(&hosts, 0, port)).collect();
    let further = topology.guest(&hosts, 1, 0);
    for (guest, last) in [(&guests[0], 50), (&guests[2], 52), (&further, 54)] {
        assert_eq!(seen_as(guest, WORLD, 7), external_address(last).to_string());
        guest.echo(8);
        assert!(reaches_at(&world.0, external_address(last), 8));
    }
    assert_eq!(seen_as(&guests[1], WORLD, 7), "203.0.113.10");

    // Hairpin NAT works too: on one host and across two, within a network and across two.
    for from in guests.iter().chain([&further]) {
        for last in [50, 52, 54] {
            assert!(reaches_at(from, external_address(last), 8), "{} to {last}", from.v4());
        }
    }

    // An ICMP error from a guest reaches the external sender.
    let client = world.0.run(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    client.connect((external_address(52), 9)).unwrap();
    client.send(b"?").unwrap();
    assert_eq!(client.recv(&mut [0; 8]).unwrap_err().kind(), ErrorKind::ConnectionRefused);
}

#[test]
fn gateway_may_be_outside_the_external_subnet() {
    let hosts = Hosts::new("fo", &["node-2"]);
    let world = Physical::new(&hosts, &[0, 1]);
    world.0.ip(&["address", "flush", "to", "203.0.113.1"]);
    world.0.ip(&["address", "add", "198.51.100.254/32", "dev", "br0"]);
    world.0.ip(&["address", "add", "fe80::1/64", "dev", "br0", "nodad"]);
    world.0.ip(&["route", "add", "203.0.113.0/24", "dev", "br0"]);
    world.report_client_addresses(7);
    let mut topology = Topology::new(100, &[&[0, 1, 1]], 2);
    gateway(&mut topology, "10", 0);
    topology.router.gateway.as_mut().unwrap().next_hops =
        ["198.51.100.254", "fe80::1"].map(|it| it.parse().unwrap()).into();
    assign_floating_ip(&mut topology, (0, 2), 52);
    topology.ensure(&hosts);
    for (port, last) in [(0, 10), (1, 10), (2, 52)] {
        assert_eq!(seen_as(&topology.guest(&hosts, 0, port), WORLD, 7), external_address(last).to_string());
    }
}

#[test]
fn connections_end_with_their_floating_address() {
    let hosts = Hosts::new("fy", &["node-2"]);
    let world = Physical::new(&hosts, &[0, 1]);
    let mut topology = Topology::new(104, &[&[0, 1], &[0]], 2);
    gateway(&mut topology, "10", 1);
    assign_floating_ip(&mut topology, (0, 0), 50);
    assign_floating_ip(&mut topology, (1, 0), 51);
    topology.ensure(&hosts);
    let (a, b, c) = (topology.guest(&hosts, 0, 0), topology.guest(&hosts, 0, 1), topology.guest(&hosts, 1, 0));
    for guest in [&a, &b, &c, &world.0] {
        guest.echo(7);
    }
    let mut surviving = world.0.connect(external_address(51), 7).unwrap();
    let mut ended = [world.0.connect(external_address(50), 7).unwrap(), a.connect(WORLD, 7).unwrap()];
    assert!(ended.iter_mut().all(echoes) && echoes(&mut surviving));

    // A restarted agent changes nothing, in any order of networks.
    let mut hosts = hosts;
    hosts.first.restart();
    for state in topology.on(0).iter().rev() {
        hosts.ensure(0, state).unwrap();
        assert!(ended.iter_mut().all(echoes) && echoes(&mut surviving));
    }

    // The address moves to a port of the other host.
    samples::edit(&mut topology.networks[0].0, 0).floating.clear();
    assign_floating_ip(&mut topology, (0, 1), 50);
    topology.ensure(&hosts);
    for connection in &mut ended {
        connection.set_read_timeout(Some(super::lab::SILENCE)).unwrap();
        assert!(!echoes(connection));
    }
    assert!(echoes(&mut surviving), "the connection of another network's port survives");
    await_that("the floating IP reaches the other port", || reaches(&world.0, external_address(50)));
    assert_eq!(hosts.on(0, answered), 1, "the first host answers only for the remaining port's floating IP");

    // Removing a network removes its floating IPs, and the router stays.
    hosts.on(0, |lab| lab.net.remove(topology.networks[1].0.spec.id)).unwrap();
    assert_eq!(hosts.on(0, answered), 0);
    assert!(reaches(&a, WORLD.into()), "through the SNAT address on the other host");
    assert_eq!(hosts.on(0, Lab::resources).len(), 3, "a network, its router, and the router's end on the bridge");
}

/// The number of external addresses that the first host's router answers for.
fn answered(_: &Lab) -> usize {
    let link = crate::rtnetlink::link(Some("msr-fy-r104"), crate::names::ROUTER_UPLINK).unwrap().unwrap();
    link.addresses.iter().filter(|address| !address.addr().is_loopback()).count()
}

fn reaches_at(from: &super::lab::Guest, to: IpAddr, port: u16) -> bool {
    from.connect(to, port).is_ok_and(|mut stream| echoes(&mut stream))
}
