//! An unresponsive node: its tenants get responses, its claims are retained, and no manual repair is needed afterwards.

use std::time::Duration;

use cell_tests::{Cell, Signal, signal, until};
use serde_json::Value;

/// An unresponsive connection times out after 15 seconds.
const TENANT_WAITS: Duration = Duration::from_secs(60);

#[test]
fn a_silent_node_keeps_its_claims_and_nothing_else() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let doomed = admin.create("doomed");
    admin.reaches(&doomed, "ACTIVE");

    let agent = cell.agent_pid().expect("the agent runs");
    signal(agent, Signal::STOP);
    let begun = admin.create("begun");
    until("the create has failed or its operation shows an error", TENANT_WAITS, || {
        let operations = cell.try_operator(&["work", "list"])?;
        let shown = admin.show(&begun).body;
        let in_sight = operations
            .as_array()
            .into_iter()
            .flatten()
            .any(|operation| about(operation, &begun) && operation["error"] != "");
        if in_sight || shown["server"]["status"] == "ERROR" { Ok(()) } else { Err(format!("{operations}\n{shown}")) }
    });

    admin.delete(&format!("/compute/v2.1/servers/{doomed}")).is(204);
    until("the deleted server is gone for its tenant", TENANT_WAITS, || {
        let answer = admin.show(&doomed);
        if answer.status == 404 { Ok(()) } else { Err(answer.body.to_string()) }
    });
    let operations = cell.operator(&["work", "list"]);
    assert!(operations.as_array().into_iter().flatten().any(|operation| about(operation, &doomed)), "{operations}");
    let nodes = cell.operator(&["node", "list"]);
    let amounts = nodes[0]["amounts"].as_array().into_iter().flatten();
    assert!(amounts.clone().count() > 0 && amounts.clone().any(|amount| amount["used"] != 0), "{nodes}");
    assert!(cell.guests().contains_key(&doomed), "the guest keeps running: its node got no destroy command");
    // The delete operation holds the vanished server's resources: the accounts balance, but the node's state is
    // unknown.
    let (is_clean, report) = cell.try_audit().expect("the audit runs without the node");
    assert!(!is_clean && report["findings"] == Value::Array(Vec::new()), "{report}");
    assert_eq!(
        (&report["silent"][0]["node"], &report["compared"]),
        (&"node-1".into(), &Value::Array(Vec::new())),
        "{report}"
    );

    signal(agent, Signal::CONT);
    until("the create has ended", Duration::from_secs(60), || {
        let shown = admin.show(&begun).body;
        let server = &shown["server"];
        let with_reason = server["status"] == "ERROR" && server["fault"]["message"].is_string();
        let ended = server["OS-EXT-STS:task_state"].is_null() && (server["status"] == "ACTIVE" || with_reason);
        if ended { Ok(()) } else { Err(shown.to_string()) }
    });
    admin.delete(&format!("/compute/v2.1/servers/{begun}")).is(204);
    admin.vanishes(&begun);
    cell.settles_empty(Duration::from_secs(60));
    cell.audits_clean(Duration::from_secs(60));
}

fn about(operation: &Value, server: &str) -> bool {
    operation["subject"].as_str().is_some_and(|subject| subject.contains(server))
}
