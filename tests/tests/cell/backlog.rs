//! Operations that wait for their turn, as operators see them.

use std::time::Duration;

use cell_tests::{Cell, Signal, signal, until};
use serde_json::json;

const WITHIN: Duration = Duration::from_secs(30);

#[test]
fn queued_operation_is_shown_and_then_runs() {
    let mut cell = Cell::start(1);
    cell.operator(&["config", "set", "coordinator.operations_max", "1"]);
    // A restarted process has the current configuration from the start.
    cell.kill();
    cell.run();
    cell.all_nodes_up();
    let admin = cell.admin();
    let mut request = admin.server("web");
    request["server"]["max_count"] = 3.into();
    admin.post("/compute/v2.1/servers", &request).is(202);
    let servers: Vec<String> = admin.servers().iter().map(|it| it["id"].as_str().unwrap().to_owned()).collect();
    assert_eq!(servers.len(), 3);
    servers.iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));

    // The first command holds the only slot while the agent is paused.
    let agent = cell.agent_pid().expect("the agent runs");
    signal(agent, Signal::STOP);
    servers.iter().for_each(|id| drop(admin.server_action(id, &json!({ "os-stop": null }))));
    until("an operation is shown as queued", WITHIN, || {
        let (_, list) = cell.operator_text(&["operation", "list"]);
        let mut explanations = servers.iter().rev().map(|id| cell.operator_text(&["why", id]).1);
        let is_shown =
            list.contains("waits for its turn") && explanations.any(|why| why.contains("waits for its turn"));
        if is_shown { Ok(()) } else { Err(list) }
    });
    signal(agent, Signal::CONT);
    servers.iter().for_each(|id| drop(admin.reaches(id, "SHUTOFF")));
}
