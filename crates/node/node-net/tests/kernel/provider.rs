//! Provider networks on VLANs, and subports on provider networks.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, UdpSocket};

use driver::{Direction, Nic};
use node_net::lab::guest::echoes;
use node_net::lab::hosts::reaches;
use node_net::lab::physical::BRIDGE;
use node_net::lab::provider::Site;
use node_net::lab::{TIMEOUT, samples};

use crate::run_on;

const VLAN: u16 = 42;

#[test]
fn provider_vlan_is_isolated_on_plain_and_vlan_aware_bridges() {
    let mut site = Site::new("pwa", 190, &[0, 1]);
    run_on(&site.hosts, 1, &["ip", "link", "set", BRIDGE, "type", "bridge", "vlan_filtering", "1"]);
    run_on(&site.hosts, 1, &["bridge", "vlan", "add", "dev", "eth1", "vid", "42-43"]);
    site.vlan = Some(VLAN);
    samples::edit(&mut site.network, 0).secured = false;
    let guests = site.start::<2>();
    site.router.echo(7);
    guests[1].echo(7);
    assert!(reaches(&guests[0], guests[1].v4()));
    assert!(site.router.cannot_connect(guests[1].v4(), 7), "the router sends no tags");
    site.tag_router(VLAN);
    for guest in &guests {
        assert!(reaches(guest, site.router.v4()) && reaches(guest, site.router.v6()));
        assert_eq!(guest.metadata("/").unwrap().0, 200);
    }
    // A new bridge knows nothing of the uplink's VLAN.
    run_on(&site.hosts, 1, &["ip", "link", "delete", BRIDGE]);
    run_on(&site.hosts, 1, &["ip", "link", "add", BRIDGE, "up", "type", "bridge", "vlan_filtering", "1"]);
    run_on(&site.hosts, 1, &["ip", "link", "set", "eth1", "master", BRIDGE]);
    run_on(&site.hosts, 1, &["bridge", "vlan", "add", "dev", "eth1", "vid", "42-43"]);
    site.inspect();
    for address in [site.router.v4(), site.router.v6()] {
        site.assert_cached(1, &mut guests[1].connect(address, 7).unwrap());
    }

    // A switch that removes the outer tag would deliver the first frame to another VLAN.
    let sender = guests[0].nic();
    let wire = site.router.nic();
    let header = [[0xff; 6], [2, 0, 0, 0, 0, 1]].concat();
    sender.send(&[&header[..], &[0x81, 0, 0, 43, 0x88, 0xb5], b"tagged"].concat());
    sender.send(&[&header[..], &[0x88, 0xb5], b"last"].concat());
    assert!(wire.until(|frame| frame.ends_with(b"last")).iter().all(|frame| !frame.ends_with(b"tagged")));

    let mut stream = guests[0].connect(site.router.v4(), 7).unwrap();
    site.hosts.first.restart();
    samples::spec(&mut site.network).mtu = 1500;
    site.ensure();
    assert!(echoes(&mut stream));
    guests[0].ip(&["link", "set", "eth0", "mtu", "1500"]);
    let receiver = site.router.run(|| UdpSocket::bind("0.0.0.0:9")).unwrap();
    receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
    guests[0].run(|| UdpSocket::bind("0.0.0.0:0")?.send_to(&[0; 1472], (site.router.v4(), 9))).unwrap();
    assert_eq!(receiver.recv(&mut [0; 1500]).unwrap(), 1472, "the tag costs no MTU");

    site.vlan = Some(VLAN + 1);
    site.ensure();
    assert!(reaches(&guests[0], guests[1].v4()));
    assert!(guests.iter().all(|guest| guest.cannot_connect(site.router.v4(), 7)));
}

#[test]
fn provider_subport_changes_its_tag_and_migrates() {
    let mut site = Site::new("pwb", 191, &[0]);
    site.vlan = Some(VLAN);
    site.tag_router(VLAN);
    let mut own = samples::network(192);
    let subport = samples::edit(&mut site.network, 0);
    samples::add_subport(samples::edit(&mut own, 0), subport, 100);
    subport.rules.retain(|rule| rule.direction == Direction::Egress);
    site.hosts.ensure(0, &own).unwrap();
    site.ensure();
    let parent = &own.ports[0];
    let source = site.hosts.lab(0);
    let guest = source.subport_guest(&source.guest(&own, parent), &site.network, &site.network.ports[0]);
    let listener = site.router.run(|| TcpListener::bind("0.0.0.0:7")).unwrap();
    let mut near = guest.connect(site.router.v4(), 7).unwrap();
    let mut far = listener.accept().unwrap().0;

    let destination = site.hosts.lab(1);
    let nics = [Nic { port: parent.id, network: parent.network, mac: parent.mac.clone(), mtu: 1450 }];
    site.hosts.ensure(1, &driver::NetworkState { ports: Default::default(), ..own.clone() }).unwrap();
    destination.net.expect_connections(&nics, source.net.connections(&nics).unwrap());
    source.move_device(parent, destination);
    site.placement[0] = 1;
    site.ensure();
    site.hosts.ensure(1, &own).unwrap();
    // The router sends first, which only a tracked connection permits.
    far.write_all(b"x").unwrap();
    near.read_exact(&mut [0]).unwrap();

    site.router.echo(8);
    site.inspect();
    site.assert_cached(1, &mut guest.connect(site.router.v4(), 8).unwrap());
}

#[test]
fn provider_trunk_with_one_mac_needs_a_vlan_aware_bridge() {
    let mut site = Site::new("pwc", 193, &[0]);
    let mut flat = samples::network(194);
    samples::spec(&mut flat).uplink.clone_from(&site.describe(0).spec.uplink);
    site.vlan = Some(VLAN);
    site.tag_router(VLAN);
    site.router.ip(&["address", "add", "198.19.194.1/24", "dev", "eth0"]);
    site.router.echo(7);
    let subport = samples::edit(&mut site.network, 0);
    subport.mac.clone_from(&flat.ports[0].mac);
    samples::add_subport(samples::edit(&mut flat, 0), subport, 100);
    site.hosts.ensure(0, &flat).unwrap();
    site.hosts.ensure(0, &site.describe(0)).unwrap();
    let parent = site.hosts.first.guest(&flat, &flat.ports[0]);
    let tagged = site.hosts.first.subport_guest(&parent, &site.network, &site.network.ports[0]);

    let networks = [flat, site.describe(0)];
    for (problem, fix) in [
        ("br-ex is not VLAN-aware", "ip link set br-ex type bridge vlan_filtering 1"),
        ("bridge vlan add dev eth1 vid 42", "bridge vlan add dev eth1 vid 40-44"),
    ] {
        let problems = site.find_problems(0, &networks);
        assert!(matches!(&problems[..], [only] if only.contains(problem)), "{problems:?}");
        run_on(&site.hosts, 0, &fix.split(' ').collect::<Vec<_>>());
    }
    assert_eq!(site.find_problems(0, &networks), Vec::<String>::new());

    // The parent sends last, so a plain bridge would send the router's datagram to the parent's network.
    let receiver = tagged.run(|| UdpSocket::bind("0.0.0.0:9")).unwrap();
    receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
    site.assert_cached(0, &mut tagged.connect(site.router.v4(), 7).unwrap());
    assert!(reaches(&parent, [198, 19, 194, 1].into()));
    site.router.run(|| UdpSocket::bind("0.0.0.0:0")?.send_to(b"x", (tagged.v4(), 9))).unwrap();
    assert_eq!(receiver.recv(&mut [0]).unwrap(), 1);
}
