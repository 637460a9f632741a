//! Races between unsharing an object and starting to use it.

use store::CommitError;

use super::*;
use crate::policy::{NewPolicy, Object, ObjectKind, Target};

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

/// Creates an object of `kind`.
async fn create_object(cell: &Cell, kind: ObjectKind) -> Object {
    let created = cell
        .cloud
        .decide(&admin(), |plan| {
            Ok(match kind {
                ObjectKind::QosPolicy => Object::QosPolicy(crate::qos::create(plan, None, Default::default())?.id),
                ObjectKind::AddressScope => Object::AddressScope(scope::create(plan, Default::default())?.id),
                ObjectKind::SubnetPool => Object::SubnetPool(pool::create(plan, new_pool(None))?.id),
                ObjectKind::ExternalNetwork => {
                    Object::ExternalNetwork(network::create(plan, NewNetwork::default())?.id)
                }
                ObjectKind::Network | ObjectKind::SecurityGroup | ObjectKind::AddressGroup => unreachable!(),
            })
        })
        .await;
    created.unwrap()
}

fn new_pool(scope: Option<AddressScopeId>) -> pool::NewPool {
    pool::NewPool { prefixes: vec!["10.0.0.0/8".parse().unwrap()], scope, ..Default::default() }
}

/// Plans a resource that uses `object`. `own` is a network of the caller.
fn create_user(plan: &mut Plan<'_>, object: Object, own: NetworkId) -> Result<(), NetError> {
    match object {
        Object::QosPolicy(id) => {
            network::create(plan, NewNetwork { qos_policy: Some(id), ..Default::default() }).map(drop)
        }
        Object::AddressScope(id) => pool::create(plan, new_pool(Some(id))).map(drop),
        Object::SubnetPool(id) => {
            let request =
                pool::AllocationRequest { pool: pool::PoolChoice::This(id), size: pool::Size::Default, ipv6: None };
            subnet::create(plan, NewSubnet::minimal(own, subnet::Range::Pool(request))).map(drop)
        }
        Object::ExternalNetwork(id) => {
            router::create(plan, NewRouter { gateway: Some(router::GatewayRequest::on(id)), ..Default::default() })
                .map(drop)
        }
        Object::Network(_) | Object::SecurityGroup(_) | Object::AddressGroup(_) => unreachable!(),
    }
}

#[tokio::test]
async fn first_use_of_any_object_conflicts_with_unsharing() {
    for kind in [ObjectKind::ExternalNetwork, ObjectKind::QosPolicy, ObjectKind::SubnetPool, ObjectKind::AddressScope] {
        for is_use_first in [false, true] {
            let cell = cell().await;
            let tenant = requester("p1");
            let own = cell.network(&tenant, "own").await.id;
            let object = create_object(&cell, kind).await;
            let shared = cell.share(&admin(), object, &tenant).await;
            // The removal of an external network's last policy has further preconditions.
            cell.share(&admin(), object, &requester("p2")).await;
            let usage = cell.planned(&tenant, |plan| create_user(plan, object, own)).await;
            let end = cell.planned(&admin(), |plan| policy::delete(plan, shared.id)).await;
            let [first, second] = if is_use_first { [usage, end] } else { [end, usage] };
            let store = cell.cloud.view().store();
            store.commit(first).await.unwrap();
            let lost = store.commit(second).await;
            assert!(matches!(lost, Err(CommitError::Conflict { .. })), "{kind:?}, use first: {is_use_first}");
        }
    }
}

#[tokio::test]
async fn network_owner_cannot_take_or_unplug_foreign_port() {
    let cell = cell().await;
    let owner = requester("p1");
    let tenant = requester("p2");
    let network = cell.network(&owner, "n").await.id;
    cell.subnet(&owner, network, "10.1.0.0/24").await;
    cell.share(&owner, Object::Network(network), &tenant).await;
    let nic = cell.server(&tenant, network, NODE).await.1;
    let refused = cell.cloud.decide(&owner, |plan| port::delete(plan, nic.id)).await;
    assert!(matches!(refused, Err(NetError::Forbidden(_))), "{refused:?}");
    let free = [PortRequest::Port(cell.port(&tenant, network).await.unwrap().id)];
    let refused = cell.cloud.read(|reader| check_requests(reader, &owner, &free, &[])).await;
    assert!(matches!(refused, Err(NetError::Invalid(_))), "{refused:?}");
}
