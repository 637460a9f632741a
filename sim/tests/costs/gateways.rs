//! A router whose server is on a node without the external bridge occupies one further node, and only while it needs one,
//! whichever process is killed during a change.

use std::sync::Arc;
use std::time::Duration;

use config::{ChangeRequest, Scope, Slot};
use networks::RouterNodes;
use sim::cell::{Cell, Daemon, Shape, Size, member_of};
use world_sim::exec::Exec;

use super::tenants::{ask, cx, external_network, routed_network, server};
use super::{LIMITS, WINDOW};

const PROJECT: &str = "own";
/// Covers a restart, the detection of a dead node and the pushes.
const SETTLES_WITHIN: Duration = Duration::from_secs(60);
/// The kill is this much later with each seed, so that it meets each commit and push.
const KILL_STEP: Duration = Duration::from_millis(100);

#[test]
fn dedicated_gateway_survives_kills_and_leaves_nothing() {
    for seed in 0..8_u32 {
        let exec = Exec::new(seed.into(), false);
        let size = Size { control: Shape::Together, agents: 3, nodes: 1, bucket: false, upgraded: true, large: true };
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
    let host = cell.nodes().remove(0);
    let network = routed_network(&cell, PROJECT, external_network(&cell).await).await;
    let id = server(&cell, PROJECT, network, &host).await.to_string();
    assert_eq!(find_gateway(&cell).await, Some(0));

    let slot = Slot { key: "network.physnets".into(), scope: Scope::Node(host) };
    ask(&cell, move |control| async move {
        let set = ChangeRequest::Set(slot, "other:br-other".into());
        config::change(control.ring.world(), control.servers.view(), "operator", &set).await.map(drop)
    })
    .await;
    interrupt(&cell, seed).await;
    let first = find_gateway(&cell).await.expect("another node has the bridge");
    assert_eq!(list_nodes_with_networks(&cell), [0, first]);

    // It misses its release, and returns with the router in its log.
    cell.switch_off(first);
    let second = find_gateway(&cell).await.expect("a third node has the bridge");
    assert_ne!(second, first);
    cell.switch_on(first);
    interrupt(&cell, seed).await;
    let last = find_gateway(&cell).await.expect("both have the bridge");
    assert_eq!(list_nodes_with_networks(&cell), [0, last]);

    ask(&cell, move |control| async move { control.servers.delete(&cx(&control), &member_of(PROJECT), &id).await })
        .await;
    interrupt(&cell, seed).await;
    assert_eq!(find_gateway(&cell).await, None);
    assert!(list_nodes_with_networks(&cell).is_empty());
}

async fn interrupt(cell: &Arc<Cell>, seed: u32) {
    cell.outside.sleep(KILL_STEP * seed).await;
    let victims = if seed.is_multiple_of(2) { vec![Daemon::Store] } else { vec![Daemon::Agent(1), Daemon::Agent(2)] };
    for victim in victims {
        cell.kill(victim);
        cell.start(victim);
    }
}

/// The number of the gateway node, once the cell has settled.
async fn find_gateway(cell: &Cell) -> Option<usize> {
    cell.outside.sleep(SETTLES_WITHIN).await;
    let page =
        ask(
            cell,
            |control| async move { control.servers.view().read(|reader| reader.all::<RouterNodes>().next()).await },
        );
    let (page, _) = page.await?.expect("it is readable");
    let name = page.nodes.get(&page.gateway_node?)?;
    cell.nodes().iter().position(|node| node == name)
}

fn list_nodes_with_networks(cell: &Cell) -> Vec<usize> {
    let nodes = cell.nodes().into_iter().enumerate();
    nodes.filter(|(_, node)| !cell.machine.networks(node).is_empty()).map(|(number, _)| number).collect()
}
