//! Differences of port locations and group members, compared with the records.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use node_spec::{MemberSet, packed};

use super::*;

/// A node's copy of one network and one group.
#[derive(Default)]
struct Replica {
    /// The revision of its last push, and of its copies.
    revision: u64,
    ports: BTreeMap<PortId, String>,
    peers: BTreeSet<String>,
    members: BTreeSet<IpNet>,
}

impl Replica {
    /// Applies the updates for its revision. Returns how many ports they name.
    fn update(&mut self, tracker: &Tracker, network: NetworkId, group: GroupId) -> usize {
        let mut peers = Vec::new();
        let since = tracker.base(Topic::Network(network), self.revision);
        let locations = tracker.locations_with_peers(network, since, |node, _| peers.push(node.to_owned()));
        let members = tracker.member_update(group, tracker.base(Topic::Group(group), self.revision));
        assert!(locations.since.max(members.since) <= self.revision, "there is no gap");
        if locations.since == 0 {
            self.ports.clear();
        }
        let mut named = 0;
        for port in packed::ports(&locations).map(Result::unwrap) {
            self.ports.insert(port.port, locations.names[port.node].clone());
            named += 1;
        }
        for port in packed::removed(&locations).unwrap() {
            self.ports.remove(&port);
            named += 1;
        }
        self.peers.extend(peers);
        self.peers.retain(|peer| self.ports.values().any(|node| node == peer));
        let removed = MemberSet::try_from(&members.removed.unwrap_or_default()).unwrap();
        self.members.retain(|member| members.since > 0 && !removed.contains(*member));
        self.members.extend(MemberSet::try_from(&members.added.unwrap()).unwrap().iter());
        self.revision = locations.revision;
        named
    }
}

#[tokio::test]
async fn differences_reproduce_the_records() {
    let (cell, me) = (cell().await, requester("p1"));
    let network = cell.network(&me, "n").await.id;
    // Addresses are reused soon.
    cell.subnet(&me, network, "10.1.0.0/28").await;
    let (first, port) = cell.server(&me, network, NODE).await;
    let (group, mut servers, mut follower) = (port.groups[0], vec![(first, port.id)], cell.follower().await);
    let mut replicas = [1, 3, 17].map(|interval| (interval, Replica::default()));
    let mut seed = 1_usize;
    for step in 0..400_usize {
        seed = seed.wrapping_mul(1_103_515_245).wrapping_add(12_345);
        let (node, chosen) = (format!("node-{}", (seed >> 8) % 5), (seed >> 12) % servers.len().max(1));
        let action = if servers.is_empty() { 0 } else { (seed >> 20) % 6 };
        match action {
            0 | 1 if servers.len() < 10 => {
                let (server, port) = cell.server(&me, network, &node).await;
                servers.push((server, port.id));
            }
            2 => cell.migrate(servers[chosen].0, &node).await,
            3 => {
                // Several ports contribute this range.
                let pair = AllowedPair { address: "10.9.0.0/24".parse().unwrap(), mac: None, with_length: true };
                let allowed_pairs = Some(vec![pair; step % 2]);
                let change = port::Change { allowed_pairs, ..port::Change::default() };
                cell.cloud.decide(&me, |plan| port::update(plan, servers[chosen].1, change.clone())).await.unwrap();
            }
            _ => {
                let (server, _) = servers.swap_remove(chosen);
                let mut released = cell.cloud.read(|reader| release_ports(reader, server, usize::MAX)).await.unwrap();
                released.txn.merge(return_ports(&me.project, released.removed));
                cell.cloud.view().store().commit(released.txn).await.unwrap();
            }
        }
        follower.next().await;
        let ports = cell.cloud.read(|reader| plan::ports(reader, keys::PortTerm::Network(network))).await.unwrap();
        let ports: Vec<Port> = ports.into_iter().map(|(port, _)| port).collect();
        let located: BTreeMap<_, _> = ports.iter().map(|port| (port.id, port.node().unwrap().to_owned())).collect();
        let own = ports.iter().map(|port| IpNet::from(port.fixed_ips[0].address));
        let members = own.chain(ports.iter().flat_map(|port| &port.allowed_pairs).map(|pair| pair.address)).collect();
        for (interval, replica) in replicas.iter_mut().filter(|(interval, _)| step.is_multiple_of(*interval)) {
            let named = replica.update(&follower.tracker, network, group);
            assert_eq!((&replica.ports, &replica.members), (&located, &members), "step {step}");
            assert_eq!(replica.peers, located.values().cloned().collect(), "step {step}");
            assert!(named <= 1 || *interval > 1 || step == 0, "{named} ports for one change");
        }
        if step.is_multiple_of(40) {
            follower.tracker.forget_changes(replicas[0].1.revision);
        }
    }
}

#[tokio::test]
async fn routed_network_reaches_only_the_nodes_of_its_router() {
    let (cell, me) = (cell().await, requester("p1"));
    let external = cell.external().await;
    let (router, inner, _) = cell.routed_network(&me, external).await;
    let other = cell.network(&me, "other").await.id;
    let subnet = cell.subnet(&me, other, "10.2.0.0/24").await;
    cell.server(&me, inner, "a").await;
    cell.server(&me, other, "b").await;
    let mut follower = cell.follower().await;
    assert!(!follower.tracker.is_subscriber(Topic::Network(inner), "b"));

    cell.cloud.decide(&me, |plan| router::add_interface(plan, router, Interface::Subnet(subnet.id))).await.unwrap();
    let changes = follower.next().await;
    assert!(changes.nodes["a"].complete.contains(&Topic::Network(other)));
    assert!(changes.nodes["b"].complete.contains(&Topic::Network(inner)));
    assert_eq!(follower.tracker.subscribers(Topic::Network(inner)).count(), 2);

    cell.server(&me, inner, "a").await;
    let changes = follower.next().await;
    assert!(changes.nodes.is_empty() && changes.routers.is_empty() && changes.router_nodes.is_empty(), "{changes:?}");
    cell.server(&me, inner, "c").await;
    assert_eq!(follower.next().await.router_nodes, [router].into());

    cell.routed_network(&requester("p2"), external).await;
    let changes = follower.next().await;
    assert!(changes.nodes.is_empty() && !changes.routers.contains_key(&router), "{changes:?}");
}

#[tokio::test]
async fn routers_follow_the_gateway_of_their_external_subnet() {
    let cell = cell().await;
    let external = cell.external().await;
    let (router, ..) = cell.routed_network(&requester("p1"), external).await;
    let subnet =
        cell.cloud.read(|reader| router::gateway_port(reader, router)).await.unwrap().unwrap().fixed_ips[0].subnet;
    let mut follower = cell.follower().await;
    let mut resent = async |change: subnet::Change| {
        cell.cloud.decide(&admin(), |plan| subnet::update(plan, subnet, change.clone())).await.unwrap();
        follower.next().await.routers.into_keys().collect::<Vec<_>>()
    };
    assert_eq!(resent(subnet::Change { name: Some("other".into()), ..Default::default() }).await, []);
    assert_eq!(resent(subnet::Change { gateway: Some(None), ..Default::default() }).await, [router]);
}

#[tokio::test]
async fn wide_router_is_stored_in_several_commits() {
    let (cell, me) = (cell().await, requester("p1"));
    let (router, inner, _) = cell.routed_network(&me, cell.external().await).await;
    cell.server(&me, inner, "stays").await;
    // As stored below format 3, for nodes that have left since.
    let names: Vec<String> = (0..3000).map(|number| format!("n{number}")).collect();
    let nodes = names.iter().map(String::as_str).chain(["stays"]).collect();
    let (listed, mut txn) = (RouterNodes::numbered(router, &nodes, None, &BTreeMap::new()), Txn::new());
    txn.create(listed.key(), listed.encode());
    let (mut follower, mut commits) = (cell.follower().await, 0);
    loop {
        cell.cloud.view().store().commit(std::mem::take(&mut txn)).await.unwrap();
        follower.next().await;
        if !follower.tracker.plan_nodes(router).unwrap().write(&mut txn, Some("stays"), &BTreeMap::new()) {
            break;
        }
        commits += 1;
    }
    let stored = cell.cloud.read(|reader| {
        let stored = router_nodes::StoredNodes::of(reader, router)?.unwrap();
        let sizes: Vec<usize> = stored.pages().map(|page| page.unwrap().nodes.len()).collect();
        let loaded = Tracker::open(reader)?.gateway_node(router).map(ToString::to_string);
        Ok((sizes, stored.index_of("stays", router_nodes::KnownIndex::default())?, loaded))
    });
    assert_eq!((commits, stored.await.unwrap()), (3, (vec![0, 1], Some(3001), Some("stays".to_owned()))));
    // The gateway node is named in the first page and listed in a later one.
    for tracker in [&follower.tracker, &cell.tracker().await] {
        assert_eq!(Vec::from_iter(tracker.gateways_on("stays")), [*router.as_uuid()]);
        assert!(!tracker.plan_nodes(router).unwrap().write(&mut Txn::new(), Some("stays"), &BTreeMap::new()));
    }
}

#[tokio::test]
async fn ports_fill_the_subnets_in_order() {
    let (cell, me) = (cell().await, requester("p1"));
    let network = cell.network(&me, "n").await.id;
    let first = cell.subnet(&me, network, "10.1.0.0/29").await.id;
    let second = cell.subnet(&me, network, "10.2.0.0/30").await.id;
    for expected in [first, first, first, first, first, second] {
        assert_eq!(cell.port(&me, network).await.unwrap().fixed_ips[0].subnet, expected);
    }
    assert!(matches!(cell.port(&me, network).await, Err(NetError::NoAddress(_))));
}
