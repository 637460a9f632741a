//! Servers are where their hints and their groups allow them to be.
//!
//! Concurrent boots choose and claim hosts independently, and each choice depends on where the other servers are.

use std::collections::BTreeMap;

use servers::{Migration, Server, ServerGroup};

use super::{Scene, all};

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let Ok(groups) = all::<ServerGroup>(scene.reader) else { return vec!["groups cannot be read".to_owned()] };
    let Ok(migrations) = all::<Migration>(scene.reader) else { return vec!["migrations cannot be read".to_owned()] };
    // A hint does not bind the server that it names.
    let has_migrated_here =
        |server: &Server| migrations.iter().any(|it| it.server == server.id && it.destination == server.node);
    let mut complaints = Vec::new();
    let mut members: BTreeMap<(&str, &str), u32> = BTreeMap::new();
    for server in scene.servers.values() {
        let Some(node) = server.node.as_deref() else { continue };
        if let Some(group) = &server.group {
            *members.entry((group.as_str(), node)).or_default() += 1;
        }
        let named = server.hints.apart_from.iter().filter_map(|other| scene.servers.get(&other.guest()));
        for other in named.filter(|other| other.node.as_deref() == Some(node) && !has_migrated_here(other)) {
            complaints.push(format!("{} is on {node}, as is {}, from which it must be apart", server.name, other.name));
        }
    }
    for group in groups.iter().filter(|group| group.policy == "anti-affinity") {
        let (id, most) = (group.id.to_string(), group.max_per_host.unwrap_or(1));
        for ((_, node), count) in members.iter().filter(|((of, _), count)| *of == id && **count > most) {
            complaints.push(format!("{node} has {count} servers of the group {}, which allows {most}", group.name));
        }
    }
    complaints
}
