//! Address groups and stateless security groups.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use driver::{Direction, NetworkState, Protocol, Rule};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};

use super::frames::{self, ethernet, mac, udp4};
use super::hosts::Hosts;
use super::lab::{Guest, Lab, SILENCE, TIMEOUT, connect, echoes};
use super::physical::{Physical, WORLD, assign_floating_ip, external_address, gateway, seen_as};
use super::samples::{self, rule};
use super::services::{ask, ask_v6, client};
use super::topology::Topology;
use crate::names::{METADATA, Tag};
use crate::netns;
use crate::sys::in_namespace;

/// The destination ports of replies.
const REPLIES: Protocol = Protocol::Tcp(1024, u16::MAX);

/// Makes a port stateless, with these IPv4 rules.
fn set_stateless(network: &mut NetworkState, port: usize, rules: &[(Direction, Protocol)]) {
    network.version += 1;
    let port = samples::edit(network, port);
    port.stateless = true;
    port.rules = rules.iter().map(|(direction, protocol)| rule(*direction, false, *protocol)).collect();
}

fn talks(from: &Guest, to: IpAddr, port: u16) -> bool {
    from.connect(to, port).is_ok_and(|mut stream| echoes(&mut stream))
}

/// The number of conntrack entries in a network's namespace.
fn tracked_connections(tag: &str, network: &NetworkState) -> u32 {
    let namespace = Tag::parse(tag, None).unwrap().network(network.spec.id);
    let read = || std::fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_count");
    in_namespace(&netns::path(&namespace), read).unwrap().trim().parse().unwrap()
}

#[test]
fn changed_ranges_of_an_address_group_apply() {
    let lab = Lab::new("ga");
    let mut network = samples::network(160);
    let remote = samples::group(&mut network, 1, &[]);
    samples::edit(&mut network, 1).rules = vec![Rule { remote, ..rule(Direction::Ingress, false, Protocol::Any) }];
    let [a, b] = lab.start(&network);
    b.echo(7);
    for (ranges, is_allowed) in [
        (&["198.19.160.0/24", "198.19.160.4/30", "198.19.161.0/24", "::/0"][..], true),
        (&["198.19.160.4/30"], true),
        (&["198.19.160.4/32", "198.19.160.6/31"], false),
        (&["0.0.0.0/0", "198.19.160.4/32"], true),
        (&["198.19.160.4/32"], false),
    ] {
        network.version += 1;
        samples::group(&mut network, 1, ranges);
        lab.net.ensure(&network).unwrap();
        assert!(if is_allowed { talks(&a, b.v4(), 7) } else { a.cannot_connect(b.v4(), 7) }, "{ranges:?}");
    }
}

#[test]
fn stateless_port_needs_rules_for_replies_of_a_stateful_one() {
    let lab = Lab::new("gb");
    let mut network = samples::network(161);
    let requests = [(Direction::Ingress, Protocol::Tcp(7, 7)), (Direction::Egress, Protocol::Tcp(7, 7))];
    samples::edit(&mut network, 1).rules = requests.map(|(direction, to)| rule(direction, false, to)).into();
    set_stateless(&mut network, 0, &requests);
    let [a, b] = lab.start(&network);
    a.echo(7);
    b.echo(7);
    assert!(a.cannot_connect(b.v4(), 7) && b.cannot_connect(a.v4(), 7));

    set_stateless(&mut network, 0, &[requests[0], requests[1], (Direction::Ingress, REPLIES)]);
    lab.net.ensure(&network).unwrap();
    assert!(talks(&a, b.v4(), 7), "the stateful port replies without a rule");
    assert!(b.cannot_connect(a.v4(), 7));

    set_stateless(&mut network, 0, &[requests[0], (Direction::Egress, REPLIES)]);
    lab.net.ensure(&network).unwrap();
    assert!(talks(&b, a.v4(), 7), "the stateful port receives replies without a rule");

    b.echo(2000);
    set_stateless(&mut network, 0, &[(Direction::Ingress, Protocol::Any), (Direction::Egress, Protocol::Any)]);
    lab.net.ensure(&network).unwrap();
    assert!(a.cannot_connect(b.v4(), 2000), "the rules of the stateful port still apply");
}

#[test]
fn flows_between_stateless_ports_are_not_tracked() {
    let lab = Lab::new("gc");
    let mut network = samples::network(162);
    set_stateless(&mut network, 0, &[(Direction::Egress, Protocol::Udp(9, 9))]);
    set_stateless(&mut network, 1, &[(Direction::Ingress, Protocol::Udp(9, 9))]);
    let [a, b] = lab.start(&network);
    let (from, at) = (a.nic(), b.nic());
    for source in 2000..2050 {
        let text = format!("flow {source}.");
        from.send(&ethernet(mac(&b.mac), mac(&a.mac), 0x0800, &udp4((a.v4(), source), (b.v4(), 9), text.as_bytes())));
        at.until(|frame| frames::contains(frame, text.as_bytes()));
    }
    // The node's own multicast may have a few entries.
    assert!(tracked_connections("gc", &network) < 10);
}

#[test]
fn stateless_port_without_rules_uses_the_services_of_its_node() {
    let lab = Lab::new("gd");
    let mut network = samples::network(163);
    set_stateless(&mut network, 0, &[]);
    let [a, b] = lab.start(&network);
    let offer = ask(&client(&a), &frames::dhcp(1, mac(&a.mac), Ipv4Addr::UNSPECIFIED, &[])).unwrap();
    assert_eq!(offer[16..20], [198, 19, 163, 5]);
    a.await_v6();
    assert_eq!(ask_v6(&a, &[11, 1, 2, 3])[..4], [7, 1, 2, 3]);
    assert_eq!((a.metadata("/").unwrap().0, a.metadata_v6("/").unwrap().0), (200, 200));

    let mut query = Message::query();
    query.add_query(Query::query(Name::from_ascii("guest6.").unwrap(), RecordType::A));
    let socket = a.run(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.send_to(&query.to_vec().unwrap(), (METADATA, 53)).unwrap();
    let mut buffer = [0u8; 512];
    let length = socket.recv(&mut buffer).unwrap();
    assert_eq!(Message::from_vec(&buffer[..length]).unwrap().answers.len(), 1);

    // Neighbour discovery has no rule here.
    network.version += 1;
    samples::edit(&mut network, 0).rules =
        vec![rule(Direction::Egress, true, Protocol::Tcp(7, 7)), rule(Direction::Ingress, true, REPLIES)];
    lab.net.ensure(&network).unwrap();
    b.await_v6();
    b.echo(7);
    assert!(talks(&a, b.v6(), 7));
}

#[test]
fn host_reaches_a_stateless_port_by_rules_for_both_directions() {
    let lab = Lab::new("ge");
    let mut network = samples::network(164);
    samples::spec(&mut network).host_access = true;
    let request = (Direction::Ingress, Protocol::Tcp(22, 22));
    set_stateless(&mut network, 0, &[request]);
    let [a] = lab.start(&network);
    a.echo(22);
    a.echo(23);
    assert!(connect(SocketAddr::new(a.v4(), 22), SILENCE).is_err(), "no rule for the replies");
    set_stateless(&mut network, 0, &[request, (Direction::Egress, REPLIES)]);
    lab.net.ensure(&network).unwrap();
    assert!(echoes(&mut connect(SocketAddr::new(a.v4(), 22), TIMEOUT).unwrap()));
    assert!(connect(SocketAddr::new(a.v4(), 23), SILENCE).is_err(), "no rule for the request");
}

#[test]
fn stateless_ports_use_floating_ips_and_snat() {
    let hosts = Hosts::new("gf", &["node-2"]);
    let world = Physical::new(&hosts, &[0, 1]);
    world.report_client_addresses(7);
    let mut topology = Topology::new(165, &[&[0, 1]], 2);
    gateway(&mut topology, "10", 0);
    assign_floating_ip(&mut topology, (0, 0), 50);
    let outbound = [(Direction::Egress, Protocol::Any), (Direction::Ingress, REPLIES)];
    set_stateless(
        &mut topology.networks[0].0,
        0,
        &[outbound[0], outbound[1], (Direction::Ingress, Protocol::Tcp(8, 8))],
    );
    set_stateless(&mut topology.networks[0].0, 1, &outbound);
    topology.ensure(&hosts);
    let [a, b] = [0, 1].map(|port| topology.guest(&hosts, 0, port));
    assert_eq!((&*seen_as(&a, WORLD, 7), &*seen_as(&b, WORLD, 7)), ("203.0.113.50", "203.0.113.10"));
    a.echo(8);
    a.echo(9);
    assert!(talks(&world.0, external_address(50), 8) && talks(&b, external_address(50), 8) && talks(&b, a.v4(), 8));
    assert!(world.0.cannot_connect(external_address(50), 9));
}

#[test]
fn sctp_rule_admits_only_its_protocol_and_ports() {
    const SCTP: u8 = 132;
    let lab = Lab::new("gsc");
    let mut network = samples::network(169);
    // Connection tracking would require a handshake.
    set_stateless(&mut network, 0, &[(Direction::Egress, Protocol::Any)]);
    set_stateless(&mut network, 1, &[(Direction::Ingress, Protocol::Transport { number: SCTP, from: 9, to: 10 })]);
    let [a, b] = lab.start(&network);
    let sender = a.nic();
    let receiver = b.nic();
    for (number, port, text) in [(SCTP, 11, b"evil"), (17, 10, b"evil"), (SCTP, 10, b"good")] {
        let packet = frames::with_protocol(udp4((a.v4(), 9), (b.v4(), port), text), number);
        sender.send(&ethernet(mac(&b.mac), mac(&a.mac), 0x0800, &packet));
    }
    let seen = receiver.until(|frame| frames::contains(frame, b"good"));
    assert!(!seen.iter().any(|frame| frames::contains(frame, b"evil")));
}
