//! End-to-end planning tests on a memory store: the rules that tenants see, and the descriptions that nodes get.

mod balancers;
mod clients;
mod differences;
mod external;
mod forwarding;
mod groups;
mod imports;
mod names;
mod policies;
mod pools;
mod qos;
mod slaac;
mod summaries;
mod trunks;
mod virtual_ip;
mod wide;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use node_spec::{GuestId, NetworkSpec, PortState, Protocol};
use store::{CommitError, KeyRange, Record, Revision, Store, Txn};
use world::ids::uuid::Uuid;

use super::*;
use crate::affected::{ChangeMark, ChangeSet, NodeChanges, Topic, Tracker, Urgency};
use crate::network::NewNetwork;
use crate::port::{IpRequest, NewPort};
use crate::quota::{Quota, Resource};
use crate::router::{Interface, NewRouter};
use crate::subnet::NewSubnet;

struct Cell {
    world: world::World,
    cloud: Networks,
}

struct Follower {
    tracker: Tracker,
    revision: Revision,
    store: Arc<dyn Store>,
}

impl Follower {
    /// Applies the new commits.
    async fn next(&mut self) -> ChangeSet {
        let (mut changes, head) = (ChangeSet::default(), self.store.head().await.unwrap());
        let mut watch = self.store.watch(&KeyRange::all(), self.revision).await.unwrap();
        while self.revision < head {
            for batch in watch.next().await.unwrap() {
                self.revision = batch.revision;
                self.tracker.apply(&batch, &mut changes);
            }
        }
        changes
    }

    /// No changes yet, marked with the last commit.
    fn parts(&self, urgency: Urgency) -> NodeChanges {
        NodeChanges { mark: ChangeMark { revision: self.revision.as_u64(), urgency }, ..NodeChanges::default() }
    }
}

const NODE: &str = "node-1";

async fn cell() -> Cell {
    cell_over(|engine| Arc::new(engine)).await
}

async fn cell_over(wrap: impl FnOnce(store::engine::Engine) -> Arc<dyn Store>) -> Cell {
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
    let engine = store::memory::open(&world);
    let view = store::View::open(&world, wrap(engine), indexes()).await.unwrap();
    Cell { cloud: Networks::new(&world, view), world }
}

fn requester(project: &str) -> Requester {
    Requester { project: project.parse().unwrap(), admin: false }
}

fn admin() -> Requester {
    Requester { project: "admin".parse().unwrap(), admin: true }
}

impl Cell {
    async fn network(&self, requester: &Requester, name: &str) -> Network {
        let new = NewNetwork { name: name.into(), ..NewNetwork::default() };
        self.cloud.decide(requester, |plan| network::create(plan, new.clone())).await.unwrap()
    }

    async fn try_subnet(&self, requester: &Requester, network: NetworkId, cidr: &str) -> Result<Subnet, NetError> {
        let mode = (cidr.contains("/64")).then_some(Ipv6Mode::Slaac);
        let new = NewSubnet {
            ra_mode: mode,
            address_mode: mode,
            ..NewSubnet::minimal(network, subnet::Range::Own(cidr.parse().unwrap()))
        };
        self.cloud.decide(requester, |plan| subnet::create(plan, new.clone())).await
    }

    async fn subnet(&self, requester: &Requester, network: NetworkId, cidr: &str) -> Subnet {
        self.try_subnet(requester, network, cidr).await.unwrap()
    }

    async fn port(&self, requester: &Requester, network: NetworkId) -> Result<Port, NetError> {
        self.cloud.decide(requester, |plan| port::create(plan, NewPort::on(network))).await
    }

    async fn server(&self, requester: &Requester, network: NetworkId, node: &str) -> (GuestId, Port) {
        let server = GuestId::random(&self.world);
        let request = [PortRequest::Network { network, fixed_ip: None }];
        let needs =
            ServerNeeds { host_name: "web", node: Some(node), zone: "nova", ..ServerNeeds::minimal(server, &request) };
        let ports = self.cloud.decide(requester, |plan| {
            let claimed = claim_ports(plan.reader, &requester.project, 1)?;
            plan.txn.merge(claimed);
            server_ports(plan, &needs, usize::MAX)
        });
        (server, ports.await.unwrap().remove(0))
    }

    async fn migrate(&self, server: GuestId, node: &str) {
        let limits = (usize::MAX, self.world.wall());
        let bound = self.cloud.view().decide(|reader, txn| {
            *txn = bind_ports(reader, server, (Some(node), "nova"), limits)?;
            Ok::<_, NetError>(())
        });
        bound.await.unwrap();
    }

    /// The descriptions of `port` and its network for its node.
    async fn described(&self, port: PortId) -> (NetworkSpec, PortState) {
        let described = self.cloud.read(|reader| {
            let (port, _) = reader.get::<Port>(&port)?.unwrap();
            let mut describer = node::Describer::new(reader);
            Ok((
                describer.network(port.network, NODE, |_| None)?.unwrap(),
                describer.port(&port, node_spec::Documents::default())?.unwrap(),
            ))
        });
        described.await.unwrap()
    }

    /// A tracker of the current state.
    async fn tracker(&self) -> Tracker {
        self.cloud.read(Tracker::open).await.unwrap()
    }

    /// A tracker that can catch up with later commits.
    async fn follower(&self) -> Follower {
        let opened = self.cloud.read(|reader| Ok((Tracker::open(reader)?, reader.revision())));
        let (tracker, revision) = opened.await.unwrap();
        Follower { tracker, revision, store: Arc::clone(self.cloud.view().store()) }
    }

    /// All remaining keys, except counters at zero.
    async fn left(&self) -> Vec<String> {
        let view = self.cloud.view();
        view.read(|reader| {
            let all =
                reader.range(KeyRange::all()).filter(|(_, entry)| entry.record().is_some() || entry.counter() > 0);
            all.map(|(key, _)| key.to_text().into_owned()).collect()
        })
        .await
        .unwrap()
    }
}

#[tokio::test]
async fn deleted_resources_leave_only_the_default_group() {
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await;
    let v4 = cell.subnet(&me, network.id, "10.1.0.0/29").await;
    cell.subnet(&me, network.id, "fd00:1::/64").await;
    let mut ports = Vec::new();
    for _ in 0..5 {
        ports.push(cell.port(&me, network.id).await.unwrap());
    }
    let refused = cell.port(&me, network.id).await;
    assert!(matches!(refused, Err(NetError::NoAddress(_))), "6 hosts, one of them the gateway: {refused:?}");
    for port in &ports {
        let [one, other] = port.fixed_ips.as_slice() else { panic!("{port:?}") };
        assert!(v4.cidr.contains(&one.address) && Some(one.address) != v4.gateway);
        assert_eq!(Some(other.address), address::derived(&"fd00:1::/64".parse().unwrap(), port.mac));
    }
    let in_use = cell.cloud.decide(&me, |plan| subnet::delete(plan, v4.id)).await;
    assert!(matches!(in_use, Err(NetError::InUse { kind: NetResourceKind::Subnet, .. })), "{in_use:?}");
    let in_use = cell.cloud.decide(&me, |plan| network::delete(plan, network.id)).await;
    assert!(matches!(in_use, Err(NetError::InUse { kind: NetResourceKind::Network, .. })), "{in_use:?}");
    for port in ports {
        cell.cloud.decide(&me, |plan| port::delete(plan, port.id)).await.unwrap();
    }
    cell.cloud.decide(&me, |plan| network::delete(plan, network.id)).await.unwrap();
    let left = cell.left().await;
    let kinds: Vec<&str> = left.iter().map(|key| key.rsplit_once('/').map_or("", |(_, last)| last)).collect();
    assert_eq!(left.len(), 4, "{left:?}");
    assert!(kinds.contains(&"security_group") && kinds.contains(&"security_group_rule"), "{left:?}");
}

#[tokio::test]
async fn a_quota_is_claimed_exactly_by_creates_that_race() {
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await;
    cell.subnet(&me, network.id, "10.1.0.0/24").await;
    let limit = [(Resource::Port, Some(10))].into();
    cell.cloud
        .decide(&admin(), |plan| {
            let (txn, quota) = quota::set(plan.reader, &me.project, &limit)?;
            plan.txn.merge(txn);
            Ok(quota)
        })
        .await
        .unwrap();
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..40 {
        let (cloud, me, id) = (cell.cloud.clone(), me.clone(), network.id);
        tasks.spawn(async move { cloud.decide(&me, |plan| port::create(plan, NewPort::on(id))).await });
    }
    let outcomes = tasks.join_all().await;
    let created = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
    let refused = outcomes.iter().filter(|o| matches!(o, Err(NetError::OverQuota(Resource::Port)))).count();
    assert_eq!((created, refused), (10, 30));
    let groups = cell.left().await.iter().filter(|key| key.starts_with("sg-default/")).count();
    assert_eq!(groups, 1);
}

#[tokio::test]
async fn ranges_of_one_network_do_not_overlap_and_those_of_two_may() {
    let cell = cell().await;
    let me = requester("p1");
    let (one, two) = (cell.network(&me, "one").await, cell.network(&me, "two").await);
    cell.subnet(&me, one.id, "10.1.0.0/24").await;
    cell.subnet(&me, two.id, "10.1.0.0/24").await;
    let refused = cell.try_subnet(&me, one.id, "10.1.0.128/25").await.unwrap_err();
    assert!(refused.to_string().contains("overlaps with another subnet"), "{refused}");
    for nonsense in ["224.0.0.0/24", "127.0.0.0/8", "169.254.0.0/16", "10.0.0.0/31", "fe80::/64"] {
        assert!(cell.try_subnet(&me, two.id, nonsense).await.is_err(), "{nonsense}");
    }
}

#[tokio::test]
async fn foreign_networks_are_hidden_and_shared_ones_read_only() {
    let cell = cell().await;
    let (me, other) = (requester("p1"), requester("p2"));
    let network = cell.network(&me, "n").await;
    let subnet = cell.subnet(&me, network.id, "10.1.0.0/24").await;
    let refused = cell.port(&other, network.id).await.unwrap_err();
    assert!(matches!(refused, NetError::NotFound { .. }), "{refused:?}");
    let share = network::Change { shared: Some(true), ..network::Change::default() };
    cell.cloud.decide(&admin(), |plan| network::update(plan, network.id, share.clone())).await.unwrap();
    cell.port(&other, network.id).await.unwrap();
    let wanted = IpRequest { subnet: Some(subnet.id), address: Some("10.1.0.9".parse().unwrap()) };
    let special = [
        NewPort { mac: Some("fa:16:3e:00:00:01".parse().unwrap()), ..NewPort::on(network.id) },
        NewPort { port_security: Some(false), ..NewPort::on(network.id) },
        NewPort { fixed_ips: Some(vec![wanted]), ..NewPort::on(network.id) },
    ];
    for new in special {
        let refused = cell.cloud.decide(&other, |plan| port::create(plan, new.clone())).await.unwrap_err();
        assert!(matches!(refused, NetError::Forbidden(_)), "{refused:?}");
    }
    let refused = cell.cloud.decide(&other, |plan| network::delete(plan, network.id)).await.unwrap_err();
    assert!(matches!(refused, NetError::Forbidden(_)), "{refused:?}");
}

#[tokio::test]
async fn router_interface_owns_gateway_address() {
    let cell = cell().await;
    let me = requester("p1");
    let (one, two) = (cell.network(&me, "one").await, cell.network(&me, "two").await);
    let first = cell.subnet(&me, one.id, "10.1.0.0/24").await;
    let second = cell.subnet(&me, two.id, "10.1.0.0/16").await;
    let router = cell.cloud.decide(&me, |plan| router::create(plan, NewRouter::default())).await.unwrap();
    let add =
        |subnet| cell.cloud.decide(&me, move |plan| router::add_interface(plan, router.id, Interface::Subnet(subnet)));
    let (_, port, _) = add(first.id).await.unwrap();
    assert_eq!(port.fixed_ips[0].address, first.gateway.unwrap());
    let refused = add(second.id).await.unwrap_err();
    assert!(refused.to_string().contains("overlaps"), "{refused}");
    assert!(add(first.id).await.is_err());
    let refused = cell.cloud.decide(&me, |plan| router::delete(plan, router.id)).await.unwrap_err();
    assert!(matches!(refused, NetError::InUse { kind: NetResourceKind::Router, .. }));
    assert!(cell.cloud.decide(&me, |plan| port::delete(plan, port.id)).await.is_err());
    assert!(cell.cloud.decide(&me, |plan| subnet::delete(plan, first.id)).await.is_err());
    let (server, plugged) = cell.server(&me, one.id, NODE).await;
    let interfaces = cell.described(plugged.id).await.0.routers;
    assert_eq!((interfaces.len(), interfaces[0].address.to_string().as_str()), (1, "10.1.0.1/24"));
    let (_, removed, _) =
        cell.cloud.decide(&me, |plan| router::remove_interface(plan, router.id, None, Some(first.id))).await.unwrap();
    assert_eq!(removed.id, port.id);
    cell.subnet(&me, one.id, "fd00:1::/64").await;
    let port = cell.port(&me, one.id).await.unwrap();
    let both = |plan: &mut Plan<'_>| router::add_interface(plan, router.id, Interface::Port(port.id));
    let (_, interface, _) = cell.cloud.decide(&me, both).await.unwrap();
    assert!(!interface.port_security && interface.groups.is_empty());
    assert_eq!(cell.described(plugged.id).await.0.routers.len(), 2, "one interface address per IP version");
    let without = |plan: &mut Plan<'_>| router::remove_interface(plan, router.id, Some(port.id), None);
    cell.cloud.decide(&me, without).await.unwrap();
    cell.cloud.decide(&me, |plan| router::delete(plan, router.id)).await.unwrap();
    assert!(cell.described(plugged.id).await.0.routers.is_empty());
    assert!(cell.cloud.read(|reader| ports_of(reader, server)).await.is_ok());
}

#[tokio::test]
async fn server_ports_are_created_and_fully_released() {
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await;
    cell.subnet(&me, network.id, "10.1.0.0/24").await;
    let existing = cell.port(&me, network.id).await.unwrap();
    let before = cell.left().await;
    let server = GuestId::random(&cell.world);
    let requests = [PortRequest::Network { network: network.id, fixed_ip: None }, PortRequest::Port(existing.id)];
    let needs =
        ServerNeeds { host_name: "web", node: Some(NODE), zone: "nova", ..ServerNeeds::minimal(server, &requests) };
    cell.cloud.read(|reader| check_requests(reader, &me, &requests, &[])).await.unwrap();
    let ports = cell
        .cloud
        .decide(&me, |plan| {
            let claimed = claim_ports(plan.reader, &me.project, 1)?;
            plan.txn.merge(claimed);
            let ports = server_ports(plan, &needs, usize::MAX)?;
            let size = plan.txn.preconditions.len() + plan.txn.ops.len();
            assert!(size <= 16, "two ports, one of them new, take {size} operations");
            Ok(ports)
        })
        .await
        .unwrap();
    assert_eq!(ports[1].id, existing.id);
    assert_eq!(ports[0].device_owner(), "compute:nova");
    // The guest's NICs are in request order, regardless of port age.
    let nics = cell.cloud.read(|reader| ports_of(reader, server)).await.unwrap();
    assert_eq!(nics.iter().map(|(port, _)| port.id).collect::<Vec<_>>(), [ports[0].id, existing.id]);
    assert!(cell.cloud.read(|reader| check_requests(reader, &me, &requests, &[])).await.is_err(), "it is taken");
    assert_eq!(cell.tracker().await.all_on(NODE).ports, ports.iter().map(|port| port.id).collect());
    assert!(
        cell.cloud.decide(&me, |plan| port::delete(plan, ports[0].id)).await.is_err(),
        "the port is attached to the guest"
    );
    let mut released = cell.cloud.read(|reader| release_ports(reader, server, usize::MAX)).await.unwrap();
    released.txn.merge(return_ports(&me.project, released.removed));
    cell.cloud.view().store().commit(released.txn).await.unwrap();
    assert_eq!(cell.left().await, before);
}

#[tokio::test]
async fn shared_network_avoids_the_machines_own_ranges() {
    let cell = cell().await;
    let elsewhere: Vec<ipnet::IpNet> =
        ["10.0.0.0/9", "10.128.0.0/10", "10.192.64.0/18"].map(|net| net.parse().unwrap()).into();
    assert!(!cell.cloud.has_shared_network().await.unwrap());
    cell.cloud.bootstrap(&admin().project, &elsewhere).await.unwrap();
    assert!(cell.cloud.has_shared_network().await.unwrap());
    let ranges = async || {
        let found = cell.cloud.view().read(|reader| reader.all::<Subnet>().map(|one| one.unwrap().0.cidr).collect());
        let ranges: Vec<ipnet::IpNet> = found.await.unwrap();
        ranges
    };
    let created = ranges().await;
    assert_eq!(created.len(), 2);
    for range in &created {
        assert!(!elsewhere.iter().any(|other| address::overlap(range, other)), "{range}");
    }
    // The stored ranges stay, although the host has a route to them through the cell itself.
    cell.cloud.bootstrap(&admin().project, &["10.0.0.0/8".parse().unwrap()]).await.unwrap();
    assert_eq!(ranges().await, created);
}

#[tokio::test]
async fn default_group_members_reach_each_other_across_nodes() {
    let cell = cell().await;
    let (me, other) = (requester("p1"), requester("p2"));
    cell.cloud.bootstrap(&admin().project, &[]).await.unwrap();
    cell.cloud.bootstrap(&admin().project, &[]).await.unwrap();
    let network = cell.cloud.read(|reader| default_network(reader, &me)).await.unwrap().unwrap();
    let (_, one) = cell.server(&me, network, NODE).await;
    let (_, two) = cell.server(&me, network, "node-2").await;
    cell.server(&other, network, "node-2").await;
    let (state, port) = cell.described(one.id).await;
    assert!(state.host_access && state.host_address.is_some() && state.subnets.iter().all(|subnet| subnet.dhcp));
    assert_eq!((port.host_name.as_str(), port.network), ("web", network));
    assert!(port.secured);
    let (ingress, egress): (Vec<_>, Vec<_>) =
        port.rules.iter().partition(|rule| rule.direction == RuleDirection::Ingress);
    let [group] = one.groups[..] else { panic!("{one:?}") };
    assert_eq!(two.groups, [group]);
    assert!(
        ingress.iter().all(|rule| rule.protocol == Protocol::Any && rule.remote == node_spec::Remote::Group(group))
    );
    assert_eq!((ingress.len(), egress.len()), (2, 2));

    let tracker = cell.tracker().await;
    let both = [&one, &two].into_iter().flat_map(|port| &port.fixed_ips);
    let mut expected: Vec<ipnet::IpNet> = both.map(|fixed| fixed.address.into()).collect();
    expected.sort();
    assert_eq!(tracker.members(group), expected);
    assert_eq!(tracker.subscribers(Topic::Group(group)).map(|node| &**node).collect::<Vec<_>>(), [NODE, "node-2"]);
}

#[tokio::test]
async fn tracker_reports_the_nodes_a_commit_affects() {
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await;
    let subnet = cell.subnet(&me, network.id, "10.1.0.0/24").await;
    let (_, first) = cell.server(&me, network.id, "node-1").await;
    let (gone, second) = cell.server(&me, network.id, "node-2").await;
    let [group] = first.groups[..] else { panic!("{first:?}") };
    let (mut follower, on) = (cell.follower().await, |node: &str, parts: NodeChanges| (Arc::from(node), parts));
    let (ports, members) = (Topic::Network(network.id), Topic::Group(group));
    let topics = |changes: &ChangeSet| changes.topics.iter().map(|(it, mark)| (*it, mark.urgency)).collect::<Vec<_>>();
    let all = follower.tracker.all_on("node-1");
    assert_eq!((all.networks, all.ports), ([network.id].into(), [first.id].into()));
    assert_eq!(all.complete, [ports, members].into());

    // The command that creates the guest describes its port, but not its group.
    let (migrant, third) = cell.server(&me, network.id, "node-3").await;
    let changes = follower.next().await;
    let joined = NodeChanges { complete: [ports, members].into(), ..follower.parts(Urgency::Batched) };
    assert_eq!(changes.nodes, [on("node-3", joined)].into());
    assert_eq!(topics(&changes), [(ports, Urgency::Batched), (members, Urgency::Batched)]);

    // An unbound port is still a member of its group, and changes nothing else.
    let port = cell.port(&me, network.id).await.unwrap();
    let changes = follower.next().await;
    assert_eq!((changes.nodes.len(), topics(&changes)), (0, vec![(members, Urgency::Batched)]));
    assert_eq!(follower.tracker.subscribers(members).count(), 3);
    assert_eq!(follower.tracker.members(group).len(), 4);
    let rename = |id| {
        let rename = port::Change { name: Some("x".into()), ..port::Change::default() };
        cell.cloud.decide(&me, move |plan| port::update(plan, id, rename.clone()))
    };
    rename(port.id).await.unwrap();
    assert!(follower.next().await.is_empty());
    rename(second.id).await.unwrap();
    let changes = follower.next().await;
    let renamed = NodeChanges { ports: [second.id].into(), ..follower.parts(Urgency::Prompt) };
    assert_eq!((topics(&changes), changes.nodes), (vec![], [on("node-2", renamed)].into()));

    // The command that removes the guest also removes its port.
    let released = cell.cloud.read(|reader| release_ports(reader, gone, usize::MAX)).await.unwrap();
    cell.cloud.view().store().commit(released.txn).await.unwrap();
    let changes = follower.next().await;
    let left = NodeChanges { unreferenced: [group].into(), ..follower.parts(Urgency::Batched) };
    assert_eq!(changes.nodes, [on("node-2", left)].into());
    assert_eq!(topics(&changes), [(ports, Urgency::Batched), (members, Urgency::Batched)]);
    assert_eq!(follower.tracker.all_on("node-2"), NodeChanges::default());

    let change = subnet::Change { dhcp: Some(false), ..subnet::Change::default() };
    cell.cloud.decide(&me, |plan| subnet::update(plan, subnet.id, change.clone())).await.unwrap();
    let changes = follower.next().await;
    let both =
        |port| NodeChanges { networks: [network.id].into(), ports: [port].into(), ..follower.parts(Urgency::Prompt) };
    assert_eq!(changes.nodes, [on("node-1", both(first.id)), on("node-3", both(third.id))].into());

    cell.migrate(migrant, "node-1").await;
    let changes = follower.next().await;
    assert_eq!(topics(&changes), [(ports, Urgency::Prompt)]);
    assert_eq!(changes.nodes["node-1"].ports, [third.id].into(), "it may have changed during the migration");

    // A running guest that leaves a group loses its access without waiting for a sweep.
    let leave = port::Change { groups: Some(Vec::new()), ..port::Change::default() };
    cell.cloud.decide(&me, |plan| port::update(plan, first.id, leave.clone())).await.unwrap();
    assert!(topics(&follower.next().await).contains(&(members, Urgency::Prompt)));
}

#[tokio::test]
async fn rule_with_a_remote_group_reaches_its_ports_nodes() {
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await;
    cell.subnet(&me, network.id, "10.1.0.0/24").await;
    let (_, port) = cell.server(&me, network.id, "node-1").await;
    let [default] = port.groups[..] else { panic!("{port:?}") };
    let other = cell.cloud.decide(&me, |plan| group::create(plan, "one".into(), String::new(), None)).await.unwrap();
    let mut follower = cell.follower().await;
    let rule = group::NewRule {
        group: default,
        direction: RuleDirection::Ingress,
        ipv6: false,
        protocol: None,
        port_min: None,
        port_max: None,
        remote: Remote::Group(other.id),
        description: String::new(),
    };
    let added = cell.cloud.decide(&me, |plan| group::add_rules(plan, std::slice::from_ref(&rule))).await.unwrap();
    let parts = follower.next().await.nodes.remove("node-1").unwrap();
    let described = |follower: &Follower| NodeChanges { ports: [port.id].into(), ..follower.parts(Urgency::Prompt) };
    assert_eq!(parts, NodeChanges { complete: [Topic::Group(other.id)].into(), ..described(&follower) });
    let topics = [Topic::Network(network.id), Topic::Group(default), Topic::Group(other.id)];
    assert_eq!(follower.tracker.all_on("node-1").complete, topics.into());
    cell.cloud.decide(&me, |plan| group::delete_rule(plan, added[0].1.id, None)).await.unwrap();
    let parts = follower.next().await.nodes.remove("node-1").unwrap();
    assert_eq!(parts, NodeChanges { unreferenced: [other.id].into(), ..described(&follower) });
}

#[tokio::test]
async fn default_group_is_deleted_by_admins_only_and_recreated() {
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await;
    let port = cell.port(&me, network.id).await.unwrap();
    let [first] = port.groups[..] else { panic!("{port:?}") };
    let (me_too, boss) = (me.clone(), admin());
    let delete = |requester: &Requester| {
        let (cloud, requester) = (cell.cloud.clone(), requester.clone());
        async move { cloud.decide(&requester, |plan| group::delete(plan, first)).await }
    };
    assert!(matches!(delete(&me_too).await, Err(NetError::DefaultGroup(_))));
    assert!(matches!(delete(&boss).await, Err(NetError::InUse { kind: NetResourceKind::SecurityGroup, .. })));
    cell.cloud.decide(&me, |plan| port::delete(plan, port.id)).await.unwrap();

    // A concurrent request has just planned a port in it.
    let late = cell.cloud.read(|reader| {
        let mut plan = plan::Plan::new(reader, &cell.world, cell.cloud.picks(), &me);
        port::create(&mut plan, NewPort::on(network.id))?;
        Ok(plan.finish().0)
    });
    let late = late.await.unwrap();
    delete(&boss).await.unwrap();
    let refused = cell.cloud.view().store().commit(late).await;
    assert!(matches!(refused, Err(CommitError::Conflict { .. })), "{refused:?}");
    let left = cell.left().await;
    assert!(!left.iter().any(|key| key.contains(&first.to_string())), "{left:?}");

    let port = cell.port(&me, network.id).await.unwrap();
    let [second] = port.groups[..] else { panic!("{port:?}") };
    assert_ne!(second, first);
    let used = cell.cloud.read(|reader| Ok(quota::used(reader, &me.project, Resource::SecurityGroup)));
    assert_eq!(used.await.unwrap(), 1);
}

#[tokio::test]
async fn unused_group_is_deleted_with_rules_that_name_it() {
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await;
    let create =
        |name: &'static str| cell.cloud.decide(&me, move |plan| group::create(plan, name.into(), String::new(), None));
    let (one, two) = (create("one").await.unwrap(), create("two").await.unwrap());
    assert!(matches!(create("default").await, Err(NetError::DefaultGroup(_))));
    let rule = group::NewRule {
        group: two.id,
        direction: RuleDirection::Ingress,
        ipv6: false,
        protocol: Some("TCP".into()),
        port_min: Some(22),
        port_max: Some(22),
        remote: Remote::Group(one.id),
        description: String::new(),
    };
    let add = |rule| cell.cloud.decide(&me, move |plan| group::add_rules(plan, std::slice::from_ref(&rule)));
    add(rule.clone()).await.unwrap();
    let same = group::NewRule { protocol: Some("6".into()), ..rule.clone() };
    assert!(matches!(add(same).await, Err(NetError::RuleExists(_))));
    for nonsense in [
        group::NewRule { protocol: Some("tpc".into()), ..rule.clone() },
        group::NewRule { protocol: Some("06".into()), ..rule.clone() },
        group::NewRule { protocol: None, ..rule.clone() },
        group::NewRule { port_max: Some(21), ..rule.clone() },
        group::NewRule { remote: Remote::Prefix("fd00::/64".parse().unwrap()), ..rule.clone() },
    ] {
        let refused = add(nonsense).await.unwrap_err();
        assert!(matches!(refused, NetError::Input(_)), "{refused:?}");
    }
    let new = NewPort { groups: Some(vec![one.id]), ..NewPort::on(network.id) };
    let port = cell.cloud.decide(&me, |plan| port::create(plan, new.clone())).await.unwrap();
    let delete = || cell.cloud.decide(&me, |plan| group::delete(plan, one.id));
    assert!(matches!(delete().await, Err(NetError::InUse { kind: NetResourceKind::SecurityGroup, .. })));
    cell.cloud.decide(&me, |plan| port::delete(plan, port.id)).await.unwrap();
    delete().await.unwrap();
    let (left, used) = cell
        .cloud
        .read(|reader| {
            let (group, _) = plan::visible::<SecurityGroup>(reader, &me, &two.id)?;
            Ok((group.rules.len(), quota::used(reader, &me.project, Resource::SecurityRule)))
        })
        .await
        .unwrap();
    assert_eq!((left, used), (2, 6), "the default group's four and two of the group that is left");
}

#[tokio::test]
async fn records_are_read_as_they_were_written() {
    fn check<R: Record + PartialEq + std::fmt::Debug>(record: R) {
        assert_eq!(R::decode(&record.encode()).unwrap(), record);
    }
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await;
    check(cell.subnet(&me, network.id, "10.1.0.0/24").await);
    check(cell.subnet(&me, network.id, "fd00:1::/64").await);
    let (server, port) = cell.server(&me, network.id, NODE).await;
    check(port.clone());
    let (id, standard) = (TrunkId::random(&cell.world), port.standard.clone());
    check(Trunk { id, standard, parent: port.id, admin_state_up: true });
    let holder = Holder::Subport(trunk::Subport { trunk: id, parent: port.id, vlan: 4094 });
    check(Port { holder, trunk: Some(id), ..port.clone() });
    check(Port { holder: Holder::Router(RouterId::from_uuid(Uuid::nil())), ..port.clone() });
    let pair = AllowedPair { address: "10.9.0.0/24".parse().unwrap(), mac: Some(port.mac), with_length: true };
    check(Port { allowed_pairs: vec![pair], ..port });
    check(Network { zone_hints: vec!["nova".into()], ..network });
    let mut group = group::default_of(&cell.world, &me.project);
    group.rules[0].remote = Remote::Prefix("10.0.0.0/8".parse().unwrap());
    group.rules[0].port_min = Some(0);
    group.rules[0].tags.insert("blue".into());
    group.rules[0].revision = 3;
    group.standard.tags.insert("red".into());
    check(group);
    let limits = [(Resource::Port, None), (Resource::Network, Some(3)), (Resource::FloatingIp, Some(2))].into();
    check(Quota { project: me.project, limits });
    assert_eq!(server.to_string().len(), 36);
}

/// A store in which every second commit has an unknown outcome, whether or not it was applied.
struct FlakyStore {
    inner: store::engine::Engine,
    commits: AtomicU64,
}

#[async_trait::async_trait]
impl store::double::Double for FlakyStore {
    fn real(&self) -> &dyn Store {
        &self.inner
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        let sequence = self.commits.fetch_add(1, Ordering::Relaxed);
        if sequence.is_multiple_of(2) && !sequence.is_multiple_of(4) {
            return Err(CommitError::Unknown { reason: "it never arrived".into() });
        }
        let outcome = self.inner.commit(txn).await;
        if sequence.is_multiple_of(4) {
            Err(CommitError::Unknown { reason: "the answer was lost".into() })
        } else {
            outcome
        }
    }
}

#[tokio::test]
async fn unknown_commit_outcome_is_resolved_before_reply() {
    let cell = cell_over(|inner| Arc::new(FlakyStore { inner, commits: AtomicU64::new(0) })).await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await;
    cell.subnet(&me, network.id, "10.1.0.0/24").await;
    let mut ports = Vec::new();
    for _ in 0..4 {
        ports.push(cell.port(&me, network.id).await.unwrap().id);
    }
    let used =
        |resource| cell.cloud.view().try_complete().unwrap().peek(|reader| quota::used(reader, &me.project, resource));
    cell.left().await;
    assert_eq!((used(Resource::Network), used(Resource::Subnet), used(Resource::Port)), (1, 1, 4));
    let rename = port::Change { name: Some("x".into()), ..port::Change::default() };
    for id in &ports {
        let port = cell.cloud.decide(&me, |plan| port::update(plan, *id, rename.clone())).await.unwrap();
        assert_eq!(port.standard.revision, 2, "changed once");
    }
    for id in &ports {
        cell.cloud.decide(&me, |plan| port::delete(plan, *id)).await.unwrap();
    }
    cell.cloud.decide(&me, |plan| network::delete(plan, network.id)).await.unwrap();
    let left = cell.left().await;
    assert_eq!(left.len(), 4, "the default group and its counters: {left:?}");
}
