//! A load balancer in the hand-built cell.

use balancers::{Balancer, BalancerId, Health, ObjectKind};
use networks::{BalancerPortRole, FixedIp, Holder, Port};
use proto::balancer::state::v1 as pb;
use store::Record;
use world::ids::uuid::Uuid;

use super::{Cell, NETWORK, SUBNET, cell, port};
use crate::audit::FindingKind;

const ID: BalancerId = BalancerId::from_uuid(Uuid::from_u128(0xb0));
const VIP: &str = "10.0.0.80";

fn vip_port(node: &str) -> Port {
    let holder = Holder::Balancer { balancer: ID, node: Some(node.into()), role: BalancerPortRole::CreatedVip };
    Port { fixed_ips: vec![FixedIp { subnet: SUBNET, address: VIP.parse().unwrap() }], ..port(80, holder) }
}

fn with_balancer() -> Cell {
    let bytes = |id: &Uuid| bytes::Bytes::copy_from_slice(id.as_bytes());
    let stored = pb::Balancer {
        id: bytes(ID.as_uuid()),
        project: "p".into(),
        common: Some(pb::Common::default()),
        provider: "amphora".into(),
        vip_network: bytes(NETWORK.as_uuid()),
        vip_port: bytes(vip_port("n1").id.as_uuid()),
        vip: Some(pb::Vip { subnet: bytes(SUBNET.as_uuid()), address: VIP.into() }),
        generation: 1,
        applied_generation: 1,
        node: "n1".into(),
        ..pb::Balancer::default()
    };
    let mut cell = cell();
    cell.put(&Balancer::from_stored(stored).unwrap());
    cell.put(&vip_port("n1"));
    cell.set(usage(ObjectKind::Balancer), 1);
    cell.set(usage(ObjectKind::Member), 0);
    cell
}

fn usage(kind: ObjectKind) -> String {
    balancers::keys::usage(&"p".parse().unwrap(), kind).to_text().into_owned()
}

/// The findings about the load balancer, without those about its port's claims, which the cell lacks.
fn kinds(cell: &Cell) -> Vec<FindingKind> {
    let named = [format!("the load balancer {ID}")];
    let findings = cell.findings().into_iter().filter(|it| it.about.starts_with("lb/") || it.behind == named);
    findings.map(|finding| finding.kind).collect()
}

#[test]
fn balancer_port_and_quota_must_agree() {
    assert_eq!(kinds(&with_balancer()), []);

    let mut without_port = with_balancer();
    without_port.remove(vip_port("n1").key());
    assert_eq!(kinds(&without_port), [FindingKind::NotHeld]);

    let mut elsewhere = with_balancer();
    elsewhere.put(&vip_port("n2"));
    assert_eq!(kinds(&elsewhere), [FindingKind::NoHolder]);

    let mut miscounted = with_balancer();
    miscounted.set(usage(ObjectKind::Member), 3);
    assert_eq!(kinds(&miscounted), [FindingKind::Unbalanced]);

    let mut orphans = with_balancer();
    orphans.put(&Health { balancer: ID, epoch: 0, failed_members: [].into(), problem: Some("no haproxy".into()) });
    orphans.remove(Balancer::key_of(&ID));
    assert_eq!(kinds(&orphans), [FindingKind::NoHolder, FindingKind::NoHolder, FindingKind::Unbalanced]);
    orphans.put(&balancer_workflows::StaleInstance { balancer: ID, node: "n1".into(), epoch: 0 });
    assert_eq!(kinds(&orphans), [FindingKind::NoHolder, FindingKind::Unbalanced], "the stale instance holds the port");
}

#[test]
fn tls_file_needs_its_balancer() {
    for (balancer, expected) in [(ID, 0), (BalancerId::from_uuid(Uuid::nil()), 1)] {
        let stored = pb::TlsFile {
            id: vec![1; 16].into(),
            project: "p".into(),
            balancer: balancer.as_uuid().as_bytes().to_vec().into(),
            ..pb::TlsFile::default()
        };
        let mut cell = with_balancer();
        cell.put(&balancers::tls_file::TlsFile::from_stored(stored).unwrap());
        assert_eq!(kinds(&cell), vec![FindingKind::NoHolder; expected]);
    }
}
