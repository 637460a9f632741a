//! Races between unsharing an object and starting to use it.

use store::CommitError;

use super::*;
use crate::policy::{NewPolicy, Object, Target};

impl Cell {
    async fn share(&self, requester: &Requester, object: Object, with: &Requester) -> Policy {
        let new = NewPolicy { project: None, object, target: Target::Project(with.project.clone()) };
        self.cloud.decide(requester, |plan| policy::create(plan, new.clone())).await.unwrap()
    }

    /// A transaction planned on the current state, to be committed later.
    pub(super) async fn planned<T>(
        &self,
        requester: &Requester,
        decide: impl Fn(&mut Plan<'_>) -> Result<T, NetError>,
    ) -> Txn {
        let planned = self.cloud.view().read(|reader| {
            let mut plan = Plan::new(reader, &self.world, self.cloud.picks(), requester);
            decide(&mut plan).unwrap();
            plan.finish().0
        });
        planned.await.unwrap()
    }
}

#[tokio::test]
async fn port_creation_conflicts_with_unsharing() {
    let cell = cell().await;
    let (me, other) = (requester("p1"), requester("p2"));
    let network = cell.network(&me, "n").await.id;
    cell.subnet(&me, network, "10.1.0.0/24").await;
    let created = cell.cloud.decide(&me, |plan| group::create(plan, "g".into(), String::new(), None));
    let group = created.await.unwrap().id;
    let own = cell.network(&other, "own").await.id;
    cell.subnet(&other, own, "10.2.0.0/24").await;
    // Default groups are created with the first port.
    cell.port(&other, own).await.unwrap();
    for (object, on, groups) in
        [(Object::Network(network), network, None), (Object::SecurityGroup(group), own, Some(vec![group]))]
    {
        for is_port_first in [false, true] {
            let policy = cell.share(&me, object, &other).await;
            let new = NewPort { groups: groups.clone(), ..NewPort::on(on) };
            let port = cell.planned(&other, |plan| port::create(plan, new.clone())).await;
            let end = cell.planned(&me, |plan| policy::delete(plan, policy.id)).await;
            let (first, second) = if is_port_first { (port, end) } else { (end, port) };
            let store = cell.cloud.view().store();
            store.commit(first).await.unwrap();
            let lost = store.commit(second).await;
            assert!(matches!(lost, Err(CommitError::Conflict { .. })), "{object:?}, port first: {is_port_first}");
        }
    }
}

#[tokio::test]
async fn other_projects_server_can_use_shared_network() {
    let cell = cell().await;
    let (me, other) = (requester("p1"), requester("p2"));
    let network = cell.network(&me, "n").await.id;
    cell.subnet(&me, network, "10.1.0.0/24").await;
    let usual = async || cell.cloud.read(|reader| default_network(reader, &other)).await.unwrap();
    assert_eq!(usual().await, None);
    let policy = cell.share(&me, Object::Network(network), &other).await;
    assert_eq!(usual().await, Some(network));
    let (_, port) = cell.server(&other, network, NODE).await;
    assert_eq!((port.network, &port.standard.project), (network, &other.project));
    let refused = cell.cloud.decide(&me, |plan| policy::delete(plan, policy.id)).await;
    assert!(matches!(refused, Err(NetError::InUse { kind: NetResourceKind::Policy, .. })), "{refused:?}");
    let fixed = [PortRequest::Network { network, fixed_ip: Some("10.1.0.9".parse().unwrap()) }];
    let refused = cell.cloud.read(|reader| check_requests(reader, &other, &fixed, &[])).await;
    assert!(matches!(refused, Err(NetError::Forbidden(_))), "{refused:?}");
}
