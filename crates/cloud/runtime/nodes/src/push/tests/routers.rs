//! Tests of the stored nodes of a router, and of the updates that its nodes receive when they change.

use networks::router::{self, Interface, NewRouter};
use networks::{RouterId, RouterNodes, Subnet, SubnetId, release_ports};
use node_spec::underlay::{NodeAddress, SIMULATED_ADDRESS};
use node_spec::{RouterNodeTables, RouterNodeUpdate};
use proto::agent::v1::shared_update::Subject;
use proto::coordinator::v1::SessionRequest;
use store::Record;

use super::differences::{Cell, subjects};
use super::*;
use crate::enrol::enrol;

/// The requests to each node, in the order of their names.
type Requests = Vec<Vec<wire::ApplyNetworksRequest>>;

/// Adds a router to the network.
async fn add_router(cell: &Cell) -> (RouterId, SubnetId) {
    let subnet = cell.cloud.read(|reader| {
        let mut subnets = reader.all::<Subnet>().map(|it| it.unwrap().0);
        Ok(subnets.find(|it| it.network == cell.network && it.cidr.addr().is_ipv4()).unwrap().id)
    });
    let subnet = subnet.await.unwrap();
    let id = cell.cloud.decide(&cell.me, |plan| router::create(plan, NewRouter::default())).await.unwrap().id;
    cell.cloud.decide(&cell.me, |plan| router::add_interface(plan, id, Interface::Subnet(subnet))).await.unwrap();
    (id, subnet)
}

/// Deletes the server of a node.
pub(super) async fn leave(cell: &Cell, node: &str) {
    let released = cell.cloud.read(|reader| {
        let port = reader.all::<Port>().map(|it| it.unwrap().0).find(|port| port.node() == Some(node)).unwrap();
        release_ports(reader, port.server().unwrap(), usize::MAX)
    });
    cell.cloud.view().store().commit(released.await.unwrap().txn).await.unwrap();
}

/// The stored pages, each with its revision.
pub(super) async fn pages(cell: &Cell) -> Vec<(RouterNodes, u64)> {
    let all = cell.cloud.read(|reader| {
        Ok(reader.all::<RouterNodes>().map(Result::unwrap).map(|(page, revision)| (page, revision.as_u64())).collect())
    });
    all.await.unwrap()
}

async fn stored(cell: &Cell) -> BTreeMap<u16, String> {
    pages(cell).await.into_iter().flat_map(|(page, _)| page.nodes).collect()
}

/// Applies the router nodes in the requests to one node, and returns those of `router`.
fn apply(
    tables: &mut RouterNodeTables,
    requests: &[wire::ApplyNetworksRequest],
    router: RouterId,
) -> BTreeMap<u16, String> {
    for subject in requests.iter().flat_map(subjects) {
        let Subject::Locations(update) = subject else { continue };
        let routers: Vec<RouterNodeUpdate> = node_spec::message::all(update.routers).unwrap();
        let _has_changed = if update.has_all_routers { tables.replace(&routers) } else { tables.change(&routers) };
    }
    tables.get(&router.to_string()).unwrap().iter().map(|(index, node)| (index, node.to_owned())).collect()
}

/// The cost of a create that brings a node to a router of this many: the bytes of its stored nodes, the bytes sent to each
/// other node, and the nodes that get its description.
async fn cost_of_joining(nodes: usize) -> [usize; 3] {
    let cell = Cell::start(nodes + 1, Format::PREVIOUS).await;
    leave(&cell, "n0").await;
    add_router(&cell).await;
    cell.requests().await;
    let before = cell.cloud.view().revision().as_u64();
    cell.create(0..1).await;
    let requests: Requests = cell.requests().await;
    let written = pages(&cell).await.into_iter().filter(|(_, revision)| *revision > before);
    let sent = requests[1..].iter().map(|requests| requests.iter().map(Message::encoded_len).sum());
    let described = requests.iter().filter(|requests| requests.iter().any(|request| !request.routers.is_empty()));
    let own = requests[0].iter().flat_map(|request| &request.routers).next_back().unwrap();
    assert_eq!((own.node_index as usize, own.peers.len(), own.has_network_peers), (nodes + 1, 0, true));
    [written.map(|(page, _)| page.encode().len()).sum(), sent.max().unwrap(), described.count()]
}

#[test]
fn joining_costs_the_same_in_a_larger_router() {
    world_sim::run(async {
        let (small, large) = (cost_of_joining(62).await, cost_of_joining(222).await);
        assert!(small[0] < 800 && small[1] < 1_500 && small[2] == 1, "{small:?}");
        assert!(small.iter().zip(large).all(|(small, large)| large * 10 <= small * 12), "{small:?} {large:?}");
    });
}

#[test]
fn nodes_keep_their_index_through_upgrade_and_changes() {
    world_sim::run(async {
        let cell = Cell::start(70, Format::PREVIOUS).await;
        let (router, subnet) = add_router(&cell).await;
        cell.requests().await;
        leave(&cell, "n7").await;
        cell.requests().await;

        let (before, mut tables) = (stored(&cell).await, RouterNodeTables::default());
        cell.set_format(Format::CURRENT);
        assert_eq!(apply(&mut tables, &cell.requests().await[0], router), before);
        let sizes: Vec<usize> = pages(&cell).await.iter().map(|(page, _)| page.nodes.len()).collect();
        assert_eq!((sizes, &stored(&cell).await), (vec![32, 32, 5], &before));

        let index_of = |all: &BTreeMap<u16, String>, node: &str| all.iter().find(|it| it.1 == node).map(|it| *it.0);
        for node in ["n10", "n50", "n9"] {
            leave(&cell, node).await;
        }
        assert_eq!(apply(&mut tables, &cell.requests().await[0], router).len(), 66);
        cell.create(9..10).await;
        let now = apply(&mut tables, &cell.requests().await[0], router);
        assert_eq!((&now, index_of(&now, "n9")), (&stored(&cell).await, index_of(&before, "n10")));
        assert!(now.iter().all(|(index, node)| node == "n9" || before[index] == *node));

        cell.cloud.decide(&cell.me, |plan| router::remove_interface(plan, router, None, Some(subnet))).await.unwrap();
        cell.cloud.decide(&cell.me, |plan| router::delete(plan, router)).await.unwrap();
        cell.requests().await;
        assert_eq!(pages(&cell).await, []);
    });
}

#[test]
fn node_that_leaves_a_router_is_released_from_it() {
    world_sim::run(async {
        for (format, releases) in [(Format::V4, 0), (Format::V5, 1)] {
            let cell = Cell::start(2, format).await;
            add_router(&cell).await;
            cell.requests().await;
            let receive = async || -> Vec<wire::RouterState> {
                cell.requests().await.swap_remove(0).into_iter().flat_map(|request| request.routers).collect()
            };
            leave(&cell, "n0").await;
            let received = receive().await;
            assert_eq!(received.len(), releases);
            assert!(received.iter().all(|router| router.node_index == 0 && router.networks.is_empty()));

            cell.create(0..1).await;
            assert_ne!(receive().await.last().unwrap().node_index, 0);
        }
    });
}

#[test]
fn another_node_is_the_finder_once_one_is_gone() {
    world_sim::run(async {
        let cell = Cell::start(3, Format::PREVIOUS).await;
        let (router, _) = add_router(&cell).await;
        cell.requests().await;
        let finder = async |gone: &[String]| {
            cell.connect_all_but(gone);
            cell.requests().await;
            let (page, _) = pages(&cell).await.remove(0);
            assert_eq!(page.router, router);
            page.nodes[&page.finders[&cell.network]].clone()
        };
        let first = finder(&[]).await;
        let second = finder(std::slice::from_ref(&first)).await;
        assert_ne!(second, first);
        assert_eq!(finder(&[]).await, second, "a returning node changes nothing");
        let all = ["n0", "n1", "n2"].map(str::to_owned);
        assert_eq!(finder(&all).await, second, "their hosts may still be up");
    });
}

#[test]
fn simulated_node_is_no_finder_beside_a_real_one() {
    world_sim::run(async {
        let (cell, settings) = (Cell::start(2, Format::PREVIOUS).await, Settings::defaults());
        add_router(&cell).await;
        let finder = async || {
            cell.requests().await;
            let (page, _) = pages(&cell).await.remove(0);
            page.nodes[&page.finders[&cell.network]].clone()
        };
        let report = |fact: &str, value: &str| SessionRequest {
            endpoint: "192.0.2.1:5010".into(),
            facts: [(fact.to_owned(), value.to_owned())].into(),
            ..SessionRequest::default()
        };
        let simulated = finder().await;
        let real = if simulated == "n0" { "n1" } else { "n0" };
        let address = NodeAddress::simulated_fact("[2001:db8::1]:4789".parse().unwrap(), &[1; 32]);
        let request = report(SIMULATED_ADDRESS, &address);
        enrol(&cell.world, cell.cloud.view(), &settings, &simulated, &request).await.unwrap();
        assert_eq!(finder().await, simulated, "no real node is known");

        let request = report("wireguard", address.split_once(' ').unwrap().1);
        enrol(&cell.world, cell.cloud.view(), &settings, real, &request).await.unwrap();
        assert_eq!(finder().await, real);
        cell.connect_all_but(&[real.to_owned()]);
        assert_eq!(finder().await, real, "its host may still be up");
    });
}
