//! Operator commands on a whole cell: traces, health, metrics, keys.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cell_tests::{Cell, Signal, signal, token_key, until};
use serde_json::{Value, json};

/// A process that responds too late is omitted from one result and appears in the next.
const WITHIN: Duration = Duration::from_secs(20);

fn texts<'a>(all: &'a Value, field: &str) -> Vec<&'a str> {
    all.as_array().into_iter().flatten().filter_map(|one| one[field].as_str()).collect()
}

/// The Prometheus metrics of a process.
fn metrics(process: &Value) -> String {
    let address = process["metrics"].as_str().expect("an address");
    until("it serves its metrics", WITHIN, || {
        let mut text = String::new();
        let mut socket = TcpStream::connect(address).map_err(|error| error.to_string())?;
        socket.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").map_err(|error| error.to_string())?;
        socket.read_to_string(&mut text).map_err(|error| error.to_string())?;
        if text.is_empty() { Err("nothing".to_owned()) } else { Ok(text) }
    })
}

#[test]
fn request_is_traced_through_every_healthy_process() {
    let mut cell = Cell::start(3);
    let admin = cell.admin();
    let server = admin.create("one");
    let shown = admin.reaches(&server, "ACTIVE");
    let host = format!("agent/{}", shown["OS-EXT-SRV-ATTR:host"].as_str().expect("the admin sees the host"));

    let trace = until("every process reports its spans", WITHIN, || {
        let trace = cell.try_operator(&["trace", &server])?;
        if trace["silent"] == json!([]) { Ok(trace) } else { Err(trace.to_string()) }
    });
    let (processes, names) = (texts(&trace["spans"], "process"), texts(&trace["spans"], "name"));
    assert!(processes.contains(&&*host), "three nodes share a process, and the span names its own: {processes:?}");
    let steps = ["POST /servers", "claim manifest", "build on node", "driver.run", "activate server", "commit"];
    let calls = ["/mainstay.scheduler.v1.SchedulerService/Select", "/mainstay.agent.v1.AgentService/Perform"];
    for name in steps.iter().chain(&calls) {
        assert!(names.contains(name), "{name} is missing: {names:?}");
    }
    assert_eq!(texts(&trace["actions"][0]["steps"], "name"), ["claim manifest", "build on node", "activate server"]);

    let status = until("every process reports its health", WITHIN, || {
        let status = cell.try_operator(&["status"])?;
        let serves = |process: &Value| process["up"] == true && process["serving"] == true;
        let all = status["processes"].as_array().is_some_and(|all| all.iter().all(serves));
        if all { Ok(status) } else { Err(status.to_string()) }
    });
    let all = status["processes"].as_array().expect("processes");
    assert_eq!(texts(&status["processes"], "identity")[0], "control/main");
    assert_eq!(all.len(), 4, "{status}");
    assert_eq!((&all[0]["views_loaded"], &all[1]["views_loaded"]), (&Value::Bool(true), &Value::Bool(false)));
    let (control, agent) = (metrics(&all[0]), metrics(&all[1]));
    for family in
        ["mainstay_store_commits_total ", "mainstay_http_seconds_count{method=\"POST\",route=\"/compute/v2.1/"]
    {
        assert!(control.contains(family), "{family}: {control}");
    }
    for family in ["mainstay_log_syncs_total ", "AgentService/Perform\",verdict=\"ok\"} 1\n"] {
        assert!(agent.contains(family), "{family}: {agent}");
    }

    // The agents' trace buffers are lost with their process; the stored action record survives.
    cell.kill();
    cell.wait_agents_exit();
    cell.run();
    cell.all_nodes_up();
    let trace = cell.operator(&["trace", &server]);
    assert_eq!(texts(&trace["actions"][0]["steps"], "name"), ["claim manifest", "build on node", "activate server"]);
    let error = cell.try_operator(&["trace", "req-unknown"]).expect_err("the request id is unknown");
    assert!(error.contains("no record or recent span refers to req-unknown"), "{error}");
}

#[test]
fn servers_are_found_by_name_unless_several_have_it() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let [one, other] = ["twin", "twin"].map(|name| admin.create(name));
    for server in [&one, &other] {
        admin.reaches(server, "ACTIVE");
    }
    for args in [&["why", "twin"][..], &["trace", "twin"], &["work", "show", "twin"]] {
        let (fine, output) = cell.operator_text(args);
        let listed = [&one, &other].map(|id| output.contains(&format!("{id} of project admin")));
        assert!(!fine && listed == [true, true], "{args:?}: {output}");
    }
    // An id takes precedence over an equal name.
    let namesake = admin.create(&one);
    admin.reaches(&namesake, "ACTIVE");
    assert_eq!(cell.operator(&["why", &one])["id"], one);

    admin.delete(&format!("/compute/v2.1/servers/{other}")).is(204);
    admin.vanishes(&other);
    assert_eq!(cell.operator(&["why", "twin"])["id"], one);
    assert_eq!(cell.operator(&["trace", "twin"])["actions"][0]["server"], one);

    // The operation is blocked while the agent is paused.
    let agent = cell.agent_pid().expect("the agent runs");
    signal(agent, Signal::STOP);
    admin.server_action(&one, &json!({ "os-stop": null }));
    let operation = cell.operator(&["work", "show", "twin"])["work"].clone();
    assert_eq!(operation["subject"], one);
    assert_eq!(cell.operator(&["work", "retry", "twin"])["id"], operation["id"]);
    signal(agent, Signal::CONT);
    admin.reaches(&one, "SHUTOFF");
}

#[test]
fn explain_reports_reachability() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let [web, db] = ["web", "db"].map(|name| admin.create(name));
    for server in [&web, &db] {
        admin.reaches(server, "ACTIVE");
    }
    let reach = cell.operator(&["explain", "web", "db", "--port", "5432"]);
    assert_eq!((&reach["reached"], &reach["to"]["id"]), (&Value::Bool(true), &Value::from(db.as_str())), "{reach}");
    assert!(reach["tries"][0]["because"][2].as_str().unwrap().contains("of the group default"), "{reach}");

    let ports = admin.get(&format!("/network/v2.0/ports?device_id={db}")).is(200).body;
    let port = format!("/network/v2.0/ports/{}", ports["ports"][0]["id"].as_str().unwrap());
    let off = json!({ "port": { "admin_state_up": false } });
    admin.ask("PUT", &port, Some(&off)).expect("an answer").is(200);
    let reach = cell.operator(&["explain", "web", "db"]);
    assert_eq!((&reach["reached"], &reach["traffic"]), (&Value::Bool(false), &Value::from("ping")), "{reach}");
    assert!(reach["tries"][0]["because"][0].as_str().unwrap().contains("switched off"), "{reach}");
}

#[test]
fn key_rotation_keeps_tokens_unless_voided() {
    let mut cell = Cell::start(1);
    let before = cell.admin();
    let first = token_key(&cell.home(), "control/main");
    let rotated = cell.operator(&["keys", "rotate"]);
    assert_eq!((&rotated["kept"], &rotated["removed"]), (&1.into(), &0.into()));
    let after = cell.admin();
    let second = token_key(&cell.home(), "control/main");
    assert_ne!(first, second);
    cell.kill();
    cell.run();
    drop(cell.admin());
    assert_eq!(token_key(&cell.home(), "control/main"), second, "a restarted process keeps its key");
    drop(before.get("/compute/v2.1/servers").is(200));
    drop(after.get("/compute/v2.1/servers").is(200));
    let rotated = cell.operator(&["keys", "rotate", "--void-tokens"]);
    assert_eq!((&rotated["kept"], &rotated["removed"]), (&0.into(), &2.into()));
    for client in [&before, &after] {
        drop(client.get("/compute/v2.1/servers").is(401));
    }
    drop(cell.admin().get("/compute/v2.1/servers").is(200));

    // No signing key is stored in plaintext, in the store or elsewhere in the home. The public key is found, which
    // shows that the search works.
    let third = token_key(&cell.home(), "control/main");
    cell.stop();
    for key in [&first, &second, &third] {
        assert_eq!(files_containing(&cell.home(), &key.seed), Vec::<PathBuf>::new(), "{key:?}");
    }
    assert!(files_containing(&cell.home().join("store"), &third.public()).contains(&cell.path("store/cell.db")));
}

/// The files below `dir` that contain these bytes, raw or in hexadecimal.
fn files_containing(dir: &Path, bytes: &[u8]) -> Vec<PathBuf> {
    let text = bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).expect("a directory of the cell") {
        let path = entry.expect("an entry").path();
        let kind = std::fs::symlink_metadata(&path).expect("it exists").file_type();
        if kind.is_dir() {
            found.extend(files_containing(&path, bytes));
        } else if kind.is_file() {
            let content = std::fs::read(&path).expect("a file of the cell");
            let has = |needle: &[u8]| content.windows(needle.len()).any(|window| window == needle);
            if has(bytes) || has(text.as_bytes()) {
                found.push(path);
            }
        }
    }
    found
}
