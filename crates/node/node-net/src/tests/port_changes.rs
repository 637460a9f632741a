//! Incremental updates of local ports.

use std::sync::Arc;

use driver::qos::PortQos;
use driver::{Direction, NetworkState, Protocol, Rule};

use super::INCREMENTAL_ONLY;
use super::frames::{contains, ethernet, mac, udp4};
use super::hosts::{Hosts, reaches};
use super::lab::{Lab, echoes, list_rules};
use super::physical::Physical;
use super::samples::{self, edit, pair, rule};
use super::topology::Topology;
use crate::lab::populated::{PopulatedNetwork, Size};
use crate::lab::provider::Site;
use crate::{names, nft, programs};

fn add_port(network: &mut NetworkState, last: u8) {
    let number = network.spec.id.as_uuid().as_bytes()[15];
    network.ports.push(Arc::new(samples::port(number.into(), last)));
}

/// Lets a port receive only from the group with these members.
fn admit(network: &mut NetworkState, port: usize, members: &[&str]) {
    let remote = samples::group(network, 1, members);
    let ingress = |ipv6| Rule { remote, ..rule(Direction::Ingress, ipv6, Protocol::Any) };
    edit(network, port).rules = vec![ingress(false), ingress(true), rule(Direction::Egress, false, Protocol::Any)];
}

/// Changes of a network with one port. Together they add, share, replace and delete every kind of part.
const CHANGES: [fn(&mut NetworkState); 17] = [
    |network| (20..23).for_each(|last| add_port(network, last)),
    |network| admit(network, 1, &["10.0.0.1/32", "10.0.0.0/30", "fd00::1/128"]),
    |network| admit(network, 2, &["10.0.0.2/32", "10.0.0.0/30", "10.0.0.4/30", "10.0.0.8/31", "fd00::/8"]),
    |network| admit(network, 2, &["0.0.0.0/0", "10.0.0.8/31", "fd00::2/128"]),
    |network| edit(network, 1).allowed_pairs = vec![pair("10.1.0.0/16", None), pair("fd00:1::/64", Some(7))],
    |network| edit(network, 2).allowed_pairs = network.ports[1].allowed_pairs.clone(),
    |network| edit(network, 1).allowed_pairs.clear(),
    |network| edit(network, 3).addresses = network.ports[1].addresses.clone(),
    |network| edit(network, 3).mac = "fa:16:3e:77:00:01".to_owned(),
    |network| edit(network, 3).qos = Some(Box::new(PortQos { dscp: Some(8), ..PortQos::default() })),
    |network| edit(network, 2).stateless = true,
    |network| edit(network, 3).secured = false,
    |network| drop(network.ports.swap_remove(1)),
    |network| edit(network, 1).secured = true,
    |network| edit(network, 2).stateless = false,
    |network| drop(network.ports.pop()),
    |network| drop(network.ports.pop()),
];

/// Lists the tables. A replaced one has a new handle.
fn read_handles(namespace: &str) -> String {
    programs::run(Some(namespace), "nft", &["-j", "list", "tables"], "").unwrap()
}

fn assert_changes_match_rewrites(hosts: &Hosts, mut network: NetworkState) {
    let namespace = hosts.first.net.tag().network(network.spec.id);
    // The first and the last stateless port replace the tables.
    edit(&mut network, 0).stateless = true;
    hosts.ensure(0, &network).unwrap();
    for (step, change) in CHANGES.iter().enumerate() {
        let handles = read_handles(&namespace);
        change(&mut network);
        hosts.ensure(0, &network).unwrap();
        assert_eq!(read_handles(&namespace), handles, "step {step} replaced the tables");
        let updated = list_rules(&namespace);
        // Behind the agent's back, so that errors in its record of the rules accumulate.
        nft::apply(Some(&namespace), &hosts.first.net.format_rules(&network)).unwrap();
        assert_ne!(read_handles(&namespace), handles);
        assert_eq!(updated, list_rules(&namespace), "step {step}");
    }
}

#[test]
fn changes_match_rewrites_on_routed_network() {
    let mut network = Topology::new(130, &[&[0, 1]], 2).on(0).remove(0);
    samples::spec(&mut network).host_access = true;
    assert_changes_match_rewrites(&Hosts::new("pca", &[]), network);
}

#[test]
fn changes_match_rewrites_on_provider_networks() {
    let site = Site::new("pcb", 131, &[0]);
    let mut network = site.describe(0);
    assert_changes_match_rewrites(&site.hosts, network.clone());
    samples::spec(&mut network).subnets.clear();
    assert_changes_match_rewrites(&site.hosts, network);
}

#[test]
fn changes_that_replace_the_tables_match_rewrites() {
    let changes: [fn(&mut NetworkState); 5] = [
        |network| edit(network, 1).stateless = true,
        |network| edit(network, 1).stateless = false,
        |network| edit(network, 1).addresses = vec!["198.19.134.1/24".parse().unwrap()],
        |network| drop(network.ports.swap_remove(1)),
        |network| {
            // More than one netlink write holds.
            let members: Vec<String> = (1..8000).map(|host| format!("fd00::{host:x}/128")).collect();
            admit(network, 0, &members.iter().map(String::as_str).collect::<Vec<_>>());
        },
    ];
    let lab = Lab::new("pcg");
    let mut network = samples::network(134);
    let namespace = lab.net.tag().network(network.spec.id);
    // The rules then name the gateway address, unless a guest has it.
    samples::spec(&mut network).segment = Some(134);
    admit(&mut network, 0, &[]);
    lab.net.ensure(&network).unwrap();
    for (step, change) in (0..).zip(changes) {
        let handles = read_handles(&namespace);
        change(&mut network);
        lab.net.ensure(&network).unwrap();
        let replaced = read_handles(&namespace);
        assert_ne!(replaced, handles, "step {step}");
        add_port(&mut network, 20 + step);
        lab.net.ensure(&network).unwrap();
        assert_eq!(read_handles(&namespace), replaced, "the change after step {step} is incremental");
        let updated = list_rules(&namespace);
        nft::apply(Some(&namespace), &lab.net.format_rules(&network)).unwrap();
        assert_eq!(updated, list_rules(&namespace), "step {step}");
    }
}

#[test]
fn ports_and_nodes_need_no_program_and_no_dump() {
    let hosts = Hosts::new("pcc", &[]);
    let _world = Physical::new(&hosts, &[0]);
    let mut network = PopulatedNetwork::new(&hosts, Size { local_ports: 20, remote_ports: 200, peers: 70 });
    hosts.on(0, |lab| {
        INCREMENTAL_ONLY.set(true);
        network.add_port(&lab.net);
        network.plug_port(&lab.net);
        network.remove_port(&lab.net);
        network.toggle_node(&lab.net, 70);
        network.toggle_node(&lab.net, 70);
    });
    assert_eq!(hosts.first.net.found().unwrap()[0].taps.len(), 20);
}

#[test]
fn added_port_is_served_filtered_and_removed() {
    let lab = Lab::new("pcd");
    let mut network = samples::network(132);
    admit(&mut network, 0, &["198.19.132.5/32"]);
    let [member, outsider] = lab.start(&network);
    let update = |network: &NetworkState| {
        INCREMENTAL_ONLY.set(true);
        lab.net.ensure(network).unwrap();
        INCREMENTAL_ONLY.set(false);
    };
    add_port(&mut network, 7);
    admit(&mut network, 2, &["198.19.132.5/32", "198.19.132.7/32"]);
    update(&network);
    let added = lab.guest(&network, &network.ports[2]);
    for guest in [&member, &outsider, &added] {
        guest.echo(7);
    }
    assert_eq!(added.metadata("/openstack/latest/meta_data.json").unwrap().1, "{\"port\":7}");
    assert!(reaches(&member, added.v4()) && reaches(&added, member.v4()));
    assert!(outsider.cannot_connect(added.v4(), 7));

    // Ports share chains and sets, but not their addresses.
    let sender = added.nic();
    let receiver = outsider.nic();
    let send = |source: &str, address, text: &[u8]| {
        sender.send(&ethernet(mac(&outsider.mac), mac(source), 0x0800, &udp4((address, 9), (outsider.v4(), 9), text)));
    };
    send(&member.mac, member.v4(), b"foreign");
    send(&member.mac, added.v4(), b"foreign");
    send(&added.mac, member.v4(), b"foreign");
    send(&added.mac, added.v4(), b"honest");
    assert!(!receiver.until(|frame| contains(frame, b"honest")).iter().any(|frame| contains(frame, b"foreign")));

    edit(&mut network, 2).rules = network.ports[1].rules.clone();
    update(&network);
    assert!(reaches(&outsider, added.v4()));
    assert!(outsider.cannot_connect(member.v4(), 7), "the other port retains the chain");

    network.ports.pop();
    update(&network);
    assert!(outsider.cannot_connect(added.v4(), 7) && added.cannot_connect(outsider.v4(), 7));
}

#[test]
fn port_change_restores_deleted_rules() {
    let lab = Lab::new("pce");
    let mut network = samples::network(133);
    admit(&mut network, 0, &[]);
    let [closed, open] = lab.start(&network);
    closed.echo(7);
    open.echo(7);
    nft::apply(Some(&lab.net.tag().network(network.spec.id)), "delete table inet mainstay").unwrap();
    assert!(reaches(&open, closed.v4()));
    add_port(&mut network, 7);
    lab.net.ensure(&network).unwrap();
    assert!(open.cannot_connect(closed.v4(), 7) && reaches(&closed, open.v4()));
}

#[test]
fn released_rules_are_replaced_and_connections_survive() {
    let mut lab = Lab::new("pcf");
    let mut network = samples::network(1);
    // Its replies pass only by conntrack state.
    admit(&mut network, 0, &["10.0.0.0/8"]);
    let [client, server] = lab.start(&network);
    let namespace = lab.net.tag().network(network.spec.id);
    let current = list_rules(&namespace);
    let released = include_str!("rules-0.2.0.nft")
        .replace("TAP_A", &names::tap(network.ports[0].id))
        .replace("TAP_B", &names::tap(network.ports[1].id));
    nft::apply(Some(&namespace), &released).unwrap();
    server.echo(7);
    let mut stream = client.connect(server.v4(), 7).unwrap();

    lab.restart();
    lab.net.ensure(&network).unwrap();
    assert_eq!(list_rules(&namespace), current);
    assert!(echoes(&mut stream));
}
