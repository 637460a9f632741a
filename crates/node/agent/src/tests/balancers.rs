//! Reports on load balancers, and the node's reaction to the answers.

use driver::BalancerId;
use driver::balancer::{MemberId, PoolTls};
use proto::agent::v1::perform_request::Action;
use proto::agent::v1::{BalancerAlgorithm, BalancerMonitorType, BalancerPoolProtocol};
use proto::agent::v1::{BalancerInstance, BalancerMember, BalancerMonitor, BalancerPool, BalancerSpec};
use proto::agent::v1::{BalancerPoolTls, BalancerTlsFile};
use proto::agent::v1::{GetBalancerStatsRequest, Nic, PerformRequest, PortState};
use world::ids::uuid::Uuid;

use super::AgentServiceClient;
use super::cell::{Cell, command, id, network};

const BALANCER: u128 = 70;
const MEMBER: u128 = 71;

fn apply() -> PerformRequest {
    let member =
        BalancerMember { id: id(MEMBER), is_enabled: true, address: "10.0.0.5".into(), port: 80, ..<_>::default() };
    let kind = BalancerMonitorType::Tcp.into();
    let pool = BalancerPool {
        id: id(72),
        is_enabled: true,
        protocol: BalancerPoolProtocol::Tcp.into(),
        algorithm: BalancerAlgorithm::RoundRobin.into(),
        members: vec![member],
        monitor: Some(BalancerMonitor { kind, max_retries: 1, max_retries_down: 1, ..<_>::default() }),
        ..<_>::default()
    };
    let spec = BalancerSpec { id: id(BALANCER), vips: vec!["10.0.0.9".into()], pools: vec![pool], ..<_>::default() };
    let nic = Nic { port: id(73), network: id(1), mac: "52:54:00:00:00:49".into(), mtu: 1500 };
    let port = PortState { id: id(73), network: id(1), guest: id(BALANCER), mac: nic.mac.clone(), ..<_>::default() };
    let instance = BalancerInstance { spec: Some(spec), epoch: 1, revision: 1, generation: 1, nics: vec![nic] };
    let request = command(1, BALANCER, Action::ApplyBalancer(instance));
    PerformRequest { networks: vec![network()], ports: vec![port], ..request }
}

#[test]
fn health_is_reported_and_obsolete_balancer_removed() {
    let cell = Cell::new();
    let process = cell.start(&["n1"]);
    let mut client = AgentServiceClient::new(process.channel(0));
    process.run(client.perform(apply())).unwrap();
    process.run(client.get_balancer_stats(GetBalancerStatsRequest { balancer: id(BALANCER) })).unwrap();
    let failed = || Some(cell.control_plane.balancer_report()?.health?.failed_members);
    cell.until(|| failed() == Some(Vec::new()), "the healthy balancer is reported");
    cell.machine.set_member_health(MemberId::from_uuid(Uuid::from_u128(MEMBER)), false);
    cell.until(|| failed() == Some(vec![id(MEMBER)]), "the failed member is reported");
    process.kill();
    assert!(cell.machine.balancers("n1").contains_key(&BalancerId::from_uuid(Uuid::from_u128(BALANCER))));

    cell.control_plane.move_balancers();
    let _process = cell.start(&["n1"]);
    cell.until(|| cell.control_plane.balancer_report().is_none(), "the removal is reported");
    assert_eq!(cell.control_plane.last_connect_request().balancers, [id(BALANCER)]);
    assert!(cell.machine.balancers("n1").is_empty() && cell.machine.networks("n1").is_empty());
}

/// The command for a generation whose pool has the key `secret key GENERATION`.
fn apply_with_key(generation: u64) -> PerformRequest {
    let file = BalancerTlsFile { id: id(generation.into()), pem: format!("secret key {generation}") };
    let PerformRequest { action: Some(Action::ApplyBalancer(mut instance)), networks, ports, .. } = apply() else {
        panic!("another action")
    };
    instance.generation = generation;
    let pool = &mut instance.spec.as_mut().unwrap().pools[0];
    pool.protocol_in_tls = pool.protocol;
    pool.tls =
        Some(BalancerPoolTls { certificate: Some(file.id.clone()), ..BalancerPoolTls::from(&PoolTls::default()) });
    PerformRequest {
        networks,
        ports,
        tls_files: vec![file],
        ..command(generation, BALANCER, Action::ApplyBalancer(instance))
    }
}

#[test]
fn keys_are_stored_while_needed_and_never_logged() {
    let cell = Cell::new();
    let list_keys = || -> Vec<String> {
        cell.machine.list_tls_files("n1").into_values().flat_map(|files| files.into_values()).collect()
    };
    let lacks_files = || Some(cell.control_plane.balancer_report()?.lacks_tls_files);
    let process = cell.start(&["n1"]);
    let mut client = AgentServiceClient::new(process.channel(0));
    process.run(client.perform(apply_with_key(1))).unwrap();
    process.run(client.perform(apply_with_key(3))).unwrap();
    process.run(client.perform(apply_with_key(2))).unwrap_err();
    assert_eq!(list_keys(), ["secret key 3"]);
    process.kill();
    assert!(!String::from_utf8_lossy(&std::fs::read(cell.log_path()).unwrap()).contains("secret key"));

    let process = cell.start(&["n1"]);
    process.run(process.node(0).ready());
    assert!(!process.node(0).lacks_tls_files(BalancerId::from_uuid(Uuid::from_u128(BALANCER))));
    assert_eq!(list_keys(), ["secret key 3"]);
    process.kill();

    cell.machine.boot("n1");
    let process = cell.start(&["n1"]);
    cell.until(|| lacks_files() == Some(true), "the loss is reported");
    process.run(AgentServiceClient::new(process.channel(0)).perform(apply_with_key(4))).unwrap();
    cell.until(|| lacks_files() == Some(false), "the delivery is reported");
    process.kill();

    cell.control_plane.move_balancers();
    let _process = cell.start(&["n1"]);
    cell.until(|| list_keys().is_empty(), "the key is removed with its balancer");
}
