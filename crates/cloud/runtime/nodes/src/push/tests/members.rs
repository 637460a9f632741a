//! Tests that no node admits a port outside a group because it has the address of a deleted member.

use std::net::IpAddr;

use bytes::Bytes;
use networks::{GroupId, PortRequest, PortSecurity, SecurityGroup, ServerNeeds, group};
use node_spec::{GuestId, MemberSet};

use super::differences::Cell;
use super::*;

/// With this many nodes, sweeps and resynchronizations take more than two seconds.
pub(super) const NODES: usize = 250;
/// The last node in the order of resynchronizations.
pub(super) const LAST_NODE: &str = "n99";
/// The duration of a prompt push.
pub(super) const PROMPTLY: Duration = GATHER.saturating_mul(2);

/// An agent's copies of groups.
#[derive(Default)]
pub(super) struct GroupCopies(BTreeMap<Bytes, BTreeSet<IpAddr>>);

impl GroupCopies {
    pub(super) fn apply(&mut self, update: &wire::MemberUpdate) {
        let members = self.0.entry(update.group.clone()).or_default();
        if update.since == 0 {
            members.clear();
        }
        for range in update.removed.iter().flat_map(|set| Vec::from_iter(MemberSet::try_from(set).unwrap().iter())) {
            members.remove(&range.addr());
        }
        for range in update.added.iter().flat_map(|set| Vec::from_iter(MemberSet::try_from(set).unwrap().iter())) {
            members.insert(range.addr());
        }
    }

    pub(super) fn count(&self, group: &Bytes) -> u64 {
        self.0.get(group).map_or(0, |members| members.len() as u64)
    }

    fn admits(&self, address: IpAddr) -> bool {
        self.0.values().any(|members| members.contains(&address))
    }
}

/// Creates a server in the default group, which admits its own members.
async fn create_member(cell: &Cell, node: &str) -> Port {
    let requests = [PortRequest::Network { network: cell.network, fixed_ip: None }];
    let needs = ServerNeeds { node: Some(node), ..ServerNeeds::minimal(GuestId::random(&cell.world), &requests) };
    cell.create_ports(&needs).await.remove(0)
}

/// Creates a server without groups on the first node.
async fn create_outsider(cell: &Cell, address: IpAddr) {
    let requests = [PortRequest::Network { network: cell.network, fixed_ip: Some(address) }];
    let security = [PortSecurity { is_enabled: true, groups: Vec::new() }];
    let needs = ServerNeeds::minimal(GuestId::random(&cell.world), &requests);
    cell.create_ports(&ServerNeeds { node: Some("n0"), security: &security, ..needs }).await;
}

async fn delete(cell: &Cell, port: &Port) {
    let server = port.server().unwrap();
    let released = cell.cloud.read(|reader| networks::release_ports(reader, server, usize::MAX)).await.unwrap();
    cell.cloud.view().store().commit(released.txn).await.unwrap();
}

/// Causes two sweeps. They use up the credit, so the next one is more than a second away.
async fn delay_sweeps(cell: &Cell) {
    cell.create(0..1).await;
    cell.world.sleep(GATHER).await;
    cell.create(0..1).await;
    cell.world.sleep(4 * GATHER).await;
}

fn count_admitting(cell: &Cell, address: IpAddr) -> usize {
    cell.find_nodes(|agent| agent.groups.admits(address)).len()
}

/// The nodes that have received a push that makes them current.
pub(super) fn find_resynced(cell: &Cell) -> Vec<&str> {
    cell.find_nodes(|agent| agent.requests.iter().any(|request| request.known.is_some()))
}

#[test]
fn reuse_of_an_address_removes_its_deleted_member_at_once() {
    world_sim::run(async {
        let cell = Cell::start(NODES, Format::CURRENT).await;
        let member = create_member(&cell, "n1").await;
        let address = member.fixed_ips[0].address;
        cell.requests().await;

        delay_sweeps(&cell).await;
        delete(&cell, &member).await;
        cell.world.sleep(PROMPTLY).await;
        assert_eq!(count_admitting(&cell, address), NODES, "the deletion waits for a sweep");

        create_outsider(&cell, address).await;
        cell.world.sleep(PROMPTLY).await;
        assert_eq!(count_admitting(&cell, address), 0, "on the outsider's node and on all others");
    });
}

#[test]
fn restarted_coordinator_removes_deleted_members_at_once() {
    world_sim::run(async {
        let mut cell = Cell::start(NODES, Format::CURRENT).await;
        let member = create_member(&cell, "n1").await;
        let address = member.fixed_ips[0].address;
        cell.requests().await;
        assert_eq!(count_admitting(&cell, address), NODES);

        cell.stop_coordinator();
        delete(&cell, &member).await;
        cell.start_coordinator().await;
        cell.world.sleep(PROMPTLY).await;
        assert_eq!(count_admitting(&cell, address), 0);
        let resynced = find_resynced(&cell).len();
        assert!(resynced < NODES / 2, "the rest of the state is still spread, but {resynced} nodes have it");

        cell.world.sleep(Duration::from_secs(20)).await;
        assert_eq!(find_resynced(&cell).len(), NODES);
    });
}

#[test]
fn node_that_rejoins_a_group_gets_its_members_at_once() {
    world_sim::run(async {
        let cell = Cell::start(NODES, Format::CURRENT).await;
        let member = create_member(&cell, "n1").await;
        let address = member.fixed_ips[0].address;
        cell.requests().await;
        let ports = cell.cloud.read(|reader| Ok(Vec::from_iter(reader.all::<Port>().map(|it| it.unwrap().0))));
        let ports = ports.await.unwrap();
        let last_of_node = ports.iter().find(|port| port.tap_node() == Some(LAST_NODE)).unwrap();

        delay_sweeps(&cell).await;
        delete(&cell, last_of_node).await;
        delete(&cell, &member).await;
        create_outsider(&cell, address).await;
        cell.world.sleep(PROMPTLY).await;
        assert_eq!(cell.find_nodes(|agent| agent.groups.admits(address)), [LAST_NODE], "no rule uses that copy");

        create_member(&cell, LAST_NODE).await;
        cell.world.sleep(PROMPTLY).await;
        assert_eq!(count_admitting(&cell, address), 0);
    });
}

async fn delete_first_rule(cell: &Cell, id: GroupId) {
    let deleted = cell.cloud.decide(&cell.me, |plan| {
        let (group, _) = plan.reader().get::<SecurityGroup>(&id)?.unwrap();
        group::delete_rule(plan, group.rules[0].id, None)
    });
    deleted.await.unwrap();
}

#[test]
fn rule_removed_during_a_restart_ends_the_resync_delay() {
    world_sim::run(async {
        let mut cell = Cell::start(NODES, Format::CURRENT).await;
        let group = create_member(&cell, "n1").await.groups[0];
        cell.requests().await;

        cell.stop_coordinator();
        delete_first_rule(&cell, group).await;
        cell.start_coordinator().await;
        cell.world.sleep(PROMPTLY).await;
        assert_eq!(find_resynced(&cell).len(), NODES);
    });
}
