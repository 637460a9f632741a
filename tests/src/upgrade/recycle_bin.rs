//! The recycle bin during an upgrade: both releases fill it, and the current one erases all of it.

use serde_json::json;

use super::SETTLES_WITHIN;
use super::deployment::Deployment;
use crate::until;

/// Deletes a network through each API process, whatever its release, and undoes that.
pub(super) fn assert_on(deployment: &Deployment) {
    for (name, admin) in deployment.clients() {
        let network = admin.post("/network/v2.0/networks", &json!({ "network": {} })).is(201).text("/network/id");
        let path = format!("/network/v2.0/networks/{network}");
        admin.delete(&path).is(204);
        let undone = deployment.command(&["undo", "--yes", "--resource", &network]);
        assert!(undone.is_ok(), "a deletion through {name} cannot be undone: {undone:?}");
        admin.delete(&path).is(204);
    }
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
