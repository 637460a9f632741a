//! Two coordinators in separate processes: one is killed during its operations, and the other finishes them.

use std::time::Duration;

use cell_tests::{Cell, ProcessSet, Signal, timed, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(30);
const SERVERS: usize = 6;
const NODES: [&str; 2] = ["node-1", "node-2"];

/// All operations in `work list`.
fn operations(cell: &Cell) -> Result<Vec<Value>, String> {
    let operations = cell.try_operator(&["work", "list"])?;
    Ok(operations.as_array().cloned().unwrap_or_default())
}

fn owned_by<'a>(operations: &'a [Value], owner: &str) -> Vec<&'a Value> {
    operations.iter().filter(|operation| operation["owner"] == owner).collect()
}

/// Starts a cell with the coordinators `one` and `two`.
fn cell_of_two() -> (Cell, ProcessSet) {
    let (cell, mut processes) = ProcessSet::with_new_cell();
    let live = ProcessSet::address();
    processes.set_bootstrap(&[&live]);
    processes.serve("live", "liveness", &live, &[]);
    processes.serve("store", "store", "127.0.0.1:0", &[]);
    processes.serve("scheduler", "scheduler", "127.0.0.1:0", &[]);
    processes.serve("one", "coordinator", "127.0.0.1:0", &[]);
    processes.serve("two", "coordinator", "127.0.0.1:0", &[]);
    processes.serve("api", "api", "127.0.0.1:0", &[]);
    processes.agent("agents", &NODES, None, &[]);
    cell.nodes_up(NODES.len());
    (cell, processes)
}

#[test]
fn retry_is_passed_to_the_coordinator_of_the_operation() {
    let (cell, processes) = cell_of_two();
    let admin = cell.admin();
    // Operations are assigned to coordinators at random, so any number of servers may be needed.
    let unlimited = json!({ "quota_set": { "instances": -1, "cores": -1, "ram": -1 } });
    let quota = format!("/compute/v2.1/os-quota-sets/{}", admin.project);
    admin.ask("PUT", &quota, Some(&unlimited)).expect("an answer").is(200);
    processes.signal("agents", Signal::STOP);
    // CLI commands go to the first coordinator in name order.
    let id = until("the other one has an operation", WITHIN, || {
        let server = admin.create("held");
        let operation = cell.try_operator(&["work", "show", &server])?["work"].clone();
        if operation["owner"] == "two" {
            return Ok(server);
        }
        admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
        Err(operation.to_string())
    });
    cell.operator(&["work", "retry", &id]);
    processes.signal("two", Signal::STOP);
    assert!(cell.try_operator(&["work", "retry", &id]).is_err(), "no other coordinator acknowledges the retry");
    processes.signal("two", Signal::CONT);
    processes.signal("agents", Signal::CONT);
    admin.reaches(&id, "ACTIVE");
}

#[test]
fn another_coordinator_finishes_after_a_kill() {
    let (cell, mut processes) = cell_of_two();
    let admin = cell.admin();
    let first = admin.create("first");
    admin.reaches(&first, "ACTIVE");

    // Paused agents block every build midway.
    processes.signal("agents", Signal::STOP);
    let servers: Vec<String> = (0..SERVERS).map(|number| admin.create(&format!("held-{number}"))).collect();
    let begun = until("all builds have begun", WITHIN, || match operations(&cell)? {
        all if all.iter().filter(|operation| journal(&cell, operation) > 0).count() == SERVERS => Ok(all),
        all => Err(format!("{all:?}")),
    });
    until("the step of each operation is shown, for both coordinators", WITHIN, || match operations(&cell)? {
        all if all.iter().all(|operation| operation["step"] == "build on node") => Ok(()),
        all => Err(format!("{all:?}")),
    });
    let (killed, other) = if owned_by(&begun, "one").len() * 2 > SERVERS { ("one", "two") } else { ("two", "one") };
    let lost = owned_by(&begun, killed).len();
    assert!(lost > 0, "{begun:?}");

    processes.kill(killed);
    let mut taken = Vec::new();
    let took = timed(|| {
        taken = until("the other coordinator owns its operations", WITHIN, || match operations(&cell)? {
            all if owned_by(&all, other).len() == SERVERS => Ok(all),
            all => Err(format!("{all:?}")),
        });
    });
    println!("from the kill of a coordinator until operators saw its {lost} operations taken over: {took:?}");
    let from: Vec<&Value> = taken.iter().filter(|operation| operation["taken_from"] == killed).collect();
    assert_eq!(from.len(), lost, "{taken:?}");
    let epoch = |operations: &[Value], id: &Value| {
        operations.iter().find(|operation| operation["id"] == *id)?["epoch"].as_u64()
    };
    let raised =
        |operation: &&Value| epoch(&taken, &operation["id"]) == epoch(&begun, &operation["id"]).map(|epoch| epoch + 1);
    assert!(from.iter().all(raised), "{begun:?}, then {taken:?}");
    let (_, output) = cell.operator_text(&["work", "list"]);
    assert!(output.contains(&format!("{other}, taken over from {killed}")), "{output}");

    processes.signal("agents", Signal::CONT);
    for server in servers.iter().chain([&first]) {
        admin.reaches(server, "ACTIVE");
    }
    assert_eq!(cell.guests().len(), SERVERS + 1);
    // New operations go to the surviving coordinator.
    let last = admin.create("last");
    admin.reaches(&last, "ACTIVE");
    for server in servers.iter().chain([&first, &last]) {
        admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
        admin.vanishes(server);
    }
    cell.settles_empty(WITHIN);
}

/// The number of entries in the journal of `operation`.
fn journal(cell: &Cell, operation: &Value) -> usize {
    let shown = cell.try_operator(&["work", "show", operation["id"].as_str().unwrap_or_default()]).unwrap_or_default();
    shown["journal"].as_array().map_or(0, Vec::len)
}
