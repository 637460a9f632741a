//! Trunks: subports follow their parent in descriptions, in the tracker and in the reachability oracle; races.

use std::collections::BTreeSet;

use node_spec::trunk::{TrunkPeer, TrunkRole};

use super::*;
use crate::floating::{NewFloatingIp, TargetRequest};
use crate::node::Describer;
use crate::reach::{self, End, Obstacle, Reach, Traffic};
use crate::trunk::{NewSubport, NewTrunk};

fn create(plan: &mut Plan<'_>, parent: PortId, subports: &[NewSubport]) -> Result<Trunk, NetError> {
    trunk::create(plan, NewTrunk::on(parent, subports.to_vec()), |_, _| Ok(false))
}

/// A trunk on the port that was created for a server on `n1`, and a free port on another network.
struct Fixture {
    cell: Cell,
    me: Requester,
    server: GuestId,
    parent: Port,
    trunk: TrunkId,
    subport: Port,
}

impl Fixture {
    async fn new() -> Fixture {
        let (cell, me) = (cell().await, requester("p1"));
        let (first, second) = (cell.network(&me, "first").await.id, cell.network(&me, "second").await.id);
        cell.subnet(&me, first, "10.1.0.0/24").await;
        cell.subnet(&me, second, "10.2.0.0/24").await;
        let (server, parent) = cell.server(&me, first, "n1").await;
        let new = NewPort { mac: Some(parent.mac), ..NewPort::on(second) };
        let subport = cell.cloud.decide(&me, |plan| port::create(plan, new.clone())).await.unwrap();
        let trunk = cell.cloud.decide(&me, |plan| create(plan, parent.id, &[])).await.unwrap().id;
        Fixture { cell, me, server, parent, trunk, subport }
    }

    async fn add(&self, port: PortId, vlan: u16) {
        let new = [NewSubport { port, vlan }];
        self.cell.cloud.decide(&self.me, |plan| trunk::add_subports(plan, self.trunk, &new)).await.unwrap();
    }

    async fn release(&self) {
        let released = self.cell.cloud.read(|reader| release_ports(reader, self.server, usize::MAX)).await.unwrap();
        assert_eq!(released.removed, 0, "the trunk needs its parent");
        self.cell.cloud.view().store().commit(released.txn).await.unwrap();
    }

    /// The verdict for a ping from `from` to the subport, in a cell whose nodes are not connected.
    async fn ping(&self, from: &Port) -> Reach {
        let verdict = self.cell.cloud.read(|reader| {
            let (to, _) = reader.get::<Port>(&self.subport.id)?.unwrap();
            let (source, target) = (from.fixed_ips[0].address, to.fixed_ips[0].address);
            let apart = |here: &str, there: &str| (here != there).then(|| there.to_owned());
            reach::ask(reader, (from, source), (&to, target), Traffic::ping(false), apart)
        });
        verdict.await.unwrap()
    }
}

#[tokio::test]
async fn subport_and_parent_describe_each_other() {
    let it = Fixture::new().await;
    it.add(it.subport.id, 7).await;
    let peer = |port: &Port| TrunkPeer { port: port.id, network: port.network, vlan: 7 };
    let ((_, parent), (_, subport)) = (it.cell.described(it.parent.id).await, it.cell.described(it.subport.id).await);
    assert_eq!(parent.trunk.as_deref(), Some(&TrunkRole::Parent(vec![peer(&it.subport)])));
    assert_eq!(subport.trunk.as_deref(), Some(&TrunkRole::Subport(peer(&it.parent))));
    assert_eq!((subport.guest, &subport.mac), (it.server, &parent.mac));
    let nics = it.cell.cloud.read(|reader| port_ids_of(reader, it.server)).await.unwrap();
    assert_eq!(nics, [it.parent.id], "a subport is no NIC");
    it.cell.cloud.decide(&it.me, |plan| trunk::delete(plan, it.trunk)).await.unwrap();
    assert_eq!(it.cell.described(it.parent.id).await.1.trunk, None);
}

#[tokio::test]
async fn subport_is_tracked_on_its_parents_node() {
    let it = Fixture::new().await;
    let (both, network) = (BTreeSet::from([it.parent.id, it.subport.id]), it.subport.network);
    let mut follower = it.cell.follower().await;
    it.add(it.subport.id, 7).await;
    let changes = follower.next().await;
    assert_eq!(changes.nodes["n1"].ports, both);
    assert!(changes.nodes["n1"].complete.contains(&Topic::Network(network)));
    assert_eq!(follower.tracker.take_activated()["n1"], [*it.subport.id.as_uuid(), *it.trunk.as_uuid()].into());

    it.cell.migrate(it.server, "n2").await;
    let changes = follower.next().await;
    assert_eq!(
        (&changes.nodes["n2"].ports, changes.topics[&Topic::Network(network)].urgency),
        (&both, Urgency::Prompt)
    );
    for tracker in [&follower.tracker, &it.cell.tracker().await] {
        assert_eq!((tracker.all_on("n1").ports.len(), &tracker.all_on("n2").ports), (0, &both));
        let summary = tracker.summarize_locations(network).unwrap();
        assert_eq!(summary.since, follower.revision.as_u64(), "the parent's write has changed the subport's location");
    }
    let used = it.cell.cloud.read(|reader| Ok((usage::nodes(reader, network), usage::networks(reader, "n2").len())));
    assert_eq!(used.await.unwrap(), (vec!["n2".to_owned()], 2));

    it.cell.cloud.decide(&it.me, |plan| trunk::remove_subports(plan, it.trunk, &[it.subport.id])).await.unwrap();
    assert_eq!(follower.next().await.nodes["n2"].ports, [it.parent.id].into());
    assert!(!follower.tracker.has_network("n2", network));

    it.add(it.subport.id, 8).await;
    it.release().await;
    follower.next().await;
    assert_eq!(follower.tracker.all_on("n2"), NodeChanges::default());
}

#[tokio::test]
async fn subport_is_reachable_only_through_a_bound_parent() {
    let it = Fixture::new().await;
    let (_, peer) = it.cell.server(&it.me, it.subport.network, "n1").await;
    assert_eq!(it.ping(&peer).await, Reach::No(Obstacle::NoServer(End::To)));
    it.add(it.subport.id, 7).await;
    let closed = port::Change { admin_state_up: Some(false), groups: Some(Vec::new()), ..port::Change::default() };
    it.cell.cloud.decide(&it.me, |plan| port::update(plan, it.parent.id, closed.clone())).await.unwrap();
    assert!(matches!(it.ping(&peer).await, Reach::Yes { .. }), "the parent's state and rules do not apply");
    it.cell.migrate(it.server, "n2").await;
    assert_eq!(it.ping(&peer).await, Reach::No(Obstacle::OtherHost("n2".into())));
    it.cell.migrate(it.server, "n1").await;
    let closed = port::Change { admin_state_up: None, ..closed };
    it.cell.cloud.decide(&it.me, |plan| port::update(plan, it.subport.id, closed.clone())).await.unwrap();
    assert_eq!(it.ping(&peer).await, Reach::No(Obstacle::NoRule(End::To)));
    it.release().await;
    assert_eq!(it.ping(&peer).await, Reach::No(Obstacle::NoServer(End::To)));
}

#[tokio::test]
async fn floating_ip_of_a_subport_is_on_its_parents_node() {
    let it = Fixture::new().await;
    let external = it.cell.external().await;
    let (router, inner, _) = it.cell.routed_network(&it.me, external).await;
    let port = it.cell.port(&it.me, inner).await.unwrap().id;
    let new = NewFloatingIp { target: Some(TargetRequest { port, fixed: None }), ..NewFloatingIp::of(external) };
    it.cell.cloud.decide(&it.me, |plan| floating::create(plan, new.clone())).await.unwrap();
    let on_gateway_node = || {
        it.cell.cloud.read(|reader| {
            let bridge = |_: &str, _: &str| Some("br-ex".to_owned());
            let state = Describer::new(reader)
                .router(router, "n1", crate::router_nodes::KnownIndex::default(), bridge)?
                .unwrap();
            Ok(state.gateway.unwrap().floating.len())
        })
    };
    assert_eq!(on_gateway_node().await, Ok(1));
    let mut follower = it.cell.follower().await;
    it.add(port, 7).await;
    assert!(follower.next().await.routers.contains_key(&router) && follower.tracker.runs("n1", router));
    assert_eq!((on_gateway_node().await, it.cell.described(port).await.1.floating.len()), (Ok(0), 1));
}

#[tokio::test]
async fn concurrent_changes_of_trunk_ports_conflict() {
    type Decision = fn(&mut Plan<'_>, TrunkId, [PortId; 2]) -> Result<(), NetError>;
    let add: Decision = |plan, id, [port, _]| trunk::add_subports(plan, id, &[NewSubport { port, vlan: 7 }]).map(drop);
    let make_parent: Decision = |plan, _, [port, _]| create(plan, port, &[]).map(drop);
    let delete_port: Decision = |plan, _, [port, _]| port::delete(plan, port);
    let same_vlan: Decision =
        |plan, id, [_, port]| trunk::add_subports(plan, id, &[NewSubport { port, vlan: 7 }]).map(drop);
    let delete_trunk: Decision = |plan, id, _| trunk::delete(plan, id);
    let races =
        [(add, same_vlan), (add, delete_port), (add, make_parent), (add, delete_trunk), (make_parent, delete_port)];
    for (first, second) in races.into_iter().flat_map(|(one, other)| [(one, other), (other, one)]) {
        let it = Fixture::new().await;
        let ports = [it.subport.id, it.cell.port(&it.me, it.subport.network).await.unwrap().id];
        let first = it.cell.planned(&it.me, |plan| first(plan, it.trunk, ports)).await;
        let second = it.cell.planned(&it.me, |plan| second(plan, it.trunk, ports)).await;
        let store = it.cell.cloud.view().store();
        store.commit(first).await.unwrap();
        assert!(matches!(store.commit(second).await, Err(CommitError::Conflict { .. })));
    }
}

#[tokio::test]
async fn port_that_became_a_parent_survives_its_deletion() {
    let it = Fixture::new().await;
    let txn = it.cell.cloud.read(|reader| delete_detached_port(reader, it.server, it.parent.id)).await.unwrap();
    it.cell.cloud.view().store().commit(txn).await.unwrap();
    let (port, _) = it.cell.cloud.read(|reader| Ok(reader.get::<Port>(&it.parent.id)?)).await.unwrap().unwrap();
    assert_eq!((port.server(), port.trunk), (None, Some(it.trunk)));
}

#[tokio::test]
async fn migration_of_a_large_trunk_writes_only_the_parent() {
    let it = Fixture::new().await;
    let mut new = Vec::new();
    for vlan in 1..=40 {
        new.push(NewSubport { port: it.cell.port(&it.me, it.subport.network).await.unwrap().id, vlan });
    }
    it.cell.cloud.decide(&it.me, |plan| trunk::add_subports(plan, it.trunk, &new)).await.unwrap();
    let limits = (usize::MAX, it.cell.world.wall());
    let txn = it.cell.cloud.read(|reader| bind_ports(reader, it.server, (Some("n2"), "nova"), limits)).await.unwrap();
    assert_eq!(txn.ops.len(), 1);
    // Ports are loaded in the order of their random ids, so some precede their parent.
    assert_eq!(it.cell.tracker().await.all_on("n1").ports.len(), 1 + new.len());
}
