//! A virtual IP that is bound to no node and fails over between two guests, as with VRRP.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use driver::FloatingAddress;
use driver::port::AllowedPair;

use super::hosts::{Hosts, reaches};
use super::lab::{Guest, SILENCE, await_that, echoes};
use super::physical::{Physical, WORLD, gateway, seen_as};
use super::samples;
use super::topology::{Topology, node_index};
use crate::advert;
use crate::names::Mac;

const PORT: u16 = 9;

/// The virtual IP, for both IP versions, on the network with this number.
fn virtual_ips(number: u16) -> [IpAddr; 2] {
    [format!("198.19.{number}.50").parse().unwrap(), format!("fd00:213:{number:x}::50").parse().unwrap()]
}

/// Allows these ports of the first network to use the virtual IP.
fn allow(topology: &mut Topology, number: u16, ports: &[usize]) {
    for port in ports {
        samples::edit(&mut topology.networks[0].0, *port).allowed_pairs = virtual_ips(number).map(pair).into();
    }
}

fn pair(address: IpAddr) -> AllowedPair {
    AllowedPair { address: address.into(), mac: None }
}

/// The guest takes over the address and announces it.
fn take(guest: &Guest, addresses: [IpAddr; 2]) {
    for address in addresses {
        let nodad = if address.is_ipv6() { &["nodad", "preferred_lft", "0"][..] } else { &[] };
        guest.ip(&[&["address", "add", &address.to_string(), "dev", "eth0"], nodad].concat());
        guest.nic().send(&advert::announcement(Mac::parse(&guest.mac).unwrap(), address));
    }
}

/// Replies with `name` whenever the guest has the address. It must have it at the time of this call.
fn answer(guest: &Guest, addresses: [IpAddr; 2], name: &'static [u8]) {
    for address in addresses {
        let socket = guest.run(|| UdpSocket::bind((address, PORT))).unwrap();
        std::thread::spawn(move || {
            while let Ok((_, from)) = socket.recv_from(&mut [0; 8]) {
                // The client may be gone.
                let _unsent = socket.send_to(name, from);
            }
        });
    }
}

fn release(guest: &Guest, addresses: [IpAddr; 2]) {
    for address in addresses {
        let length = if address.is_ipv4() { 32 } else { 128 };
        guest.ip(&["address", "delete", &format!("{address}/{length}"), "dev", "eth0"]);
    }
}

/// A stream of requests that continues while the address fails over.
struct Stream(UdpSocket);

impl Stream {
    fn new(guest: &Guest, to: IpAddr) -> Stream {
        let any: IpAddr = if to.is_ipv4() { "0.0.0.0".parse().unwrap() } else { "::".parse().unwrap() };
        let socket = guest.run(|| UdpSocket::bind((any, 0))).unwrap();
        socket.set_read_timeout(Some(SILENCE)).unwrap();
        socket.connect(SocketAddr::new(to, PORT)).unwrap();
        Stream(socket)
    }

    /// Sends requests until `name` replies.
    fn await_answer(&self, name: &[u8]) {
        await_that(&format!("{} answers", String::from_utf8_lossy(name)), || {
            let mut buffer = [0; 8];
            self.0.send(b"who?").is_ok() && self.0.recv(&mut buffer).is_ok_and(|length| buffer[..length] == *name)
        });
    }
}

#[test]
fn virtual_ip_is_reached_through_a_router() {
    let hosts = Hosts::new("vx", &["node-2", "node-3"]);
    // The guests that share it are on the first two hosts. The third host does not have their network.
    let mut topology = Topology::new(112, &[&[0, 1, 0], &[0, 1, 2]], 3);
    allow(&mut topology, 112, &[0, 1]);
    topology.ensure(&hosts);
    let addresses = virtual_ips(112);
    let (a, b) = (topology.guest(&hosts, 0, 0), topology.guest(&hosts, 0, 1));
    let clients = [0, 1, 2].map(|port| topology.guest(&hosts, 1, port));
    for guest in clients.iter().chain([&a, &b]) {
        guest.await_v6();
    }
    take(&b, addresses);
    answer(&b, addresses, b"b");
    let streams: Vec<Stream> =
        clients.iter().flat_map(|guest| addresses.map(|address| Stream::new(guest, address))).collect();
    let all_hear = |name: &[u8]| streams.iter().for_each(|stream| stream.await_answer(name));
    all_hear(b"b");
    release(&b, addresses);
    take(&a, addresses);
    answer(&a, addresses, b"a");
    all_hear(b"a");

    // Another host resolves the address, both before and after the next failover.
    topology.router.finders.values_mut().for_each(|finder| *finder = node_index(1));
    topology.revision = 2;
    topology.ensure(&hosts);
    all_hear(b"a");
    release(&a, addresses);
    take(&b, addresses);
    all_hear(b"b");

    // A port keeps its own address, even if other hosts claim it.
    let owner = topology.guest(&hosts, 0, 2);
    owner.echo(7);
    assert!(reaches(&clients[0], owner.v4()));
    let spoofed = advert::announcement(Mac::parse(&b.mac).unwrap(), owner.v4());
    samples::edit(&mut topology.networks[0].0, 1).allowed_pairs.push(pair(owner.v4()));
    topology.ensure(&hosts);
    b.nic().send(&spoofed);
    assert!(reaches(&clients[0], owner.v4()));
}

/// Maps a floating IP to an address that is not bound to a host with an uplink.
fn map_floating_ip(topology: &mut Topology, last: u8, fixed: IpAddr) -> IpAddr {
    let (address, router) = (IpAddr::from([203, 0, 113, last]), topology.router.id.clone());
    let floating = FloatingAddress { address, fixed, router, qos: None };
    topology.router.gateway.as_mut().unwrap().floating.push(floating);
    address
}

#[test]
fn floating_ip_follows_a_virtual_ip() {
    let hosts = Hosts::new("vy", &["node-2", "node-3"]);
    let world = Physical::new(&hosts, &[0, 1, 2]);
    world.report_client_addresses(7);
    // The third host is the gateway node, and does not have the network of the guests that share the address.
    let mut topology = Topology::new(115, &[&[0, 1], &[2, 0]], 3);
    allow(&mut topology, 115, &[0, 1]);
    gateway(&mut topology, "10", 2);
    let addresses = virtual_ips(115);
    let outside = map_floating_ip(&mut topology, 50, addresses[0]);
    topology.ensure(&hosts);
    let (a, b) = (topology.guest(&hosts, 0, 0), topology.guest(&hosts, 0, 1));
    let insiders = [0, 1].map(|port| topology.guest(&hosts, 1, port));
    take(&a, addresses);
    answer(&a, addresses, b"a");
    let streams: Vec<Stream> =
        [&world.0, &b, &insiders[0], &insiders[1]].map(|guest| Stream::new(guest, outside)).into();
    let all_hear = |name: &[u8]| streams.iter().for_each(|stream| stream.await_answer(name));
    all_hear(b"a");
    release(&a, addresses);
    take(&b, addresses);
    answer(&b, addresses, b"b");
    all_hear(b"b");
    assert_eq!(seen_as(&b, WORLD, 7), "203.0.113.10", "from its own address it uses SNAT");

    // Another host becomes the gateway node, and the same streams continue.
    world.disconnect(2);
    topology.router.gateway.as_mut().unwrap().gateway_node = Some(node_index(0));
    topology.revision = 2;
    topology.ensure(&hosts);
    streams[0].await_answer(b"b");
}

#[test]
fn floating_ip_works_on_host_without_uplink() {
    let hosts = Hosts::new("vz", &["node-2", "node-3"]);
    let world = Physical::new(&hosts, &[0, 2]);
    world.report_client_addresses(7);
    world.0.echo(8);
    let mut topology = Topology::new(118, &[&[0, 1, 1], &[2]], 3);
    gateway(&mut topology, "10", 0);
    let port = samples::edit(&mut topology.networks[0].0, 1);
    let (address, fixed) = (IpAddr::from([203, 0, 113, 50]), port.addresses[0].addr());
    port.floating = vec![FloatingAddress { address, fixed, router: topology.router.id.clone(), qos: None }];
    map_floating_ip(&mut topology, 50, fixed);
    topology.ensure(&hosts);
    let guest = topology.guest(&hosts, 0, 1);
    guest.echo(8);
    assert_eq!(seen_as(&guest, WORLD, 7), address.to_string());
    let others = [topology.guest(&hosts, 0, 0), topology.guest(&hosts, 0, 2), topology.guest(&hosts, 1, 0)];
    assert_eq!(seen_as(&others[1], WORLD, 7), "203.0.113.10", "a guest without a floating IP uses SNAT");
    for from in others.iter().chain([&world.0]) {
        assert!(from.connect(address, 8).is_ok_and(|mut stream| echoes(&mut stream)), "{}", from.v4());
    }

    // Another host becomes the gateway node.
    let mut open = [world.0.connect(address, 8).unwrap(), guest.connect(WORLD, 8).unwrap()];
    assert!(open.iter_mut().all(echoes));
    world.disconnect(0);
    topology.router.gateway.as_mut().unwrap().gateway_node = Some(node_index(2));
    topology.revision = 2;
    topology.ensure(&hosts);
    assert!(open.iter_mut().all(echoes), "existing connections survive");

    topology.router.gateway.as_mut().unwrap().floating.clear();
    samples::edit(&mut topology.networks[0].0, 1).floating.clear();
    topology.revision = 3;
    topology.ensure(&hosts);
    for connection in &mut open {
        connection.set_read_timeout(Some(SILENCE)).unwrap();
        assert!(!echoes(connection), "a connection ends with the address");
    }
}
