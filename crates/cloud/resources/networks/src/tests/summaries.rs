//! The summaries of a tracker that was just loaded, compared with every earlier state of a node.

use std::collections::BTreeMap;

use node_spec::location::RouterUpdates;
use node_spec::summary::{GroupSummary, LocationSummary};
use node_spec::{GroupState, LocationTable, LocationUpdate, PortTable, RouterNodeTables, VersionedState};

use super::*;

/// The state of [`NODE`] after complete updates.
struct Replica {
    ports: PortTable,
    routers: RouterNodeTables,
    group: VersionedState<GroupState>,
}

fn replicate(tracker: &Tracker, network: NetworkId, group: GroupId) -> Replica {
    let update = LocationUpdate::decode(tracker.locations(network, 0), NODE).unwrap();
    let mut table = LocationTable::default();
    table.apply(&update, |_, _| {});
    let RouterUpdates::Complete(all) = &update.routers else { panic!("the update is complete") };
    let mut routers = RouterNodeTables::default();
    routers.replace(all);
    let group = GroupState { id: group, members: tracker.members(group).into_iter().collect() };
    Replica { ports: table.ports().clone(), routers, group: VersionedState::new(tracker.revision(), group) }
}

fn summarize(tracker: &Tracker, network: NetworkId) -> LocationSummary {
    let update = LocationUpdate::decode(tracker.summarize_locations(network).unwrap(), NODE).unwrap();
    LocationSummary { remote_ports: tracker.count_remote_ports(network, NODE), ..update.summary().unwrap() }
}

#[tokio::test]
async fn only_current_copies_match_a_summary() {
    let cell = cell().await;
    let me = requester("p1");
    let network = cell.network(&me, "n").await.id;
    let subnet = cell.subnet(&me, network, "10.1.0.0/28").await.id;
    let router = cell.cloud.decide(&me, |plan| router::create(plan, NewRouter::default())).await.unwrap().id;
    let group = cell.server(&me, network, NODE).await.1.groups[0];
    let mut follower = cell.follower().await;
    let mut servers = Vec::new();
    let mut replicas = Vec::new();
    let mut seed = 1_usize;
    for step in 0..150 {
        seed = seed.wrapping_mul(1_103_515_245).wrapping_add(12_345);
        let node = format!("node-{}", (seed >> 8) % 5);
        let chosen = (seed >> 12) % servers.len().max(1);
        let action = if servers.is_empty() { 0 } else { (seed >> 20) % 7 };
        match action {
            0 | 1 if servers.len() < 8 => servers.push(cell.server(&me, network, &node).await.0),
            2 => cell.migrate(servers[chosen], &node).await,
            3 if follower.tracker.runs(NODE, router) => {
                cell.cloud
                    .decide(&me, |plan| router::remove_interface(plan, router, None, Some(subnet)))
                    .await
                    .unwrap();
            }
            3 => {
                cell.cloud
                    .decide(&me, |plan| router::add_interface(plan, router, Interface::Subnet(subnet)))
                    .await
                    .unwrap();
            }
            4 => {
                let mut txn = Txn::new();
                let plan = follower.tracker.plan_nodes(router);
                if plan.is_some_and(|plan| plan.write(&mut txn, None, &BTreeMap::new())) {
                    cell.cloud.view().store().commit(txn).await.unwrap();
                }
            }
            _ => {
                let server = servers.swap_remove(chosen);
                let mut released = cell.cloud.read(|reader| release_ports(reader, server, usize::MAX)).await.unwrap();
                released.txn.merge(return_ports(&me.project, released.removed));
                cell.cloud.view().store().commit(released.txn).await.unwrap();
            }
        }
        follower.next().await;
        replicas.push(replicate(&follower.tracker, network, group));
        // An unrelated commit makes the loaded state newer than every copy.
        cell.network(&requester(&format!("other{step}")), "n").await;
        let current = replicas.last().unwrap();
        for tracker in [&follower.tracker, &cell.tracker().await] {
            let locations = summarize(tracker, network);
            let members = GroupSummary::try_from(tracker.summarize_group(group).unwrap()).unwrap();
            let has_locations = |copy: &Replica| locations.matches(copy.group.revision, &copy.ports, &copy.routers);
            assert!(has_locations(current) && members.matches(&current.group), "step {step}");
            for copy in replicas.iter().filter(|copy| has_locations(copy)) {
                assert_eq!((&copy.ports, &copy.routers), (&current.ports, &current.routers), "step {step}");
            }
            for copy in replicas.iter().filter(|copy| members.matches(&copy.group)) {
                assert_eq!(copy.group.value, current.group.value, "step {step}");
            }
        }
    }
}
