//! No operation, journal entry or queued operation is left, and no server has a task in progress.
//!
//! An operation that never ends keeps its claims for ever and blocks its server; a journal without its operation is a
//! leak.

use coordinator::record::PREFIX;
use store::KeyRange;

use super::Scene;

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let keys = scene.reader.range(KeyRange::prefix(PREFIX.as_bytes()));
    let mut complaints: Vec<String> = keys.map(|(key, _)| format!("{key} is left")).collect();
    for server in scene.servers.values() {
        if let Some(task) = server.task {
            complaints.push(format!("{} is {} for ever", server.name, task.as_str()));
        }
    }
    complaints
}
