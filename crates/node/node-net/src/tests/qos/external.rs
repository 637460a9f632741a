//! QoS of floating IPs and gateways.

use std::net::Ipv4Addr;

use driver::Direction::{Egress, Ingress};
use driver::Gateway;
use driver::forwarding::{PortForwarding, PortMapping};
use driver::qos::{BandwidthLimit, PortQos};

use crate::lab::flow::{Flow, assert_one_limit, assert_unlimited, retain_idle_flows, slow};
use crate::lab::hosts::{Hosts, reaches};
use crate::lab::physical::{Physical, WORLD, assign_floating_ip, external_address, gateway};
use crate::lab::topology::{Topology, node_index};
use crate::lab::{Guest, ip, samples};
use crate::plan::v4;
use crate::tests::migration::{OpenSockets, migrate};
use crate::{nft, programs, rtnetlink};

/// A router on hosts of which the first two have the physical network. The first is its gateway node.
struct Site {
    world: Physical,
    topology: Topology,
    hosts: Hosts,
}

impl Site {
    fn new(hosts: Hosts, networks: &[&[usize]]) -> Site {
        let world = Physical::new(&hosts, &[0, 1]);
        let mut topology = Topology::new(166, networks, hosts.count());
        gateway(&mut topology, "10", 0);
        topology.router.has_network_peers = true;
        let range = topology.networks[0].0.spec.subnets[1].cidr.to_string();
        world.0.ip(&["-6", "route", "add", &range, "via", "2001:db8:113::10"]);
        Site { world, topology, hosts }
    }

    fn gateway(&mut self) -> &mut Gateway {
        self.topology.router.gateway.as_mut().unwrap()
    }

    fn apply(&mut self) {
        self.topology.revision += 1;
        self.topology.ensure(&self.hosts);
        retain_idle_flows(&self.hosts, &self.topology.router.id);
    }

    /// Sets the rules of the floating IP of a network's first port.
    fn set_floating(&mut self, network: usize, qos: Option<PortQos>) {
        samples::edit(&mut self.topology.networks[network].0, 0).floating[0].qos = qos;
    }

    fn guest(&self, network: usize, port: usize) -> Guest {
        self.topology.guest(&self.hosts, network, port)
    }

    fn open(&self, guest: &Guest) -> Flow {
        Flow::open(guest, 0, &self.world.0, WORLD.into())
    }

    fn namespace(&self, host: usize) -> String {
        self.hosts.lab(host).net.tag().router(&self.topology.router.id)
    }

    fn assert_no_leftovers(&self, host: usize) {
        let namespace = self.namespace(host);
        assert!(rtnetlink::link(Some(&namespace), "qos").unwrap().is_none());
        assert!(!programs::run(Some(&namespace), "tc", &["qdisc", "show"], "").unwrap().contains("htb"));
        let chains = format!("{:?}", nft::chains(&namespace).unwrap());
        assert!(!chains.contains("qos") && !chains.contains("relay"), "{chains}");
    }
}

#[test]
fn floating_ip_limit_survives_restart_and_migration() {
    let mut site = Site::new(Hosts::new("qc", &["node-2"]), &[&[0, 0, 1], &[0]]);
    assign_floating_ip(&mut site.topology, (0, 0), 50);
    assign_floating_ip(&mut site.topology, (1, 0), 51);
    // Packets that have passed a port's queue must not skip the rules of the uplink.
    let fast = BandwidthLimit::new(1_000_000, 0);
    samples::edit(&mut site.topology.networks[1].0, 0).qos = Some(Box::new(PortQos { egress: fast, ..<_>::default() }));
    site.apply();
    let guests = [site.guest(0, 0), site.guest(1, 0), site.guest(0, 1)];
    let [first, second, snat] = guests.each_ref().map(|guest| [site.open(guest)]);
    let internal = [Flow::open(&guests[0], 0, &guests[1], guests[1].v4())];
    site.set_floating(0, slow(Ingress));
    site.set_floating(1, slow(Egress));
    site.apply();
    assert_one_limit(&first, Ingress);
    assert_one_limit(&second, Egress);
    assert_unlimited(&first, Egress);
    assert_unlimited(&second, Ingress);
    for direction in [Ingress, Egress] {
        assert_unlimited(&snat, direction);
        assert_unlimited(&internal, direction);
    }

    // The new agent knows only the first network. The limit of the second stays, and its bucket stays empty.
    site.hosts.first.restart();
    site.set_floating(0, slow(Egress));
    site.hosts.ensure(0, &site.topology.on(0)[0]).unwrap();
    assert!(second[0].count(Egress, 0) < 10);
    assert_one_limit(&first, Egress);
    assert_unlimited(&first, Ingress);

    site.set_floating(1, slow(Ingress));
    site.apply();
    assert_unlimited(&second, Egress);
    for device in ["qos", "out"] {
        ip(Some(&site.namespace(0)), &format!("link delete {device}"));
        site.hosts.on(0, |lab| lab.net.repair(site.topology.networks[0].0.spec.id)).unwrap();
    }
    assert_one_limit(&second, Ingress);
    assert_one_limit(&first, Egress);

    site.set_floating(1, None);
    migrate(&site.hosts, &mut site.topology, 1);
    assert_one_limit(&first, Egress);
    site.assert_no_leftovers(0);
}

#[test]
fn gateway_limit_is_shared_by_all_hosts() {
    let mut site = Site::new(Hosts::new("qd", &["node-2", "node-3"]), &[&[1, 0, 2, 0, 1]]);
    assign_floating_ip(&mut site.topology, (0, 3), 50);
    assign_floating_ip(&mut site.topology, (0, 4), 51);
    site.apply();
    let guests = [0, 1, 2, 3, 4].map(|port| site.guest(0, port));
    guests[0].await_v6();
    let mut shared: Vec<Flow> = guests[..3].iter().map(|guest| site.open(guest)).collect();
    shared.push(Flow::open(&guests[0], 0, &site.world.0, site.world.0.v6()));
    let floating = [site.open(&guests[3]), site.open(&guests[4])];
    let older = OpenSockets::new(&guests[0], &site.world.0, WORLD.into());
    for [limited, other] in [[Egress, Ingress], [Ingress, Egress]] {
        site.gateway().qos = slow(limited);
        site.apply();
        assert_one_limit(&shared, limited);
        assert_unlimited(&shared, other);
        assert_unlimited(&floating, limited);
    }

    site.gateway().qos = Some(PortQos { egress: BandwidthLimit::new(1_000_000, 0), ..<_>::default() });
    site.apply();
    assert_unlimited(&shared, Egress);
    older.assert_open("while it is relayed");
    let newer = OpenSockets::new(&guests[0], &site.world.0, WORLD.into());
    for (guest, last) in guests[3..].iter().zip([50, 51]) {
        guest.echo(7);
        assert!(guests[..3].iter().all(|client| reaches(client, external_address(last))));
    }

    site.gateway().gateway_node = Some(node_index(1));
    site.gateway().qos = None;
    site.apply();
    newer.assert_open("without the limit");
    (0..3).for_each(|host| site.assert_no_leftovers(host));
}

#[test]
fn limits_of_the_gateway_node_follow_a_failover() {
    let mut site = Site::new(Hosts::new("qe", &["node-2", "node-3"]), &[&[0, 2, 2, 1]]);
    for port in [0, 1_u16] {
        let fixed = v4(site.topology.networks[0].0.ports[usize::from(port)].addresses[0].addr()).unwrap();
        let external = 100 + u32::from(port);
        let ports = PortMapping::decode(true, (external, external), (53, 53)).unwrap();
        let address = Ipv4Addr::new(203, 0, 113, 60);
        site.gateway().forwardings.push(PortForwarding { address, fixed, ports, qos: None });
    }
    // Its host lacks the physical network.
    assign_floating_ip(&mut site.topology, (0, 2), 50);
    site.gateway().floating = site.topology.networks[0].0.ports[2].floating.clone();
    let both = Some(PortQos { ingress: BandwidthLimit::new(1, 0), egress: BandwidthLimit::new(1, 0), dscp: None });
    site.gateway().forwardings.iter_mut().for_each(|forwarding| forwarding.qos = both);
    site.gateway().floating[0].qos = both;
    site.gateway().qos = slow(Egress);
    site.apply();
    let guests = [0, 1, 2].map(|port| site.guest(0, port));
    let forwarded = [0, 1].map(|port| Flow::open(&guests[port], 53, &site.world.0, WORLD.into()));
    let floating = [site.open(&guests[2])];
    let snat = [site.open(&guests[0]), site.open(&site.guest(0, 3))];
    for gateway_node in [0, 1] {
        site.gateway().gateway_node = Some(node_index(gateway_node));
        site.apply();
        // The test does not wait for the announcements.
        site.world.0.ip(&["neighbour", "flush", "all"]);
        for direction in [Egress, Ingress] {
            assert_one_limit(&forwarded, direction);
            assert_one_limit(&floating, direction);
        }
        assert_one_limit(&snat, Egress);
    }
}

#[test]
fn outbound_packets_get_the_mark_of_their_address() {
    let mut site = Site::new(Hosts::new("qf", &["node-2"]), &[&[0, 0, 1]]);
    assign_floating_ip(&mut site.topology, (0, 0), 50);
    assign_floating_ip(&mut site.topology, (0, 1), 51);
    site.set_floating(0, Some(PortQos { dscp: Some(26), ..<_>::default() }));
    site.gateway().qos = Some(PortQos { dscp: Some(8), ..<_>::default() });
    site.apply();
    // A flow opens only with the expected mark.
    let rules = "table inet marks {\n chain arriving {\n type filter hook input priority 0;
        ip saddr 203.0.113.50 ip dscp != 26 drop
        ip saddr 203.0.113.51 ip dscp != 0 drop
        ip saddr 203.0.113.10 ip dscp != 8 drop
        meta l4proto udp ip6 dscp != 8 drop\n }\n}\n";
    nft::apply(Some(&site.world.0.namespace), rules).unwrap();
    let guests = [0, 1, 2].map(|port| site.guest(0, port));
    assert_unlimited(&guests.each_ref().map(|guest| site.open(guest)), Egress);
    guests[2].await_v6();
    assert_unlimited(&[Flow::open(&guests[2], 0, &site.world.0, site.world.0.v6())], Egress);
}
