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
