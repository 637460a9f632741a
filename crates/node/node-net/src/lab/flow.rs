//! UDP flows that reveal a bandwidth limit by a count, whatever the speed of the machine.

use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use driver::Direction;
use driver::qos::{BandwidthLimit, PortQos};

use super::hosts::Hosts;
use super::{Guest, SILENCE, TIMEOUT};
use crate::netns;

/// The datagrams of 1,000 bytes in a volley. A socket's buffer holds two volleys, and the smallest bucket 16 datagrams.
const VOLLEY: usize = 40;
/// The wait for an expected datagram. It is too short for an empty bucket, which would otherwise pass for a full one.
const ARRIVAL_MAX: Duration = Duration::from_secs(7);

/// A limit that admits one datagram in eight seconds, once its bucket is empty.
pub fn slow(direction: Direction) -> Option<PortQos> {
    let limit = |limited: Direction| BandwidthLimit::new(u32::from(direction == limited), 0);
    Some(PortQos { ingress: limit(Direction::Ingress), egress: limit(Direction::Egress), dscp: None })
}

/// Makes a router track idle flows for an hour. On a slow machine they would expire, and get another SNAT port.
pub fn retain_idle_flows(hosts: &Hosts, router: &str) {
    let timeouts =
        [("netfilter/nf_conntrack_udp_timeout", "3600"), ("netfilter/nf_conntrack_udp_timeout_stream", "3600")];
    for host in 0..hosts.count() {
        netns::settings(&hosts.lab(host).net.tag().router(router), &timeouts).unwrap();
    }
}

/// Connected sockets of a guest and its peer. They accept only the addresses and ports of the first exchange.
pub struct Flow {
    inside: UdpSocket,
    outside: UdpSocket,
}

impl Flow {
    /// Exchanges a first datagram between `port` of a guest and an address of `peer`.
    pub fn open(guest: &Guest, port: u16, peer: &Guest, address: IpAddr) -> Flow {
        let any = if address.is_ipv6() { "::" } else { "0.0.0.0" };
        let inside = guest.run(|| UdpSocket::bind((any, port))).unwrap();
        let outside = peer.run(|| UdpSocket::bind((address, 0))).unwrap();
        for socket in [&inside, &outside] {
            socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        }
        inside.connect(outside.local_addr().unwrap()).unwrap();
        inside.send(b"?").unwrap();
        outside.connect(outside.recv_from(&mut [0]).unwrap().1).unwrap();
        outside.send(b"!").unwrap();
        inside.recv(&mut [0]).unwrap();
        Flow { inside, outside }
    }

    /// Sends a volley, and counts the datagrams that arrive. It waits long only for the `expected` number.
    pub fn count(&self, direction: Direction, expected: usize) -> usize {
        let sender = if direction == Direction::Egress { &self.inside } else { &self.outside };
        let receiver = if direction == Direction::Egress { &self.outside } else { &self.inside };
        for _ in 0..VOLLEY {
            sender.send(&[0; 1000]).unwrap();
        }
        let arrives = |number: &usize| {
            receiver.set_read_timeout(Some(if *number < expected { ARRIVAL_MAX } else { SILENCE / 4 })).unwrap();
            receiver.recv(&mut [0]).is_ok()
        };
        (0..VOLLEY).take_while(arrives).count()
    }
}

/// Checks that no limit applies to these flows.
#[track_caller]
pub fn assert_unlimited(flows: &[Flow], direction: Direction) {
    for (index, flow) in flows.iter().enumerate() {
        assert_eq!(flow.count(direction, VOLLEY), VOLLEY, "{direction:?} of flow {index}");
    }
}

/// Checks that these flows together pass the full bucket of one [`slow`] limit, and not two.
#[track_caller]
pub fn assert_one_limit(flows: &[Flow], direction: Direction) {
    let expected = [10].into_iter().chain(std::iter::repeat(0));
    let counts: Vec<usize> = flows.iter().zip(expected).map(|(flow, least)| flow.count(direction, least)).collect();
    assert!((10..28).contains(&counts.iter().sum::<usize>()), "{direction:?}: {counts:?} have arrived");
}
