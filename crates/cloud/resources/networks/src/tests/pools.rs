//! Concurrent allocation of subnets from a pool.

use super::*;
use crate::pool::{AllocationRequest, Lengths, NewPool, PoolChoice, Size};
use crate::scope::NewScope;
use crate::subnet::Range;

fn from(pool: SubnetPoolId, network: NetworkId) -> NewSubnet {
    NewSubnet::minimal(
        network,
        Range::Pool(AllocationRequest { pool: PoolChoice::This(pool), size: Size::Default, ipv6: None }),
    )
}

fn new_pool(prefixes: &[&str]) -> NewPool {
    NewPool {
        prefixes: prefixes.iter().map(|prefix| prefix.parse().unwrap()).collect(),
        lengths: Lengths { default: Some(24), ..Lengths::default() },
        ..NewPool::default()
    }
}

/// A second service instance with its own picks, as in another process.
fn other_process(cell: &Cell) -> Networks {
    Networks::new(&cell.world, Arc::clone(cell.cloud.view()))
}

#[tokio::test]
async fn racing_subnets_never_share_a_range_of_their_pool() {
    let cell = cell().await;
    let me = requester("p1");
    let before = cell.left().await;
    let pool = cell.cloud.decide(&me, |plan| pool::create(plan, new_pool(&["10.0.0.0/22"]))).await.unwrap();
    let mut tasks = tokio::task::JoinSet::new();
    let mut networks = Vec::new();
    // The pool has capacity for four.
    for number in 0..6 {
        let network = cell.network(&me, "n").await.id;
        let cloud = if number % 2 == 0 { cell.cloud.clone() } else { other_process(&cell) };
        let me = me.clone();
        networks.push(network);
        tasks.spawn(async move { cloud.decide(&me, |plan| subnet::create(plan, from(pool.id, network))).await });
    }
    let mut ranges = Vec::new();
    for created in tasks.join_all().await {
        match created {
            Ok(subnet) => ranges.push(subnet.cidr.to_string()),
            Err(error) => assert_eq!(error, PoolError::Exhausted(24).into()),
        }
    }
    ranges.sort();
    assert_eq!(ranges, ["10.0.0.0/24", "10.0.1.0/24", "10.0.2.0/24", "10.0.3.0/24"]);
    let delete = async || cell.cloud.decide(&me, |plan| pool::delete(plan, pool.id)).await;
    assert_eq!(delete().await, Err(PoolError::HasSubnets(4).into()));
    for network in networks {
        cell.cloud.decide(&me, |plan| network::delete(plan, network)).await.unwrap();
    }
    delete().await.unwrap();
    assert_eq!(cell.left().await, before);
}

#[tokio::test]
async fn racing_pools_of_one_scope_never_overlap() {
    let cell = cell().await;
    let me = requester("p1");
    let scope = cell.cloud.decide(&me, |plan| scope::create(plan, NewScope::default())).await.unwrap().id;
    let mut tasks = tokio::task::JoinSet::new();
    for number in 0..6 {
        let (cloud, me) = (cell.cloud.clone(), me.clone());
        let prefix = format!("10.{number}.0.0/13");
        tasks.spawn(async move {
            let new = NewPool { scope: Some(scope), ..new_pool(&[&prefix]) };
            cloud.decide(&me, |plan| pool::create(plan, new.clone())).await
        });
    }
    let created: Vec<_> = tasks.join_all().await.into_iter().filter_map(Result::ok).collect();
    let [created] = created.as_slice() else { panic!("{created:?}") };
    let delete = async || cell.cloud.decide(&me, |plan| scope::delete(plan, scope)).await;
    assert!(matches!(delete().await, Err(NetError::InUse { .. })));
    cell.cloud.decide(&me, |plan| pool::delete(plan, created.id)).await.unwrap();
    delete().await.unwrap();
    assert_eq!(cell.left().await, Vec::<String>::new());
}

#[test]
fn pools_and_scopes_are_read_back_as_they_were() {
    let standard = || Standard::new("p".into(), "d".into(), "p1".parse().unwrap(), world::Wall::from_micros(7));
    let scope = AddressScope {
        id: AddressScopeId::from_uuid(Uuid::from_u128(1)),
        standard: standard(),
        ipv6: true,
        shared: true,
    };
    assert_eq!(AddressScope::decode(&scope.encode()).unwrap(), scope);
    let pool = SubnetPool {
        id: SubnetPoolId::from_uuid(Uuid::from_u128(2)),
        standard: standard(),
        ipv6: true,
        prefixes: vec!["fd00::/48".parse().unwrap()],
        min_length: 56,
        default_length: 64,
        max_length: 80,
        quota: Some(0),
        shared: true,
        is_default: true,
        scope: Some(scope.id),
    };
    assert_eq!(SubnetPool::decode(&pool.encode()).unwrap(), pool);
}

#[tokio::test]
async fn pool_with_many_networks_changes_its_scope() {
    let cell = cell().await;
    let me = requester("p1");
    let now = cell.world.wall();
    cell.cloud.decide(&me, |plan| Ok(store_format::mark::raise(plan.reader, &mut plan.txn, now)?)).await.unwrap();
    let scope = cell.cloud.decide(&me, |plan| scope::create(plan, NewScope::default())).await.unwrap().id;
    let other = NewPool { scope: Some(scope), ..new_pool(&["10.1.0.0/16"]) };
    let other = cell.cloud.decide(&me, |plan| pool::create(plan, other.clone())).await.unwrap().id;
    let pool = cell.cloud.decide(&me, |plan| pool::create(plan, new_pool(&["10.0.0.0/16"]))).await.unwrap().id;
    let mut networks = Vec::new();
    for _ in 0..99 {
        let network = cell.network(&me, "n").await.id;
        cell.cloud.decide(&me, |plan| subnet::create(plan, from(pool, network))).await.unwrap();
        networks.push(network);
    }
    let change = |scope| pool::Change { scope: Some(scope), ..pool::Change::default() };
    cell.cloud.decide(&me, |plan| pool::update(plan, pool, change(Some(scope)))).await.unwrap();

    // A subnet of the other pool relies on the common scope.
    let leaving = cell.planned(&me, |plan| pool::update(plan, pool, change(None))).await;
    cell.cloud.decide(&me, |plan| subnet::create(plan, from(other, networks[0]))).await.unwrap();
    assert!(matches!(cell.cloud.view().store().commit(leaving).await, Err(CommitError::Conflict { .. })));
}
