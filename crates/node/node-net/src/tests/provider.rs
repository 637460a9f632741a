//! Provider networks: connectivity, migration, routers, load balancers and repair. The suite `kernel` tests VLANs.

mod flow_cache;
pub(super) mod frames;

use std::sync::Arc;

use driver::balancer::BalancerSpec;
use driver::qos::{BandwidthLimit, PortQos};
use driver::{BalancerId, BalancerInstance, BalancerPlacement, Direction, Protocol};

use super::hosts::reaches;
use super::lab::{Guest, await_that, echoes, ip};
use super::migration::{OpenSockets, first_nic};
use super::physical::{BRIDGE, assign_floating_ip, gateway};
use super::qos::assert_limited;
use super::samples;
use super::topology::Topology;
use crate::bridges::HostDevices;
use crate::lab::provider::{Site, VOLLEY};
use crate::names::{self, UPLINK};
use crate::{NetError, nft, programs, rtnetlink};

impl Site {
    fn retain_rules(&mut self, port: usize, direction: Direction) {
        samples::edit(&mut self.network, port).rules.retain(|rule| rule.direction == direction);
    }

    /// Inspects the network on the first host, and returns the remaining problems.
    fn repair(&self) -> Vec<String> {
        self.hosts.on(0, |lab| lab.net.repair(self.network.spec.id)).unwrap()
    }

    /// Waits until the switch sends the frames for the first port to this host.
    fn await_location(&self, host: usize) {
        let entry = format!("{} dev o{host} ", self.network.ports[0].mac);
        await_that("the switch learns the location", || {
            programs::run(Some(&self.switch.namespace), "bridge", &["fdb", "show"], "").unwrap().contains(&entry)
        });
    }

    /// Migrates the first port to the other host.
    fn migrate(&mut self) {
        let source = self.hosts.lab(self.placement[0]);
        self.placement[0] ^= 1;
        let destination = self.hosts.lab(self.placement[0]);
        let nics = first_nic(&self.network);
        destination.net.expect_connections(&nics, source.net.connections(&nics).unwrap());
        source.move_device(&self.network.ports[0], destination);
        self.ensure();
    }
}

#[test]
fn guests_and_site_connect_within_rules_and_limits() {
    let mut site = Site::new("pva", 240, &[0, 1]);
    site.retain_rules(0, Direction::Egress);
    let ingress = [false, true].map(|ipv6| samples::rule(Direction::Ingress, ipv6, Protocol::Tcp(7, 7)));
    samples::edit(&mut site.network, 0).rules.extend(ingress);
    let [guest, remote] = site.start();
    guest.echo(7);
    guest.echo(8);
    for peer in [&site.router, &remote] {
        peer.echo(7);
        assert!(reaches(peer, guest.v4()) && reaches(peer, guest.v6()));
        assert!(reaches(&guest, peer.v4()) && reaches(&guest, peer.v6()));
    }
    assert!(site.router.cannot_connect(guest.v4(), 8));

    let find_uplink = |site: &Site| rtnetlink::link(Some(&site.namespace(0)), UPLINK).unwrap().unwrap();
    let before = find_uplink(&site);
    let mut stream = guest.connect(site.router.v4(), 7).unwrap();
    site.hosts.first.restart();
    assert!(echoes(&mut stream));
    site.ensure();
    assert!(echoes(&mut stream));
    assert_eq!(find_uplink(&site), before, "a new agent adopts the uplink");

    let slow = BandwidthLimit::new(1, 0);
    samples::edit(&mut site.network, 1).qos = Some(Box::new(PortQos { ingress: slow, egress: slow, dscp: None }));
    site.ensure();
    assert_limited(&remote, &site.router, (true, true));

    site.hosts.on(0, |lab| {
        lab.net.remove(site.network.spec.id).unwrap();
        assert_eq!(lab.resources(), Vec::<String>::new());
    });
}

#[test]
fn agents_of_one_machine_share_a_bridge_without_a_nic() {
    let site = Site::new("pvb", 241, &[0, 1]);
    let host = Guest::within(site.hosts.host(0), &["198.19.241.1/24"]);
    host.ip(&["link", "delete", "eth1"]);
    host.ip(&["address", "add", "198.19.241.1/24", "dev", BRIDGE]);
    host.echo(7);
    let guests = [0, 1].map(|agent| {
        let [guest] = site.hosts.on(0, |_| site.hosts.lab(agent).start(&site.describe(agent)));
        guest
    });
    guests[1].echo(7);
    assert!(reaches(&guests[0], guests[1].v4()));
    assert!(guests.iter().all(|guest| reaches(guest, host.v4())));
    assert_eq!(site.repair(), Vec::<String>::new(), "the host is the site");
    host.ip(&["address", "flush", "dev", BRIDGE]);
    assert!(site.repair().concat().contains("has no NIC"), "the other agent's uplink is none");
}

#[test]
fn connections_follow_a_silent_guest() {
    for has_subnets in [true, false] {
        let mut site = Site::new("pvc", 242, &[0, 1]);
        if !has_subnets {
            site.remove_subnets();
        }
        site.retain_rules(0, Direction::Egress);
        let [guest, neighbour] = site.start();
        // Otherwise the guest would announce itself when its carrier returns.
        guest.run(|| std::fs::write("/proc/sys/net/ipv6/conf/eth0/disable_ipv6", "1")).unwrap();
        let opened = [&site.router, &neighbour].map(|peer| OpenSockets::new(&guest, peer, peer.v4()));
        for host in [1, 0] {
            site.migrate();
            site.await_location(host);
            opened.iter().for_each(|sockets| sockets.assert_open(&format!("on host {host}")));
        }
    }
}

#[test]
fn neighbour_reaches_a_guest_that_its_node_still_describes() {
    let mut site = Site::new("pvo", 239, &[0, 0]);
    let [neighbour] = site.start();
    let port = Arc::clone(&site.network.ports[1]);
    // The source of a migration retains the port and its tap until its stale copy is deleted.
    drop(site.hosts.first.net.plug(port.network, port.id, 1).unwrap());
    site.placement[1] = 1;
    let [migrated] = site.hosts.on(1, |lab| lab.start(&site.describe(1)));
    migrated.echo(7);
    assert!(reaches(&neighbour, migrated.v4()));
}

#[test]
fn inbound_connections_follow_a_port_without_addresses() {
    let mut site = Site::new("pvd", 243, &[0, 1]);
    site.remove_subnets();
    site.retain_rules(0, Direction::Ingress);
    site.retain_rules(1, Direction::Egress);
    let [guest, neighbour] = site.start();
    let opened = [OpenSockets::new(&site.router, &guest, guest.v6()), OpenSockets::new(&neighbour, &guest, guest.v4())];
    opened.iter().for_each(|sockets| sockets.assert_open("at first"));
    site.hosts.first.restart();
    site.ensure();
    site.migrate();
    opened.iter().for_each(|sockets| sockets.assert_open("after the migration"));
}

#[test]
fn router_gateway_and_floating_ip_are_neighbours() {
    let site = Site::new("pve", 244, &[0, 1]);
    let mut topology = Topology::new(245, &[&[0, 1]], 2);
    gateway(&mut topology, "10", 0);
    let external = topology.router.gateway.as_mut().unwrap();
    external.addresses = vec!["198.19.244.10/24".parse().unwrap()];
    external.next_hops = vec![site.router.v4()];
    let floating_ip = "198.19.244.50".parse().unwrap();
    assign_floating_ip(&mut topology, (0, 0), 50);
    samples::edit(&mut topology.networks[0].0, 0).floating[0].address = floating_ip;
    topology.ensure(&site.hosts);
    let routed = [0, 1].map(|port| topology.guest(&site.hosts, 0, port));
    routed[0].echo(7);
    for guest in site.start::<2>() {
        guest.echo(7);
        assert!(reaches(&guest, floating_ip));
        assert!(routed.iter().all(|client| reaches(client, guest.v4())));
    }

    site.switch.ip(&["link", "set", "o0", "down"]);
    for network in [&site.network, &topology.networks[0].0] {
        let problems = site.hosts.on(0, |lab| lab.net.repair(network.spec.id)).unwrap();
        assert!(matches!(&problems[..], [only] if only.contains("no carrier on eth1")), "{problems:?}");
    }
    let devices = site.hosts.on(0, |lab| HostDevices::read(lab.net.tag())).unwrap();
    assert!(devices.disconnected.keys().eq([BRIDGE]));
}

#[test]
fn later_placement_fences_the_port_of_a_balancer() {
    let mut site = Site::new("pvf", 246, &[0]);
    let port = Arc::clone(&site.network.ports[0]);
    let id = BalancerId::from_uuid(*port.guest.as_uuid());
    let vip = port.addresses[0].addr();
    let place = |site: &mut Site, host: usize, epoch| {
        let instance = BalancerInstance {
            spec: Arc::new(BalancerSpec { id, vips: vec![vip], listeners: Vec::new(), pools: Vec::new() }),
            placement: BalancerPlacement { epoch, revision: 1 },
            generation: 1,
            nics: first_nic(&site.network).into(),
        };
        site.placement = vec![host];
        site.hosts.ensure(host, &site.describe(host)).unwrap();
        site.hosts.on(host, |lab| lab.net.plug_balancer(&instance)).unwrap();
        Guest::within(site.hosts.lab(host).net.tag().balancer(id), &[])
    };
    site.router.echo(7);
    let stale = place(&mut site, 0, 1);
    site.inspect();
    let mut stream = stale.connect(site.router.v4(), 7).unwrap();
    let bridged = site.count_bridged(0, || assert!((0..VOLLEY).all(|_| echoes(&mut stream))));
    assert!(bridged >= VOLLEY, "none of its frames bypasses the fence");
    site.hosts.first.restart();

    let current = place(&mut site, 1, 2);
    current.echo(7);
    await_that("the stale instance is fenced", || stale.cannot_connect(site.router.v4(), 7));
    place(&mut site, 0, 1);
    assert!(stale.cannot_connect(site.router.v4(), 7), "a restarted agent leaves it fenced");
    assert!(reaches(&site.router, vip));

    place(&mut site, 0, 3);
    assert!(reaches(&stale, site.router.v4()));
    site.ensure();
    assert!(nft::chains(&site.namespace(1)).unwrap().iter().all(|(table, _)| !table.contains("fencing")));
}

#[test]
fn damaged_uplink_is_restored_or_reported() {
    let site = Site::new("pvg", 247, &[0]);
    let [guest] = site.start();
    guest.echo(7);
    let id = site.network.spec.id;
    let host = site.hosts.host(0);
    let namespace = site.namespace(0);
    let end = site.hosts.first.net.tag().uplink(&id.to_string());
    let recreate = "link add br-ex up type bridge\nlink set eth1 master br-ex";
    let assert_restored = |cause: &str| {
        assert_eq!(site.repair(), Vec::<String>::new(), "{cause}");
        assert!(reaches(&site.router, guest.v4()), "{cause}");
    };
    for (namespace, damage) in [
        (&namespace, format!("link delete {UPLINK}")),
        (&namespace, format!("link set {UPLINK} down")),
        (&namespace, format!("link delete {}", names::BRIDGE)),
        (&host, format!("link set {end} nomaster")),
        (&host, format!("link delete br-ex\n{recreate}")),
    ] {
        ip(Some(namespace), &damage);
        assert_restored(&damage);
    }
    for (damage, problem, fix) in [
        ("link delete br-ex", "has no bridge br-ex", recreate),
        ("link set br-ex down", "br-ex is down", "link set br-ex up"),
        ("link set eth1 nomaster", "br-ex has no NIC", "link set eth1 master br-ex"),
        ("link set eth1 down", "no carrier on eth1", "link set eth1 up"),
        ("link set br-ex mtu 1400", "br-ex is 1400", "link set br-ex mtu 1500"),
    ] {
        ip(Some(&host), damage);
        site.ensure();
        let problems = site.repair();
        assert!(matches!(&problems[..], [only] if only.contains(problem)), "{problems:?}");
        let incoming = site.hosts.on(0, |lab| lab.net.stand_by(id, samples::port(247, 9).id, 1));
        assert_eq!(matches!(incoming, Err(NetError::NoUplink { .. })), !damage.contains("mtu"));
        ip(Some(&host), fix);
        assert_restored(fix);
    }
}

#[test]
fn vlan_without_kernel_support_is_reported() {
    let mut site = Site::new("pvh", 248, &[0]);
    site.vlan = Some(42);
    site.hosts.first.net.trunk_support = Err("no 8021q".to_owned());
    site.hosts.ensure(0, &site.describe(0)).unwrap();
    assert_eq!(site.repair(), [format!("provider network {} is disconnected: no 8021q", site.network.spec.id)]);
}
