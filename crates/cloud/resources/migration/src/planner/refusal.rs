//! The reason why a plan has no destination for a server.

use scheduler_core::ReasonKind;
use scheduler_core::plan::{Demand, Plan};

use crate::node_plan::{Cause, ServerPlan};

/// The number of nodes that are named for one reason.
const NAMED_MAX: usize = 3;

/// The plan of a server for which `plan` has no destination.
pub(super) fn explain(plan: &Plan, demand: &Demand) -> ServerPlan {
    let refusals = plan.explain(demand);
    let mut reasons = Vec::new();
    for (reason, (count, hosts)) in &refusals.by_reason {
        // These are the source, and the obstacles, whose own reasons follow.
        if refusals.kinds.get(reason) != Some(&ReasonKind::Tried) {
            let named = &hosts[..hosts.len().min(NAMED_MAX)];
            reasons.push(format!("{}{}: {reason}", named.join(", "), count_rest(*count as usize - named.len())));
        }
    }
    for obstacles in &demand.obstacles {
        let mut others = obstacles.iter().filter(|(host, _)| **host != demand.source);
        if let Some((_, reason)) = others.next() {
            reasons.push(format!("{reason}{}", count_rest(others.count())));
        }
    }
    if reasons.is_empty() {
        return ServerPlan::Stays(Cause::NoHost, "the cell has no other node".to_owned());
    }
    let group_kinds = [ReasonKind::Affinity, ReasonKind::AntiAffinity, ReasonKind::SameHost, ReasonKind::DifferentHost];
    // Capacity is checked last, so a node that lacks it is otherwise suitable.
    let cause = if refusals.kinds.values().any(|kind| matches!(kind, ReasonKind::Insufficient(_))) {
        Cause::Capacity
    } else if refusals.kinds.values().any(|kind| group_kinds.contains(kind)) {
        Cause::Group
    } else {
        Cause::NoHost
    };
    ServerPlan::Stays(cause, format!("no node fits. {}", reasons.join("; ")))
}

fn count_rest(count: usize) -> String {
    if count == 0 { String::new() } else { format!(" (and {count} more)") }
}
