//! Volumes and their servers.

use cell_tests::{Cell, Storage};
use serde_json::{Value, json};

#[test]
fn server_from_snapshot_lands_on_the_snapshots_host() {
    let cell = Cell::start(3);
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    let first = admin.create("first");
    admin.reaches(&first, "ACTIVE");
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&first, &volume);
    let snapshot = storage.snapshot(&volume);

    let boot = |name: &str, disk: Value| {
        let mut body = admin.server(name);
        body["server"]["block_device_mapping_v2"] = json!([
            { "boot_index": 0, "source_type": "image", "destination_type": "local", "uuid": body["server"]["imageRef"] },
            disk,
        ]);
        admin.post("/compute/v2.1/servers", &body)
    };
    let from = |more: Value| {
        let mut disk = json!({ "source_type": "snapshot", "destination_type": "volume", "uuid": snapshot });
        disk.as_object_mut().expect("an object").extend(more.as_object().cloned().unwrap_or_default());
        disk
    };
    boot("none", from(json!({ "uuid": volume }))).is(400);
    boot("none", from(json!({ "volume_size": 0 }))).is(400);
    let host = |server: &str| admin.show(server).is(200).text("/server/OS-EXT-SRV-ATTR:host");
    let mut servers = vec![first.clone()];
    for (name, size) in [("same", json!({})), ("larger", json!({ "volume_size": 2, "delete_on_termination": true }))] {
        let server = boot(name, from(size)).is(202).text("/server/id");
        admin.reaches(&server, "ACTIVE");
        assert_eq!(host(&server), host(&first), "the server is on the snapshot's host");
        servers.push(server);
    }
    let volumes = admin.get("/volume/v3/volumes/detail").is(200).body;
    let shown = volumes["volumes"].as_array().expect("a list").iter();
    let mut shown: Vec<_> = shown.map(|it| (it["size"].clone(), it["snapshot_id"] == json!(snapshot))).collect();
    shown.sort_by_key(|(size, is_copy)| (size.as_u64(), *is_copy));
    assert_eq!(shown, [(json!(1), false), (json!(1), true), (json!(2), true)]);

    // The copies no longer depend on the snapshot.
    storage.delete("snapshot", &snapshot);
    for server in &servers {
        admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
        admin.vanishes(server);
    }
    let left = admin.get("/volume/v3/volumes").is(200).body;
    assert_eq!(left["volumes"].as_array().map(Vec::len), Some(2), "one was deleted with its server: {left}");
}

#[test]
fn extension_of_an_attached_volume_is_a_server_action() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    let server = admin.create("it");
    admin.reaches(&server, "ACTIVE");
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&server, &volume);
    storage.extend(&volume, 2);
    storage.becomes("volume", &volume, "in-use");

    let path = format!("/compute/v2.1/servers/{server}/os-instance-actions");
    let actions = admin.get(&path).is(200);
    for (index, name) in ["extend_volume", "attach_volume"].into_iter().enumerate() {
        let request = actions.text(&format!("/instanceActions/{index}/request_id"));
        let action = admin.get(&format!("{path}/{request}")).is(200);
        let shown =
            ["action", "events/0/event", "events/0/result"].map(|at| action.text(&format!("/instanceAction/{at}")));
        assert_eq!(shown, [name, &format!("compute_{name}"), "Success"]);
    }
}

#[test]
fn attached_volume_reverts_only_while_its_server_is_stopped() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    let server = admin.create("it");
    admin.reaches(&server, "ACTIVE");
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&server, &volume);
    let body = json!({ "revert": { "snapshot_id": storage.snapshot(&volume) } }).to_string();
    let revert = || {
        let path = format!("/volume/v3/volumes/{volume}/action");
        let version = [("OpenStack-API-Version", "volume 3.40")];
        admin.send("POST", &path, &version, Some(body.as_bytes())).expect("an answer")
    };
    // The memory of a suspended guest has cached the present data.
    for (action, status) in [("suspend", "SUSPENDED"), ("resume", "ACTIVE")] {
        admin.server_action(&server, &json!({ action: null }));
        admin.reaches(&server, status);
        assert!(revert().is(400).text("/badRequest/message").ends_with("Stop its server first."));
    }

    admin.server_action(&server, &json!({ "os-stop": null }));
    admin.reaches(&server, "SHUTOFF");
    revert().is(202);
    storage.becomes("volume", &volume, "in-use");
    let actions = admin.get(&format!("/compute/v2.1/servers/{server}/os-instance-actions")).is(200).body;
    let latest = &actions["instanceActions"][0];
    assert_eq!((&latest["action"], &latest["message"]), (&json!("revert_volume"), &Value::Null));
    admin.server_action(&server, &json!({ "os-start": null }));
    admin.reaches(&server, "ACTIVE");
}
