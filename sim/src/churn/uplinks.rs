//! An operator who puts the shared network on a VLAN, and then changes and removes the bridges of nodes, while servers,
//! subports and load balancers use it and the upgrade is finished.
//!
//! The invariants judge the result. The sweep sends the same requests.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use config::keys::PHYSNETS;
use config::{ChangeRequest, Scope, Slot};
use networks::{NetError, Network, Provider};
use store::Record;

use super::{Storm, rng_for};
use crate::cell::{Answer, Cell};

/// One in this many storms has such an operator.
const STORMS: u64 = 5;
/// The mean number of ticks between two changes. Short ticks let it notice the end of a slow storm in time.
const TICKS: u64 = 10;
const TICK: Duration = Duration::from_millis(100);
const PHYSICAL_NETWORK: &str = "lan";

/// Changes mappings until the storm is over, and then connects all nodes again.
pub(super) async fn run(storm: Arc<Storm>) {
    let cell = &storm.cell;
    if cell.exec.seed() % STORMS != STORMS - 1 {
        return;
    }
    let mut rng = rng_for(cell, "uplinks");
    while !add_segment(cell).await {
        cell.outside.sleep(TICK).await;
        if storm.is_over() {
            return;
        }
    }
    let mut unmapped = BTreeSet::new();
    while !storm.is_over() {
        if rng.chance(1, TICKS * storm.stretch) {
            let node = rng.pick(&cell.nodes()).clone();
            let bridge = *rng.pick(&[None, Some("br-a"), Some("br-b"), Some("br-c")]);
            unmapped.extend(bridge.is_none().then(|| node.clone()));
            map(cell, Scope::Node(node), bridge).await;
        }
        cell.outside.sleep(TICK).await;
    }
    for node in unmapped {
        // A new value is always written, so no unanswered change can take effect after it.
        while !map(cell, Scope::Node(node.clone()), Some("br-last")).await {
            cell.outside.sleep(TICK).await;
        }
    }
}

/// Gives all nodes a physical network, and puts the shared network on it. Returns whether both are confirmed.
///
/// No request changes a network's segment. This edits the record, because all clients use that network.
pub(crate) async fn add_segment(cell: &Cell) -> bool {
    if !map(cell, Scope::Cell, Some("br-lan")).await {
        return false;
    }
    let answer = cell.ask(|control| {
        Box::pin(async move {
            let decided = control.servers.view().decide(|reader, txn| {
                let shared = reader.all::<Network>().flatten().find(|(network, _)| network.shared);
                let Some((network, revision)) = shared else { return Ok::<_, NetError>(false) };
                if network.provider.is_none() {
                    let provider = Provider { physical: PHYSICAL_NETWORK.into(), vlan: Some(7) };
                    txn.create(networks::keys::physical(&provider), node_spec::message::bytes(network.id.as_uuid()));
                    txn.replace(network.key(), revision, Network { provider: Some(provider), ..network }.encode());
                }
                Ok(true)
            });
            decided.await.is_ok_and(|decided| decided.value)
        })
    });
    matches!(answer.await, Answer::Received(true))
}

/// Sets or removes the bridge of the physical network. Returns whether that is confirmed.
pub(crate) async fn map(cell: &Cell, scope: Scope, bridge: Option<&str>) -> bool {
    let value = bridge.map(|bridge| format!("{PHYSICAL_NETWORK}:{bridge}")).unwrap_or_default();
    cell.exec.note("operator", "physnets", &format!("{scope}: {value:?}"));
    let set = ChangeRequest::Set(Slot { key: PHYSNETS.spec().name.into(), scope }, value);
    let answer = cell.ask(move |control| {
        Box::pin(
            async move { config::change(control.ring.world(), control.servers.view(), "operator", &set).await.is_ok() },
        )
    });
    matches!(answer.await, Answer::Received(true))
}
