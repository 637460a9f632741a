//! The accounts balance when read through a fresh view, and each node has exactly the resources that they list.
//!
//! The ledger's check at every commit must also hold for the state that a new process would read. A leftover on a node,
//! whether a tap, a network or a guest, would never be cleaned up.

use records::audit::{Finding, FindingKind};

use super::Scene;

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let mut complaints: Vec<String> = records::audit::balance(scene.reader).iter().map(ToString::to_string).collect();
    for node in scene.guests.keys() {
        match records::audit::compare(scene.reader, node, &scene.machine.inventory(node)) {
            Ok(compared) => {
                let lost = &scene.files.damage.volumes;
                let is_lost = |it: &&Finding| {
                    it.kind == FindingKind::Missing && lost.iter().any(|id| it.about.ends_with(&id.to_string()))
                };
                complaints.extend(compared.findings.iter().filter(|it| !is_lost(it)).map(ToString::to_string));
                complaints.extend(compared.under_way);
            }
            Err(error) => complaints.push(format!("{node} cannot be compared: {error}")),
        }
    }
    complaints
}
