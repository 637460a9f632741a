//! `mainstay undo`, `mainstay bin` and the tenants' routes: rights, plans, quota, capacity, etcd, and a crash during a run.

use std::process::Command;
use std::time::Duration;

use cell_tests::{Cell, Client, Hosts, SplitCell, Storage, free_port, start_etcd, until};
use serde_json::{Value, json};

use crate::tenant::member;

const ENTRIES: &str = "/recycle-bin/v1/entries";
const PLANS: &str = "/recycle-bin/v1/plans";
const UNDOS: &str = "/recycle-bin/v1/undos";
const NETWORKS: &str = "/network/v2.0/networks";
const WITHIN: Duration = Duration::from_secs(60);

fn create_and_delete_network(client: &Client, name: &str) -> String {
    let id = client.post(NETWORKS, &json!({ "network": { "name": name } })).is(201).text("/network/id");
    client.delete(&format!("{NETWORKS}/{id}")).is(204);
    id
}

fn delete_server(client: &Client, server: &str) {
    client.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    client.vanishes(server);
}

/// The conflicts of an undo of the deletions `since` that time.
fn list_conflicts(client: &Client, since: &str) -> Vec<Value> {
    let plan = client.post(PLANS, &json!({ "undo": { "since": since } })).is(200).body;
    plan["plan"]["items"].as_array().expect("a list").iter().filter(|it| it["status"] == "conflict").cloned().collect()
}

fn list_names(client: &Client, query: &str) -> Vec<Value> {
    let page = client.get(&format!("{ENTRIES}{query}")).is(200).body;
    page["entries"].as_array().expect("a list").iter().map(|entry| entry["name"].clone()).collect()
}

fn await_done(client: &Client, undo: &str) {
    let ended = until("the undo has ended", WITHIN, || {
        let shown = client.ask("GET", &format!("{UNDOS}/{undo}"), None)?;
        let has_ended = shown.status == 200 && shown.body["undo"]["status"] != "running";
        if has_ended { Ok(shown.body) } else { Err(shown.body.to_string()) }
    });
    assert_eq!(ended["undo"]["status"], "done", "{ended}");
}

#[track_caller]
fn run(cell: &Cell, line: &str, should_succeed: bool) -> String {
    let (has_succeeded, text) = cell.operator_text(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(has_succeeded, should_succeed, "{line}: {text}");
    text
}

#[test]
fn tenant_restores_only_its_own_confirmed_plan() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let ann = member(&admin);
    let foreign = create_and_delete_network(&admin, "foreign");
    let first = create_and_delete_network(&ann, "first");
    ann.get(&format!("{ENTRIES}?project_id={}", admin.project)).is(403);
    ann.post(UNDOS, &json!({ "undo": { "since": "1h", "project_id": admin.project } })).is(403);
    ann.post(UNDOS, &json!({ "undo": { "resources": [foreign] } })).is(404);
    let of_admin = admin.post(UNDOS, &json!({ "undo": { "resources": [foreign] } })).is(202).text("/undo/id");
    ann.get(&format!("{UNDOS}/{of_admin}")).is(404);

    let bob = json!({ "user": { "name": "bob", "password": "Secret-2" } });
    let bob = admin.post("/identity/v3/users", &bob).is(201).text("/user/id");
    let role = admin.get("/identity/v3/roles?name=reader").is(200).text("/roles/0/id");
    admin.ask("PUT", &format!("/identity/v3/projects/{}/users/{bob}/roles/{role}", ann.project), None).unwrap().is(204);
    let reader = admin.login("bob", "Secret-2", "blue");
    let recent = json!({ "undo": { "since": "1 hour ago" } });
    let digest = reader.post(PLANS, &recent).is(200).text("/plan/digest");
    reader.post(UNDOS, &recent).is(403);

    create_and_delete_network(&ann, "second");
    ann.post(UNDOS, &json!({ "undo": { "since": "1h", "digest": digest } })).is(409);
    assert_eq!(list_names(&ann, ""), ["second", "first"]);
    let marker = ann.get(&format!("{ENTRIES}?limit=1")).is(200).text("/next_marker");
    assert_eq!(list_names(&ann, &format!("?marker={marker}")), ["first"]);

    let confirmed = json!({ "undo": { "resources": ["first"], "digest": digest } }).to_string();
    let key = [("Idempotency-Key", "8e03978e-40d5-43e8-bc93-6894a57f9324")];
    let begin = || ann.send("POST", UNDOS, &key, Some(confirmed.as_bytes())).unwrap().is(202).text("/undo/id");
    let undo = begin();
    await_done(&ann, &undo);
    assert_eq!(begin(), undo);
    ann.get(&format!("{NETWORKS}/{first}")).is(200);

    let openrc = std::fs::read_to_string(cell.home().join("openrc")).unwrap();
    let cacert = openrc.lines().find_map(|line| line.strip_prefix("export OS_CACERT=")).unwrap();
    let succeeds = |line: &str| {
        let mut command = Command::new(cell.command(&[]).get_program());
        command.args(line.split(' ')).args(["--os-cloud", "envvars"]).env_clear().env("HOME", cell.dir());
        command.env("OS_AUTH_URL", format!("{}/identity", cell.url())).env("OS_CACERT", cacert);
        command.envs([("OS_USERNAME", "ann"), ("OS_PASSWORD", "Secret-1"), ("OS_PROJECT_NAME", "blue")]);
        command.output().unwrap().status.success()
    };
    let lines = ["bin purge -p blue -y", "bin retention off -p blue", "bin list", "undo --resource second -y"];
    assert_eq!(lines.map(succeeds), [false, false, true, true]);
    assert!(list_names(&ann, "").is_empty());
}

#[test]
fn operator_plans_repeats_and_purges() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let ann = member(&admin);
    for name in ["one", "two", "three\u{202e}"] {
        create_and_delete_network(&ann, name);
    }
    let set_quota = |limit: u32| {
        let body = json!({ "quota": { "network": limit } });
        admin.ask("PUT", &format!("/network/v2.0/quotas/{}", ann.project), Some(&body)).unwrap().is(200);
    };
    set_quota(2);
    assert!(run(&cell, "undo --project blue --since +1h", false).contains("in the future"));
    let plan = run(&cell, "undo --project default/blue --since 1 hour ago --plan --yes", false);
    assert!(plan.contains("uses 0 of 2, and the undo needs 3") && !plan.contains('\u{202e}'), "{plan}");
    assert!(run(&cell, "undo --project blue --since 1h", false).contains("--yes"));
    assert_eq!(list_names(&ann, "").len(), 3);
    assert!(run(&cell, "undo --project blue --since 1h --yes", false).contains("restored 2 of 2"));
    set_quota(4);
    assert!(run(&cell, "undo --project blue --since 1h --yes", true).contains("restored 1 of 1"));
    assert!(run(&cell, "undo --project blue --since 1h --yes", true).contains("nothing to restore"));

    let twins = ["twin"; 2].map(|name| create_and_delete_network(&ann, name));
    assert!(run(&cell, "bin purge --resource twin --yes", false).contains("Use an id"));
    run(&cell, "bin purge --project blue", false);
    assert!(run(&cell, &format!("bin purge --resource {} --yes", twins[0]), true).contains("purged 1 of 1"));
    run(&cell, &format!("undo --resource {} --yes", twins[0]), false);
    run(&cell, "bin retention off --project blue", true);
    create_and_delete_network(&ann, "final");
    assert_eq!(list_names(&ann, ""), ["twin"]);
    run(&cell, &format!("undo --resource {} --yes", twins[1]), true);
    assert!(run(&cell, "bin retention 1.5 days", true).contains("36 hours"));
    run(&cell, "bin retention default --project blue", true);
    assert_eq!(ann.get(ENTRIES).is(200).body["retention_seconds"], 129_600);
}

#[test]
fn restarted_api_process_completes_an_undo() {
    let mut cell = Cell::start(1);
    cell.stop();
    cell.wait_agents_exit();
    let mut apart = SplitCell::start(&cell, 1);
    cell.all_nodes_up();
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    let server = admin.create("web");
    let addresses = admin.reaches(&server, "ACTIVE")["addresses"].clone();
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&server, &volume);
    storage.detach(&server, &volume);
    delete_server(&admin, &server);
    storage.delete("volume", &volume);

    // The run cannot end without a coordinator.
    apart.kill("coordinator");
    let body = json!({ "undo": { "resources": [server] } });
    let undo = admin.post(UNDOS, &body).is(202).text("/undo/id");
    admin.post(UNDOS, &body).is(409);
    apart.kill("api");
    apart.run("coordinator");
    apart.run("api");
    await_done(&admin, &undo);
    assert_eq!(admin.reaches(&server, "ACTIVE")["addresses"], addresses);
    storage.becomes("volume", &volume, "in-use");
    assert!(list_names(&admin, "").is_empty());
    cell.audits_clean(WITHIN);
}

#[test]
fn quota_goes_to_resources_of_the_chosen_time() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let ann = member(&admin);
    let old = ann.post(NETWORKS, &json!({ "network": { "name": "old" } })).is(201).text("/network/id");
    let since = ann.post(PLANS, &json!({ "undo": { "since": "now" } })).is(200).text("/plan/since");
    create_and_delete_network(&ann, "before");
    ann.delete(&format!("{NETWORKS}/{old}")).is(204);
    create_and_delete_network(&ann, "after");
    let quota = json!({ "quota": { "network": 1 } });
    admin.ask("PUT", &format!("/network/v2.0/quotas/{}", ann.project), Some(&quota)).unwrap().is(200);
    let excluded: Vec<Value> = list_conflicts(&ann, &since).iter().map(|item| item["name"].clone()).collect();
    assert_eq!(excluded, ["after", "before"]);
}

#[test]
fn plan_sums_the_capacity_of_a_host() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let ann = member(&admin);
    let unlimited = json!({ "quota_set": { "ram": -1 } });
    admin.ask("PUT", &format!("/compute/v2.1/os-quota-sets/{}", ann.project), Some(&unlimited)).unwrap().is(200);
    let provider = admin.get("/placement/resource_providers").is(200).text("/resource_providers/0/uuid");
    let memory = admin.get(&format!("/placement/resource_providers/{provider}/inventories/MEMORY_MB")).is(200).body;
    let flavor = json!({ "name": "large", "vcpus": 1, "disk": 1, "ram": memory["total"].as_u64().unwrap() * 3 / 5 });
    let flavor = admin.post("/compute/v2.1/flavors", &json!({ "flavor": flavor })).is(200).text("/flavor/id");
    for name in ["first", "second"] {
        let mut request = ann.server(name);
        request["server"]["flavorRef"] = json!(flavor);
        let server = ann.post("/compute/v2.1/servers", &request).is(202).text("/server/id");
        ann.reaches(&server, "ACTIVE");
        delete_server(&ann, &server);
    }
    cell.audits_clean(WITHIN);
    let conflicts = list_conflicts(&ann, "1h");
    assert_eq!(conflicts.len(), 1, "{conflicts:?}");
    assert!(conflicts[0]["reason"].to_string().contains("the host with its disks lacks capacity"), "{conflicts:?}");
    let output = run(&cell, "undo --project blue --since 1h --yes", false);
    assert!(output.contains("node-1 with its disks lacks capacity") && !output.contains("Failed"), "{output}");
    assert_eq!(ann.servers().iter().map(|server| server["name"].clone()).collect::<Vec<_>>(), ["second"]);
}

#[test]
fn undo_on_etcd_names_and_then_restores_a_slow_deletion() {
    let address = format!("127.0.0.1:{}", free_port());
    let mut hosts = Hosts::create(&["--store", &format!("etcd:https://{address}")]);
    let _etcd = start_etcd(&hosts, &address);
    hosts.first();
    hosts.join("n1", &hosts.token("first", "agent"), "n1");
    hosts.agent("n1", "n1");
    let admin = hosts.admin("first");
    let storage = Storage(admin.clone());
    let server = admin.create("web");
    let addresses = admin.reaches(&server, "ACTIVE")["addresses"].clone();
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&server, &volume);
    let network = create_and_delete_network(&admin, "inner");

    hosts.kill("n1");
    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    let conflicts = json!(list_conflicts(&admin, "1h")).to_string();
    assert!(conflicts.contains(&server) && conflicts.contains("its deletion has not finished"), "{conflicts}");
    hosts.agent("n1", "n1");
    admin.vanishes(&server);
    storage.becomes("volume", &volume, "available");
    storage.delete("volume", &volume);
    until("the host has confirmed the deletion", WITHIN, || {
        list_conflicts(&admin, "1h").first().map_or(Ok(()), |conflict| Err(conflict.to_string()))
    });

    hosts.operator("first", &["undo", "--project", &admin.project, "--since", "1h", "--yes"]);
    assert_eq!(admin.reaches(&server, "ACTIVE")["addresses"], addresses);
    storage.becomes("volume", &volume, "in-use");
    admin.get(&format!("{NETWORKS}/{network}")).is(200);
    assert!(list_names(&admin, "").is_empty());
}
