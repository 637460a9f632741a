//! The data of the console's graphs: its readers, a restart of the agent, and a node that hangs.

use std::time::Duration;

use cell_tests::{Cell, Signal, signal, until};
use serde_json::{Value, json};

use super::{Tab, tenant, ticket};

const WITHIN: Duration = Duration::from_secs(60);

/// The response to a query, once it has a number at `pointer`.
fn measured(tab: &Tab, query: &str, pointer: &str) -> Value {
    until(query, WITHIN, || {
        let body = tab.get(&format!("/console/cell/load/{query}")).is(200).body;
        if body.pointer(pointer).is_some_and(Value::is_number) { Ok(body) } else { Err(body.to_string()) }
    })
}

#[test]
fn graphs_come_from_nodes_and_write_nothing_to_the_store() {
    let mut cell = Cell::start(1);
    let ((client, tab, _), (_, other, _)) = (tenant(&cell, "shop", "member"), tenant(&cell, "other", "member"));
    let operator = Tab::logged_in(&cell, &ticket(&cell)).expect("a cookie");
    let id = client.create("web");
    client.reaches(&id, "ACTIVE");
    let server = format!("server?id={id}");
    let path = format!("/console/cell/load/{server}");
    other.get(&path).is(404);
    tab.get("/console/cell/load/server?id=detail").is(404);
    tab.get(&format!("{path}&period=year")).is(400);
    for query in ["node?name=node-1", "nodes"] {
        tab.get(&format!("/console/cell/load/{query}")).is(403);
    }

    // Commits that follow the server's creation may spoil an attempt; a commit for each read would spoil all.
    let revision = || cell.operator(&["status"])["revision"].as_u64().expect("a revision");
    let (hour, day, node) = until("reads leave the store's revision unchanged", WITHIN, || {
        let before = revision();
        let hour = measured(&tab, &server, "/current/cpu");
        let day = measured(&tab, &format!("{server}&period=day"), "/series/cpu/0");
        let node = measured(&operator, "node?name=node-1", "/current/storage");
        measured(&operator, "nodes", "/nodes/node-1/cpu");
        let after = revision();
        if before == after { Ok((hour, day, node)) } else { Err(format!("{before}, then {after}")) }
    });
    assert_eq!(json!([hour["step"], day["step"], hour["current"]["cpus"]]), json!([15, 300, 1]));
    for series in ["cpu", "memory", "read", "write", "receive", "transmit"] {
        assert!([&hour, &node].iter().all(|load| load["series"][series][0].as_f64() > Some(0.0)), "{hour} {node}");
    }
    assert!(hour["current"]["storage"].is_null() && !hour.to_string().contains("node-"), "{hour}");

    // A stopped server is not measured, so its points after the restart are the saved ones.
    client.server_action(&id, &json!({ "os-stop": null }));
    client.reaches(&id, "SHUTOFF");
    cell.stop();
    cell.wait_agents_exit();
    cell.run();
    let restored = measured(&tab, &server, "/series/cpu/0");
    assert!(restored["current"]["cpu"].is_null(), "{restored}");

    signal(cell.agent_pid().expect("the agent runs"), Signal::STOP);
    let problem = until("the node hangs", WITHIN, || {
        let body = tab.get(&path).is(200).body;
        body["problem"].as_str().map(str::to_owned).ok_or_else(|| body.to_string())
    });
    assert!(problem.contains("not responding") && !problem.contains("node-"), "{problem}");
}
