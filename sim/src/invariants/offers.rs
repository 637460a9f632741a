//! The traits that the cell shows for a node are exactly those that the node reported last.
//!
//! A stale trait attracts servers to a node where they cannot run.

use placement::{Node, Provider};

use super::{Scene, all};

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let (Ok(nodes), Ok(providers)) = (all::<Node>(scene.reader), all::<Provider>(scene.reader)) else {
        return vec!["nodes and providers cannot be read".to_owned()];
    };
    let mut complaints = Vec::new();
    for node in nodes {
        let Some(offered) = scene.machine.traits(&node.name) else { continue };
        let shown = providers.iter().find(|provider| provider.id == node.provider).map(|provider| &provider.traits);
        if shown.is_none_or(|shown| !shown.iter().eq(&offered)) {
            complaints.push(format!("{} has the traits {offered:?}, but {shown:?} are shown", node.name));
        }
    }
    complaints
}
