//! Each node connects a provider network to its own bridge: after an upgrade, and after a change of its mapping that meets
//! a boot, a migration and a killed process.

use std::sync::Arc;
use std::time::Duration;

use config::{ChangeRequest, Scope, Slot};
use migration::NewMigration;
use networks::{Network, NetworkId, Provider};
use servers::migration::MigrationType;
use sim::cell::{Cell, Daemon, Shape, Size, member_of};
use store::{Record, Txn};
use world_sim::exec::Exec;

use super::tenants::{ask, cx, decide, external_network, routed_network, server};
use super::{LIMITS, WINDOW};

const PROJECT: &str = "own";
/// Covers a restart, a migration and the pushes.
const SETTLES_WITHIN: Duration = Duration::from_secs(30);

#[test]
fn uplinks_follow_the_upgrade_and_the_mapping() {
    for seed in 0..8_u32 {
        let exec = Exec::new(seed.into(), false);
        let size = Size { control: Shape::Together, agents: 3, nodes: 1, bucket: false, upgraded: false, large: true };
        let (cell, _exits) = Cell::new(&exec, size);
        exec.block_on(cell.outside_process, LIMITS, run(Arc::clone(&cell), seed)).expect("the run ends");
        assert_eq!(cell.violations(), Vec::<String>::new());
        cell.end();
    }
}

async fn run(cell: Arc<Cell>, seed: u32) {
    cell.net.set_lossless(true);
    cell.daemons().into_iter().for_each(|daemon| cell.start(daemon));
    while !cell.absent().is_empty() {
        cell.outside.sleep(WINDOW).await;
    }
    let nodes = cell.nodes();
    let network = routed_network(&cell, PROJECT, external_network(&cell).await).await;
    server(&cell, PROJECT, network, &nodes[0]).await;
    let stranded = server(&cell, PROJECT, network, &nodes[1]).await.to_string();
    cell.outside.sleep(SETTLES_WITHIN).await;
    map(&cell, &nodes[0], "br-0").await;
    add_segment(&cell, network).await;
    interrupt(&cell, seed, 0).await;
    assert_eq!(list_bridges(&cell, network).await, ["br-0", "", ""]);

    map(&cell, &nodes[2], "br-old").await;
    let booted = server(&cell, PROJECT, network, &nodes[2]).await;
    cell.outside.sleep(choose_delay(seed)).await;
    map(&cell, &nodes[2], "br-2").await;
    assert_eq!(list_bridges(&cell, network).await, ["br-0", "", "br-2"]);
    ask(&cell, move |control| async move {
        control.servers.delete(&cx(&control), &member_of(PROJECT), &booted.to_string()).await
    })
    .await;
    set_physnets(&cell, &nodes[0], "outer:br-ex".to_owned()).await;
    assert_eq!(list_bridges(&cell, network).await, ["", "", ""]);

    // Only the last node is suitable now.
    ask(&cell, move |control| async move {
        let live = NewMigration::of_type(MigrationType::Live);
        control.migrations.migrate_server(&cx(&control), &member_of(PROJECT), &stranded, &live).await
    })
    .await;
    cell.outside.sleep(choose_delay(seed)).await;
    map(&cell, &nodes[2], "br-new").await;
    assert_eq!(list_bridges(&cell, network).await, ["", "", "br-new"]);
    map(&cell, &nodes[2], "br-last").await;
    interrupt(&cell, seed, 2).await;
    assert_eq!(list_bridges(&cell, network).await, ["", "", "br-last"]);
}

/// Makes a network with servers a provider network, as the previous release could leave one.
async fn add_segment(cell: &Cell, id: NetworkId) {
    decide(cell, "admin", move |plan| {
        let (network, revision) = plan.reader().get::<Network>(&id)?.expect("it exists");
        let provider = Provider { physical: "lan".into(), vlan: Some(7) };
        let mut txn = Txn::new();
        txn.create(networks::keys::physical(&provider), node_spec::message::bytes(id.as_uuid()));
        txn.replace(network.key(), revision, Network { provider: Some(provider), ..network }.encode());
        plan.merge(txn);
        Ok(())
    })
    .await;
}

async fn map(cell: &Cell, node: &str, bridge: &str) {
    set_physnets(cell, node, format!("outer:br-ex, lan:{bridge}")).await;
}

async fn set_physnets(cell: &Cell, node: &str, value: String) {
    let set = ChangeRequest::Set(Slot { key: "network.physnets".into(), scope: Scope::Node(node.to_owned()) }, value);
    ask(cell, move |control| async move {
        config::change(control.ring.world(), control.servers.view(), "operator", &set).await.map(drop)
    })
    .await;
}

/// It doubles with each seed, so that a change meets each commit, command and push.
fn choose_delay(seed: u32) -> Duration {
    Duration::from_millis(2 << seed)
}

async fn interrupt(cell: &Arc<Cell>, seed: u32, agent: usize) {
    cell.outside.sleep(choose_delay(seed)).await;
    let victim = if seed.is_multiple_of(2) { Daemon::Store } else { Daemon::Agent(agent) };
    cell.kill(victim);
    cell.start(victim);
}

/// The bridge of the network's uplink on each node, once the cell has settled.
async fn list_bridges(cell: &Cell, network: NetworkId) -> Vec<String> {
    cell.outside.sleep(SETTLES_WITHIN).await;
    cell.nodes().iter().map(|node| cell.machine.uplink_bridge(node, network).unwrap_or_default()).collect()
}
