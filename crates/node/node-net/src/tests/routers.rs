//! Routers whose networks are on several hosts.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;

use super::hosts::{Hosts, reaches};
use super::lab::{Guest, Lab, SILENCE, TIMEOUT, await_that, echoes};
use super::samples;
use super::topology::Topology;
use crate::names::Tag;
use crate::programs;
use crate::router::neighbours::NEXT_HOPS_MAX;

#[test]
fn routed_guests_reach_each_other_across_hosts() {
    let hosts = Hosts::new("rx", &["node-2"]);
    // The first network is on the first host alone, the second on the other, the third on both.
    let mut topology = Topology::new(80, &[&[0], &[1], &[0, 1]], 2);
    topology.ensure(&hosts);
    let (a, b) = (topology.guest(&hosts, 0, 0), topology.guest(&hosts, 1, 0));
    let (c, d) = (topology.guest(&hosts, 2, 0), topology.guest(&hosts, 2, 1));
    for guest in [&a, &b, &c, &d] {
        guest.echo(7);
        guest.await_v6();
    }
    for (from, to) in [(&a, &b), (&b, &a), (&a, &d), (&d, &a), (&c, &b), (&b, &c)] {
        assert!(reaches(from, to.v4()) && reaches(from, to.v6()), "{} to {}", from.v4(), to.v4());
    }
    // Large packets arrive intact, although they exceed the underlay MTU once encapsulated.
    let listener_socket = b.run(|| UdpSocket::bind("0.0.0.0:9")).unwrap();
    listener_socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    a.run(|| UdpSocket::bind("0.0.0.0:0")?.send_to(&[1; 1422], SocketAddr::new(b.v4(), 9))).unwrap();
    assert_eq!(listener_socket.recv(&mut [0; 2000]).unwrap(), 1422);

    // Neither a stale update nor a new process without remote state undoes anything.
    let late = topology.on(0);
    topology.revision = 2;
    topology.networks[1].0.ports.push(Arc::new(samples::port(81, 9)));
    topology.networks[1].1.push(1);
    topology.ensure(&hosts);
    let e = topology.guest(&hosts, 1, 1);
    e.echo(7);
    hosts.ensure(0, &late[1]).unwrap();
    let mut connection = a.connect(e.v4(), 7).unwrap();
    assert!(echoes(&mut connection));
    let mut hosts = hosts;
    hosts.first.restart();
    let mut without_remote_state = topology.on(0);
    for state in &mut without_remote_state {
        for router in state.remote.routers.values_mut() {
            router.locations = None;
        }
        hosts.ensure(0, state).unwrap();
    }
    assert!(echoes(&mut connection));
    topology.ensure(&hosts);
    assert!(echoes(&mut connection));

    // The router is removed with its last network, and the host stops accepting its traffic.
    for state in topology.on(0) {
        hosts.on(0, |lab| lab.net.remove(state.spec.id)).unwrap();
    }
    assert_eq!(hosts.on(0, Lab::resources), Vec::<String>::new());
    let senders = hosts.on(0, |_| crate::nft::elements(None, "mainstay_rx_4", "senders")).unwrap();
    assert_eq!(senders.len(), 0, "{senders:?}");
}

#[test]
fn full_router_resolves_no_further_next_hops() {
    let hosts = Hosts::new("rn", &[]);
    let topology = Topology::new(88, &[&[0], &[0]], 1);
    topology.ensure(&hosts);
    let (a, b) = (topology.guest(&hosts, 0, 0), topology.guest(&hosts, 1, 0));
    b.echo(7);
    let router = Tag::parse("rn", None).unwrap().router(&topology.router.id);
    let run = |words: &[&str], input: &str| programs::run(Some(&router), words[0], &words[1..], input).unwrap();
    // These elements do not expire during the test, and leave space for three more.
    let scanned = (0..NEXT_HOPS_MAX - 5).map(|number| format!("198.18.{}.{}", number / 256, number % 256));
    let elements: Vec<_> =
        scanned.chain([a.v4(), b.v4()].map(|it| it.to_string())).map(|it| it + " timeout 1h").collect();
    run(&["nft", "-f", "-"], &format!("add element inet neighbours next_hops_ip {{ {} }}\n", elements.join(", ")));

    let socket = a.run(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    for last in 100..200 {
        socket.send_to(b"scan", format!("198.19.89.{last}:9")).unwrap();
    }
    assert!(reaches(&a, b.v4()), "a next hop in use is not affected");
    let neighbours = run(&["ip", "-4", "neighbour", "show"], "");
    let resolved = (100..200).filter(|last| neighbours.contains(&format!("198.19.89.{last} "))).count();
    assert_eq!(resolved, 3, "{neighbours}");
}

#[test]
fn static_routes_reach_local_and_remote_next_hops() {
    let hosts = Hosts::new("ry", &["node-2"]);
    let mut topology = Topology::new(84, &[&[0, 0], &[1]], 2);
    let behind = ["198.18.84.0/24", "198.18.85.0/24", "198.18.86.0/24"].map(|range| range.parse().unwrap());
    let near = topology.networks[0].0.ports[1].addresses[0].addr();
    let far = topology.networks[1].0.ports[0].addresses[0].addr();
    topology.router.routes = vec![(behind[0], near), (behind[1], far), (behind[2], "198.19.99.9".parse().unwrap())];
    samples::edit(&mut topology.networks[0].0, 1).allowed_pairs = vec![behind[0].into()];
    samples::edit(&mut topology.networks[1].0, 0).allowed_pairs = vec![behind[1].into()];
    topology.ensure(&hosts);
    let a = topology.guest(&hosts, 0, 0);
    let (b, c) = (topology.guest(&hosts, 0, 1), topology.guest(&hosts, 1, 0));
    for (neighbour, address) in [(&b, "198.18.84.1"), (&c, "198.18.85.1")] {
        neighbour.ip(&["address", "add", &format!("{address}/32"), "dev", "lo"]);
        neighbour.echo(7);
        await_that("the route is taken", || reaches(&a, address.parse().unwrap()));
    }
    let error = a.connect("198.18.86.1".parse::<std::net::IpAddr>().unwrap(), 7).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::HostUnreachable, "the next hop is unknown");

    topology.revision = 2;
    topology.router.routes.truncate(1);
    topology.ensure(&hosts);
    assert!(a.cannot_connect("198.18.85.1".parse::<std::net::IpAddr>().unwrap(), 7));
    assert!(reaches(&a, "198.18.84.1".parse().unwrap()));
}

#[test]
fn host_cannot_spoof_another_hosts_guest_via_router() {
    let hosts = Hosts::new("rz", &["node-2", "node-3"]);
    let topology = Topology::new(87, &[&[0], &[1], &[2]], 3);
    topology.ensure(&hosts);
    let (a, b) = (topology.guest(&hosts, 0, 0), topology.guest(&hosts, 1, 0));
    let listener_socket = a.run(|| UdpSocket::bind("0.0.0.0:9")).unwrap();
    let sends = |guest: &Guest, text: &[u8]| {
        guest.run(|| UdpSocket::bind((b.v4(), 0))?.send_to(text, SocketAddr::new(a.v4(), 9))).unwrap();
    };
    listener_socket.set_read_timeout(Some(SILENCE)).unwrap();
    let receives = |text: &[u8]| {
        let mut buffer = [0; 8];
        std::iter::from_fn(|| listener_socket.recv(&mut buffer).ok().map(|length| buffer[..length] == *text))
            .any(|same| same)
    };
    await_that("the real owner's packets arrive", || {
        sends(&b, b"true");
        receives(b"true")
    });

    // The third host is compromised: it gives its guest the address of the second host's guest.
    let mut compromised = topology.on(2);
    compromised[0].version = 2;
    samples::edit(&mut compromised[0], 0).addresses.push(b.addresses[0]);
    hosts.ensure(2, &compromised[0]).unwrap();
    let spoofer = topology.guest(&hosts, 2, 0);
    spoofer.echo(7);
    assert!(reaches(&a, spoofer.v4()), "its own address still works");
    spoofer.ip(&["address", "add", &format!("{}/32", b.v4()), "dev", "eth0"]);
    sends(&spoofer, b"false");
    assert!(!receives(b"false"));
}
