//! Devices that another program removes are restored, or reported.

use std::sync::Arc;

use driver::balancer::BalancerSpec;
use driver::{BalancerId, BalancerInstance, BalancerPlacement, DriverError, Nic};
use world::os::OsHost;

use super::hosts::{Hosts, parts, reaches};
use super::lab::{Guest, Lab, await_that, ip};
use super::physical::{Physical, assign_floating_ip, external_address, gateway};
use super::samples;
use super::topology::Topology;
use crate::monitor::Monitor;
use crate::{Config, NodeNet, names, rtnetlink};

#[test]
fn removed_devices_of_networks_and_routers_are_restored() {
    let hosts = Hosts::new("rpa", &["node-2"]);
    let world = Physical::new(&hosts, &[0, 1]);
    let mut topology = Topology::new(231, &[&[0, 1], &[1]], 2);
    gateway(&mut topology, "10", 0);
    assign_floating_ip(&mut topology, (0, 0), 50);
    topology.ensure(&hosts);
    let server = topology.guest(&hosts, 0, 0);
    let neighbour = topology.guest(&hosts, 0, 1);
    let routed = topology.guest(&hosts, 1, 0);
    server.echo(7);
    let id = topology.networks[0].0.spec.id;
    let network = hosts.first.net.tag().network(id);
    let router = hosts.first.net.tag().router(&topology.router.id);
    let host = hosts.host(0);
    for (namespace, damage) in [
        (&network, "link delete br0"),
        (&network, "link set br0 down"),
        (&network, "link delete vx0"),
        (&router, "link delete vxr"),
        (&router, "link delete out"),
        (&host, "link delete br-ex\nlink add br-ex up type bridge\nlink set eth1 master br-ex"),
    ] {
        ip(Some(namespace), damage);
        assert!(hosts.on(0, |lab| lab.net.repair(id)).unwrap().is_empty(), "{damage}");
        assert!(reaches(&neighbour, server.v4()), "{damage}");
        assert!(reaches(&routed, server.v4()), "{damage}");
        assert!(reaches(&world.0, external_address(50)), "{damage}");
        assert_eq!(server.metadata("/").unwrap().0, 200, "{damage}");
    }
}

#[test]
fn port_of_a_balancer_is_restored_until_it_is_unplugged() {
    let lab = Lab::new("rpb");
    let network = samples::network(233);
    let [client] = lab.start(&network);
    let port = &network.ports[1];
    let id = BalancerId::from_uuid(*port.guest.as_uuid());
    let vip = port.addresses[0].addr();
    let instance = BalancerInstance {
        spec: Arc::new(BalancerSpec { id, vips: vec![vip], listeners: Vec::new(), pools: Vec::new() }),
        placement: BalancerPlacement { epoch: 1, revision: 1 },
        generation: 1,
        nics: vec![Nic { port: port.id, network: port.network, mac: port.mac.clone(), mtu: 1450 }],
    };
    lab.net.plug_balancer(&instance).unwrap();
    let inside = Guest::within(lab.net.tag().balancer(id), &[]);
    inside.echo(7);
    inside.ip(&["link", "delete", &names::balancer_nic(port.id)]);
    lab.net.repair(port.network).unwrap();
    assert!(reaches(&client, vip));

    lab.net.unplug_balancer(id).unwrap();
    lab.net.repair(port.network).unwrap();
    assert_eq!(lab.device(port), None);
}

#[test]
fn monitor_restores_a_bridge_and_reports_a_lost_tap() {
    let _cleanup = Lab::new("rpc");
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let node = Arc::new(NodeNet::open(&Config { tag: "rpc".into(), node: None }).unwrap());
    let monitor = Monitor::new(&OsHost::world(runtime.handle().clone(), dir.path()), &node);
    let network = samples::network(234);
    let id = network.spec.id;
    let port = &network.ports[0];
    let namespace = node.tag().network(id);
    let tap = names::tap(port.id);
    node.ensure(&network).unwrap();
    let _queues = node.plug(id, port.id, 1).unwrap();
    monitor.register(id, &Ok(()));

    ip(Some(&namespace), "link delete br0");
    await_that("the tap is on a new bridge", || {
        rtnetlink::link(Some(&namespace), &tap).unwrap().unwrap().is_up_on("br0")
    });

    ip(Some(&namespace), &format!("link delete {tap}"));
    let lost = format!("server {} has lost the tap", port.guest);
    await_that("the server is named", || monitor.describe_problems().iter().any(|text| text.starts_with(&lost)));
    let _new_queues = node.plug(id, port.id, 1).unwrap();
    await_that("a restart of the guest ends the problem", || monitor.describe_problems().is_empty());

    for reported in [0, 0, 1] {
        monitor.register(id, &Err(DriverError::failed("nft failed".to_owned())));
        assert_eq!(monitor.describe_problems().len(), reported);
    }
    monitor.register(id, &Ok(()));
    assert!(monitor.describe_problems().is_empty());
}

#[test]
fn tunnel_that_was_set_down_is_restored() {
    let hosts = Hosts::new("rpd", &["node-2"]);
    let mut whole = samples::network(235);
    samples::spec(&mut whole).segment = Some(7235);
    let mut states = parts(&whole, &[0, 1], hosts.count());
    for (host, underlay) in hosts.encrypt().into_iter().enumerate() {
        states[host].remote.underlay = underlay;
        hosts.ensure(host, &states[host]).unwrap();
    }
    let client = hosts.lab(0).guest(&states[0], &states[0].ports[0]);
    let server = hosts.lab(1).guest(&states[1], &states[1].ports[0]);
    server.echo(7);
    ip(Some(&hosts.first.net.tag().tunnel_namespace()), &format!("link set {} down", hosts.first.net.tag().tunnel()));
    hosts.on(0, |lab| lab.net.repair(whole.spec.id)).unwrap();
    assert!(reaches(&client, server.v4()));
}
