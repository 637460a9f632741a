//! Health checks of HAProxy and of the agent.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use node_spec::balancer::{DomainName, ExpectedCodes, ListenerProtocol, MonitorType, PoolProtocol, UrlPath};

use super::lab::{Lab, PEER6, PEERS, monitor};

#[test]
fn failed_member_stays_failed_across_a_reload() {
    let lab = Lab::new();
    let changes = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&changes);
    lab.balancers.watch(Arc::new(move |_| {
        counter.fetch_add(1, Ordering::SeqCst);
    }));
    let (a, b) = (lab.server(PEERS[0], 8001), lab.server(PEER6, 8002));
    let mut spec = lab.spec(ListenerProtocol::Tcp, lab.pool(PoolProtocol::Tcp, &[&a, &b]));
    let mut check = monitor(MonitorType::Http);
    check.http.path = UrlPath::new("/health?%[src]$PATH'#{\"é\"}|\\r\\n").unwrap();
    check.http.expected_codes = ExpectedCodes::new("200, 203-204").unwrap();
    (check.http.is_http11, check.http.domain_name) = (true, Some(DomainName::new("a-b.example.com").unwrap()));
    spec.pools[0].monitor = Some(check);
    a.set_health(203);
    b.set_health(202);
    lab.ensure(&spec);
    lab.await_failed(&[b.member.id]);
    lab.await_that("the change is reported", || changes.load(Ordering::SeqCst) > 0);
    assert_eq!(lab.members(2), [8001, 8001]);

    // The member now passes, but needs ten checks an hour apart.
    let mut slow = spec.clone();
    let check = slow.pools[0].monitor.as_mut().unwrap();
    (check.delay_seconds, check.max_retries) = (3600, 10);
    check.http.expected_codes = ExpectedCodes::new("202-203").unwrap();
    lab.ensure(&slow);
    assert!(lab.balancers.health(lab.id).unwrap().failed_members.contains(&b.member.id));
    assert_eq!(lab.members(4), [8001; 4]);

    b.set_health(200);
    lab.ensure(&spec);
    lab.await_failed(&[]);
    lab.await_that("the member serves again", || lab.members(2) == [8001, 8002]);
}

#[test]
fn pool_without_a_listener_is_checked() {
    let lab = Lab::new();
    let (mut spec, mut failed) = (lab.spec(ListenerProtocol::Tcp, lab.pool(PoolProtocol::Tcp, &[])), Vec::new());
    spec.listeners.clear();
    for (port, kind) in [(8001, MonitorType::Tcp), (8002, MonitorType::TlsHello), (8003, MonitorType::Https)] {
        let mut pool = lab.pool(PoolProtocol::ProxyV2, &[&lab.server(PEERS[0], port), &lab.server(PEERS[1], port)]);
        let mut check = monitor(kind);
        check.timeout_seconds = if kind == MonitorType::Tcp { 20 } else { 1 };
        check.http.domain_name = Some(DomainName::new("example.com").unwrap());
        // The first member has a closed port for checks, and neither speaks TLS.
        pool.members[0].monitor_port = Some(9);
        failed.extend(pool.members.iter().take(if kind == MonitorType::Tcp { 1 } else { 2 }).map(|member| member.id));
        pool.monitor = Some(check);
        spec.pools.push(pool);
    }
    lab.ensure(&spec);
    lab.await_failed(&failed);
}

#[test]
fn tls_monitors_restore_members_that_speak_tls() {
    let lab = Lab::new();
    let servers = [lab.tls_server(PEERS[0], 8443), lab.tls_server(PEER6, 8443)];
    let mut spec = lab.spec(ListenerProtocol::Tcp, lab.pool(PoolProtocol::Tcp, &[&servers[0]]));
    spec.pools.push(lab.pool(PoolProtocol::Tcp, &[&servers[1]]));
    for (pool, kind) in spec.pools.iter_mut().zip([MonitorType::Https, MonitorType::TlsHello]) {
        let mut check = monitor(kind);
        check.http.domain_name = Some(DomainName::new("example.com").unwrap());
        pool.monitor = Some(check);
    }
    // New members count as healthy, so only a recovery shows that a check has passed.
    let mut closed = spec.clone();
    closed.pools.iter_mut().for_each(|pool| pool.members[0].monitor_port = Some(9));
    lab.ensure(&closed);
    lab.await_failed(&[servers[0].member.id, servers[1].member.id]);
    lab.ensure(&spec);
    lab.await_failed(&[]);

    servers.iter().for_each(|server| server.set_health(503));
    lab.await_failed(&[servers[0].member.id]);
}

#[test]
fn ping_monitor_removes_and_restores_a_member() {
    let mut lab = Lab::new();
    let (a, b) = (lab.server(PEER6, 8001), lab.server(PEERS[0], 8002));
    let mut spec = lab.spec(ListenerProtocol::Tcp, lab.pool(PoolProtocol::Tcp, &[&a, &b]));
    let mut check = monitor(MonitorType::Ping);
    (check.timeout_seconds, check.max_retries_down) = (1, 10);
    spec.pools[0].monitor = Some(check);
    spec.pools[0].members[1].monitor_address = Some([10, 0, 0, 99].into());
    lab.ensure(&spec);
    lab.await_failed(&[b.member.id]);
    assert_eq!(lab.members(2), [8001, 8001]);

    // From now on, its members are checked one after the other.
    lab.config.check_sockets_max = 1;
    lab.restart();
    spec.pools[0].members[1].weight = 2;
    lab.ensure(&spec);
    assert!(lab.balancers.health(lab.id).unwrap().failed_members.contains(&b.member.id));
    lab.await_failed(&[b.member.id]);
    assert_eq!(lab.members(3), [8001; 3]);

    lab.change_peers("address add 10.0.0.99/24 dev eth0\n");
    lab.await_failed(&[]);
    lab.await_that("the member serves again", || lab.members(3).contains(&8002));
}
