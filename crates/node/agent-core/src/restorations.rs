//! The state of the node's load balancers that is not logged.

use std::collections::{BTreeMap, BTreeSet};

use driver::{BalancerId, NetworkState};

use crate::ids::SubjectId;
use crate::state::State;

/// The state of the node's balancers in this process.
#[derive(Default)]
pub(crate) struct Restorations {
    pub(crate) unconfirmed: BTreeSet<BalancerId>,
    /// Those that are restored once they are idle.
    pub(crate) due: BTreeSet<BalancerId>,
    /// The number of consecutive failed restorations, and the last reason.
    pub(crate) failures: BTreeMap<BalancerId, (u32, String)>,
}

impl Restorations {
    /// The state at the start of an agent during the host boot `boot`.
    pub(crate) fn open(state: &State, boot: &str) -> Restorations {
        let earlier = state.balancers.placed.values().filter(|balancer| balancer.boot != boot);
        Restorations { unconfirmed: earlier.map(|balancer| balancer.id).collect(), ..Restorations::default() }
    }

    pub(crate) fn is_unconfirmed(&self, subject: SubjectId) -> bool {
        self.unconfirmed.contains(&subject.as_balancer())
    }

    /// Removes the ports of unconfirmed balancers from `network`.
    pub(crate) fn withhold_ports(&self, network: &mut NetworkState) {
        if !self.unconfirmed.is_empty() {
            let others = network.ports.iter().filter(|port| !self.is_unconfirmed(port.guest.into()));
            network.ports = others.cloned().collect();
        }
    }
}
