//! Reports on load balancers, and the node's reaction to the answers.

use driver::BalancerId;
use driver::balancer::MemberId;
use proto::agent::v1::perform_request::Action;
use proto::agent::v1::{BalancerAlgorithm, BalancerMonitorType, BalancerPoolProtocol};
use proto::agent::v1::{BalancerInstance, BalancerMember, BalancerMonitor, BalancerPool, BalancerSpec};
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
