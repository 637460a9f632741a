//! The nodes have exactly the guests that the records list, each once and in the recorded state.
//!
//! A guest without a server leaks data or capacity; a server without its guest is misreported; a server on two nodes
//! corrupts its disk.

use std::collections::BTreeMap;

use driver::{GuestId, ObservedState, Run};
use servers::{Migration, Server, VmState};

use super::Scene;

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut where_is: BTreeMap<GuestId, Vec<(&str, ObservedState)>> = BTreeMap::new();
    for (node, guests) in &scene.guests {
        for (guest, observed) in guests.iter().filter(|(guest, seen)| !is_revert_copy(scene, node, **guest, **seen)) {
            where_is.entry(*guest).or_default().push((node, *observed));
        }
    }
    for (guest, locations) in &where_is {
        let name = scene.servers.get(guest).map_or("no server", |server| server.name.as_str());
        if locations.len() > 1 {
            complaints.push(format!("{name} ({guest}) is on several nodes: {locations:?}"));
        }
        if !scene.servers.contains_key(guest) {
            complaints.push(format!("the guest {guest} is left: {locations:?}"));
        }
    }
    for (guest, server) in &scene.servers {
        let actual = where_is.get(guest).and_then(|locations| locations.first()).copied();
        if let Some(complaint) = differs(server, actual, scene.oracle.resumes) {
            complaints.push(complaint);
        }
        // Its tenant would write to a disk that the next reconfiguration erases.
        if server.state.rescue_image().is_none()
            && actual.is_some_and(|(node, _)| scene.machine.is_rescued(node, *guest))
        {
            complaints.push(format!("{} is {}, and boots from a rescue disk", server.name, server.vm_state()));
        }
    }
    complaints
}

/// Whether this is the source copy that a resized server retains for a revert.
fn is_revert_copy(scene: &Scene<'_>, node: &str, guest: GuestId, seen: ObservedState) -> bool {
    let Some(server) = scene.servers.get(&guest).filter(|server| server.node.as_deref() != Some(node)) else {
        return false;
    };
    let open = Migration::open(scene.reader, server.id).ok().flatten();
    seen == ObservedState::Stopped && open.is_some_and(|(open, _)| open.other_node() == Some(node))
}

fn differs(server: &Server, actual: Option<(&str, ObservedState)>, resumes: bool) -> Option<String> {
    let agrees = match (server.state.kind(), actual) {
        (VmState::Building, _) => true,
        (VmState::Error | VmState::Shelved, None) => server.node.is_none() || server.is_lost(),
        (VmState::Error, Some((node, _))) => server.node.as_deref() == Some(node),
        (VmState::Active | VmState::Stopped | VmState::Paused, None) => false,
        (VmState::Resized | VmState::Rescued | VmState::Suspended, None) => false,
        (VmState::Resized | VmState::Rescued, Some((node, observed))) => {
            let same = if server.state.is_off() {
                observed == ObservedState::Stopped
            } else {
                observed == ObservedState::Running(Run(server.run))
            };
            same && server.node.as_deref() == Some(node)
        }
        (state, Some((node, observed))) => {
            let same = match observed {
                ObservedState::Running(run) => {
                    state == VmState::Active && (run.0 == server.run || (resumes && run.0 > server.run))
                }
                ObservedState::Paused(run) => state == VmState::Paused && run.0 == server.run,
                ObservedState::Stopped => matches!(state, VmState::Stopped | VmState::Suspended),
            };
            same && server.node.as_deref() == Some(node)
        }
    };
    (!agrees).then(|| {
        format!(
            "{} is {} in run {} on {:?}, and there is {actual:?}",
            server.name,
            server.vm_state(),
            server.run,
            server.node
        )
    })
}
