//! The operator's side of the recycle bin: pressure, status, drain, node removal, and backups of the cell.

use std::fs;
use std::time::Duration;

use cell_tests::{Cell, Client, Hosts, Storage, until};
use serde_json::json;

const WITHIN: Duration = Duration::from_secs(60);

fn create_server(client: &Client, name: &str) -> String {
    let server = client.create(name);
    client.reaches(&server, "ACTIVE");
    server
}

fn create_and_delete_volume(storage: &Storage, server: &str, gib: u64) -> String {
    let volume = storage.create(&json!({ "size": gib }));
    storage.attach(server, &volume);
    storage.detach(server, &volume);
    storage.delete("volume", &volume);
    volume
}

#[test]
fn create_on_a_full_node_displaces_the_newest_deletion() {
    let cell = Cell::start(1);
    cell.operator(&["config", "set", "bin.project_gib", "1000000000"]);
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    let quota = json!({ "quota_set": { "gigabytes": -1 } });
    let path = format!("/volume/v3/os-quota-sets/{}", admin.project);
    admin.ask("PUT", &path, Some(&quota)).expect("it is answered").is(200);
    let server = create_server(&admin, "db");
    let provider = admin.get("/placement/resource_providers").is(200).text("/resource_providers/0/uuid");
    let disk = admin.get(&format!("/placement/resource_providers/{provider}/inventories/DISK_GB")).is(200).body;
    let gib = disk["total"].as_u64().expect("a number") * 2 / 5;
    let [older, newer] = [(); 2].map(|()| create_and_delete_volume(&storage, &server, gib));
    assert_eq!(cell.operator(&["status"])["bin"]["data_bytes"], (2 * gib) << 30);

    // On another server, so that the device of the older attachment stays free.
    storage.attach(&create_server(&admin, "web"), &storage.create(&json!({ "size": gib })));
    until("the release is in the audit log", WITHIN, || {
        let (_, log) = cell.operator_text(&["audit", "log", "--json", "--resource", &newer]);
        if log.contains("recycle bin release") && log.contains("is short of space") { Ok(()) } else { Err(log) }
    });
    cell.audits_clean(WITHIN);
    assert_eq!(cell.operator(&["status"])["bin"]["data_bytes"], gib << 30);
    cell.operator(&["undo", "--project", &admin.project, "--resource", &older, "--yes"]);
    admin.get(&format!("/volume/v3/volumes/{older}")).is(200);
}

/// Creates a server with a volume of 1 GiB, and deletes both. Returns the server.
fn create_and_delete_server(client: &Client) -> String {
    let mut request = client.server("job");
    request["server"]["block_device_mapping_v2"] = json!([{
        "source_type": "blank", "destination_type": "volume", "volume_size": 1, "delete_on_termination": true,
    }]);
    let server = client.post("/compute/v2.1/servers", &request).is(202).text("/server/id");
    client.reaches(&server, "ACTIVE");
    client.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    client.vanishes(&server);
    server
}

#[test]
fn server_with_a_volume_bypasses_a_full_bin() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    cell.operator(&["config", "set", "bin.project_entries", "2"]);
    create_and_delete_server(&admin);
    let full = cell.operator(&["bin", "list"]);
    assert_eq!(full["entries"].as_array().map(Vec::len), Some(4), "{full}");

    let server = create_and_delete_server(&admin);
    assert_eq!(cell.operator(&["bin", "list"]), full);
    cell.audits_clean(WITHIN);
    let (_, log) = cell.operator_text(&["audit", "log", "--json", "--resource", &server]);
    assert!(log.contains("DELETE") && !log.contains("recycle bin release"), "{log}");
}

#[test]
fn pages_list_each_entry_once_and_the_newest_first() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let [older, newer] = [(); 2].map(|()| create_and_delete_server(&admin));
    let mut paged = Vec::new();
    let mut marker = String::new();
    for expected in [3, 3, 2] {
        let page = admin.get(&format!("/recycle-bin/v1/entries?limit=3&marker={marker}")).is(200).body;
        let entries = page["entries"].as_array().expect("a list");
        assert_eq!(entries.len(), expected, "{page}");
        paged.extend(entries.iter().cloned());
        page["next_marker"].as_str().unwrap_or_default().clone_into(&mut marker);
    }
    assert_eq!(marker, "");
    assert_eq!(json!(paged), admin.get("/recycle-bin/v1/entries").is(200).body["entries"]);
    let servers: Vec<_> = paged.iter().filter(|it| it["kind"] == "server").map(|it| &it["resource_id"]).collect();
    assert_eq!(json!(servers), json!([newer, older]));
}

#[test]
fn bin_survives_a_cell_restore_and_guards_its_node() {
    let mut hosts = Hosts::init();
    hosts.join("node", &hosts.token("first", "agent"), "n1");
    hosts.agent("node", "n1");
    let admin = hosts.admin("first");
    let server = create_server(&admin, "db");
    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    until("the server is in the bin", WITHIN, || {
        let plan = hosts.operator("first", &["node", "drain", "n1", "--plan"]);
        if plan["bin_entries"] == 1 { Ok(()) } else { Err(plan.to_string()) }
    });
    let body = json!({ "name": "mine", "disk_format": "raw", "container_format": "bare" });
    let image = admin.post("/image/v2/images", &body).is(201).text("/id");
    let file = format!("/image/v2/images/{image}/file");
    let octets = [("content-type", "application/octet-stream")];
    admin.send("PUT", &file, &octets, Some(b"content")).expect("it is answered").is(204);
    admin.delete(&format!("/image/v2/images/{image}")).is(204);

    let [home, backups, key] = ["first", "backups", "key"].map(|name| hosts.home(name).display().to_string());
    fs::create_dir(&backups).expect("a directory");
    hosts.operator("first", &["backup", "--to", &backups]);
    fs::copy(hosts.home("first").join("unlock.key"), &key).expect("the home has its unlock key");
    hosts.kill("first");
    fs::remove_dir_all(&home).expect("it has a home");
    let (is_restored, output) = hosts.run_binary(&[
        "restore",
        "--home",
        &home,
        "--from",
        &backups,
        "--unlock-key",
        &key,
        "--yes-new-generation",
    ]);
    assert!(is_restored, "{output}");
    hosts.first();
    hosts.operator("first", &["undo", "--project", &admin.project, "--resource", &image, "--yes"]);
    assert_eq!(hosts.admin("first").get(&file).is(200).body, json!("content"));
    let problems = hosts.operator("first", &["status"])["problems"].to_string();
    assert!(problems.contains("bin-pinned"), "{problems}");

    hosts.kill("node");
    let refusal = hosts.try_operator("first", &["node", "remove", "n1"]).expect_err("it has a deleted disk");
    assert!(refusal.contains(&server) && refusal.contains("bin purge --node n1"), "{refusal}");
    hosts.operator("first", &["bin", "purge", "--node", "n1", "--yes"]);
    hosts.operator("first", &["node", "remove", "n1"]);
    until("the erase no longer waits for the node", WITHIN, || {
        let bin = &hosts.operator("first", &["status"])["bin"];
        if bin["data_bytes"] == 0 && bin["releasing_bytes"] == 0 { Ok(()) } else { Err(bin.to_string()) }
    });
}

#[test]
fn deleting_a_server_of_a_replaced_node_clears_the_audit() {
    let mut hosts = Hosts::init();
    hosts.join("node", &hosts.token("first", "agent"), "n1");
    hosts.agent("node", "n1");
    let admin = hosts.admin("first");
    let server = create_server(&admin, "db");
    hosts.kill("node");
    hosts.operator("first", &["node", "remove", "n1", "--force"]);
    admin.reaches(&server, "ERROR");
    hosts.join("successor", &hosts.token("first", "agent"), "n1");
    hosts.agent("successor", "n1");
    create_server(&admin, "web");

    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    admin.vanishes(&server);
    let await_clean_audit = || {
        until("the audit is clean", WITHIN, || {
            let (is_clean, report) = hosts.run_on("first", &["audit"]);
            if is_clean { Ok(()) } else { Err(report) }
        });
    };
    await_clean_audit();
    let (is_restored, output) = hosts.run_on("first", &["undo", "--resource", &server, "--yes"]);
    assert!(!is_restored, "the server has returned without its disk: {output}");
    admin.vanishes(&server);
    await_clean_audit();
}
