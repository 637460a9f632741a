//! The recycle bin of an upgraded cell: it is off until the upgrade is finished and the operator has set a retention.

use serde_json::json;

use super::deployment::Deployment;
use super::{Run, SETTLES_WITHIN, STEPS_PER_FLIP};
use crate::until;

const FINISH: &str = "mainstay upgrade finish";

/// Sets retentions before the upgrade is finished, and checks that none has an effect. Leaves the settings as they were.
pub(super) fn check_before_finish(run: &Run<'_>) {
    let deployment = &*run.deployment;
    assert_off(deployment);
    let refusal = deployment.command(&["bin", "retention", "24h", "--project", "admin"]);
    assert!(refusal.as_ref().is_err_and(|text| text.contains(FINISH)), "{refusal:?}");
    let output = deployment.command(&["bin", "retention", "24h"]).expect("the cell's retention can be set in advance");
    assert!(output.contains(FINISH), "the output does not say when the retention applies: {output}");
    run.workload.wait_for_steps(STEPS_PER_FLIP);
    assert_off(deployment);
    deployment.command(&["config", "unset", "bin.retention_seconds"]).expect("the key is set");
}

/// Deletes a network through each API process, and checks that the bin has retained neither these nor earlier deletions.
pub(super) fn assert_off(deployment: &Deployment) {
    for (_, admin) in deployment.clients() {
        let network = admin.post("/network/v2.0/networks", &json!({ "network": {} })).is(201).text("/network/id");
        admin.delete(&format!("/network/v2.0/networks/{network}")).is(204);
    }
    let listed = deployment.query(&["bin", "list"]).expect("the bin can be listed");
    assert_eq!(listed, json!({ "entries": [], "retention_seconds": 0 }));
}

/// Sets the cell's retention, as the manual advises after an upgrade.
pub(super) fn enable(deployment: &Deployment) {
    let shown = deployment.query(&["bin", "retention", "24h"]).expect("the retention can be set");
    assert_eq!(shown["cell_seconds"], 86_400, "{shown}");
}

/// Purges the deletions of the workload, and waits until their disks are erased.
pub(super) fn purge(deployment: &Deployment) {
    let result = deployment.query(&["bin", "purge", "--all", "--yes"]).expect("the bin can be purged");
    assert!(result["purged"].as_u64() > Some(0), "the bin has retained nothing: {result}");
    until("the recycle bin is empty", SETTLES_WITHIN, || {
        let listed = deployment.query(&["bin", "list"])?;
        if listed["entries"] == json!([]) { Ok(()) } else { Err(listed.to_string()) }
    });
}
