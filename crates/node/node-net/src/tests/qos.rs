//! Bandwidth limits and DSCP marks.

mod external;

use std::net::{IpAddr, UdpSocket};

use driver::NetworkState;
use driver::qos::{BandwidthLimit, PortQos};

use super::lab::{Guest, Lab, SILENCE, TIMEOUT, ip};
use super::samples;
use crate::{names, programs, rtnetlink};

/// The datagrams of 1,000 bytes in a volley. A socket's buffer holds them all, and the smallest bucket 15.
const VOLLEY: usize = 60;

fn set(lab: &Lab, network: &mut NetworkState, qos: Option<PortQos>) {
    samples::edit(network, 0).qos = qos.map(Box::new);
    lab.net.ensure(network).unwrap();
}

/// Sends a volley to a new socket, and returns whether it was limited. Waits for the `expected` number only.
fn is_limited(from: &Guest, to: &Guest, expected: bool) -> bool {
    // ARP would wait behind the queued datagrams.
    from.ip(&["neighbour", "replace", &to.v4().to_string(), "lladdr", &to.mac, "dev", "eth0"]);
    let receiver = to.run(|| UdpSocket::bind((to.v4(), 0))).unwrap();
    let sender = from.run(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    for _ in 0..VOLLEY {
        sender.send_to(&[0; 1000], receiver.local_addr().unwrap()).unwrap();
    }
    receiver.set_read_timeout(Some(if expected { SILENCE / 4 } else { TIMEOUT })).unwrap();
    let count = (0..VOLLEY).take_while(|_| receiver.recv(&mut [0]).is_ok()).count();
    assert!(count == VOLLEY || (5..=VOLLEY / 2).contains(&count), "{count} datagrams have arrived");
    count < VOLLEY
}

/// Checks whether the traffic to and from `shaped` is limited.
#[track_caller]
pub(super) fn assert_limited(shaped: &Guest, peer: &Guest, (ingress, egress): (bool, bool)) {
    assert_eq!((is_limited(peer, shaped, ingress), is_limited(shaped, peer, egress)), (ingress, egress));
}

#[test]
fn bandwidth_limits_apply_to_their_direction_only() {
    let (mut lab, mut network) = (Lab::new("qa"), samples::network(156));
    let namespace = lab.net.tag().network(network.spec.id);
    let ifbs = || rtnetlink::links(Some(&namespace)).unwrap().into_keys().filter(|name| name.starts_with('q')).count();
    // It admits one datagram in eight seconds.
    let slow = BandwidthLimit::new(1, 0);
    let egress = Some(PortQos { egress: slow, ..PortQos::default() });
    samples::edit(&mut network, 0).qos = egress.map(Box::new);
    let [shaped, peer] = lab.start(&network);
    assert_limited(&shaped, &peer, (false, true));
    assert_eq!(ifbs(), 1, "the other port has none");

    set(&lab, &mut network, Some(PortQos { ingress: slow, ..PortQos::default() }));
    assert_limited(&shaped, &peer, (true, false));

    // A restarted agent repeats nothing: it does not notice this change.
    let tap = names::tap(network.ports[0].id);
    programs::run(Some(&namespace), "tc", &["qdisc", "del", "dev", &tap, "root"], "").unwrap();
    lab.restart();
    lab.net.ensure(&network).unwrap();
    assert_limited(&shaped, &peer, (false, false));

    // A new tap gets the limits although the IFB device is left over.
    ip(Some(&namespace), &format!("link delete {tap}"));
    let shaped = lab.guest(&network, &network.ports[0]);
    assert_limited(&shaped, &peer, (true, false));

    set(&lab, &mut network, None);
    assert_limited(&shaped, &peer, (false, false));
    assert_eq!(ifbs(), 0);

    set(&lab, &mut network, egress);
    assert_limited(&shaped, &peer, (false, true));
    lab.net.unplug(network.spec.id, network.ports[0].id).unwrap();
    assert_eq!(ifbs(), 0);
}

#[test]
fn removed_port_without_tap_leaves_no_ifb_device() {
    let lab = Lab::new("qifb");
    let mut network = samples::network(156);
    let namespace = lab.net.tag().network(network.spec.id);
    let has_ifb = || rtnetlink::links(Some(&namespace)).unwrap().keys().any(|name| name.starts_with('q'));
    let [_guest] = lab.start(&network);
    set(&lab, &mut network, Some(PortQos { egress: BandwidthLimit::new(1000, 0), ..PortQos::default() }));
    // The devices of a load balancer disappear like this, with its namespace.
    ip(Some(&namespace), &format!("link delete {}", names::tap(network.ports[0].id)));
    assert!(has_ifb());

    drop(network.ports.swap_remove(0));
    lab.net.ensure(&network).unwrap();
    assert!(!has_ifb());
}

/// The DSCP mark of a datagram when it arrives.
fn mark(from: &Guest, to: &Guest, address: IpAddr) -> u8 {
    let (nic, receiver) = (to.nic(), to.run(|| UdpSocket::bind(("::", 0))).unwrap());
    receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
    let port = receiver.local_addr().unwrap().port();
    let any = if address.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" };
    from.run(|| UdpSocket::bind(any)?.send_to(b"marked", (address, port))).unwrap();
    receiver.recv(&mut [0]).expect("the header's checksum is still valid");
    let frame = nic.until(|frame| frame.ends_with(b"marked")).pop().unwrap();
    if address.is_ipv6() { ((frame[14] & 0xf) << 2) | (frame[15] >> 6) } else { frame[15] >> 2 }
}

#[test]
fn dscp_mark_is_set_on_the_guests_own_packets() {
    let (lab, mut network) = (Lab::new("qb"), samples::network(157));
    let [marking, peer] = lab.start(&network);
    for guest in [&marking, &peer] {
        guest.ip(&["address", "replace", &guest.addresses[1].to_string(), "dev", "eth0", "nodad"]);
    }
    // The bridge rules also see the packets that were queued.
    set(&lab, &mut network, Some(PortQos { ingress: None, egress: BandwidthLimit::new(100_000, 0), dscp: Some(26) }));
    assert_eq!([peer.v4(), peer.v6()].map(|address| mark(&marking, &peer, address)), [26, 26]);
    assert_eq!(mark(&peer, &marking, marking.v4()), 0);
    set(&lab, &mut network, None);
    assert_eq!(mark(&marking, &peer, peer.v4()), 0);
}
