//! An operator evaluates a scheduling policy in shadow mode and then activates it, while the cell runs.

use std::time::Duration;

use cell_tests::{Cell, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(20);

#[test]
fn policy_is_shadowed_then_activated_at_runtime() {
    let cell = Cell::start(3);
    let admin = cell.admin();
    cell.operator(&["config", "set", "scheduler.shadow", "pack=1"]);
    let (fine, output) = cell.operator_text(&["config", "set", "scheduler.weighers", "luck=1"]);
    assert!(!fine && output.contains("each from 0 to 1000") && output.contains("spread"), "{output}");
    let place = |name: &str| {
        let server = admin.create(name);
        admin.reaches(&server, "ACTIVE")["OS-EXT-SRV-ATTR:host"].as_str().expect("a node").to_owned()
    };
    poll_operator(&cell, &["sched", "shadow"], |output| output["schedulers"][0]["shadow"]["policy"] != Value::Null);
    let spread: std::collections::BTreeSet<String> = ["a", "b", "c"].map(place).into();
    assert_eq!(spread.len(), 3, "each on a node of its own");
    let shadow = cell.operator(&["sched", "shadow"])["schedulers"][0]["shadow"].clone();
    assert_eq!(shadow["compared"], json!(3));
    assert!(shadow["shadow_fullness"].as_f64() >= shadow["fullness"].as_f64(), "{shadow}");

    cell.operator(&["config", "set", "scheduler.weighers", "pack=1"]);
    let follows = |output: &Value| output["schedulers"][0]["policy"] == json!("pack=1 of 64 hosts");
    poll_operator(&cell, &["sched", "policy"], follows);
    let packed: std::collections::BTreeSet<String> = ["d", "e", "f"].map(place).into();
    assert_eq!(packed.len(), 1, "all on one node");
    let why = cell.operator(&["why", "f"]);
    assert_eq!(why["decisions"][0]["candidates"][0]["host"], why["node"], "{why}");

    // For servers that are placed together, the hosts are chosen before the servers exist.
    let mut body = admin.server("pair");
    body["server"]["min_count"] = json!(2);
    admin.post("/compute/v2.1/servers", &body).is(202);
    let why = cell.operator(&["why", "pair-2"]);
    let known = why["decisions"][0]["candidates"].as_array().expect("hosts were chosen").iter();
    assert!(known.map(|one| &one["host"]).any(|host| *host == why["node"]), "{why}");
    for server in admin.servers() {
        let id = server["id"].as_str().expect("an id").to_owned();
        admin.delete(&format!("/compute/v2.1/servers/{id}")).is(204);
        admin.vanishes(&id);
    }
    cell.settles_empty(WITHIN);
}

/// Polls an operator command until its output is as expected: schedulers receive changes with a short delay.
fn poll_operator(cell: &Cell, args: &[&str], expected: impl Fn(&Value) -> bool) -> Value {
    until("the scheduler has received the change", WITHIN, || {
        let output = cell.try_operator(args)?;
        if expected(&output) { Ok(output) } else { Err(output.to_string()) }
    })
}
