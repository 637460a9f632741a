//! The flow cache makes traffic faster, and changes no verdict.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, UdpSocket};

use driver::Direction;
use driver::qos::{BandwidthLimit, PortQos};

use super::frames::{COUNTED, IPV4, count, datagram, datagram_v6};
use crate::lab::provider::{Site, VOLLEY};
use crate::names::UPLINK;
use crate::netlink::conntrack::Conntrack;
use crate::programs;
use crate::tests::frames::{ethernet, mac, udp4};
use crate::tests::lab::{Guest, TIMEOUT, await_that, echoes, ip};
use crate::tests::samples;
use crate::tracked::TCP;

const TIME_WAIT: u8 = 7;

fn unicast(from: &Guest, to: &Guest, port: u16) -> Vec<u8> {
    ethernet(mac(&to.mac), mac(&from.mac), IPV4, &udp4((from.v4(), 9), (to.v4(), port), COUNTED))
}

/// Sends a frame until the cache has it, if it is eligible.
fn repeat(from: &Guest, frame: &[u8]) {
    let nic = from.nic();
    (0..VOLLEY).for_each(|_| nic.send(frame));
}

fn is_cached(site: &Site, from: &Guest, frame: &[u8]) -> bool {
    site.count_bridged(0, || repeat(from, frame)) < VOLLEY
}

#[test]
fn connections_stay_cached_through_restart_repair_migration() {
    let mut site = Site::new("pxa", 225, &[0]);
    site.retain_rules(0, Direction::Egress);
    let [guest] = site.start();
    site.router.echo(7);
    let mut streams = [site.router.v4(), site.router.v6()].map(|address| guest.connect(address, 7).unwrap());
    streams.iter_mut().for_each(|stream| site.assert_cached(0, stream));
    let listed = programs::run(Some(&site.namespace(0)), "nft", &["list", "ruleset"], "").unwrap();
    assert_eq!(listed.matches("goto deliver").count(), 4, "an operator can list the rules");

    site.hosts.first.restart();
    site.ensure();
    site.assert_cached(0, &mut streams[0]);

    ip(Some(&site.namespace(0)), &format!("link delete {UPLINK}"));
    site.ensure();
    assert!((0..VOLLEY).all(|_| echoes(&mut streams[1])), "the cache still names the former uplink");
    site.inspect();
    site.assert_cached(0, &mut streams[1]);

    site.migrate();
    site.inspect();
    streams.iter_mut().for_each(|stream| site.assert_cached(1, stream));
}

#[test]
fn conntrack_follows_a_cached_connection_to_its_end() {
    let mut site = Site::new("pxb", 226, &[0]);
    site.retain_rules(0, Direction::Egress);
    let [guest] = site.start();
    let listener = site.router.run(|| TcpListener::bind("0.0.0.0:7")).unwrap();
    let mut near = guest.connect(site.router.v4(), 7).unwrap();
    let mut far = listener.accept().unwrap().0;
    far.set_nodelay(true).unwrap();
    far.set_read_timeout(Some(TIMEOUT)).unwrap();
    // Far beyond the window that conntrack has seen.
    let mut chunk = [0; 16_384];
    for _ in 0..4 * VOLLEY {
        far.write_all(&chunk).unwrap();
        near.read_exact(&mut chunk).unwrap();
    }
    let inside = Guest::within(site.namespace(0), &[]);
    let find_entry = || {
        let entries = inside.run(|| Conntrack::open()?.dump()).unwrap();
        entries.into_iter().find(|entry| entry.protocol == TCP).unwrap()
    };
    assert!(find_entry().timeout > 3600, "it may stay idle");

    far.shutdown(Shutdown::Write).unwrap();
    assert_eq!(near.read(&mut chunk).unwrap(), 0);
    near.shutdown(Shutdown::Write).unwrap();
    assert_eq!(far.read(&mut chunk).unwrap(), 0);
    await_that("conntrack has seen the last ACK", || find_entry().tcp_state == TIME_WAIT);
}

#[test]
fn removed_rule_or_member_ends_a_cached_flow() {
    let mut site = Site::new("pxc", 227, &[0]);
    let group = samples::group(&mut site.network, 1, &["198.19.227.1/32"]);
    samples::edit(&mut site.network, 0).rules.iter_mut().for_each(|rule| rule.remote = group);
    let [guest] = site.start();
    let inbound = unicast(&site.router, &guest, 10);
    assert!(is_cached(&site, &site.router, &inbound));
    samples::group(&mut site.network, 1, &[]);
    site.ensure();
    assert_eq!(count(&site.router, &guest, [inbound.clone()]), [0]);
    assert!(!is_cached(&site, &site.router, &inbound));

    samples::edit(&mut site.network, 0).rules = samples::all();
    site.ensure();
    let outbound = unicast(&guest, &site.router, 11);
    assert!(is_cached(&site, &guest, &outbound));
    site.retain_rules(0, Direction::Ingress);
    site.ensure();
    assert_eq!(count(&guest, &site.router, [outbound]), [0]);
}

#[test]
fn entry_admits_only_its_own_tap_and_headers() {
    let site = Site::new("pxd", 228, &[0, 0]);
    let [guest, neighbour] = site.start();
    let router = &site.router;
    let v4 = unicast(&guest, router, 9);
    let v6 = [&mac(&router.mac), &datagram_v6(&guest, 9, 9)[6..]].concat();
    for (frame, source_address, source_port) in [(v4, 26, 34), (v6, 22, 54)] {
        let patch = |at: usize, bytes: &[u8]| [&frame[..at], bytes, &frame[at + bytes.len()..]].concat();
        let dhcp_port: u16 = if frame[12..14] == IPV4.to_be_bytes() { 67 } else { 547 };
        let forbidden = [
            patch(0, &[1, 0, 0x0c]),
            patch(6, &[2]),
            patch(source_address, &[10]),
            patch(source_port, &dhcp_port.to_be_bytes()),
            [&frame[..12], &[0x81, 0, 0, 42], &frame[12..]].concat(),
        ];
        assert!(is_cached(&site, &guest, &frame));
        assert_eq!(count(&guest, router, forbidden), [0; 5]);
        assert_eq!(count(&neighbour, router, [frame.clone()]), [0]);
        assert_eq!(count(&guest, router, [frame]), [1]);
    }
    assert!(!is_cached(&site, &guest, &datagram(&guest, 9, 9)), "a broadcast has further receivers");
}

#[test]
fn fragments_and_qos_work_on_a_cached_flow() {
    let mut site = Site::new("pxe", 229, &[0]);
    let [guest] = site.start();
    for address in [site.router.v6(), site.router.v4()] {
        let receiver = site.router.run(|| UdpSocket::bind((address, 9))).unwrap();
        receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
        let sender = guest.run(|| UdpSocket::bind("[::]:0")).unwrap();
        let mut payload = [0; 4000];
        for length in [1, payload.len()].repeat(VOLLEY) {
            sender.send_to(&payload[..length], (address, 9)).unwrap();
            assert_eq!(receiver.recv(&mut payload).unwrap(), length);
        }
    }

    let frame = unicast(&guest, &site.router, 9);
    let set_qos = |site: &mut Site, qos| {
        samples::edit(&mut site.network, 0).qos = Some(Box::new(qos));
        site.ensure();
    };
    set_qos(&mut site, PortQos { dscp: Some(26), ..PortQos::default() });
    assert!(!is_cached(&site, &guest, &frame), "each packet gets its DSCP mark");

    // A limit changes no rule, so the entry outlives its introduction.
    set_qos(&mut site, PortQos::default());
    assert!(is_cached(&site, &guest, &frame));
    set_qos(&mut site, PortQos { egress: BandwidthLimit::new(1, 0), ..PortQos::default() });
    let count_received = || {
        let devices: serde_json::Value =
            serde_json::from_str(&site.router.ip(&["-json", "-stats", "link", "show", "eth0"])).unwrap();
        devices[0]["stats64"]["rx"]["bytes"].as_u64().unwrap()
    };
    let before = count_received();
    let large = [&frame[..], &[0; 1000]].concat();
    let nic = guest.nic();
    (0..60).for_each(|_| nic.send(&large));
    assert!(count_received() - before < 30_000, "the bucket holds 16 KiB");
}
