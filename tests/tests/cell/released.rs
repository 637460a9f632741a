//! Homes that released binaries have written open whole with today's binary.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::Duration;

use cell_tests::released::{self, Released};
use cell_tests::{Cell, Client, Storage, token_key, until};
use identity::token::{self, Claims};
use serde_json::{Value, json};
use world::Wall;

const WITHIN: Duration = Duration::from_secs(60);

#[test]
fn released_homes_open_whole() {
    released::ALL.iter().for_each(|release| opens_whole(release));
}

fn opens_whole(release: &str) {
    let released = &Released::find(release);
    let mut cell = released.unpack();
    let stored = blobs(&cell);
    assert!(!stored.is_empty(), "the home of {release} has blobs");
    cell.run();
    cell.all_nodes_up();
    let admin = cell.admin();
    secrets_work(released, &cell);
    repeats_are_known(released, &admin);
    operations_end(released, &cell, &admin);
    cell.audits_clean(WITHIN);
    let differences = released.differences(&cell, &admin);
    assert!(differences.is_empty(), "{} differences:\n{}", differences.len(), differences.join("\n"));
    // The first release had neither volumes nor these server states.
    if release != released::ALL[0] {
        servers_become_active(released, &admin);
        volumes_are_usable(released, &Storage(admin));
        cell.audits_clean(WITHIN);
    }
    let lost: Vec<OsString> = stored.difference(&blobs(&cell)).cloned().collect();
    assert!(lost.is_empty(), "blobs of {release} were deleted: {lost:?}");
}

/// The files with the content of images and backups.
fn blobs(cell: &Cell) -> BTreeSet<OsString> {
    let files = std::fs::read_dir(cell.path("images/blobs")).expect("the directory of blobs");
    files.map(|file| file.expect("a directory entry").file_name()).collect()
}

#[track_caller]
fn id(released: &Released, name: &str) -> String {
    released.id(name).unwrap_or_else(|| panic!("the release created no `{name}`"))
}

/// Servers leave the states in which the release left them.
fn servers_become_active(released: &Released, admin: &Client) {
    for (name, status, action) in [
        ("shelved", "SHELVED_OFFLOADED", "unshelve"),
        ("suspended", "SUSPENDED", "resume"),
        ("rescued", "RESCUE", "unrescue"),
        ("unconfirmed", "VERIFY_RESIZE", "confirmResize"),
    ] {
        let server = id(released, name);
        admin.reaches(&server, status);
        let answer = admin.post(&format!("/compute/v2.1/servers/{server}/action"), &json!({ action: null }));
        assert!(matches!(answer.status, 202 | 204), "{action}: {answer:?}");
        admin.reaches(&server, "ACTIVE");
    }
    for name in ["resized", "unconfirmed"] {
        assert_eq!(admin.reaches(&id(released, name), "ACTIVE")["flavor"]["id"], "larger", "{name}");
    }
}

/// Attaching a restored volume makes the node download the backup and verify its hash.
fn volumes_are_usable(released: &Released, storage: &Storage) {
    let server = id(released, "database");
    let restored = ["full", "incremental"].map(|backup| storage.restore(&id(released, backup), None));
    let copy = storage.create(&json!({ "size": 2, "snapshot_id": id(released, "snapshot") }));
    storage.becomes("volume", &copy, "available");
    let attached = ["attached", "encrypted"].map(|name| id(released, name));
    attached.iter().for_each(|volume| storage.detach(&server, volume));
    for volume in restored.iter().chain(&attached).chain([&copy, &id(released, "detached")]) {
        storage.attach(&server, volume);
    }
}

/// A password, an application credential, and a token that the release has signed.
fn secrets_work(released: &Released, cell: &Cell) {
    let ann = cell.anonymous().login("ann", "second-of-ann", "shop");
    assert_eq!(ann.project, *released.known("/made/shop/project/id"));
    let robot = released.known("/made/robot/application_credential/id");
    let robot = json!({ "auth": { "identity": {
        "methods": ["application_credential"],
        "application_credential": { "id": robot, "secret": "secret-of-robot" },
    }}});
    cell.anonymous().post("/identity/v3/auth/tokens", &robot).is(201);
    // Tokens end after a day at most: this one is prolonged with the key that signed it, which lies in the home.
    let key = &token_key(&cell.home(), "control/main");
    let old = released.known("/token").as_str().expect("a token");
    let find = |id: [u8; 4]| (id == key.id).then(|| key.public());
    let claims = token::verify(old, Wall::from_micros(0), find).expect("a token of the release");
    let now = cell.anonymous().login("ann", "second-of-ann", "shop");
    let now = token::verify(now.token(), Wall::from_micros(0), find).expect("a token of the same key");
    let longer = Claims { issued: now.issued, expires: now.expires, ..claims };
    let admin = cell.anonymous().with_token(&token::sign(&longer, key));
    admin.get("/identity/v3/users").is(200);
}

/// What was asked with an `Idempotency-Key` is answered as it was, and does not happen again.
fn repeats_are_known(released: &Released, admin: &Client) {
    for kept in released.known("/repeats").as_array().into_iter().flatten() {
        let text = |name: &str| kept[name].as_str().expect("a text");
        let headers = [("idempotency-key", text("key")), ("openstack-api-version", "compute 2.96, placement 1.39")];
        let again = admin.send("POST", text("path"), &headers, Some(text("body").as_bytes())).expect("an answer");
        assert!(again.replayed, "{kept}: {again:?}");
        assert_eq!((Value::from(again.status), &again.body), (kept["status"].clone(), &kept["answer"]));
    }
}

/// Operations that were interrupted end as they should; then all that they made is removed.
fn operations_end(released: &Released, cell: &Cell, admin: &Client) {
    until("all operations end", WITHIN, || {
        let works = cell.try_operator(&["work", "list"])?;
        if works == Value::Array(Vec::new()) { Ok(()) } else { Err(works.to_string()) }
    });
    for server in released.known("/under_way").as_array().expect("interrupted servers") {
        let (id, ends) = (server["server"].as_str().expect("an id"), server["ends"].as_str().expect("a status"));
        if ends != "gone" {
            admin.reaches(id, ends);
            admin.delete(&format!("/compute/v2.1/servers/{id}")).is(204);
        }
        admin.vanishes(id);
    }
    let snapshot = admin.get("/image/v2/images?name=of%20a%20server%20that%20was%20interrupted").is(200);
    assert_eq!(snapshot.text("/images/0/status"), "active");
    admin.delete(&format!("/image/v2/images/{}", snapshot.text("/images/0/id"))).is(204);
    // After a year it has ended by itself.
    for reservation in cell.operator(&["reservation", "list"]).as_array().into_iter().flatten() {
        cell.operator(&["reservation", "release", reservation["id"].as_str().expect("its id")]);
    }
    until("nothing is under way", WITHIN, || {
        let works = cell.try_operator(&["work", "list"])?;
        if works == Value::Array(Vec::new()) { Ok(()) } else { Err(works.to_string()) }
    });
}
