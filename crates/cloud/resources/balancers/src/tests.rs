//! Requests against a memory store with real networks: the fixture, and the life cycle of a balancer.

mod l7;
mod members;
mod restores;
mod rules;
mod statuses;

use std::collections::BTreeMap;
use std::sync::Arc;

use networks::network::NewNetwork;
use networks::subnet::{NewSubnet, Range};
use networks::{NetworkId, Networks, Picks, Plan, Port, Requester, SubnetId};
use store::{KeyRange, Reader, Record, Txn, View};
use world::World;
use world::ids::uuid::Uuid;

use super::*;
use crate::tls::{Contents, PoolTlsUpdate};
use crate::tls_file::FileWriter;

struct Cell {
    world: World,
    view: Arc<View>,
    /// A network of the project `blue`.
    network: NetworkId,
    /// Its subnet, 10.0.0.0/24.
    subnet: SubnetId,
}

fn requester(project: &str) -> Requester {
    Requester { project: project.parse().unwrap(), admin: false }
}

impl Cell {
    async fn new() -> Cell {
        let world = world_sim::world();
        let indexes = [networks::indexes(), recycle_bin::indexes(), indexes()].concat();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes).await.unwrap();
        let (network, subnet) = (NetworkId::random(&world), SubnetId::random(&world));
        let mut cell = Cell { world, view, network, subnet };
        cell.network = cell.add_network("blue").await;
        cell.subnet = cell.add_subnet("blue", cell.network, "10.0.0.0/24").await;
        cell
    }

    fn networks(&self) -> Networks {
        Networks::new(&self.world, Arc::clone(&self.view))
    }

    async fn add_network(&self, project: &str) -> NetworkId {
        let create = |plan: &mut Plan<'_>| networks::network::create(plan, NewNetwork::default());
        self.networks().decide(&requester(project), create).await.unwrap().id
    }

    async fn add_subnet(&self, project: &str, network: NetworkId, cidr: &str) -> SubnetId {
        let new = NewSubnet { dhcp: false, ..NewSubnet::minimal(network, Range::Own(cidr.parse().unwrap())) };
        let create = |plan: &mut Plan<'_>| networks::subnet::create(plan, new.clone());
        self.networks().decide(&requester(project), create).await.unwrap().id
    }

    /// Commits a request of `project`. Returns the number of operations of its transaction too.
    async fn send_as(&self, project: &str, request: Request) -> Result<(AcceptedChange, usize), BalancerError> {
        self.send_resolved(project, request, &Contents::new()).await
    }

    async fn send_resolved(
        &self,
        project: &str,
        request: Request,
        contents: &Contents,
    ) -> Result<(AcceptedChange, usize), BalancerError> {
        let (requester, picks) = (requester(project), Picks::default());
        let vault = secrets::Vault::in_memory(&self.world);
        let writer = FileWriter { world: &self.world, vault: &vault };
        let decided = self.view.decide(|reader, txn| {
            let mut plan = Plan::new(reader, &self.world, &picks, &requester);
            let draft = decide(&mut plan, &self.world, &request, contents)?;
            let entry = draft.to_bin_entry(&self.world, reader, &request);
            let accepted = draft.write(&mut plan, writer)?;
            *txn = plan.finish().0;
            assert!(entry.is_none_or(|entry| recycle_bin::retain(reader, txn, &entry)));
            Ok::<_, BalancerError>((accepted, txn.operations()))
        });
        let (accepted, operations) = Box::pin(decided).await?.value;
        assert_eq!(self.tree(accepted.tree.balancer.id).await, accepted.tree, "the records have all attributes");
        Ok((accepted, operations))
    }

    async fn send(&self, request: Request) -> AcceptedChange {
        self.send_as("blue", request).await.unwrap().0
    }

    async fn refusal(&self, request: Request) -> BalancerError {
        self.send_as("blue", request).await.map(|(accepted, _)| accepted.object).unwrap_err()
    }

    async fn read<T>(&self, read: impl Fn(&Reader<'_>) -> T) -> T {
        self.view.read(read).await.unwrap()
    }

    /// Commits a transaction, and returns whether it had changes.
    async fn commit(&self, fill: impl Fn(&Reader<'_>, &mut Txn)) -> bool {
        let decided = self.view.decide(|reader, txn| {
            fill(reader, txn);
            Ok::<_, BalancerError>(())
        });
        decided.await.unwrap().revision.is_some()
    }

    async fn tree(&self, id: BalancerId) -> BalancerTree {
        self.read(|reader| query::load(reader, id).unwrap().unwrap()).await
    }

    /// Changes the record as a workflow does.
    async fn rewrite(&self, id: BalancerId, change: impl Fn(&mut Balancer)) {
        let rewrite = self.commit(|reader, txn| {
            let (mut balancer, revision) = reader.get::<Balancer>(&id).unwrap().unwrap();
            change(&mut balancer);
            txn.replace(balancer.key(), revision, balancer.encode());
        });
        assert!(rewrite.await);
    }

    /// The usage of `blue`, in the order of [`ObjectKind::ALL`].
    async fn usage(&self) -> [u64; 7] {
        self.read(|reader| ObjectKind::ALL.map(|kind| quota::used(reader, &requester("blue").project, kind))).await
    }

    fn new_balancer(&self, listeners: Vec<NewListener>) -> NewBalancer {
        NewBalancer { vip_subnet: Some(self.subnet), listeners, ..NewBalancer::default() }
    }

    /// A balancer with a listener on port 80, whose pool has `count` members.
    async fn serving(&self, protocol: ListenerProtocol, count: u16) -> (BalancerId, ListenerId, PoolId) {
        let pool_protocol = PoolProtocol::parse(protocol.name()).unwrap();
        let listener = listener_with(protocol, 80, new_pool(pool_protocol, count));
        let balancer = self.send(Request::CreateBalancer(self.new_balancer(vec![listener]))).await.tree.balancer;
        (balancer.id, balancer.listeners[0].id, balancer.pools[0].id)
    }
}

fn named(name: &str) -> Attributes {
    Attributes { name: Some(name.into()), ..Attributes::default() }
}

fn disabled() -> Attributes {
    Attributes { admin_state_up: Some(false), ..Attributes::default() }
}

fn new_listener(protocol: ListenerProtocol, port: u16) -> NewListener {
    NewListener { protocol, port, settings: ListenerUpdate::default(), policies: Vec::new() }
}

fn listener_with(protocol: ListenerProtocol, port: u16, pool: NewPool) -> NewListener {
    let mut listener = new_listener(protocol, port);
    listener.settings.default_pool = Some(Some(PoolRef::New(Box::new(pool))));
    listener
}

/// A pool whose members have the ports 1 to `count`.
fn new_pool(protocol: PoolProtocol, count: u16) -> NewPool {
    NewPool {
        attributes: Attributes::default(),
        protocol,
        algorithm: Algorithm::RoundRobin,
        persistence: None,
        monitor: None,
        tls: PoolTlsUpdate::default(),
        members: (1..=count).map(|port| new_member("192.0.2.1", port)).collect(),
    }
}

fn new_member(address: &str, port: u16) -> NewMember {
    let settings = MemberUpdate { attributes: named("production-workers-5d8f7c9b64-x2k9p"), ..MemberUpdate::default() };
    NewMember { address: address.parse().unwrap(), address_text: None, port, subnet: None, settings }
}

fn new_monitor(kind: MonitorType) -> NewMonitor {
    let settings = MonitorUpdate { delay: Some(5), timeout: Some(3), max_retries: Some(1), ..MonitorUpdate::default() };
    NewMonitor { kind, settings }
}

#[track_caller]
fn assert_invalid(error: &BalancerError, words: &str) {
    assert!(matches!(error, BalancerError::Invalid(text) if text.contains(words)), "{words}: {error:?}");
}

#[test]
fn largest_balancer_is_created_and_deleted_in_one_commit() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let pool = |port: u16| NewPool {
            monitor: Some(new_monitor(MonitorType::Tcp)),
            ..new_pool(PoolProtocol::Tcp, if port <= 20 { 34 } else { 33 })
        };
        let listeners = (1..=60).map(|port| listener_with(ListenerProtocol::Tcp, port, pool(port))).collect();
        let create = Request::CreateBalancer(cell.new_balancer(listeners));
        let (created, operations) = cell.send_as("blue", create).await.unwrap();
        assert!(operations <= 80, "{operations} leave no space for the operation and an idempotency key");
        assert_eq!(cell.usage().await, [1, 60, 60, 2000, 60, 0, 0]);

        let (id, first) = (created.tree.balancer.id, created.tree.balancer.pools[0].id);
        let one_more = Box::new(new_pool(PoolProtocol::Tcp, 0));
        for request in [
            Request::CreatePool { balancer: Some(id), listener: None, pool: one_more },
            Request::CreateMember(first, new_member("192.0.2.2", 1)),
        ] {
            assert!(matches!(cell.refusal(request).await, BalancerError::Limit(_)));
        }

        assert_invalid(&cell.refusal(Request::DeleteBalancer { id, cascade: false }).await, "children");
        assert!(!cell.commit(|reader, txn| remove(reader, txn, id).unwrap()).await, "it is not being deleted");
        let deleted = cell.send(Request::DeleteBalancer { id, cascade: true }).await.tree.balancer;
        assert_eq!(deleted.provisioning_status(), ProvisioningStatus::PendingDelete);
        assert_eq!(cell.usage().await, [1, 0, 0, 0, 0, 0, 0]);
        assert!(matches!(cell.refusal(Request::Failover(id)).await, BalancerError::Conflict(_)));
        cell.send(Request::DeleteBalancer { id, cascade: false }).await;

        assert!(cell.commit(|reader, txn| remove(reader, txn, id).unwrap()).await);
        assert_eq!(cell.usage().await, [0; 7]);
        for table in TABLES {
            assert_eq!(cell.read(|reader| reader.count(KeyRange::prefix(table.prefix.as_bytes()))).await, 0);
        }
    });
}

#[test]
fn vips_are_claimed_with_the_balancer() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let v6 = cell.add_subnet("blue", cell.network, "fd00:1::/64").await;
        let additional = NewVip { subnet: v6, address: Some("fd00:1::80".parse().unwrap()) };
        let new = NewBalancer {
            vip_network: Some(cell.network),
            additional_vips: vec![additional],
            ..NewBalancer::default()
        };
        let tree = cell.send(Request::CreateBalancer(new.clone())).await.tree;
        let (balancer, vips) = (&tree.balancer, tree.spec().unwrap().vips);
        assert_eq!((balancer.vip.subnet, vips.len(), Some(vips[1])), (cell.subnet, 2, additional.address));
        let (port, _) = cell.read(|reader| reader.get::<Port>(&balancer.vip_port).unwrap().unwrap()).await;
        assert!(balancer.vips().all(|vip| port.fixed_ips.contains(vip)));
        assert_eq!(port.balancer().map(|(id, _)| id), Some(balancer.id));

        assert!(matches!(cell.refusal(Request::CreateBalancer(new)).await, BalancerError::Network(_)));
        let twice = vec![NewVip { subnet: cell.subnet, address: None }];
        let twice = NewBalancer { additional_vips: twice, ..cell.new_balancer(Vec::new()) };
        assert_invalid(&cell.refusal(Request::CreateBalancer(twice)).await, "two VIPs");
        let foreign = cell.send_as("red", Request::CreateBalancer(cell.new_balancer(Vec::new()))).await;
        assert_invalid(&foreign.unwrap_err(), "not found");
        assert_eq!(cell.read(|reader| reader.count(Port::all())).await, 1, "a refusal leaves no port");
    });
}

#[test]
fn quota_limits_nested_objects_and_allows_deletions() {
    world_sim::run(async {
        let (cell, project) = (Cell::new().await, requester("blue").project);
        let (_, _, pool) = cell.serving(ListenerProtocol::Tcp, 3).await;
        let changes = BTreeMap::from([(ObjectKind::Member, Some(Some(2))), (ObjectKind::Balancer, Some(None))]);
        assert!(cell.commit(|reader, txn| drop(quota::set(reader, txn, &project, &changes).unwrap())).await);
        let quota = cell.read(|reader| quota::of(reader, &project).unwrap()).await;
        assert_eq!([ObjectKind::Member, ObjectKind::Balancer].map(|kind| quota.limit(kind)), [Some(2), None]);

        let listener = listener_with(ListenerProtocol::Tcp, 80, new_pool(PoolProtocol::Tcp, 1));
        let refused = cell.refusal(Request::CreateBalancer(cell.new_balancer(vec![listener]))).await;
        assert_eq!(refused, BalancerError::OverQuota(ObjectKind::Member));
        cell.send(Request::SetMembers { pool, members: vec![new_member("192.0.2.9", 1)], additive_only: false }).await;
        cell.send(Request::CreateMember(pool, new_member("192.0.2.9", 2))).await;
        assert_eq!(cell.refusal(Request::CreateMember(pool, new_member("192.0.2.9", 3))).await, refused);

        assert!(cell.commit(|reader, txn| quota::reset(reader, txn, &project)).await);
        cell.send(Request::CreateMember(pool, new_member("192.0.2.9", 3))).await;
        assert_eq!(cell.usage().await, [1, 1, 1, 3, 0, 0, 0]);
    });
}

#[test]
fn objects_are_found_only_by_their_project() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let mut ids: Vec<Uuid> = Vec::new();
        let mut positions: Vec<query::Position> = Vec::new();
        for name in ["web", "web/1", "web"] {
            let mut new = new_listener(ListenerProtocol::Tcp, 80);
            new.settings.attributes = named(name);
            cell.world.sleep(std::time::Duration::from_millis(1)).await;
            let created = cell.send(Request::CreateBalancer(cell.new_balancer(vec![new]))).await;
            let listener = &created.tree.balancer.listeners[0];
            ids.push(*listener.id.as_uuid());
            positions.push((listener.common.created.sort_key(), *listener.id.as_uuid()));
        }
        let list = |project: Option<&str>, name: &str, from: Option<usize>, back: bool| -> Vec<Uuid> {
            let (project, from) = (project.map(|it| requester(it).project), from.map(|at| positions[at]));
            let scope = query::Scope { kind: ObjectKind::Listener, project: project.as_ref(), name };
            cell.view
                .try_complete()
                .unwrap()
                .peek(|reader| query::list(reader, scope, from, back).map(|entry| entry.unwrap().1).collect())
        };
        assert_eq!([list(None, "", None, false), list(Some("blue"), "", None, false)], [ids.clone(), ids.clone()]);
        assert_eq!(list(Some("blue"), "", Some(0), false), [ids[1], ids[2]]);
        assert_eq!(list(None, "", Some(2), true), [ids[1], ids[0]]);
        assert_eq!(list(None, "web", None, false), [ids[0], ids[2]]);
        assert_eq!(list(Some("blue"), "web", Some(1), false), [ids[2]]);
        assert!(list(Some("blu"), "", None, false).is_empty() && list(Some("red"), "web", None, false).is_empty());

        let foreign = cell.send_as("red", Request::DeleteListener(ListenerId::from_uuid(ids[0]))).await;
        assert!(matches!(foreign, Err(BalancerError::Forbidden(_))));
        let for_red = NewBalancer { project: Some(requester("red").project), ..cell.new_balancer(Vec::new()) };
        assert!(matches!(cell.refusal(Request::CreateBalancer(for_red)).await, BalancerError::Forbidden(_)));
    });
}
