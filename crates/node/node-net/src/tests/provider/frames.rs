//! The frames that may cross an uplink. A sender ends with a frame that always passes, so no test waits for silence.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use driver::Direction;

use crate::lab::clients::Nic;
use crate::lab::provider::Site;
use crate::names::{self, METADATA, METADATA_V6, Mac, OVERLAY, UPLINK};
use crate::plan::v4;
use crate::rtnetlink;
use crate::tests::frames::{arp, contains, dhcp, dhcp_option, ethernet, icmp6, mac, sum, udp4};
use crate::tests::hosts::reaches;
use crate::tests::lab::{Guest, ip};
use crate::tests::samples;
use crate::tests::topology::Topology;

const BROADCAST: [u8; 6] = [0xff; 6];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
pub(crate) const IPV4: u16 = 0x0800;
const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;
/// The end of the frames that a test counts.
pub(crate) const COUNTED: &[u8] = b"counted!";

fn broadcast(from: &Guest, kind: u16, payload: &[u8]) -> Vec<u8> {
    ethernet(BROADCAST, mac(&from.mac), kind, payload)
}

/// An ARP request from the address `claimed`.
fn claim(from: &Guest, claimed: IpAddr, trailer: &[u8]) -> Vec<u8> {
    let request = arp(1, mac(&from.mac), v4(claimed).unwrap(), Ipv4Addr::new(198, 19, 0, 1));
    broadcast(from, ARP, &[&request[..], trailer].concat())
}

pub(super) fn datagram(from: &Guest, source_port: u16, port: u16) -> Vec<u8> {
    broadcast(from, IPV4, &udp4((from.v4(), source_port), (Ipv4Addr::BROADCAST.into(), port), COUNTED))
}

pub(super) fn datagram_v6(from: &Guest, source_port: u16, port: u16) -> Vec<u8> {
    let addresses = [Mac(mac(&from.mac)).link_local().octets(), ALL_NODES.octets()].concat();
    let header = [source_port, port, 16].map(u16::to_be_bytes).concat();
    let checksum = sum(&[&addresses, &[0, 16, 0, 17], &header, COUNTED]);
    broadcast(from, IPV6, &[&[0x60, 0, 0, 0, 0, 16, 17, 1][..], &addresses, &header, &checksum, COUNTED].concat())
}

fn router_advert(from: &Guest) -> Vec<u8> {
    let message = [&[134][..], &[0; 15], COUNTED].concat();
    broadcast(from, IPV6, &icmp6(Mac(mac(&from.mac)).link_local(), ALL_NODES, &message))
}

fn discover(from: &Guest) -> Vec<u8> {
    let message = [&dhcp(1, mac(&from.mac), Ipv4Addr::UNSPECIFIED, &[])[..], COUNTED].concat();
    broadcast(from, IPV4, &udp4((Ipv4Addr::UNSPECIFIED.into(), 68), (Ipv4Addr::BROADCAST.into(), 67), &message))
}

/// The frames that `receiver` has seen, up to one that `from` sends now.
fn drain(from: &Guest, sender: &Nic, receiver: &Nic) -> Vec<Vec<u8>> {
    sender.send(&claim(from, from.v4(), b"last"));
    receiver.until(|frame| frame.ends_with(b"last"))
}

/// Sends each frame, and returns how often it has arrived.
pub(crate) fn count<const N: usize>(from: &Guest, to: &Guest, frames: [Vec<u8>; N]) -> [usize; N] {
    let sender = from.nic();
    let receiver = to.nic();
    frames.map(|frame| {
        sender.send(&frame);
        // The receiver also sees its own ICMP errors, which quote the frame.
        let is_copy = |seen: &&Vec<u8>| seen.ends_with(COUNTED) && seen[..12] == frame[..12];
        drain(from, &sender, &receiver).iter().filter(is_copy).count()
    })
}

/// The messages of a DHCP server, a DHCPv6 server and a router.
fn offers(from: &Guest) -> [Vec<u8>; 3] {
    [datagram(from, 67, 68), datagram_v6(from, 547, 546), router_advert(from)]
}

fn requests(from: &Guest) -> [Vec<u8>; 2] {
    [discover(from), datagram_v6(from, 546, 547)]
}

#[test]
fn services_of_the_node_stay_off_the_uplink() {
    let mut site = Site::new("pvi", 249, &[0]);
    let wire = site.router.nic();
    let [guest] = site.start();
    let nic = guest.nic();
    nic.send(&discover(&guest));
    let offer = nic.until(|frame| frame.get(34..38) == Some(&[0, 67, 0, 68])).pop().unwrap();
    let routes = [32, 169, 254, 169, 254, 0, 0, 0, 0, 0, 198, 19, 249, 1];
    assert_eq!(dhcp_option(&offer[42..], 121).unwrap(), routes, "metadata needs no gateway");
    guest.ip(&["route", "add", &METADATA.to_string(), "dev", "eth0"]);
    assert_eq!(guest.metadata("/").unwrap().0, 200);
    assert_eq!(guest.metadata_v6("/").unwrap().0, 200);

    let own = site.router.v4();
    wire.send(&broadcast(&site.router, ARP, &arp(1, mac(&site.router.mac), v4(own).unwrap(), METADATA)));
    wire.send(&discover(&site.router));
    assert_eq!(count(&site.router, &guest, offers(&site.router)), [0, 0, 1]);
    let bridge = names::bridge_mac(site.network.spec.id);
    guest.nic().send(&claim(&guest, guest.v4(), b"end"));
    let seen = wire.until(|frame| frame.ends_with(b"end"));
    for frame in seen.iter().filter(|frame| frame[6..12] != mac(&site.router.mac)) {
        let traces = [&bridge.0[..], &METADATA.octets(), &METADATA_V6.octets(), COUNTED];
        assert!(!traces.iter().any(|trace| contains(frame, trace)), "{frame:02x?}");
    }
    assert_eq!(count(&guest, &site.router, requests(&guest)), [0, 0]);
    assert_eq!(count(&site.router, &guest, [claim(&site.router, METADATA.into(), COUNTED)]), [0]);

    let subnets = &mut samples::spec(&mut site.network).subnets;
    subnets.pop();
    subnets[0].dhcp = false;
    site.ensure();
    assert_eq!(count(&site.router, &guest, offers(&site.router)), [1, 1, 0], "only IPv4, without DHCP");
}

#[test]
fn guests_send_no_tags_or_switch_protocols() {
    let mut site = Site::new("pvj", 250, &[0]);
    let [guest] = site.start();
    let forbidden = |from: &Guest| {
        let packet = datagram(from, 9, 9);
        let tagged = |kind| broadcast(from, kind, &[&[0, 42], &packet[12..]].concat());
        let addressed = |group: [u8; 6]| [&group, &packet[6..]].concat();
        let bpdu = ethernet([1, 0x80, 0xc2, 0, 0, 0], mac(&from.mac), 11, &[&[0x42, 0x42, 3], COUNTED].concat());
        [
            tagged(0x8100),
            tagged(0x88a8),
            tagged(0x9100),
            bpdu,
            addressed([1, 0x80, 0xc2, 0, 0, 0]),
            addressed([1, 0, 0x0c, 0xcc, 0xcc, 0xcd]),
        ]
    };
    for secured in [true, false] {
        samples::edit(&mut site.network, 0).secured = secured;
        site.ensure();
        assert_eq!(count(&guest, &site.router, forbidden(&guest)), [0; 6]);
        assert_eq!(count(&site.router, &guest, forbidden(&site.router)), [0; 6]);
        let expected = [usize::from(!secured); 3];
        assert_eq!(count(&guest, &site.router, offers(&guest)), expected);
        let disguised =
            [datagram(&guest, 9, 68), datagram_v6(&guest, 9, 546), claim(&guest, site.router.v4(), COUNTED)];
        assert_eq!(count(&guest, &site.router, disguised), expected);
    }
}

#[test]
fn site_configures_guests_without_a_subnet() {
    let mut site = Site::new("pvk", 251, &[0, 0]);
    site.remove_subnets();
    samples::edit(&mut site.network, 0).rules.clear();
    let [closed, open] = site.start();
    let router = &site.router;
    assert_eq!(count(&closed, router, requests(&closed)), [1, 1]);
    assert_eq!(count(router, &closed, offers(router)), [1, 1, 1]);
    for (guest, expected) in [(&closed, 0), (&open, 1)] {
        assert_eq!(count(router, guest, [datagram(router, 9, 9), datagram_v6(router, 9, 9)]), [expected; 2]);
        assert_eq!(count(guest, router, [datagram(guest, 9, 9), datagram_v6(guest, 9, 9)]), [expected; 2]);
    }
    for receiver in [router, &closed] {
        assert_eq!(count(&open, receiver, offers(&open)), [0; 3]);
        let spoofed = [claim(router, open.v4(), COUNTED), claim(&open, METADATA.into(), COUNTED)];
        assert_eq!(count(&open, receiver, spoofed), [0; 2]);
    }
    let path = "/openstack/latest/meta_data.json";
    assert_eq!(closed.metadata(path).unwrap().1, "{\"port\":5}");
    assert_eq!(open.metadata(path).unwrap().1, "{\"port\":6}");
}

#[test]
fn reply_passes_only_to_the_port_that_has_asked() {
    let mut site = Site::new("pvl", 252, &[0, 0]);
    site.remove_subnets();
    site.retain_rules(0, Direction::Egress);
    site.retain_rules(1, Direction::Egress);
    let [owner, other] = site.start();
    let router = &site.router;
    let request = udp4((owner.v4(), 53), (router.v4(), 9), COUNTED);
    assert_eq!(count(&other, router, [ethernet(mac(&router.mac), mac(&other.mac), IPV4, &request)]), [1]);
    let reply = udp4((router.v4(), 9), (owner.v4(), 53), COUNTED);
    for (guest, expected) in [(&other, 1), (&owner, 0)] {
        assert_eq!(count(router, guest, [ethernet(mac(&guest.mac), mac(&router.mac), IPV4, &reply)]), [expected]);
    }
}

#[test]
fn no_mix_of_overlay_and_uplink_forms_a_loop() {
    let site = Site::new("pvm", 253, &[0, 1, 0]);
    let [sender, remote, local] = site.start();
    for has_uplink in [[false, false], [true, false], [true, true], [false, true]] {
        for (host, has_uplink) in has_uplink.into_iter().enumerate() {
            let mut state = site.describe(host);
            samples::spec(&mut state).uplink.take_if(|_| !has_uplink);
            site.hosts.ensure(host, &state).unwrap();
            let found = rtnetlink::links(Some(&site.namespace(host))).unwrap();
            assert_eq!([UPLINK, OVERLAY].map(|name| found.contains_key(name)), [has_uplink, !has_uplink]);
        }
        let receiver = if has_uplink[0] == has_uplink[1] { &remote } else { &local };
        assert_eq!(count(&sender, receiver, [datagram(&sender, 9, 9)]), [1], "{has_uplink:?}");
    }

    // A crash, or an agent that knows no uplinks, can leave one beside the overlay.
    let namespace = site.namespace(0);
    ip(
        Some(&site.hosts.host(0)),
        &format!("link add name left up master br-ex type veth peer name {UPLINK} netns {namespace}"),
    );
    ip(Some(&namespace), &format!("link set {UPLINK} master br0 up\nlink show {UPLINK}"));
    ip(Some(&site.hosts.host(0)), "link show left");
    let inside = local.nic();
    assert_eq!(count(&site.router, &remote, [datagram(&site.router, 9, 9)]), [1]);
    assert!(drain(&sender, &sender.nic(), &inside).iter().all(|frame| !frame.ends_with(COUNTED)));
}

#[test]
fn router_interface_serves_ports_but_not_the_site() {
    let site = Site::new("pvn", 254, &[]);
    site.router.ip(&["address", "flush", "dev", "eth0"]);
    let wire = site.router.nic();
    let mut topology = Topology::new(254, &[&[0, 1], &[0]], 2);
    let virtual_ip = "198.19.254.99";
    samples::edit(&mut topology.networks[0].0, 1).allowed_pairs =
        vec![samples::pair(&format!("{virtual_ip}/32"), None)];
    for host in [0, 1] {
        let mut states = topology.on(host);
        samples::spec(&mut states[0]).uplink.clone_from(&site.describe(host).spec.uplink);
        states.iter().for_each(|state| site.hosts.ensure(host, state).unwrap());
    }
    let client = topology.guest(&site.hosts, 1, 0);
    let guests = [0, 1].map(|port| topology.guest(&site.hosts, 0, port));
    for guest in &guests {
        guest.echo(7);
        assert!(reaches(&client, guest.v4()));
    }
    guests[1].ip(&["address", "add", virtual_ip, "dev", "eth0"]);
    assert!(reaches(&client, virtual_ip.parse().unwrap()), "the router resolves it through the uplink");

    let gateway = v4(site.router.v4()).unwrap();
    wire.send(&broadcast(&site.router, ARP, &arp(1, mac(&site.router.mac), Ipv4Addr::new(198, 19, 254, 2), gateway)));
    let interfaces = &topology.networks[0].0.spec.routers;
    for frame in drain(&guests[0], &guests[0].nic(), &wire) {
        let has_mac = interfaces.iter().any(|interface| contains(&frame, &mac(&interface.mac)));
        assert!(!has_mac && !contains(&frame, &gateway.octets()), "{frame:02x?}");
    }
}
