//! The order between the networks of a trunk.
//!
//! A subport's device needs its own network and its parent's tap, which appear in any order. The subport's network owns
//! the device (`subports.rs`). Whichever comes last connects it, and holds only the lock of the subport's network.

use std::collections::BTreeSet;

use driver::{NetworkId, NetworkState, PortState};

use super::NodeNet;
use crate::error::NetError;
use crate::plan::Plan;
use crate::subports;

/// The networks with subports that may have waited for a tap of `state`. `before`: the last description, if it is
/// still fully applied.
pub(super) fn waiting_networks(before: Option<&NetworkState>, state: &NetworkState) -> BTreeSet<NetworkId> {
    let before = before.filter(|before| before.spec.mtu == state.spec.mtu);
    let mut waiting = BTreeSet::new();
    for parent in state.ports.iter().filter(|port| !port.subports().is_empty()) {
        let known = before.and_then(|before| before.ports.iter().find(|port| port.id == parent.id));
        let known: BTreeSet<_> = known.into_iter().flat_map(|port| port.subports()).collect();
        waiting.extend(parent.subports().iter().filter(|it| !known.contains(it)).map(|it| it.network));
    }
    waiting
}

impl NodeNet {
    /// Why this node cannot connect subports, if it cannot.
    pub fn trunk_support(&self) -> Result<(), String> {
        self.trunk_support.clone()
    }

    /// Refuses the tap of a parent whose subports would stay down.
    pub(super) fn check_trunk(&self, port: &PortState) -> Result<(), NetError> {
        if port.subports().is_empty() {
            return Ok(());
        }
        self.trunk_support().map_err(|reason| NetError::NoTrunks { port: port.id, reason })
    }

    /// Connects the subports of a network whose lock the caller holds.
    pub(super) fn connect_subports(&self, plan: &Plan<'_>) -> Result<(), NetError> {
        let Err(reason) = &self.trunk_support else {
            let connected = subports::connect(&self.tag, plan)?;
            return self.announce_ports(plan.spec, &connected);
        };
        // An error would stop every change to the network. The cell knows the reason from the node's facts.
        if let Some(port) = plan.ports.iter().find(|port| port.state.parent().is_some()) {
            tracing::error!(port = %port.state.id, reason, "a subport stays down");
        }
        Ok(())
    }

    /// Connects the subports of these networks. One that is not applied yet does so itself.
    pub(super) fn connect_subports_in(&self, networks: &BTreeSet<NetworkId>) -> Result<(), NetError> {
        for id in networks {
            let network = self.networks.of(id);
            let network = network.lock();
            if let Some(state) = network.state.as_ref().filter(|_| network.is_synced) {
                self.connect_subports(&Plan::of(state, &network.numbers)?)?;
            }
        }
        Ok(())
    }
}
