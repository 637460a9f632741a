//! No request, command or lost file destroys a tenant's data unnoticed.

use std::path::PathBuf;
use std::time::Duration;

use cell_tests::{Cell, Client, Hosts, Storage, until};
use serde_json::{Value, json};

const SOON: Duration = Duration::from_secs(60);

fn server(admin: &Client, name: &str, more: &Value) -> String {
    let mut body = admin.server(name);
    body["server"].as_object_mut().expect("an object").extend(more.as_object().cloned().unwrap_or_default());
    let id = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    admin.reaches(&id, "ACTIVE");
    id
}

fn on(host: &str) -> Value {
    json!({ "availability_zone": format!("nova:{host}") })
}

/// Creates a server that boots from a delete-on-termination volume. Returns the server and the volume.
fn volume_backed(admin: &Client) -> (String, String) {
    let root = json!([{ "boot_index": 0, "uuid": admin.server("")["server"]["imageRef"], "source_type": "image",
                        "destination_type": "volume", "volume_size": 1, "delete_on_termination": true }]);
    let id = server(admin, "it", &json!({ "block_device_mapping_v2": root, "imageRef": "" }));
    let volume = admin.show(&id).text("/server/os-extended-volumes:volumes_attached/0/id");
    (id, volume)
}

/// A detached volume whose data is on the host of `server`.
fn used_volume(storage: &Storage, server: &str, name: &str) -> String {
    let volume = storage.create(&json!({ "size": 1, "name": name }));
    storage.attach(server, &volume);
    storage.detach(server, &volume);
    volume
}

fn host_of(storage: &Storage, volume: &str) -> String {
    storage.0.get(&format!("/volume/v3/volumes/{volume}")).is(200).text("/volume/os-vol-host-attr:host")
}

fn blobs(cell: &Cell) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(cell.path("images/blobs")).expect("the directory of blobs");
    entries.map(|entry| entry.expect("an entry").path()).collect()
}

/// A detached volume, its backup `monday`, and the file of that backup.
fn backed_up(cell: &Cell, storage: &Storage) -> (String, String, PathBuf) {
    let volume = used_volume(storage, &server(&storage.0, "it", &json!({})), "data");
    let before = blobs(cell);
    let created = storage.post("backups", &json!({ "backup": { "volume_id": volume, "name": "monday" } }));
    let backup = created["backup"]["id"].as_str().expect("an id").to_owned();
    storage.becomes("backup", &backup, "available");
    let new = blobs(cell).into_iter().filter(|file| !before.contains(file));
    (volume, backup, new.max_by_key(|file| file.metadata().map(|it| it.len()).ok()).expect("a new blob"))
}

fn corrupt(file: &PathBuf) {
    let mut bytes = std::fs::read(file).expect("a blob");
    *bytes.last_mut().expect("it is not empty") ^= 1;
    std::fs::write(file, bytes).expect("it can be written");
}

#[test]
fn corrupt_backup_does_not_replace_the_volume() {
    let cell = Cell::start(1);
    let storage = Storage(cell.admin());
    let (volume, backup, file) = backed_up(&cell, &storage);
    let host = host_of(&storage, &volume);
    corrupt(&file);
    let restore = (format!("/volume/v3/backups/{backup}/restore"), json!({ "restore": { "volume_id": volume } }));
    storage.0.post(&restore.0, &restore.1).is(202);
    storage.becomes("backup", &backup, "error");
    storage.becomes("volume", &volume, "error");
    assert_eq!(host_of(&storage, &volume), host);
    storage.0.post(&restore.0, &restore.1).is(400);
    storage.delete("backup", &backup);
    // The audit finds the volume's data on its node.
    cell.audits_clean(SOON);
}

#[test]
fn audit_and_status_name_a_backup_without_content() {
    let cell = Cell::start(1);
    let storage = Storage(cell.admin());
    let (_, backup, file) = backed_up(&cell, &storage);
    let (is_clean, output) = cell.operator_text(&["audit", "--verify-data"]);
    assert!(is_clean && output.contains("repaired 0  failed 0"), "{output}");
    std::fs::remove_file(file).expect("the file exists");
    let named = format!("backup \"monday\" ({backup}) of project \"admin\"");
    let (is_clean, output) = cell.operator_text(&["audit"]);
    assert!(!is_clean && output.contains(&named), "{output}");
    let problems = cell.operator(&["status"])["troubles"].clone();
    assert!(problems[0].as_str().is_some_and(|it| it.contains(&named)), "{problems}");
    storage.becomes("backup", &backup, "error");
}

#[test]
fn backup_shows_its_verification_from_microversion_3_60() {
    let cell = Cell::start(1);
    let storage = Storage(cell.admin());
    let (_, backup, _) = backed_up(&cell, &storage);
    let is_shown = |version: &str| {
        let headers = [("openstack-api-version", version)];
        let shown = storage.0.send("GET", &format!("/volume/v3/backups/{backup}"), &headers, None).expect("an answer");
        shown.is(200).body["backup"].get("verified_at").is_some()
    };
    assert!(cell.operator_text(&["audit", "--verify-data"]).0);
    assert!(is_shown("volume 3.60"));
    assert!(!is_shown("volume 3.59"));
}

#[test]
fn verify_data_finds_a_flipped_bit() {
    let cell = Cell::start(1);
    corrupt(&blobs(&cell)[0]);
    let (is_clean, output) = cell.operator_text(&["audit", "--verify-data", "--rate", "1"]);
    assert!(!is_clean && output.contains("damaged: the replica of image \"tiny\""), "{output}");
}

#[test]
fn drain_migrates_volumes_and_remove_waits_for_it() {
    let mut hosts = Hosts::init();
    for node in ["n1", "n2"] {
        hosts.join(node, &hosts.token("first", "agent"), node);
        hosts.agent(node, node);
    }
    until("both nodes are up", SOON, || {
        let status = hosts.try_operator("first", &["status"])?;
        if status["nodes_up"] == 2 { Ok(()) } else { Err(status.to_string()) }
    });
    let storage = Storage(hosts.admin("first"));
    let (local, remote) = (server(&storage.0, "local", &on("n1")), server(&storage.0, "remote", &on("n2")));
    let [detached, exported, carried] =
        ["detached", "exported", "carried"].map(|name| used_volume(&storage, &local, name));
    let snapshot = storage.snapshot(&detached);
    storage.attach(&remote, &exported);
    let earlier = storage.snapshot(&carried);
    storage.attach(&local, &carried);
    let home = hosts.home("first").display().to_string();
    let node = |args: &[&str]| hosts.run_binary(&[&["node"], args, &["--home", &home]].concat());

    let (_, plan) = node(&["drain", "n1", "--plan"]);
    for (id, expected) in
        [(&detached, "migration"), (&snapshot, "migration"), (&exported, "migration"), (&carried, "with-server")]
    {
        assert!(plan.lines().any(|line| line.starts_with(id) && line.contains(expected)), "{id}: {plan}");
    }
    // The volume of a rescued server stays.
    storage.0.post(&format!("/compute/v2.1/servers/{remote}/action"), &json!({ "rescue": {} })).is(200);
    storage.0.reaches(&remote, "RESCUE");
    let (is_empty, output) = node(&["drain", "n1"]);
    let left = output.split_once("these were not migrated").unwrap_or_else(|| panic!("{output}")).1;
    assert!(!is_empty && left.contains(&format!("server remove volume {remote} {exported}")), "{output}");
    assert!([&detached, &snapshot, &carried, &earlier].iter().all(|id| !left.contains(*id)), "{output}");
    let (is_removed, output) = node(&["remove", "n1"]);
    assert!(!is_removed && output.contains(&format!("volume \"exported\" ({exported})")), "{output}");

    storage.0.server_action(&remote, &json!({ "unrescue": null }));
    storage.0.reaches(&remote, "ACTIVE");
    for command in ["drain", "remove"] {
        let (is_done, output) = node(&[command, "n1"]);
        assert!(is_done, "{output}");
    }
    for volume in [&detached, &exported, &carried] {
        assert!(host_of(&storage, volume).starts_with("n2"), "{volume}");
    }
    storage.becomes("volume", &exported, "in-use");
    storage.post(&format!("volumes/{detached}/action"), &json!({ "revert": { "snapshot_id": snapshot } }));
    storage.becomes("volume", &detached, "available");
    until("the audit is clean", SOON, || hosts.try_operator("first", &["audit"]));

    assert!(node(&["remove", "n2", "--force"]).0);
    storage.becomes("volume", &detached, "error");
}

#[test]
fn zone_of_a_volume_never_changes() {
    let cell = Cell::start(2);
    let (admin, storage) = (cell.admin(), Storage(cell.admin()));
    let nodes = cell.operator(&["node", "list"]);
    for (node, zone) in nodes.as_array().expect("a list").iter().zip(["east", "west"]) {
        let aggregate = json!({ "aggregate": { "name": zone, "availability_zone": zone } });
        let id = admin.post("/compute/v2.1/os-aggregates", &aggregate).is(200).body["aggregate"]["id"].clone();
        admin
            .post(&format!("/compute/v2.1/os-aggregates/{id}/action"), &json!({ "add_host": { "host": node["name"] } }))
            .is(200);
    }
    let west = server(&admin, "it", &json!({ "availability_zone": "west" }));
    for new in [json!({ "size": 1, "availability_zone": "east" }), json!({ "size": 1 })] {
        let volume = storage.create(&new);
        assert_eq!(storage.becomes("volume", &volume, "available")["availability_zone"], "east");
        storage.attach(&west, &volume);
        assert_eq!(storage.becomes("volume", &volume, "in-use")["availability_zone"], "east");
        storage.snapshot(&volume);
    }
}

#[test]
fn image_of_a_volume_backed_server_has_all_volumes() {
    let cell = Cell::start(1);
    let (admin, storage) = (cell.admin(), Storage(cell.admin()));
    let (original, _) = volume_backed(&admin);
    storage.attach(&original, &storage.create(&json!({ "size": 1 })));
    let image = admin.begin_image(&original, &json!({ "createImage": { "name": "whole" } }));
    assert_eq!(admin.await_image(&image).expect("it is complete")["size"], 0);
    let volume = json!({ "volume": { "size": 1, "imageRef": image } });
    assert!(admin.post("/volume/v3/volumes", &volume).is(400).body.to_string().contains("has no data"));

    let copy = admin.show(&server(&admin, "copy", &json!({ "imageRef": image }))).body;
    let volumes = copy["server"]["os-extended-volumes:volumes_attached"].as_array().expect("a list");
    assert_eq!(volumes.len(), 2);
    for volume in volumes {
        assert!(storage.becomes("volume", volume["id"].as_str().expect("an id"), "in-use")["snapshot_id"].is_string());
    }
}

#[test]
fn volume_with_a_snapshot_outlives_its_server() {
    let cell = Cell::start(1);
    let (admin, storage) = (cell.admin(), Storage(cell.admin()));
    let (server, root) = volume_backed(&admin);
    storage.snapshot(&root);
    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    admin.vanishes(&server);
    storage.becomes("volume", &root, "available");
    cell.audits_clean(SOON);
}

#[test]
fn deleted_image_id_is_refused_also_after_a_restart() {
    let mut cell = Cell::start(1);
    let admin = cell.admin();
    let id = admin.server("")["server"]["imageRef"].clone();
    admin.delete(&format!("/image/v2/images/{}", id.as_str().expect("an id"))).is(204);
    cell.stop();
    cell.run();
    let again = cell.anonymous().with_token(admin.token());
    again.post("/image/v2/images", &json!({ "id": id, "name": "other" })).is(409);
    assert_eq!(again.get("/image/v2/images").is(200).body["images"], json!([]));
}

#[test]
fn raw_image_of_a_large_volume_is_accepted() {
    let cell = Cell::start(1);
    let storage = Storage(cell.admin());
    let volume = storage.create(&json!({ "size": 65 }));
    let upload = json!({ "os-volume_upload_image": { "image_name": "large", "disk_format": "raw" } });
    storage.0.post(&format!("/volume/v3/volumes/{volume}/action"), &upload).is(202);
}
