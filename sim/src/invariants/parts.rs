//! Guests have never held more of a part than it has, and each guest holds exactly the parts that are claimed for it.
//!
//! Otherwise two guests share a dedicated CPU or a device, or a guest uses one that is about to be given to another.

use driver::{ObservedState, PartClaim};
use placement::{Claim, ConsumerId, Inventory, Provider};
use servers::Migration;

use super::{Scene, all};

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let Ok(providers) = all::<Provider>(scene.reader) else { return vec!["providers cannot be read".to_owned()] };
    let mut complaints = Vec::new();
    for ((node, part, class), peak) in scene.machine.part_peaks() {
        let provider = providers.iter().find(|provider| provider.name == format!("{node}_{part}"));
        let capacity = provider.and_then(|provider| provider.inventories.get(&class)).map(Inventory::capacity);
        if capacity.is_some_and(|capacity| peak > capacity) {
            complaints.push(format!("guests held {peak} {class} of {part} on {node}, which has {capacity:?}"));
        }
    }
    let claimed = |node: &str, consumer: ConsumerId| -> Vec<PartClaim> {
        let groups =
            scene.reader.get::<Claim>(&consumer).ok().flatten().into_iter().flat_map(|(claim, _)| claim.groups);
        let on_node = groups.filter_map(|group| {
            let provider = providers.iter().find(|provider| provider.id == group.provider)?;
            let part = provider.name.strip_prefix(node)?.strip_prefix('_')?.to_owned();
            Some(PartClaim { part, group: group.name, resources: group.resources })
        });
        on_node.collect()
    };
    for (node, guests) in &scene.guests {
        for (guest, observed) in guests {
            let Some(server) = scene.servers.get(guest) else { continue };
            // The copy that a resize retains on its source is covered by the migration's claim.
            let open =
                Migration::open(scene.reader, server.id).ok().flatten().filter(|_| server.node.as_ref() != Some(node));
            let expected = claimed(node, open.map_or(server.id.consumer(), |(migration, _)| migration.consumer()));
            let held = scene.machine.parts_of(node, *guest);
            let has_not_started = held.is_empty() && *observed == ObservedState::Stopped;
            if held != expected && !has_not_started {
                complaints.push(format!("{} holds {held:?} on {node}, but {expected:?} are claimed", server.name));
            }
        }
    }
    complaints
}
