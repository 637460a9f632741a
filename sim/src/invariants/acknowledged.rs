//! Acknowledged requests took effect: an accepted server exists in a final state, an accepted deletion has happened,
//! and a refused request left nothing.
//!
//! Tenants rely on this, and losing an acknowledged commit breaks it. Also, no step of this workload sent a transaction
//! that the store rejects as invalid.

use std::collections::BTreeMap;

use servers::{Server, VmState};

use super::Scene;
use crate::churn::Acceptance;

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let created = || scene.servers.values().filter(|server| !scene.oracle.copies.contains(&server.id.to_string()));
    let by_name: BTreeMap<&str, &Server> = created().map(|server| (server.name.as_str(), server)).collect();
    let mut complaints = Vec::new();
    if by_name.len() != created().count() {
        complaints.push("one request has created several servers".to_owned());
    }
    for (name, known) in &scene.oracle.servers {
        let server = by_name.get(name.as_str());
        match (server, known.create, known.delete) {
            (None, Acceptance::Yes, Acceptance::No) => complaints.push(format!("{name} was accepted and is not there")),
            (Some(_), Acceptance::No, _) => complaints.push(format!("{name} was refused and is there")),
            (Some(_), _, Acceptance::Yes) if !scene.oracle.has_undo => {
                complaints.push(format!("{name} was to be deleted and is there"))
            }
            (Some(_) | None, _, _) => {}
        }
    }
    for (name, server) in by_name {
        if !scene.oracle.servers.contains_key(name) {
            complaints.push(format!("{name} was never requested"));
        }
        // Not the same as a node without space for its log, which is an ordinary fault.
        if let Some(fault) = server.state.fault().filter(|fault| fault.message.contains("the change cannot be written"))
        {
            complaints.push(format!("{name} has failed: {}", fault.message));
        }
        match server.state.kind() {
            VmState::Building => complaints.push(format!("{name} is being built for ever")),
            VmState::Error if server.state.fault().is_none() => {
                complaints.push(format!("{name} is in error without a reason"))
            }
            VmState::Active | VmState::Stopped | VmState::Paused | VmState::Error => {}
            VmState::Resized | VmState::Rescued | VmState::Suspended | VmState::Shelved => {}
        }
    }
    complaints
}
