//! Homes written by released binaries open intact with the current binary.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::Duration;

use cell_tests::released::{self, ReleasedHome};
use cell_tests::{Cell, Client, Storage, token_key, until};
use identity::token::{self, Claims};
use serde_json::{Value, json};
use world::Wall;

const WITHIN: Duration = Duration::from_secs(60);
/// The blob of a fake server's disk while it is shelved.
const SHELVED_DISK: &str = "13b5eb3d0a459d96de1a4a9273ca675a61742f408ee1f3e6c9080e454a7c2599";

#[test]
fn released_homes_open_intact() {
    released::ALL.iter().for_each(|release| opens_intact(release));
}

fn opens_intact(release: &str) {
    let released = &ReleasedHome::find(release);
    let mut cell = released.unpack();
    let mut stored = blobs(&cell);
    assert!(!stored.is_empty(), "the home of {release} has blobs");
    cell.run();
    cell.all_nodes_up();
    let admin = cell.admin();
    secrets_are_valid(released, &cell);
    retries_are_replayed(released, &admin);
    operations_end(released, &cell, &admin);
    cell.audits_clean(WITHIN);
    // The cell no longer maps its physical network to a bridge, so a router with a gateway has no gateway node.
    until("exactly the routers without a gateway are active", WITHIN, || {
        let listed = admin.get("/network/v2.0/routers").body;
        let is_right = |router: &Value| (router["status"] == "ACTIVE") == router["external_gateway_info"].is_null();
        if listed["routers"].as_array().into_iter().flatten().all(is_right) { Ok(()) } else { Err(listed.to_string()) }
    });
    let differences = released.differences(&cell, &admin);
    assert!(differences.is_empty(), "{} differences:\n{}", differences.len(), differences.join("\n"));
    if !released::ALL[..2].contains(&release) {
        format_3_resources_are_usable(released, &cell, &admin);
        // Unshelving deletes it. In older homes the backups share it, so it must stay.
        let shelved_disk = OsString::from(SHELVED_DISK);
        assert!(stored.remove(&shelved_disk) && blobs(&cell).contains(&shelved_disk));
    }
    if !released::ALL[..3].contains(&release) {
        format_4_resources_are_usable(released, &cell, &admin);
    }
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
fn id(released: &ReleasedHome, name: &str) -> String {
    released.id(name).unwrap_or_else(|| panic!("the release created no `{name}`"))
}

/// Servers leave the states in which the release left them.
fn servers_become_active(released: &ReleasedHome, admin: &Client) {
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

/// The load balancer and the trunk accept changes, the backup policy remains, and the audit log is intact.
fn format_3_resources_are_usable(released: &ReleasedHome, cell: &Cell, admin: &Client) {
    let balancer = format!("/load-balancer/v2/lbaas/loadbalancers/{}", id(released, "balancer"));
    admin.ask("PUT", &format!("{balancer}/failover"), None).expect("an answer").is(202);
    until("the load balancer has failed over", WITHIN, || {
        let status = admin.get(&balancer).is(200).text("/loadbalancer/provisioning_status");
        if status == "ACTIVE" { Ok(()) } else { Err(status) }
    });
    let subports = json!({ "sub_ports": [{ "port_id": id(released, "subport") }] });
    admin
        .ask("PUT", &format!("/network/v2.0/trunks/{}/remove_subports", id(released, "trunk")), Some(&subports))
        .expect("an answer")
        .is(200);
    let scheduled = admin.get(&format!("/volume/v3/volumes/{}", id(released, "scheduled"))).is(200);
    assert_eq!(scheduled.text("/volume/metadata/mainstay:backup"), "weekly, keep 4");
    let (is_intact, output) = cell.operator_text(&["audit", "log", "verify"]);
    assert!(is_intact, "{output}");
}

/// The secret decrypts, the operator is protected, and the cell can be backed up. After the upgrade is finished, deleted disks
/// return, and a server backup rolls its server back.
fn format_4_resources_are_usable(released: &ReleasedHome, cell: &Cell, admin: &Client) {
    let payload = format!("/key-manager/v1/secrets/{}/payload", id(released, "password"));
    let secret = admin.send("GET", &payload, &[("accept", "text/plain")], None).expect("an answer").is(200);
    assert_eq!(secret.body, "hunter2");
    let operator = admin.get("/identity/v3/users?name=olga").is(200).text("/users/0/id");
    admin.delete(&format!("/identity/v3/users/{operator}")).is(403);
    // That release has restored this cell, and knew no confirmation.
    cell.operator(&["backup", "--to", &cell.dir().join("backup").display().to_string()]);

    assert_eq!(cell.operator(&["upgrade", "status"])["format"], 4);
    assert_eq!(cell.operator(&["upgrade", "finish", "--ignore", "agent/shed"])["format"], 5);
    let retention = cell.operator(&["bin", "retention"]);
    assert_eq!(retention["cell_seconds"], 86_400, "{retention}");
    assert_eq!(retention["projects"][0]["seconds"], 7 * 86_400, "{retention}");
    let [server, volume] = ["binned_server", "binned_volume"].map(|name| id(released, name));
    let (is_restored, output) = cell.operator_text(&["undo", "--yes", "--resource", &server, "--resource", &volume]);
    assert!(is_restored, "{output}");
    assert_eq!(admin.reaches(&server, "ACTIVE")["metadata"]["holds"], "receipts");
    Storage(admin.clone()).becomes("volume", &volume, "in-use");

    let server = id(released, "capped");
    let rollback = json!({ "imageRef": id(released, "monday"), "metadata": { "mainstay:restore": "all-disks" } });
    admin.server_action(&server, &json!({ "rebuild": rollback }));
    admin.reaches(&server, "ACTIVE");
}

/// Attaching a restored volume makes the node download the backup and verify its hash.
fn volumes_are_usable(released: &ReleasedHome, storage: &Storage) {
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
fn secrets_are_valid(released: &ReleasedHome, cell: &Cell) {
    let ann = cell.anonymous().login("ann", "second-of-ann", "shop");
    assert_eq!(ann.project, *released.recorded("/made/shop/project/id"));
    let robot = released.recorded("/made/robot/application_credential/id");
    let robot = json!({ "auth": { "identity": {
        "methods": ["application_credential"],
        "application_credential": { "id": robot, "secret": "secret-of-robot" },
    }}});
    cell.anonymous().post("/identity/v3/auth/tokens", &robot).is(201);
    // Tokens expire after a day at most, so this one is extended with its signing key from the home.
    let key = &token_key(&cell.home(), "control/main");
    let old = released.recorded("/token").as_str().expect("a token");
    let find = |id: [u8; 4]| (id == key.id).then(|| key.public());
    let claims = token::verify(old, Wall::from_micros(0), find).expect("a token of the release");
    let now = cell.anonymous().login("ann", "second-of-ann", "shop");
    let now = token::verify(now.token(), Wall::from_micros(0), find).expect("a token of the same key");
    let longer = Claims { issued: now.issued, expires: now.expires, ..claims };
    let admin = cell.anonymous().with_token(&token::sign(&longer, key));
    admin.get("/identity/v3/users").is(200);
}

/// A request repeated with its `Idempotency-Key` gets the recorded response and has no second effect.
fn retries_are_replayed(released: &ReleasedHome, admin: &Client) {
    for recorded in released.recorded("/repeats").as_array().into_iter().flatten() {
        let text = |name: &str| recorded[name].as_str().expect("a text");
        let headers = [("idempotency-key", text("key")), ("openstack-api-version", "compute 2.96, placement 1.39")];
        let again = admin.send("POST", text("path"), &headers, Some(text("body").as_bytes())).expect("an answer");
        assert!(again.replayed, "{recorded}: {again:?}");
        assert_eq!((Value::from(again.status), &again.body), (recorded["status"].clone(), &recorded["answer"]));
    }
}

/// Checks that interrupted operations finish with the expected result, then deletes their resources.
fn operations_end(released: &ReleasedHome, cell: &Cell, admin: &Client) {
    until("all operations end", WITHIN, || {
        let operations = cell.try_operator(&["work", "list"])?;
        if operations == Value::Array(Vec::new()) { Ok(()) } else { Err(operations.to_string()) }
    });
    for server in released.recorded("/under_way").as_array().expect("interrupted servers") {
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
    // The reservation expires by itself after a year.
    for reservation in cell.operator(&["reservation", "list"]).as_array().into_iter().flatten() {
        cell.operator(&["reservation", "release", reservation["id"].as_str().expect("its id")]);
    }
    until("no operation is in flight", WITHIN, || {
        let operations = cell.try_operator(&["work", "list"])?;
        if operations == Value::Array(Vec::new()) { Ok(()) } else { Err(operations.to_string()) }
    });
}
