//! UDP listeners.

use std::net::UdpSocket;

use node_spec::balancer::{
    Algorithm, ListenerProtocol, Member, MemberId, MonitorType, Persistence, PoolProtocol, UrlPath,
};
use socket2::Type;

use super::lab::{Lab, PEER6, PEERS, SILENCE, TIMEOUT, VIP, VIP6, ip, monitor, run_ip, vip_for};
use crate::namespace::Namespace;

fn flow(lab: &Lab, source: &str) -> UdpSocket {
    let socket: UdpSocket = lab.socket(source, Type::DGRAM).into();
    socket.connect(vip_for(source, 80)).unwrap();
    socket
}

/// The member's port, and the source that it has seen.
fn ask(flow: &UdpSocket) -> String {
    let mut response = [0; 64];
    flow.send(b"ping").unwrap();
    let length = flow.recv(&mut response).unwrap();
    String::from_utf8_lossy(&response[..length]).into_owned()
}

fn member(flow: &UdpSocket) -> u16 {
    ask(flow)[..4].parse().unwrap()
}

fn is_silent(flow: &UdpSocket) -> bool {
    flow.set_read_timeout(Some(SILENCE)).unwrap();
    flow.send(b"ping").and_then(|_| flow.recv(&mut [0; 64])).is_err()
}

#[test]
fn flows_follow_weights_and_leave_removed_members() {
    let mut lab = Lab::new();
    let (a, b, c) = (lab.server(PEERS[1], 8001), lab.server(PEERS[2], 8002), lab.server(PEER6, 8003));
    let mut spec = lab.spec(ListenerProtocol::Udp, lab.pool(PoolProtocol::Udp, &[&a, &b, &c]));
    (spec.pools[0].members[0].weight, spec.pools[0].members[1].weight) = (100, 50);
    let early = flow(&lab, PEERS[0]);
    let mut without_listener = spec.clone();
    without_listener.listeners[0].port = 81;
    lab.ensure(&without_listener);
    assert!(is_silent(&early));
    lab.ensure(&spec);
    assert!(lab.pids().is_empty());

    early.set_read_timeout(Some(TIMEOUT)).unwrap();
    let flows = [early, flow(&lab, PEERS[0]), flow(&lab, PEERS[0])];
    assert_eq!(flows.each_ref().map(member), [8001, 8001, 8002]);
    assert_eq!(ask(&flows[2]), format!("8002 {VIP}"));
    let v6 = flow(&lab, PEER6);
    assert_eq!(ask(&v6), format!("8003 {VIP6}"));

    spec.pools[0].members[0].weight = 0;
    lab.restart();
    lab.ensure(&spec);
    assert_eq!(member(&flows[0]), 8001);
    let stats = lab.stats();
    assert_eq!((stats.total_connections, stats.bytes_in), (4, 5 * 32 + 52));
    assert!(stats.active_connections > 0 && stats.bytes_out > stats.bytes_in);

    spec.pools[0].members.remove(0);
    lab.ensure(&spec);
    assert_eq!(flows.each_ref().map(member), [8002; 3]);
    spec.listeners[0].allowed_cidrs = vec!["fd00::/64".parse().unwrap()];
    lab.ensure(&spec);
    assert!(is_silent(&flows[0]) && member(&v6) == 8003);
    spec.listeners.clear();
    lab.ensure(&spec);
    assert!(is_silent(&v6));
}

#[test]
fn persistence_hashing_and_the_limit_apply_to_flows() {
    let lab = Lab::new();
    let servers = [8001, 8002, 8003].map(|port| lab.server(PEERS[3], port));
    let mut spec = lab.spec(ListenerProtocol::Udp, lab.pool(PoolProtocol::Udp, &servers.each_ref()));
    // Open sockets retain their ports, so that each flow is new.
    let mut open = Vec::new();
    let mut members = |sources: &[usize]| -> Vec<u16> {
        let first = open.len();
        open.extend(sources.iter().map(|source| flow(&lab, PEERS[*source])));
        open[first..].iter().map(member).collect()
    };
    spec.pools[0].persistence = Some(Persistence::SourceIp { timeout_seconds: None });
    lab.ensure(&spec);
    assert_eq!(members(&[0, 1, 0, 1]), [8001, 8002, 8001, 8002]);
    spec.pools[0].members.reverse();
    lab.ensure(&spec);
    assert_eq!(members(&[1, 0, 2]), [8002, 8001, 8003]);

    (spec.pools[0].persistence, spec.pools[0].algorithm) = (None, Algorithm::SourceIp);
    lab.ensure(&spec);
    assert!(members(&[0; 6]).windows(2).all(|pair| pair[0] == pair[1]));
    spec.pools[0].algorithm = Algorithm::SourceIpPort;
    lab.ensure(&spec);
    assert!(members(&[0; 40]).windows(2).any(|pair| pair[0] != pair[1]));

    spec.listeners[0].connection_limit = Some(2);
    lab.ensure(&spec);
    members(&[1, 1]);
    assert!(is_silent(&flow(&lab, PEERS[1])));
}

#[test]
fn failed_members_lose_their_flows_to_the_backup() {
    let lab = Lab::new();
    let (a, b) = (lab.server(PEERS[1], 8001), lab.server(PEERS[2], 8002));
    let mut spec = lab.spec(ListenerProtocol::Udp, lab.pool(PoolProtocol::Udp, &[&a, &b]));
    spec.pools[0].members[1].is_backup = true;
    let mut check = monitor(MonitorType::Http);
    check.http.path = UrlPath::new("/health").unwrap();
    spec.pools[0].monitor = Some(check);
    let mut failed = Vec::new();
    for (port, kind) in [(8003, MonitorType::UdpConnect), (8004, MonitorType::Tcp)] {
        let mut pool = lab.pool(PoolProtocol::Udp, &[&lab.server(PEERS[3], port)]);
        pool.members.push(Member::new(MemberId::random(&lab.world), ip(PEERS[3]), 9));
        failed.push(pool.members[1].id);
        pool.monitor = Some(monitor(kind));
        spec.pools.push(pool);
    }
    lab.ensure(&spec);
    lab.await_failed(&failed);
    let client = flow(&lab, PEERS[0]);
    assert_eq!(member(&client), 8001);
    a.set_health(500);
    failed.push(a.member.id);
    lab.await_failed(&failed);
    assert_eq!(member(&client), 8002);
}

#[test]
fn namespace_does_not_route_other_traffic() {
    let lab = Lab::new();
    let spec = lab.spec(ListenerProtocol::Udp, lab.pool(PoolProtocol::Udp, &[&lab.server(PEERS[1], 8001)]));
    lab.ensure(&spec);
    let namespace = Namespace::open(&lab.namespace()).unwrap();
    let forwarded = || {
        let counters = namespace.enter(|| std::fs::read_to_string("/proc/thread-self/net/dev")).unwrap();
        let fields = counters.lines().find_map(|line| line.trim().strip_prefix("eth0:")).unwrap().split_whitespace();
        // The bytes that the device has sent.
        fields.map(|field| field.parse::<u64>().unwrap()).nth(8).unwrap()
    };
    namespace.enter(|| run_ip(&format!("route add 192.0.2.0/24 via {}\n", PEERS[1]))).unwrap();
    lab.change_peers(&format!("route add 192.0.2.0/24 via {VIP}\n"));
    let (stray, client, before) = (lab.socket(PEERS[0], Type::DGRAM), flow(&lab, PEERS[0]), forwarded());
    let target = std::net::SocketAddr::new(ip("192.0.2.1"), 80);
    assert_eq!(member(&client), 8001);
    for _ in 0..50 {
        stray.send_to(&[0; 1400], &target.into()).unwrap();
    }
    assert_eq!(member(&client), 8001);
    assert!(forwarded() - before < 20_000);
}
