//! The flow cache between taps, the overlay and routers. `provider/flow_cache.rs` has the cases that all networks share.

use std::net::TcpStream;

use driver::Direction;

use super::frames::{ethernet, mac, udp4};
use super::hosts::Hosts;
use super::lab::{Guest, await_that, echoes};
use super::provider::frames::{COUNTED, IPV4, count};
use super::samples;
use super::topology::Topology;
use crate::lab::provider::VOLLEY;
use crate::nft;

/// Two networks on two hosts, and their router. The first network has two guests on the first host, and one on the other.
struct Cell {
    hosts: Hosts,
    topology: Topology,
    guests: [Guest; 3],
}

impl Cell {
    fn start(tag: &'static str, number: u16) -> Cell {
        let hosts = Hosts::new(tag, &["node-2"]);
        let topology = Topology::new(number, &[&[0, 0, 1], &[1]], hosts.count());
        topology.ensure(&hosts);
        let guests = [0, 1, 2].map(|port| topology.guest(&hosts, 0, port));
        topology.inspect(&hosts);
        Cell { hosts, topology, guests }
    }

    fn count_bridged(&self, host: usize, network: usize, action: impl FnOnce()) -> usize {
        self.hosts.count_bridged(host, self.topology.networks[network].0.spec.id, action)
    }

    /// Whether both directions of a connection to an echo server bypass a network's bridge on a host.
    fn is_cached(&self, host: usize, network: usize, stream: &mut TcpStream) -> bool {
        self.count_bridged(host, network, || assert!((0..VOLLEY).all(|_| echoes(stream)))) < VOLLEY
    }

    /// Sends a frame until the cache of `host` has it.
    fn cache_frame(&self, host: usize, from: &Guest, frame: &[u8]) {
        let nic = from.nic();
        assert!(self.count_bridged(host, 0, || (0..VOLLEY).for_each(|_| nic.send(frame))) < VOLLEY);
    }

    fn apply(&mut self) {
        self.topology.revision += 1;
        self.topology.ensure(&self.hosts);
    }
}

fn build_datagram(from: &Guest, to: &Guest) -> Vec<u8> {
    ethernet(mac(&to.mac), mac(&from.mac), IPV4, &udp4((from.v4(), 9), (to.v4(), 9), COUNTED))
}

#[test]
fn connections_bypass_the_rules_on_every_path() {
    let cell = Cell::start("fca", 231);
    let routed = cell.topology.guest(&cell.hosts, 1, 0);
    cell.topology.inspect(&cell.hosts);
    let [guest, neighbour, remote] = &cell.guests;
    let connect = |to: &Guest| {
        to.echo(7);
        guest.connect(to.v4(), 7).unwrap()
    };
    assert!(cell.is_cached(0, 0, &mut connect(neighbour)));
    let mut across = connect(remote);
    assert!(cell.is_cached(0, 0, &mut across) && cell.is_cached(1, 0, &mut across));
    let mut through_router = connect(&routed);
    assert!(cell.is_cached(0, 0, &mut through_router) && cell.is_cached(1, 1, &mut through_router));
}

#[test]
fn removed_rule_ends_a_cached_flow_at_either_port() {
    let mut cell = Cell::start("fcb", 233);
    for (receiver, host) in [(1, 0), (2, 1)] {
        for (port, direction) in [(0, Direction::Egress), (receiver, Direction::Ingress)] {
            let frame = build_datagram(&cell.guests[0], &cell.guests[receiver]);
            cell.cache_frame(host, &cell.guests[0], &frame);
            samples::edit(&mut cell.topology.networks[0].0, port).rules.retain(|rule| rule.direction != direction);
            cell.apply();
            assert_eq!(count(&cell.guests[0], &cell.guests[receiver], [frame]), [0], "{port} {direction:?}");
            samples::edit(&mut cell.topology.networks[0].0, port).rules = samples::all();
            cell.apply();
        }
    }
}

#[test]
fn entry_admits_no_copy_from_another_port() {
    let cell = Cell::start("fcc", 235);
    let [guest, neighbour, remote] = &cell.guests;
    for (from, to, forger) in [(guest, neighbour, remote), (guest, remote, neighbour), (remote, guest, neighbour)] {
        let frame = build_datagram(from, to);
        cell.cache_frame(0, from, &frame);
        assert_eq!(count(forger, to, [frame.clone()]), [0]);
        assert_eq!(count(from, to, [frame]), [1]);
    }
}

#[test]
fn connection_follows_a_migration_before_the_inspection() {
    let mut cell = Cell::start("fcd", 237);
    cell.guests[1].echo(7);
    let mut stream = cell.guests[0].connect(cell.guests[1].v4(), 7).unwrap();
    for host in [1, 0] {
        assert!(cell.is_cached(0, 0, &mut stream));
        let (network, placement) = &mut cell.topology.networks[0];
        cell.hosts.lab(placement[1]).move_device(&network.ports[1], cell.hosts.lab(host));
        placement[1] = host;
        cell.apply();
        assert!((0..VOLLEY).all(|_| echoes(&mut stream)), "the cache still names the former device");
        cell.topology.inspect(&cell.hosts);
    }
}

/// After a rollback, 0.3.0 replaces the rules of a tenant network with ones that mark no frame, and ignores the cache.
#[test]
fn cache_empties_under_rules_that_do_not_know_it() {
    let cell = Cell::start("fce", 241);
    cell.guests[1].echo(7);
    let mut stream = cell.guests[0].connect(cell.guests[1].v4(), 7).unwrap();
    assert!(cell.is_cached(0, 0, &mut stream));

    let namespace = cell.hosts.lab(0).net.tag().network(cell.topology.networks[0].0.spec.id);
    nft::apply(Some(&namespace), "flush chain bridge mainstay caching").unwrap();
    await_that("a busy flow passes the rules again", || {
        let mut stream = stream.try_clone().unwrap();
        cell.count_bridged(0, 0, || assert!((0..VOLLEY).all(|_| echoes(&mut stream)))) >= 2 * VOLLEY
    });
}
