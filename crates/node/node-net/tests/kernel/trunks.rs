//! The subports of trunks. Each is a namespace with a VLAN device on the NIC of its parent's guest.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, TcpListener, UdpSocket};
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use driver::qos::{BandwidthLimit, PortQos};
use driver::trunk::TrunkRole;
use driver::{Direction, NetworkState, Nic, PortState};
use node_net::lab::guest::echoes;
use node_net::lab::hosts::{Hosts, reaches};
use node_net::lab::physical::{Physical, WORLD, assign_floating_ip, external_address, gateway};
use node_net::lab::topology::Topology;
use node_net::lab::{Guest, Lab, SILENCE, TIMEOUT, samples};

use crate::seen_as;

const VLAN: u16 = 100;
const ARP: u16 = 0x0806;
const DOT1Q: u16 = 0x8100;
const DOT1AD: u16 = 0x88a8;
/// An EtherType for experiments.
const OTHER: u16 = 0x88b5;
const METADATA: &str = "/openstack/latest/meta_data.json";

/// Two networks. The first port of the second is a subport of the first port of the first, with the same MAC address.
fn networks(number: u16) -> [NetworkState; 2] {
    let [mut own, mut other] = [number, number + 1].map(samples::network);
    let (parent, subport) = (samples::edit(&mut own, 0), samples::edit(&mut other, 0));
    samples::add_subport(parent, subport, VLAN);
    subport.mac.clone_from(&parent.mac);
    subport.addresses[1] = format!("fd00:213:{:x}::f816:3eff:fe00:{number:x}05/64", number + 1).parse().unwrap();
    [own, other]
}

/// Starts the parent, its neighbour, the subport and its neighbour.
fn start(lab: &Lab, [own, other]: &[NetworkState; 2]) -> [Guest; 4] {
    lab.net.ensure(own).unwrap();
    lab.net.ensure(other).unwrap();
    let [parent, neighbour] = [0, 1].map(|port| lab.guest(own, &own.ports[port]));
    let subport = lab.subport_guest(&parent, other, &other.ports[0]);
    [parent, neighbour, subport, lab.guest(other, &other.ports[1])]
}

fn mac(text: &str) -> Vec<u8> {
    text.split(':').map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect()
}

/// A broadcast frame with these tags, each a protocol and a VLAN id.
fn frame(from: &str, tags: &[(u16, u16)], kind: u16, payload: &[u8]) -> Vec<u8> {
    let types = tags.iter().flat_map(|(protocol, vlan)| [*protocol, *vlan]).chain([kind]);
    [vec![0xff; 6], mac(from), types.flat_map(u16::to_be_bytes).collect(), payload.to_vec()].concat()
}

/// An ARP request for the gateway of the network `number`, from the address that ends in `last`.
fn arp(from: &str, number: u8, last: u8) -> Vec<u8> {
    [&[0, 1, 8, 0, 6, 4, 0, 1][..], &mac(from), &[198, 19, number, last], &[0; 6], &[198, 19, number, 1]].concat()
}

fn contains(frame: &[u8], text: &[u8]) -> bool {
    frame.windows(text.len()).any(|window| window == text)
}

/// The address that DHCP offers to a guest.
fn offer(guest: &Guest) -> IpAddr {
    let open = || {
        let socket = socket2::Socket::from(UdpSocket::bind("0.0.0.0:68")?);
        socket.set_broadcast(true)?;
        socket.bind_device(Some(b"eth0"))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        Ok(UdpSocket::from(socket))
    };
    let (socket, mut reply) = (guest.run(open).unwrap(), [0; 1500]);
    let discover = [&[1, 1, 6][..], &[0; 25], &mac(&guest.mac), &[0; 202], &[99, 130, 83, 99, 53, 1, 1, 255]].concat();
    socket.send_to(&discover, (Ipv4Addr::BROADCAST, 67)).unwrap();
    socket.recv(&mut reply).unwrap();
    [reply[16], reply[17], reply[18], reply[19]].into()
}

/// How many of 60 datagrams arrive. The smallest bucket holds 15.
fn volley(from: &Guest, to: &Guest) -> usize {
    from.ip(&["neighbour", "replace", &to.v4().to_string(), "lladdr", &to.mac, "dev", "eth0"]);
    let receiver = to.run(|| UdpSocket::bind((to.v4(), 0))).unwrap();
    receiver.set_read_timeout(Some(SILENCE)).unwrap();
    let sender = from.run(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    for _ in 0..60 {
        sender.send_to(&[0; 1000], receiver.local_addr().unwrap()).unwrap();
    }
    (0..60).take_while(|_| receiver.recv(&mut [0]).is_ok()).count()
}

#[test]
fn subport_has_its_own_services_rules_and_limits() {
    let (lab, mut both) = (Lab::new("ta"), networks(180));
    assert_eq!(lab.net.trunk_support(), Ok(()));
    let port = samples::edit(&mut both[1], 0);
    port.metadata = [(&METADATA[1..], "of the subport")].into_iter().collect();
    port.rules.retain(|rule| rule.direction == Direction::Egress);
    let [parent, neighbour, subport, peer] = start(&lab, &both);
    for (guest, metadata) in [(&parent, "{\"port\":5}"), (&subport, "of the subport")] {
        assert_eq!(offer(guest), guest.v4());
        guest.await_v6();
        assert_eq!(guest.metadata(METADATA).unwrap(), (200, metadata.to_owned()));
        assert_eq!(guest.metadata_v6(METADATA).unwrap(), (200, metadata.to_owned()));
        guest.echo(7);
    }
    peer.await_v6();
    peer.echo(7);
    assert!(reaches(&subport, peer.v4()) && reaches(&subport, peer.v6()) && reaches(&neighbour, parent.v4()));
    assert!(peer.cannot_connect(subport.v4(), 7) && peer.cannot_connect(subport.v6(), 7), "it has no ingress rule");
    assert!(subport.cannot_connect(parent.v4(), 7), "no router joins the networks");

    let port = samples::edit(&mut both[1], 0);
    let slow = BandwidthLimit::new(1, 0);
    (port.rules, port.qos) = (samples::all(), Some(Box::new(PortQos { ingress: slow, egress: slow, dscp: None })));
    lab.net.ensure(&both[1]).unwrap();
    for count in [volley(&subport, &peer), volley(&peer, &subport)] {
        assert!((5..=30).contains(&count), "{count} datagrams have arrived");
    }
    assert_eq!([volley(&parent, &neighbour), volley(&neighbour, &parent)], [60, 60], "the parent is not limited");

    // Tags survive the queues of the parent.
    samples::edit(&mut both[1], 0).qos = None;
    let fast = BandwidthLimit::new(100_000, 0);
    samples::edit(&mut both[0], 0).qos = Some(Box::new(PortQos { ingress: fast, egress: fast, dscp: None }));
    both.iter().for_each(|network| lab.net.ensure(network).unwrap());
    assert!(reaches(&peer, subport.v4()));
}

#[test]
fn frames_reach_only_the_network_of_their_tag() {
    let (lab, mut both) = (Lab::new("tb"), networks(182));
    let [parent, neighbour, _subport, peer] = start(&lab, &both);
    let (own, foreign) = (parent.mac.as_str(), samples::other_mac(1));
    let marked = |from: &str, number, last, mark: &str| [arp(from, number, last), mark.into()].concat();
    for secured in [true, false] {
        for network in &mut both {
            samples::edit(network, 0).secured = secured;
            lab.net.ensure(network).unwrap();
        }
        let (sender, receivers) = (parent.nic(), [neighbour.nic(), peer.nic()]);
        let tags: [&[(u16, u16)]; 8] = [
            &[(DOT1Q, VLAN + 1)],
            &[(DOT1Q, 0)],
            &[(DOT1AD, VLAN)],
            &[(DOT1Q, 0), (DOT1Q, VLAN)],
            &[(DOT1Q, VLAN + 1), (DOT1Q, VLAN)],
            &[(DOT1Q, VLAN), (DOT1Q, VLAN)],
            &[(DOT1Q, VLAN), (DOT1Q, 0)],
            &[(DOT1Q, VLAN), (DOT1AD, 7)],
        ];
        for tags in tags {
            for number in [182, 183] {
                sender.send(&frame(own, tags, ARP, &marked(own, number, 5, "dropped")));
            }
        }
        // The parent's address, a neighbour's, another MAC address, and another protocol.
        let tag = [(DOT1Q, VLAN)];
        sender.send(&frame(own, &tag, ARP, &marked(own, 182, 5, "spoofed")));
        sender.send(&frame(own, &tag, ARP, &marked(own, 183, 6, "spoofed")));
        sender.send(&frame(&foreign, &tag, ARP, &marked(&foreign, 183, 5, "spoofed")));
        sender.send(&frame(own, &tag, OTHER, b"spoofed"));
        sender.send(&frame(own, &tag, ARP, &marked(own, 183, 5, "subport")));
        sender.send(&frame(own, &[], ARP, &marked(own, 182, 5, "parent")));
        sender.send(&frame(own, &tag, ARP, &marked(own, 183, 5, "last")));
        sender.send(&frame(own, &[], ARP, &marked(own, 182, 5, "last")));
        let counts = receivers.map(|receiver| {
            let frames = receiver.until(|frame| frame.ends_with(b"last"));
            let count = |mark: &str| frames.iter().filter(|frame| contains(frame, mark.as_bytes())).count();
            ["dropped", "spoofed", "subport", "parent"].map(count)
        });
        assert_eq!(counts, [[0, 0, 0, 1], [0, if secured { 0 } else { 4 }, 1, 0]], "secured: {secured}");
    }
}

#[test]
fn subports_change_and_survive_while_the_guest_runs() {
    let (mut lab, [mut own, mut other]) = (Lab::new("tc"), networks(184));
    let (trunk, subport_state) = (own.clone(), Arc::clone(&other.ports[0]));
    samples::edit(&mut own, 0).trunk = None;
    lab.net.ensure(&own).unwrap();
    let parent = lab.guest(&own, &own.ports[0]);
    own = trunk;
    lab.net.ensure(&own).unwrap();
    lab.net.ensure(&other).unwrap();
    let (subport, peer) = (lab.subport_guest(&parent, &other, &subport_state), lab.guest(&other, &other.ports[1]));
    peer.echo(7);
    let mut stream = subport.connect(peer.v4(), 7).unwrap();

    let device = lab.device(&subport_state).unwrap();
    for order in [[&own, &other], [&other, &own]] {
        lab.restart();
        for network in order {
            assert!(echoes(&mut stream));
            lab.net.ensure(network).unwrap();
        }
        assert_eq!(lab.device(&subport_state), Some(device), "a new agent adopts the device");
    }
    let taps: Vec<_> = lab.net.found().unwrap().into_iter().flat_map(|network| network.taps).collect();
    assert_eq!(taps, [own.ports[0].id, other.ports[1].id], "a subport is not reported as a NIC");

    // The state after a kill between the creation of the device and its configuration.
    lab.set_device(&subport_state, "down nomaster alias \"\"");
    lab.restart();
    lab.net.ensure(&other).unwrap();
    lab.net.ensure(&own).unwrap();
    assert!(echoes(&mut stream));

    for mtu in [1400, 1450] {
        samples::spec(&mut own).mtu = mtu;
        lab.net.ensure(&own).unwrap();
        lab.net.ensure(&other).unwrap();
        assert_eq!(lab.device(&subport_state).unwrap().1, u32::from(mtu), "the parent limits the MTU");
    }

    // Its VLAN goes to a subport on the parent's network, which has to wait until the VLAN is free.
    let mut next = samples::port(184, 7);
    samples::add_subport(samples::edit(&mut own, 0), &mut next, VLAN);
    own.ports.push(next.into());
    assert!(lab.net.ensure(&own).is_err());
    other.ports.swap_remove(0);
    lab.net.ensure(&other).unwrap();
    lab.net.ensure(&own).unwrap();
    assert_eq!(lab.device(&subport_state), None);
    assert!(subport.cannot_connect(peer.v4(), 7));
    subport.remove();
    let next = lab.subport_guest(&parent, &own, &own.ports[2]);
    parent.echo(7);
    assert!(reaches(&next, parent.v4()));

    lab.net.unplug(own.spec.id, own.ports[0].id).unwrap();
    assert_eq!(lab.device(&own.ports[2]), None, "it is removed with its parent");
    lab.net.ensure(&own).unwrap();
}

#[test]
fn tap_of_an_incoming_guest_gets_subports_when_it_is_bound() {
    assert!(Command::new("modprobe").arg("tun").status().unwrap().success());
    let (lab, [own, other]) = (Lab::new("td"), networks(186));
    let (parent, subport) = (&own.ports[0], &other.ports[0]);
    lab.net.ensure(&NetworkState { ports: Default::default(), ..own.clone() }).unwrap();
    let mut tap = File::from(lab.net.stand_by(parent.network, parent.id, 1).unwrap().remove(0));
    lab.net.ensure(&other).unwrap();
    assert_eq!(lab.device(subport), None);
    lab.net.ensure(&own).unwrap();

    // Each frame follows a virtio header of 10 bytes.
    let request = [vec![0; 10], frame(&subport.mac, &[(DOT1Q, VLAN)], ARP, &arp(&subport.mac, 187, 5))].concat();
    let (mut reader, (sender, replies)) = (tap.try_clone().unwrap(), mpsc::channel());
    std::thread::spawn(move || {
        let mut buffer = [0; 2048];
        while let Ok(length) = reader.read(&mut buffer) {
            if contains(&buffer[..length], &[8, 6, 0, 1, 8, 0, 6, 4, 0, 2]) {
                return sender.send(buffer[22..26].to_vec()).unwrap();
            }
        }
    });
    // A busy host can lose the first frame of a new device, so the request is repeated, as a guest does.
    let reply = (0..TIMEOUT.as_secs()).find_map(|_| {
        tap.write_all(&request).unwrap();
        replies.recv_timeout(Duration::from_secs(1)).ok()
    });
    assert_eq!(reply.unwrap(), [DOT1Q, VLAN].map(u16::to_be_bytes).concat());
    drop(tap);

    // A start with several queues replaces the tap.
    let before = lab.device(subport).unwrap();
    let _queues = lab.net.plug(parent.network, parent.id, 2).unwrap();
    assert_ne!(lab.device(subport).unwrap(), before);

    // The port becomes a NIC, and the former parent learns of that later.
    let nic = PortState { trunk: None, ..(**subport).clone() };
    lab.net.ensure(&NetworkState { ports: [Arc::new(nic)].into(), ..other.clone() }).unwrap();
    let _queue = lab.net.plug(subport.network, subport.id, 1).unwrap();
    let device = lab.device(subport).unwrap();
    let mut own = own.clone();
    samples::edit(&mut own, 0).trunk = Some(Box::new(TrunkRole::Parent(Vec::new())));
    lab.net.ensure(&own).unwrap();
    assert_eq!(lab.device(subport), Some(device));
}

#[test]
fn subport_migrates_with_its_connections_and_floating_ip() {
    let hosts = Hosts::new("te", &["node-2", "node-3"]);
    let world = Physical::new(&hosts, &[0, 1, 2]);
    let mut topology = Topology::new(188, &[&[0, 1], &[0, 2]], 3);
    gateway(&mut topology, "10", 2);
    assign_floating_ip(&mut topology, (1, 0), 50);
    let [(own, _), (other, _)] = &mut topology.networks[..] else { panic!("there are two networks") };
    let (parent, subport) = (samples::edit(own, 0), samples::edit(other, 0));
    samples::add_subport(parent, subport, VLAN);
    subport.mac.clone_from(&parent.mac);
    subport.rules.retain(|rule| rule.direction == Direction::Egress);
    let (parent, subport) = (parent.clone(), subport.clone());
    topology.ensure(&hosts);
    let (guest, peer) = (topology.guest(&hosts, 0, 0), topology.guest(&hosts, 1, 1));
    let guest = hosts.first.subport_guest(&guest, &topology.networks[1].0, &subport);
    assert_eq!(seen_as(&guest, &world.0), external_address(50));
    let streams = [(&peer, peer.v4()), (&world.0, WORLD.into())].map(|(far, address)| {
        let listener = far.run(|| TcpListener::bind((address, 0))).unwrap();
        let near = guest.connect(address, listener.local_addr().unwrap().port()).unwrap();
        (near, listener.accept().unwrap().0)
    });

    // The destination does not have the subport's network yet.
    let nics = [Nic { port: parent.id, network: parent.network, mac: parent.mac.clone(), mtu: 1450 }];
    hosts.lab(1).net.expect_connections(&nics, hosts.first.net.connections(&nics).unwrap());
    hosts.first.move_device(&parent, hosts.lab(1));
    for (network, at) in &mut topology.networks {
        hosts.on(0, |lab| lab.net.remove(network.spec.id)).unwrap();
        at[0] = 1;
    }
    topology.revision += 1;
    topology.ensure(&hosts);
    // The peer sends first, which only a tracked connection permits.
    for (mut near, mut far) in streams {
        far.write_all(b"x").unwrap();
        near.read_exact(&mut [0]).unwrap();
    }
    assert_eq!(seen_as(&guest, &world.0), external_address(50));
}
