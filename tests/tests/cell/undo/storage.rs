//! Deleted volumes, snapshots, backups and images return with their data, and only a release erases that.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use cell_tests::{Cell, Client, Storage, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(60);

fn undo(client: &Client, selection: &Value) {
    let id = client.post("/recycle-bin/v1/undos", &json!({ "undo": selection })).is(202).text("/undo/id");
    let run = until("the undo has ended", WITHIN, || {
        let run = client.get(&format!("/recycle-bin/v1/undos/{id}")).is(200).body["undo"].clone();
        if run["status"] == "running" { Err(run.to_string()) } else { Ok(run) }
    });
    assert_eq!(run["status"], "done", "{run}");
}

fn plan(client: &Client, resource: &str) -> Value {
    client.post("/recycle-bin/v1/plans", &json!({ "undo": { "resources": [resource] } })).is(200).body["plan"].clone()
}

#[track_caller]
fn assert_conflict(client: &Client, resource: &str, cause: &str) {
    let plan = plan(client, resource);
    let item = plan["items"].as_array().into_iter().flatten().find(|item| item["id"] == resource).expect("its item");
    assert!(item["status"] == "conflict" && item["reason"].to_string().contains(cause), "{item}");
}

fn purge(cell: &Cell, selection: &[&str]) {
    cell.operator(&[&["bin", "purge", "--yes"], selection].concat());
}

/// The volumes and snapshots that have data on a fake node or in a fake pool.
fn list_disks(cell: &Cell) -> BTreeSet<String> {
    let agents = fs::read_dir(cell.home().join("agents")).expect("the cell has agents").flatten();
    let log: String = agents.flat_map(|agent| fs::read_to_string(agent.path().join("fake/volumes"))).collect();
    let mut sizes = BTreeMap::new();
    for line in log.lines() {
        if let [location, volume, gib, ..] = line.split(' ').collect::<Vec<_>>()[..] {
            sizes.insert([location, volume], gib);
        }
    }
    sizes.into_iter().filter(|(_, gib)| *gib != "0").map(|([_, volume], _)| volume.to_owned()).collect()
}

fn count_blobs(cell: &Cell) -> usize {
    fs::read_dir(cell.home().join("images/blobs")).expect("the cell has images").count()
}

/// Waits until no disk is left, and only `blobs` blobs.
fn await_erasure(cell: &Cell, blobs: usize) {
    until("the data is erased", WITHIN, || {
        let disks = list_disks(cell);
        let found = count_blobs(cell);
        if disks.is_empty() && found == blobs { Ok(()) } else { Err(format!("{found} blobs, disks {disks:?}")) }
    });
    cell.audits_clean(WITHIN);
}

/// The project's volumes, snapshots, backups and quota usage.
fn describe_project(client: &Client) -> [Value; 4] {
    let quota = format!("os-quota-sets/{}?usage=true", client.project);
    ["volumes/detail", "snapshots/detail", "backups/detail", &quota]
        .map(|path| client.get(&format!("/volume/v3/{path}")).is(200).body)
}

fn create_type(admin: &Client, volume_type: &Value) -> String {
    admin.post("/volume/v3/types", &json!({ "volume_type": volume_type })).is(200).text("/volume_type/id")
}

fn create_encrypted_type(admin: &Client) -> String {
    let id = create_type(admin, &json!({ "name": "secret" }));
    admin.post(&format!("/volume/v3/types/{id}/encryption"), &json!({ "encryption": { "provider": "luks" } })).is(200);
    id
}

fn create_server(client: &Client) -> String {
    let server = client.create("db");
    client.reaches(&server, "ACTIVE");
    server
}

fn back_up_server(client: &Client, server: &str, rotation: u32) -> String {
    let request = json!({ "createBackup": { "name": "b", "backup_type": "daily", "rotation": rotation } });
    let image = client.begin_image(server, &request);
    client.await_image(&image).expect("it is complete");
    image
}

fn await_deletion(client: &Client, path: &str) {
    until(&format!("{path} is deleted"), WITHIN, || {
        let shown = client.get(path);
        if shown.status == 404 { Ok(()) } else { Err(shown.body.to_string()) }
    });
}

fn list_backups(client: &Client) -> BTreeSet<String> {
    let listed = client.get("/volume/v3/backups").is(200).body;
    let backups = listed["backups"].as_array().expect("a list");
    backups.iter().map(|backup| backup["id"].as_str().expect("an id").to_owned()).collect()
}

/// Waits until the bin has `count` entries whose kind contains `kind`, and returns them, the newest first.
fn await_entries(client: &Client, kind: &str, count: usize) -> Vec<Value> {
    until(&format!("the bin has {count} of the kind {kind}"), WITHIN, || {
        let listed = client.get("/recycle-bin/v1/entries").is(200).body;
        let mut entries = listed["entries"].as_array().cloned().expect("a list");
        entries.retain(|entry| entry["kind"].to_string().contains(kind));
        if entries.len() >= count { Ok(entries) } else { Err(listed.to_string()) }
    })
}

/// Metadata items that take 2,024 bytes each in a record.
fn build_padding(numbers: std::ops::Range<usize>) -> BTreeMap<String, String> {
    let wide = "\u{1d11e}";
    numbers.map(|number| (format!("{number:03}{}", wide.repeat(248)), wide.repeat(255))).collect()
}

fn upload_image(client: &Client, attributes: &Value) -> String {
    let mut body = attributes.clone();
    body["disk_format"] = json!("raw");
    body["container_format"] = json!("bare");
    let id = client.post("/image/v2/images", &body).is(201).text("/id");
    let octets = [("content-type", "application/octet-stream")];
    let data = id.repeat(128);
    client
        .send("PUT", &format!("/image/v2/images/{id}/file"), &octets, Some(data.as_bytes()))
        .expect("an answer")
        .is(204);
    id
}

#[test]
fn volumes_and_copies_return_until_they_are_purged() {
    let cell = Cell::start(1);
    cell.operator(&["config", "set", "volume.pools", "shared"]);
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    let pooled = create_type(&admin, &json!({ "name": "ceph", "extra_specs": { "volume_backend_name": "shared" } }));
    let types = [pooled, create_encrypted_type(&admin)];
    let server = create_server(&admin);
    let empty = describe_project(&admin);
    let blobs = count_blobs(&cell);
    let volumes = types.map(|id| storage.create(&json!({ "size": 2, "volume_type": id, "metadata": { "k": "v" } })));
    let mut backups = Vec::new();
    for volume in &volumes {
        storage.attach(&server, volume);
        storage.snapshot(volume);
        backups.extend([false, true].map(|is_incremental| storage.back_up_as(volume, is_incremental)));
    }
    let before = describe_project(&admin);
    let disks = list_disks(&cell);
    assert_eq!(disks.len(), 4);
    let delete_all = || {
        for volume in &volumes {
            storage.detach(&server, volume);
            admin.delete(&format!("/volume/v3/volumes/{volume}?cascade=true")).is(202);
        }
        backups.iter().for_each(|backup| storage.delete("backup", backup));
        assert_eq!(describe_project(&admin), empty);
    };

    delete_all();
    assert_eq!(list_disks(&cell), disks);
    cell.audits_clean(WITHIN);
    undo(&admin, &json!({ "since": "1h" }));
    assert_eq!(describe_project(&admin), before);
    // It reads the packs of both backups of its volume.
    let copy = storage.restore(&backups[1], None);
    storage.attach(&server, &copy);
    storage.detach(&server, &copy);
    storage.delete("volume", &copy);
    cell.audits_clean(WITHIN);

    delete_all();
    purge(&cell, &["--all"]);
    await_erasure(&cell, blobs);
}

#[test]
fn unattached_volume_returns_without_its_source_image() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    let server = create_server(&admin);
    let blobs = count_blobs(&cell);
    let images = [(); 2].map(|()| upload_image(&admin, &json!({ "name": "base" })));
    let volumes = images.each_ref().map(|image| storage.create(&json!({ "size": 1, "imageRef": image })));
    let paths = images.each_ref().map(|image| format!("/image/v2/images/{image}"));
    let shown = admin.get(&paths[1]).is(200).body;
    for (volume, path) in volumes.iter().zip(&paths) {
        storage.delete("volume", volume);
        admin.delete(path).is(204);
        admin.get(path).is(404);
    }
    purge(&cell, &["--resource", &images[0]]);

    undo(&admin, &json!({ "resources": volumes }));
    assert_eq!(admin.get("/image/v2/images?name=base").is(200).body["images"], json!([]));
    undo(&admin, &json!({ "resources": [images[1]] }));
    assert_eq!(admin.get(&paths[1]).is(200).body, shown);
    assert_eq!(count_blobs(&cell), blobs + 2);
    for volume in &volumes {
        storage.attach(&server, volume);
        storage.detach(&server, volume);
        storage.delete("volume", volume);
    }
    purge(&cell, &["--all"]);
    await_erasure(&cell, blobs + 1);
}

#[test]
fn server_backup_returns_whole_and_rotates_by_its_age() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    let server = create_server(&admin);
    storage.attach(&server, &storage.create(&json!({ "size": 1 })));
    let back_up = || back_up_server(&admin, &server, 2);
    let monday = back_up();
    let tuesday = back_up();
    let before = describe_project(&admin);
    let path = format!("/image/v2/images/{monday}");
    admin.delete(&path).is(204);
    cell.audits_clean(WITHIN);

    undo(&admin, &json!({ "resources": [monday] }));
    assert_eq!(describe_project(&admin), before);
    // The flavor and the networks are in the backup's manifest.
    let request = json!({ "server": { "name": "copy", "imageRef": monday } });
    admin.reaches(&admin.post("/compute/v2.1/servers", &request).is(202).text("/server/id"), "ACTIVE");

    back_up();
    await_deletion(&admin, &path);
    admin.get(&format!("/image/v2/images/{tuesday}")).is(200);
    cell.audits_clean(WITHIN);
}

#[test]
fn rotated_backups_return_only_when_named() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    let server = create_server(&admin);
    let blobs = count_blobs(&cell);
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&server, &volume);
    let monday = back_up_server(&admin, &server, 7);
    let path = format!("/image/v2/images/{monday}");
    let mappings = admin.get(&path).is(200).text("/block_device_mapping");
    let parts = list_backups(&admin);
    let tuesday = back_up_server(&admin, &server, 1);
    await_deletion(&admin, &path);
    assert_eq!(await_entries(&admin, "image", 1)[0]["deleted_by"], "admin");
    cell.audits_clean(WITHIN);

    admin.delete(&format!("/image/v2/images/{tuesday}")).is(204);
    undo(&admin, &json!({ "since": "1h" }));
    admin.get(&path).is(404);
    assert!(list_backups(&admin).is_disjoint(&parts));

    undo(&admin, &json!({ "resources": [monday] }));
    assert_eq!(admin.get(&path).is(200).text("/block_device_mapping"), mappings);
    assert!(list_backups(&admin).is_superset(&parts));
    cell.audits_clean(WITHIN);

    let wednesday = back_up_server(&admin, &server, 2);
    await_deletion(&admin, &path);
    for image in [tuesday, wednesday] {
        admin.delete(&format!("/image/v2/images/{image}")).is(204);
    }
    storage.detach(&server, &volume);
    // Its backups have made its root disk a volume.
    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    admin.vanishes(&server);
    storage.delete("volume", &volume);
    purge(&cell, &["--all"]);
    await_erasure(&cell, blobs);
}

#[test]
fn expired_backups_return_and_leave_their_policy() {
    let cell = Cell::start(1);
    cell.operator(&["config", "set", "volume.backup_interval_min_seconds", "1"]);
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    let server = create_server(&admin);
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&server, &volume);
    storage.detach(&server, &volume);
    let policy = json!({ "metadata": { "mainstay:backup": "every 2 seconds, keep 1" } });
    admin.post(&format!("/volume/v3/volumes/{volume}/metadata"), &policy).is(200);
    admin.post(&format!("/compute/v2.1/servers/{server}/metadata"), &policy).is(200);

    let kinds = ["backup", "image"];
    let [backup, image] =
        kinds.map(|kind| await_entries(&admin, kind, 1)[0]["resource_id"].as_str().expect("an id").to_owned());
    let planned = admin.post("/recycle-bin/v1/plans", &json!({ "undo": { "since": "1h" } })).is(200).body;
    for id in [&backup, &image] {
        let item = planned["plan"]["items"].as_array().into_iter().flatten().find(|item| item["id"] == *id);
        assert_eq!(item.expect("its item")["status"], "skipped");
    }
    undo(&admin, &json!({ "resources": [backup, image] }));

    // A policy deletes its oldest backup first.
    for kind in kinds {
        let count = await_entries(&admin, kind, 0).len();
        await_entries(&admin, kind, count + 1);
    }
    storage.attach(&create_server(&admin), &storage.restore(&backup, Some(&storage.create(&json!({ "size": 1 })))));
    let request = json!({ "server": { "name": "copy", "imageRef": image } });
    admin.reaches(&admin.post("/compute/v2.1/servers", &request).is(202).text("/server/id"), "ACTIVE");
}

#[test]
fn snapshot_with_the_largest_metadata_is_retained() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    let snapshot = storage.snapshot(&storage.create(&json!({ "size": 1 })));
    // The record then fits the store, but not an entry.
    for first in (0..128).step_by(32) {
        let request = json!({ "metadata": build_padding(first..first + 32) });
        admin.post(&format!("/volume/v3/snapshots/{snapshot}/metadata"), &request).is(200);
    }
    storage.delete("snapshot", &snapshot);
    assert!(plan(&admin, &snapshot)["items"][0]["notes"].to_string().contains("metadata was too large"));
    undo(&admin, &json!({ "resources": [snapshot] }));
    assert_eq!(storage.becomes("snapshot", &snapshot, "available")["metadata"], json!({}));
}

#[test]
fn server_backup_larger_than_a_transaction_returns_whole() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    let server = create_server(&admin);
    for _ in 0..6 {
        storage.attach(&server, &storage.create(&json!({ "size": 1 })));
    }
    let image = back_up_server(&admin, &server, 1);
    let parts = list_backups(&admin);
    let version = [("OpenStack-API-Version", "volume 3.60")];
    let request = json!({ "backup": { "metadata": build_padding(0..50) } }).to_string();
    for part in &parts {
        let path = format!("/volume/v3/backups/{part}");
        admin.send("PUT", &path, &version, Some(request.as_bytes())).expect("an answer").is(200);
    }
    admin.delete(&format!("/image/v2/images/{image}")).is(204);
    assert_eq!(list_backups(&admin), BTreeSet::new());
    undo(&admin, &json!({ "resources": [image] }));
    assert_eq!(list_backups(&admin), parts);
    cell.audits_clean(WITHIN);
}

#[test]
fn restore_obeys_quota_types_and_sharing_rights() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let ann = crate::tenant::member(&admin);
    let storage = Storage(ann.clone());

    let shared = upload_image(&ann, &json!({}));
    let members = format!("/image/v2/images/{shared}/members");
    ann.post(&members, &json!({ "member": admin.project })).is(200);
    ann.delete(&format!("{members}/{}", admin.project)).is(204);
    ann.delete(&format!("/image/v2/images/{shared}")).is(204);
    assert!(plan(&ann, &shared)["sharing"].to_string().contains(&admin.project));
    undo(&ann, &json!({ "resources": [shared] }));
    assert_eq!(ann.get(&members).is(200).text("/members/0/member_id"), admin.project);

    let public = upload_image(&admin, &json!({ "visibility": "public", "owner": ann.project }));
    admin.delete(&format!("/image/v2/images/{public}")).is(204);
    assert_conflict(&ann, &public, "only an administrator");

    let types = [create_type(&admin, &json!({ "name": "plain" })), create_encrypted_type(&admin)];
    let [plain, secret] = types.each_ref().map(|id| storage.create(&json!({ "size": 2, "volume_type": id })));
    let snapshot = storage.snapshot(&plain);
    storage.delete("snapshot", &snapshot);
    storage.delete("volume", &plain);
    storage.delete("volume", &secret);
    let put =
        |path: &str, body: Value| admin.ask("PUT", &format!("/volume/v3/{path}"), Some(&body)).expect("an answer");
    put(&format!("types/{}", types[0]), json!({ "volume_type": { "is_public": false } })).is(200);
    assert_conflict(&ann, &plain, "no access to its volume type");
    for id in &types {
        admin.delete(&format!("/volume/v3/types/{id}")).is(202);
    }
    assert_conflict(&ann, &secret, "no longer encrypts");

    let quota = format!("os-quota-sets/{}", ann.project);
    put(&quota, json!({ "quota_set": { "gigabytes": 1 } })).is(200);
    assert_conflict(&ann, &plain, "gigabytes");
    put(&quota, json!({ "quota_set": { "gigabytes": 4 } })).is(200);
    undo(&ann, &json!({ "resources": [snapshot] }));
    assert_eq!(storage.becomes("volume", &plain, "available")["volume_type"], "__DEFAULT__");

    storage.delete("snapshot", &snapshot);
    storage.delete("volume", &plain);
    purge(&cell, &["--resource", &plain]);
    assert_conflict(&ann, &snapshot, &plain);
    cell.audits_clean(WITHIN);
}
