//! Compares the ports of a load balancer with those that its members need. Pure.

use std::collections::BTreeSet;

use balancers::{BalancerId, BalancerTree, query};
use coordinator::{STEP_OPS_MAX, StepError};
use networks::{BalancerPortRole, Port, SubnetId};
use proto::balancer::state::v1::BalancerOperationState as State;
use store::{Reader, Revision, Txn};

use crate::stale::bytes;

/// The most preconditions and changes that one port needs, with its addresses and floating IPs.
const PORT_OPERATIONS_MAX: usize = 40;

/// Whether a step's transaction may take a further port.
pub(super) fn has_capacity(txn: &Txn) -> bool {
    txn.operations() + PORT_OPERATIONS_MAX <= STEP_OPS_MAX
}

/// A load balancer that is not being deleted. Otherwise the step fails.
pub(super) fn live_tree(reader: &Reader<'_>, id: BalancerId) -> Result<BalancerTree, StepError> {
    let tree = query::load(reader, id)?.filter(|tree| !tree.balancer.deleting);
    tree.ok_or_else(|| StepError::refused("the load balancer was deleted"))
}

/// All ports of a load balancer, the VIP port first.
pub(super) fn all(reader: &Reader<'_>, id: BalancerId) -> Result<Vec<(Port, Revision)>, StepError> {
    networks::balancer::ports_of(reader, id).map_err(StepError::fatal)
}

/// The ports of a load balancer, by their use.
pub(super) struct Ports {
    /// The VIP port, and those that members need.
    pub(super) needed: Vec<(Port, Revision)>,
    /// Those on subnets without members.
    pub(super) unused: Vec<(Port, Revision)>,
    /// The subnets with members and without a port.
    missing: BTreeSet<SubnetId>,
}

impl Ports {
    pub(super) fn of(reader: &Reader<'_>, tree: &BalancerTree) -> Result<Ports, StepError> {
        let mut missing: BTreeSet<SubnetId> = tree.required_subnets().into_values().flatten().collect();
        let (mut needed, mut unused) = (Vec::new(), Vec::new());
        for (port, revision) in all(reader, tree.balancer.id)? {
            let is_needed = if matches!(port.balancer(), Some((_, BalancerPortRole::Members))) {
                port.fixed_ips.first().is_some_and(|fixed| missing.remove(&fixed.subnet))
            } else {
                missing.retain(|subnet| port.fixed_ips.iter().all(|fixed| fixed.subnet != *subnet));
                true
            };
            if is_needed { &mut needed } else { &mut unused }.push((port, revision));
        }
        Ok(Ports { needed, unused, missing })
    }

    /// A subnet that needs a port, and in which the operation has not failed to create one.
    pub(super) fn next_missing(&self, state: &State) -> Option<SubnetId> {
        self.missing.iter().copied().find(|subnet| !state.failed_subnets.contains(&bytes(subnet.as_uuid())))
    }

    /// Whether every subnet with members has a port.
    pub(super) fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }
}
