//! Incremental updates of remote ports and nodes.

use std::sync::Arc;

use driver::{Direction, Protocol, Rule};

use super::INCREMENTAL_ONLY;
use super::hosts::{Hosts, reaches, underlay};
use super::lab::{await_that, ip, list_rules};
use super::physical::{Physical, gateway};
use super::samples;
use super::topology::Topology;
use crate::names::{OVERLAY, ROUTER_OVERLAY, Tag};
use crate::programs;

const TAG: &str = "qx";

/// The first host's kernel state as sorted text: rules and their sets, FDB entries and routes.
fn kernel_state(hosts: &Hosts, topology: &Topology) -> Vec<String> {
    let tag = hosts.first.net.tag();
    let networks = topology.networks.iter().map(|(network, _)| (tag.network(network.spec.id), OVERLAY));
    let all = networks.chain([(tag.router(&topology.router.id), ROUTER_OVERLAY), (hosts.host(0), "eth0")]);
    let mut found = Vec::new();
    for (namespace, device) in all {
        let run = |words: &[&str]| programs::run(Some(&namespace), words[0], &words[1..], "").unwrap();
        found.extend(list_rules(&namespace).iter().map(|object| format!("{namespace}: {object}")));
        let mut lines = run(&["bridge", "fdb", "show", "dev", device]);
        // The device's own MAC address differs each time.
        lines = lines.lines().filter(|line| !line.contains("master br0 permanent")).collect::<Vec<_>>().join("\n");
        for family in ["-4", "-6"] {
            lines += &run(&["ip", family, "route", "show", "table", "all", "proto", "static"]);
            lines += &run(&["ip", family, "neighbour", "show", "nud", "permanent"]);
            lines += &run(&["ip", family, "rule"]);
        }
        found.extend(lines.lines().map(|line| format!("{namespace}: {line}")));
    }
    found.sort_unstable();
    found
}

/// Updates the first host, which must not need a full sync.
fn update_incrementally(hosts: &Hosts, topology: &Topology) {
    hosts.on(0, |lab| {
        INCREMENTAL_ONLY.set(true);
        topology.on(0).iter().for_each(|state| lab.net.ensure(state).unwrap());
    });
}

/// Makes a port of the first host accept traffic from all ports of its network.
fn admit_members(topology: &mut Topology) {
    let network = &mut topology.networks[0].0;
    let members = network.ports.iter().flat_map(|port| &port.addresses).map(|address| address.addr().to_string());
    let members: Vec<String> =
        members.map(|address| format!("{address}/{}", if address.contains(':') { 128 } else { 32 })).collect();
    let remote = samples::group(network, 1, &members.iter().map(String::as_str).collect::<Vec<_>>());
    let rule = |ipv6| Rule { remote, ..samples::rule(Direction::Ingress, ipv6, Protocol::Any) };
    samples::edit(network, 0).rules =
        vec![rule(false), rule(true), samples::rule(Direction::Egress, false, Protocol::Any)];
}

#[test]
fn incremental_updates_match_full_sync() {
    let mut hosts = Hosts::new(TAG, &["node-2", "node-3"]);
    let _world = Physical::new(&hosts, &[0]);
    let mut topology = Topology::new(120, &[&[0, 1, 2, 1], &[0, 1, 2]], 3);
    gateway(&mut topology, "10", 0);
    admit_members(&mut topology);
    topology.ensure(&hosts);
    let first = kernel_state(&hosts, &topology);

    // One port is added, one migrates, and one is removed.
    for network in 0..2 {
        let number = 120 + u16::try_from(network).unwrap();
        topology.networks[network].0.ports.push(Arc::new(samples::port(number, 99)));
        topology.networks[network].1.push(1);
        admit_members(&mut topology);
        update_incrementally(&hosts, &topology);
        topology.networks[network].1[1] = 2;
        update_incrementally(&hosts, &topology);
        topology.networks[network].0.ports.swap_remove(2);
        topology.networks[network].1.swap_remove(2);
        admit_members(&mut topology);
        update_incrementally(&hosts, &topology);
    }
    let updated = kernel_state(&hosts, &topology);
    assert_ne!(updated, first);

    // A new process changes nothing, and builds the same state from scratch.
    hosts.first.restart();
    topology.ensure(&hosts);
    assert_eq!(kernel_state(&hosts, &topology), updated);
    for (network, _) in &topology.networks {
        hosts.on(0, |lab| lab.net.remove(network.spec.id)).unwrap();
    }
    hosts.first.restart();
    topology.ensure(&hosts);
    assert_eq!(kernel_state(&hosts, &topology), updated);
}

#[test]
fn joining_and_leaving_nodes_match_full_sync() {
    let mut hosts = Hosts::new("qz", &["node-2", "node-3"]);
    let _world = Physical::new(&hosts, &[0]);
    let mut topology = Topology::new(126, &[&[0, 1], &[0, 1]], 3);
    topology.router.has_network_peers = true;
    gateway(&mut topology, "10", 2);
    topology.router.routes.push(("10.9.0.0/16".parse().unwrap(), "198.19.127.6".parse().unwrap()));
    topology.ensure(&hosts);
    let router = hosts.first.net.tag().router(&topology.router.id);
    // The third host joins before its endpoint is known, replaces the second, and leaves.
    for (locations, reachable) in [([1, 2], 2), ([1, 2], 3), ([2, 2], 3), ([1, 1], 3), ([1, 2], 3)] {
        topology.revision += u64::from(topology.networks.iter().map(|(_, at)| at[1]).ne(locations));
        for ((_, at), host) in topology.networks.iter_mut().zip(locations) {
            at[1] = host;
        }
        let ensure = |hosts: &Hosts| {
            for mut state in topology.on(0) {
                state.remote.underlay = underlay(0, reachable);
                hosts.ensure(0, &state).unwrap();
            }
        };
        // A full sync would delete this route.
        ip(Some(&router), "route add unreachable 10.8.0.0/16 proto static");
        ensure(&hosts);
        ip(Some(&router), "route delete unreachable 10.8.0.0/16");
        let updated = kernel_state(&hosts, &topology);
        hosts.first.restart();
        ensure(&hosts);
        assert_eq!(kernel_state(&hosts, &topology), updated, "{locations:?}");
    }
}

#[test]
fn failed_incremental_update_triggers_full_sync() {
    let hosts = Hosts::new("qy", &["node-2"]);
    let mut topology = Topology::new(124, &[&[0, 1]], 2);
    topology.ensure(&hosts);
    let (a, b) = (topology.guest(&hosts, 0, 0), topology.guest(&hosts, 0, 1));
    b.echo(7);
    assert!(reaches(&a, b.v4()));

    // The device that the update must change was deleted externally.
    let namespace = Tag::parse("qy", None).unwrap().network(topology.networks[0].0.spec.id);
    ip(Some(&namespace), &format!("link delete dev {OVERLAY}"));
    topology.networks[0].0.ports.push(Arc::new(samples::port(124, 99)));
    topology.networks[0].1.push(1);
    topology.ensure(&hosts);
    await_that("the other host is reached again", || reaches(&a, b.v4()));
}
