//! The data that outlives a crash of all processes: the history of operations, graphs, and the time of the last backup.

use std::time::Duration;

use cell_tests::{Cell, Signal, signal, until};
use serde_json::{Value, json};

use super::{Tab, tenant, ticket};

const WITHIN: Duration = Duration::from_secs(60);

/// The objects that a command prints.
fn query(cell: &Cell, command: &[&str], filters: &[&str]) -> Vec<Value> {
    let (has_run, text) = cell.operator_text(&[command, &["--json"], filters].concat());
    assert!(has_run, "{text}");
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

fn read_history(cell: &Cell, filters: &[&str]) -> Vec<Value> {
    query(cell, &["operation", "history"], filters)
}

fn wait_for_operations(cell: &Cell, count: usize) {
    until("the operations have ended", WITHIN, || {
        let ended = read_history(cell, &[]);
        if ended.len() == count { Ok(()) } else { Err(json!(ended).to_string()) }
    });
}

fn summarize(operation: &Value) -> String {
    let fields = ["/actor/name", "/kind", "/resources/0/name", "/outcome"];
    fields.map(|field| operation.pointer(field).and_then(Value::as_str).unwrap_or_default()).join(" ")
}

fn check_history(cell: &Cell, operator: &Tab) {
    let all = read_history(cell, &[]);
    let expected = [
        "shop server.boot web success",
        "shop server.power web success",
        "admin server.boot old success",
        "admin server.delete old success",
        "admin server.boot vast failure",
    ];
    assert_eq!(all.iter().map(summarize).collect::<Vec<_>>(), expected);
    assert!(all[4]["reason"].to_string().contains("No valid host"), "{}", all[4]);
    assert_eq!(read_history(cell, &["--failed"]), all[4..]);
    assert_eq!(read_history(cell, &["--outcome", "Succeeded", "--user", "admin"]), all[2..4]);
    assert_eq!(read_history(cell, &["--project", "shop", "--kind", "Stop"]), all[1..2]);
    assert_eq!(read_history(cell, &["--resource", all[0]["id"].as_str().expect("an id")]), all[..1]);

    let first = operator.get("/console/cell/history?limit=3").is(200);
    assert_eq!(first.body["entries"], json!([all[4], all[3], all[2]]));
    let second = operator.get(&format!("/console/cell/history?marker={}", first.text("/next_marker"))).is(200);
    assert_eq!(second.body["entries"], json!([all[1], all[0]]));
    operator.get("/console/cell/history?outcome=maybe").is(400);
}

fn check_action_filter(cell: &Cell) {
    let count = |action: &str| query(cell, &["audit", "log"], &["--action", action]).len();
    assert_eq!(
        ["Create server", "update server", "delete server", "change server", "ended"].map(count),
        [3, 1, 1, 5, 0]
    );
}

fn check_manual(tab: &Tab) {
    assert!(tab.get("/console/manual/README.md").is(200).body.to_string().contains("tenant/"));
    // The source tree has a file of this name one level above the manual.
    for path in ["..%2FREADME.md", "tenant", "absent.md"] {
        tab.get(&format!("/console/manual/{path}")).is(404);
    }
}

fn count_backups(operator: &Tab) -> usize {
    let status = operator.get("/console/cell/status").is(200).body;
    let processes = status["processes"].as_array().expect("a list");
    processes.iter().filter(|process| process["last_backup_us"].as_u64() > Some(0)).count()
}

#[test]
fn history_graphs_and_backup_time_outlive_a_crash() {
    let mut cell = Cell::start(1);
    let admin = cell.admin();
    let (shop, tab, _) = tenant(&cell, "shop", "member");
    let operator = Tab::logged_in(&cell, &ticket(&cell)).expect("a cookie");
    let web = shop.create("web");
    shop.reaches(&web, "ACTIVE");
    let graph = format!("/console/cell/load/server?id={web}");
    let wait_for_graph = || {
        until("the graph has a point", WITHIN, || {
            let body = tab.get(&graph).body;
            if body["series"]["cpu"][0].is_number() { Ok(()) } else { Err(body.to_string()) }
        });
    };
    wait_for_graph();
    // A stopped server is not measured, so its points after the crash are saved ones.
    shop.server_action(&web, &json!({ "os-stop": null }));
    wait_for_operations(&cell, 2);
    let old = admin.create("old");
    admin.reaches(&old, "ACTIVE");
    admin.delete(&format!("/compute/v2.1/servers/{old}")).is(204);
    wait_for_operations(&cell, 4);
    let flavor = json!({ "flavor": { "name": "vast", "vcpus": 1, "ram": 128, "disk": 2 << 20 } });
    let mut vast = admin.server("vast");
    vast["server"]["flavorRef"] = admin.post("/compute/v2.1/flavors", &flavor).is(200).text("/flavor/id").into();
    admin.post("/compute/v2.1/servers", &vast).is(202);
    wait_for_operations(&cell, 5);

    assert_eq!(count_backups(&operator), 0);
    let destination = tempfile::tempdir().expect("a directory");
    cell.operator(&["backup", "--to", &destination.path().to_string_lossy()]);
    until("the graphs are saved", WITHIN, || {
        let mut agents = std::fs::read_dir(cell.home().join("agents")).expect("a directory").flatten();
        if agents.any(|agent| agent.path().join("load/history").exists()) { Ok(()) } else { Err("no file".to_owned()) }
    });
    let agent = cell.agent_pid().expect("the agent runs");
    cell.kill();
    signal(agent, Signal::KILL);
    cell.wait_agents_exit();
    cell.run();

    wait_for_graph();
    check_history(&cell, &operator);
    check_action_filter(&cell);
    assert_eq!(count_backups(&operator), 1);
    assert_eq!(operator.get("/console/cell/server-counts").is(200).body, json!({ "ERROR": 1, "SHUTOFF": 1 }));
    assert_eq!(tab.get("/console/cell/server-counts").is(200).body, json!({ "SHUTOFF": 1 }));
    check_manual(&tab);
}
