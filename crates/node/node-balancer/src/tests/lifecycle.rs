//! Reloads, restarts, confinement and removal.

use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, Ordering};

use driver::DriverError;
use node_spec::balancer::{ListenerProtocol, PoolProtocol};
use qemu::Process;

use super::lab::{Lab, PEER6, PEERS, SILENCE, TIMEOUT};
use crate::namespace::Namespace;

#[test]
fn reloads_lose_no_connection_and_no_count() {
    let lab = Lab::new();
    let (a, b) = (lab.server(PEERS[0], 8001), lab.server(PEER6, 8002));
    let mut spec = lab.spec(ListenerProtocol::Tcp, lab.pool(PoolProtocol::Tcp, &[&a]));
    lab.ensure(&spec);
    let mut old = lab.connect(PEER6, 80);
    assert_eq!(old.get("/", "").unwrap().member(), 8001);
    let is_done = AtomicBool::new(false);
    let requests = std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            let mut requests = 0;
            while !is_done.load(Ordering::SeqCst) && requests < 3000 {
                assert_eq!(lab.get("/", "").status(), 200);
                requests += 1;
            }
            requests
        });
        spec.pools[0].members.push(b.member.clone());
        lab.ensure(&spec);
        spec.listeners.insert(0, lab.listener(ListenerProtocol::Tcp, 81, &spec.pools[0]));
        lab.ensure(&spec);
        spec.pools[0].members.remove(0);
        lab.ensure(&spec);
        is_done.store(true, Ordering::SeqCst);
        load.join().unwrap()
    });
    lab.await_that("only the old connection is open", || lab.stats().active_connections == 1);
    assert_eq!(old.get("/", "").unwrap().member(), 8001);
    let before = lab.stats();
    assert_eq!(before.total_connections, requests + 1);
    drop(old);
    lab.await_that("the old processes have ended", || lab.stats().active_connections == 0 && lab.pids().len() == 1);
    assert_eq!(lab.connect(PEERS[0], 81).get("/", "").unwrap().member(), 8002);
    assert_eq!(lab.stats().total_connections, requests + 2);
    assert!(before.bytes_in >= 18 * requests && before.bytes_out > before.bytes_in);

    spec.listeners[0].is_enabled = false;
    lab.ensure(&spec);
    assert!(lab.try_connect(PEERS[0], 81, TIMEOUT).is_err());
}

#[test]
fn haproxy_is_adopted_restarted_and_removed() {
    let mut lab = Lab::new();
    let (a, b) = (lab.server(PEERS[0], 8001), lab.server(PEERS[0], 8002));
    let mut spec = lab.spec(ListenerProtocol::Tcp, lab.pool(PoolProtocol::Tcp, &[&a]));
    lab.ensure(&spec);
    let (pids, mut client) = (lab.pids(), lab.connect(PEERS[0], 80));
    lab.ensure(&spec);
    lab.restart();
    lab.ensure(&spec);
    assert_eq!(lab.pids(), pids);

    spec.pools[0].members = vec![b.member];
    assert_eq!(client.get("/", "").unwrap().member(), 8001);
    lab.ensure(&spec);
    assert_eq!(client.get("/", "").unwrap().member(), 8001);
    let serving = || lab.pids().into_iter().find(|pid| !pids.contains(pid));
    let crashed = serving().unwrap();
    Process::open(crashed).unwrap().kill().unwrap();
    lab.await_that("HAProxy runs again", || serving().is_some_and(|pid| pid != crashed));
    assert_eq!(lab.members(1), [8002]);
    assert_eq!(lab.stats().total_connections, 2);

    lab.restart();
    assert_eq!(lab.balancers.list().unwrap(), [lab.id]);
    lab.remove().unwrap();
    assert!(client.get("/", "").is_err());
    assert!(lab.pids().is_empty() && lab.balancers.list().unwrap().is_empty());
}

#[test]
fn unrecorded_process_is_replaced_without_loss() {
    let mut lab = Lab::new();
    let spec = lab.spec(ListenerProtocol::Tcp, lab.pool(PoolProtocol::Tcp, &[&lab.server(PEERS[0], 8001)]));
    let mut empty = spec.clone();
    empty.listeners.clear();
    lab.ensure(&empty);
    assert!(lab.pids().is_empty());
    let record = lab.config.dir_of(lab.id).join("haproxy.json");
    let before_start = std::fs::read(&record).unwrap();
    lab.ensure(&spec);
    let (stray, mut client) = (lab.pids(), lab.connect(PEERS[0], 80));
    client.get("/", "").unwrap();
    lab.restart();
    std::fs::write(record, before_start).unwrap();
    lab.ensure(&spec);
    assert_eq!(client.get("/", "").unwrap().member(), 8001);
    drop(client);
    lab.await_that("only the new process runs", || lab.pids().len() == 1);
    assert_ne!(lab.pids(), stray);
}

#[test]
fn draining_processes_are_limited() {
    let mut lab = Lab::new();
    lab.config.draining_max = 1;
    lab.restart();
    let mut spec = lab.spec(ListenerProtocol::Tcp, lab.pool(PoolProtocol::Tcp, &[&lab.server(PEERS[0], 8001)]));
    let mut clients = Vec::new();
    for connections in [2, 1, 0] {
        spec.pools[0].members[0].weight += 1;
        lab.ensure(&spec);
        for _ in 0..connections {
            let mut client = lab.connect(PEERS[0], 80);
            client.get("/", "").unwrap();
            clients.push(client);
        }
    }
    assert_eq!(lab.pids().len(), 2);
    let survivors: Vec<bool> = clients.iter_mut().map(|client| client.get("/", "").is_ok()).collect();
    assert_eq!(survivors, [true, true, false]);
}

#[test]
fn each_balancer_is_confined_under_its_own_user() {
    let labs = [Lab::new(), Lab::new()];
    let users = labs.each_ref().map(|lab| {
        lab.ensure(&lab.spec(ListenerProtocol::Http, lab.pool(PoolProtocol::Http, &[])));
        assert_eq!(lab.get("/", "").status(), 503);
        let process = format!("/proc/{}", lab.pids()[0]);
        let status = std::fs::read_to_string(format!("{process}/status")).unwrap();
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().to_owned();
        assert_eq!([field("CapEff:"), field("CapBnd:")], ["0000000000000000"; 2]);
        assert_eq!(field("NoNewPrivs:"), "1");
        let private_kib: u32 = field("RssAnon:").trim_end_matches(" kB").parse().unwrap();
        assert!(private_kib < 15_000, "{private_kib} KiB");
        std::fs::metadata(process).unwrap().uid()
    });
    assert!(users[0] != users[1] && users.iter().all(|user| *user >= 1_900_000_000), "{users:?}");
    assert_eq!(std::fs::metadata(&labs[0].config.dir).unwrap().mode() & 0o777, 0o700);
}

#[test]
fn only_allowed_ranges_can_connect() {
    let lab = Lab::new();
    let mut spec = lab.spec(ListenerProtocol::Tcp, lab.pool(PoolProtocol::Tcp, &[&lab.server(PEERS[0], 8001)]));
    spec.listeners[0].allowed_cidrs = vec!["10.0.0.10/31".parse().unwrap(), "10.0.0.10/32".parse().unwrap()];
    lab.ensure(&spec);
    assert_eq!(lab.members(1), [8001]);
    assert!(lab.try_connect(PEERS[2], 80, SILENCE).is_err() && lab.try_connect(PEER6, 80, SILENCE).is_err());
    spec.listeners[0].allowed_cidrs.clear();
    lab.ensure(&spec);
    assert_eq!(lab.connect(PEER6, 80).get("/", "").unwrap().member(), 8001);
}

#[test]
fn missing_haproxy_is_named() {
    let mut lab = Lab::new();
    lab.config.haproxy = "/nonexistent/haproxy".into();
    lab.restart();
    let result = lab.try_ensure(&lab.spec(ListenerProtocol::Tcp, lab.pool(PoolProtocol::Tcp, &[])));
    assert!(matches!(&result, Err(DriverError::Refused(why)) if why.contains("package haproxy")), "{result:?}");
    assert_eq!(lab.balancers.probe(), result);
}

#[test]
fn listener_opens_the_source_port_of_a_connection() {
    for address in [PEERS[0], PEER6] {
        let lab = Lab::new();
        let namespace = Namespace::open(&lab.namespace()).unwrap();
        let set_ports =
            |range: &str| namespace.enter(|| std::fs::write("/proc/sys/net/ipv4/ip_local_port_range", range)).unwrap();
        let mut spec = lab.spec(ListenerProtocol::Tcp, lab.pool(PoolProtocol::Tcp, &[&lab.server(address, 8001)]));
        lab.ensure(&spec);
        set_ports("8080 8080");
        let mut open = lab.connect(PEERS[0], 80);
        assert_eq!(open.get("/", "").unwrap().member(), 8001);

        set_ports("9000 9999");
        spec.listeners.push(lab.listener(ListenerProtocol::Tcp, 8080, &spec.pools[0]));
        lab.ensure(&spec);
        assert_eq!(lab.connect(address, 8080).get("/", "").unwrap().member(), 8001);
        assert_eq!(open.get("/", "").unwrap().member(), 8001);
    }
}
