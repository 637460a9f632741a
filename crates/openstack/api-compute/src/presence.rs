//! The liveness of node agents, as shown by services, hypervisors, zones and servers.

use std::collections::BTreeMap;

use api::time::iso_micro;
use names::Status;
use pki::Role;
use serde_json::{Value, json};

use crate::Compute;

/// The status of each node's agent; unlisted nodes are unknown.
pub(crate) type Presence = BTreeMap<String, Status>;

/// The status of all agents.
pub(crate) fn presence(cloud: &Compute) -> Presence {
    let agents = cloud.directory.of(Role::Agent);
    agents.into_iter().map(|listing| (listing.identity.name.clone(), listing.status.clone())).collect()
}

/// Whether the agent of `node` is alive.
pub(crate) fn is_up(presence: &Presence, node: &str) -> bool {
    presence.get(node).is_some_and(|status| *status == Status::Alive)
}

/// As [`is_up`], without reading the status of all agents.
pub(crate) fn is_node_up(cloud: &Compute, node: &str) -> bool {
    cloud.directory.get(Role::Agent, node).is_some_and(|listing| listing.status == Status::Alive)
}

/// When a process with this status was last known to be alive, as services show it.
pub(crate) fn updated_at(cloud: &Compute, status: Option<&Status>) -> Value {
    let last_seen = status.and_then(|status| match status {
        // Its session exists: the end of one is reported immediately, unless the directory gets no updates at all.
        Status::Alive => cloud.directory.complete_from().map(|_| cloud.world.wall()),
        Status::Suspected { .. } | Status::Unreachable { .. } | Status::Dead { .. } | Status::Left { .. } => {
            status.since()
        }
    });
    json!(last_seen.map(iso_micro))
}
