//! On the nodes there is exactly what the records say, once, and as they say.
//!
//! A guest without a server costs its owner data or somebody capacity; a server without its guest is a lie; a server on
//! two nodes destroys its disk.

use std::collections::BTreeMap;

use driver::{GuestId, Observed, Run};
use servers::{Migration, Server, VmState};

use super::Scene;

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut where_is: BTreeMap<GuestId, Vec<(&str, Observed)>> = BTreeMap::new();
    for (node, guests) in &scene.guests {
        for (guest, observed) in guests.iter().filter(|(guest, seen)| !is_way_back(scene, node, **guest, **seen)) {
            where_is.entry(*guest).or_default().push((node, *observed));
        }
    }
    for (guest, places) in &where_is {
        let name = scene.servers.get(guest).map_or("no server", |server| server.name.as_str());
        if places.len() > 1 {
            complaints.push(format!("{name} ({guest}) is on several nodes: {places:?}"));
        }
        if !scene.servers.contains_key(guest) {
            complaints.push(format!("the guest {guest} is left: {places:?}"));
        }
    }
    for (guest, server) in &scene.servers {
        let there = where_is.get(guest).and_then(|places| places.first()).copied();
        if let Some(complaint) = differs(server, there, scene.oracle.resumes) {
            complaints.push(complaint);
        }
    }
    complaints
}

/// Whether this is what a resized server has left for the case that its owner reverts.
fn is_way_back(scene: &Scene<'_>, node: &str, guest: GuestId, seen: Observed) -> bool {
    let Some(server) = scene.servers.get(&guest).filter(|server| server.node.as_deref() != Some(node)) else {
        return false;
    };
    let open = Migration::open(scene.reader, server.id).ok().flatten();
    seen == Observed::Stopped && open.is_some_and(|(open, _)| open.other_node() == Some(node))
}

fn differs(server: &Server, there: Option<(&str, Observed)>, resumes: bool) -> Option<String> {
    let agrees = match (server.state, there) {
        (VmState::Building, _) => true,
        (VmState::Error | VmState::Shelved, None) => server.node.is_none(),
        (VmState::Error, Some((node, _))) => server.node.as_deref() == Some(node),
        (VmState::Active | VmState::Stopped | VmState::Paused, None) => false,
        (VmState::Resized | VmState::Rescued | VmState::Suspended, None) => false,
        (VmState::Resized | VmState::Rescued, Some((node, observed))) => {
            let same = if server.is_off {
                observed == Observed::Stopped
            } else {
                observed == Observed::Running(Run(server.run))
            };
            same && server.node.as_deref() == Some(node)
        }
        (state, Some((node, observed))) => {
            let same = match observed {
                Observed::Running(run) => {
                    state == VmState::Active && (run.0 == server.run || (resumes && run.0 > server.run))
                }
                Observed::Paused(run) => state == VmState::Paused && run.0 == server.run,
                Observed::Stopped => matches!(state, VmState::Stopped | VmState::Suspended),
            };
            same && server.node.as_deref() == Some(node)
        }
    };
    (!agrees).then(|| {
        format!(
            "{} is {} in run {} on {:?}, and there is {there:?}",
            server.name,
            server.vm_state(),
            server.run,
            server.node
        )
    })
}
