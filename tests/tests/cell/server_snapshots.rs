//! Server snapshots, reverts, clones and moves of disks, and the life of a server whose own disks have become volumes.

use std::time::Duration;

use cell_tests::{Cell, Client, Storage, until};
use serde_json::{Value, json};

const SERVERS: &str = "/compute/v2.1/servers";
const WITHIN: Duration = Duration::from_secs(120);
const POOL: &str = "shared";

/// Creates a server with an ephemeral disk and a swap disk.
fn boot(admin: &Client) -> String {
    for (id, gib) in [("small", 1), ("large", 2)] {
        let flavor = json!({ "id": id, "name": id, "vcpus": 1, "ram": 512, "disk": 20 * gib, "OS-FLV-EXT-DATA:ephemeral": gib, "swap": 8 });
        admin.post("/compute/v2.1/flavors", &json!({ "flavor": flavor })).is(200);
    }
    let mut request = admin.server("web");
    request["server"]["flavorRef"] = json!("small");
    let server = admin.post(SERVERS, &request).is(202).text("/server/id");
    admin.reaches(&server, "ACTIVE");
    server
}

/// Runs `mainstay server` as the administrator.
#[track_caller]
fn run(cell: &Cell, args: &[&str]) -> Result<Value, String> {
    cell.try_tenant(&[&["server"], args].concat())
}

fn take_snapshot(admin: &Client, server: &str) -> String {
    let image = admin.begin_image(server, &json!({ "createSnapshot": { "name": "before" } }));
    admin.await_image(&image).expect("it is complete");
    image
}

/// Sends an action, and waits for its successful end in `status`.
#[track_caller]
fn act(admin: &Client, server: &str, action: &Value, status: &str) -> Value {
    let answer = admin.post(&format!("{SERVERS}/{server}/action"), action);
    assert!(answer.status < 300, "{}", answer.body);
    let shown = admin.reaches(server, status);
    let actions = admin.get(&format!("{SERVERS}/{server}/os-instance-actions")).is(200).body;
    assert_eq!(actions["instanceActions"][0]["message"], Value::Null, "{actions}");
    shown
}

#[track_caller]
fn revert(admin: &Client, server: &str, image: &str) -> Value {
    let rebuild = json!({ "imageRef": image, "metadata": { "mainstay:restore": "all-disks" } });
    act(admin, server, &json!({ "rebuild": rebuild }), "ACTIVE")
}

/// What the compute API, the block storage API and Placement show of the disks of a server.
fn describe(admin: &Client, server: &str) -> Value {
    let shown = admin.show(server).is(200).body["server"].take();
    let allocations = admin.get(&format!("/placement/allocations/{server}")).is(200).body["allocations"].take();
    let resources: Vec<&Value> = allocations.as_object().expect("a map").values().map(|it| &it["resources"]).collect();
    json!({
        "image": shown["image"]["id"],
        "attached": shown["os-extended-volumes:volumes_attached"],
        "attachments": admin.get(&format!("{SERVERS}/{server}/os-volume_attachments")).is(200).body,
        "volumes": admin.get("/volume/v3/volumes").is(200).body,
        "resources": resources,
    })
}

fn list_bin(admin: &Client) -> Vec<String> {
    let entries = admin.get("/recycle-bin/v1/entries").is(200).body["entries"].take();
    let volumes = entries.as_array().expect("a list").iter().filter(|it| it["kind"] == "volume");
    let mut names: Vec<String> = volumes.map(|it| it["name"].as_str().expect("a name").to_owned()).collect();
    names.sort();
    names
}

/// Deletes these servers and images, and checks that no data or claim is left.
fn delete_all(cell: &Cell, servers: &[&str], images: &[&str]) {
    let admin = cell.admin();
    cell.audits_clean(WITHIN);
    for server in servers {
        admin.delete(&format!("{SERVERS}/{server}")).is(204);
        admin.vanishes(server);
    }
    for image in images {
        admin.delete(&format!("/image/v2/images/{image}")).is(204);
    }
    assert_eq!(admin.get("/volume/v3/snapshots").is(200).body["snapshots"], json!([]));
    cell.settles_empty(WITHIN);
}

#[test]
fn tenant_reverts_and_clones_with_commands() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let server = boot(&admin);
    let before = describe(&admin, &server);
    let addresses = admin.show(&server).body["server"]["addresses"].take();

    let [first, second] = [(); 2].map(|()| run(&cell, &["snapshot", "web"]).unwrap()["snapshot"].take());
    assert_eq!([&first["name"], &second["name"]], ["snapshot-1", "snapshot-2"]);
    assert_eq!(describe(&admin, &server), before);
    let used = admin.get("/volume/v3/limits").is(200).body["limits"]["absolute"].take();
    assert_eq!([&used["totalSnapshotsUsed"], &used["totalGigabytesUsed"], &used["totalVolumesUsed"]], [4, 42, 0]);
    let part = admin.get("/volume/v3/snapshots").is(200).text("/snapshots/0/id");
    admin.delete(&format!("/volume/v3/snapshots/{part}")).is(400);

    assert!(run(&cell, &["revert", "web", "snapshot-1"]).unwrap_err().contains("--yes"));
    assert_eq!(run(&cell, &["revert", "web", "snapshot-1", "--yes"]).unwrap()["status"], "ACTIVE");
    assert_eq!(describe(&admin, &server), before);
    assert_eq!(admin.show(&server).body["server"]["addresses"], addresses);
    assert_eq!(list_bin(&admin), ["web-ephemeral0-before-rollback", "web-root-before-rollback"]);

    let clones = [&["clone", "web", "now"][..], &["clone", "web", "then", "--snapshot", "snapshot-2"]];
    let [now, then] = clones.map(|args| run(&cell, args).unwrap()["server"].as_str().expect("an id").to_owned());
    for clone in [&now, &then] {
        assert_eq!(describe(&admin, clone), before);
        assert_ne!(admin.show(clone).body["server"]["addresses"], addresses);
    }
    run(&cell, &["delete-snapshot", "web", "snapshot-1"]).unwrap();
    assert_eq!(run(&cell, &["snapshots"]).unwrap()["snapshots"], json!([second]));
    delete_all(&cell, &[&server, &now, &then], &[second["id"].as_str().expect("an id")]);
}

#[test]
fn snapshot_outlasts_every_change_of_its_server() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let server = boot(&admin);
    let before = describe(&admin, &server);
    let image = take_snapshot(&admin, &server);

    let live = json!({ "os-migrateLive": { "host": null, "block_migration": "auto" } });
    let host = act(&admin, &server, &live, "ACTIVE")["OS-EXT-SRV-ATTR:host"].take();
    assert_eq!(describe(&admin, &server), before);
    assert_eq!(revert(&admin, &server, &image)["OS-EXT-SRV-ATTR:host"], host, "the snapshot follows its server");

    act(&admin, &server, &json!({ "resize": { "flavorRef": "large" } }), "VERIFY_RESIZE");
    act(&admin, &server, &json!({ "revertResize": null }), "ACTIVE");
    cell.audits_clean(WITHIN);
    act(&admin, &server, &json!({ "shelve": null }), "SHELVED_OFFLOADED");
    act(&admin, &server, &json!({ "unshelve": null }), "ACTIVE");
    revert(&admin, &server, &image);

    let backup = json!({ "createBackup": { "name": "b", "backup_type": "daily", "rotation": 1 } });
    let backup = admin.begin_image(&server, &backup);
    admin.await_image(&backup).expect("it is complete");
    act(&admin, &server, &json!({ "rebuild": { "imageRef": before["image"] } }), "ACTIVE");
    revert(&admin, &server, &backup);
    let mut rolled_back = before.clone();
    rolled_back["image"] = json!(backup);
    assert_eq!(describe(&admin, &server), rolled_back);

    admin.delete(&format!("{SERVERS}/{server}")).is(204);
    admin.vanishes(&server);
    admin.delete(&format!("/image/v2/images/{image}")).is(204);
    cell.audits_clean(WITHIN);
    cell.operator(&["undo", "--yes", "--resource", &server, &image]);
    admin.reaches(&server, "ACTIVE");
    revert(&admin, &server, &image);
    assert_eq!(describe(&admin, &server), before);
    delete_all(&cell, &[&server], &[&image, &backup]);
}

#[test]
fn volume_of_an_unplaced_revert_returns_with_its_snapshot() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let server = boot(&admin);
    let volume = admin.post("/volume/v3/volumes", &json!({ "volume": { "size": 1 } })).is(202).text("/volume/id");
    let await_volume = |status: &str| {
        until(&format!("the volume is {status}"), WITHIN, || {
            let body = admin.get(&format!("/volume/v3/volumes/{volume}")).body;
            if body["volume"]["status"] == status { Ok(()) } else { Err(body.to_string()) }
        });
    };
    await_volume("available");
    let attachment = json!({ "volumeAttachment": { "volumeId": volume } });
    admin.post(&format!("{SERVERS}/{server}/os-volume_attachments"), &attachment).is(200);
    await_volume("in-use");
    let image = take_snapshot(&admin, &server);

    // Without a host, the reverted volume still awaits the snapshot's data.
    cell.operator(&["config", "set", "compute.reserved_memory_mib", "16777216"]);
    let rebuild = json!({ "imageRef": image, "metadata": { "mainstay:restore": "all-disks" } });
    admin.post(&format!("{SERVERS}/{server}/action"), &json!({ "rebuild": rebuild })).is(202);
    admin.reaches(&server, "SHELVED_OFFLOADED");
    cell.operator(&["config", "unset", "compute.reserved_memory_mib"]);
    cell.operator(&["project", "purge", "admin", "--yes"]);
    assert_eq!(admin.get(&format!("/volume/v3/volumes/{volume}")).status, 404);

    cell.operator(&["undo", "--yes", "--resource", &server, &image]);
    act(&admin, &server, &json!({ "unshelve": null }), "ACTIVE");
    await_volume("in-use");
    cell.audits_clean(WITHIN);
}

#[test]
fn snapshot_needs_quota_and_is_erased_without_a_retention() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let server = boot(&admin);
    cell.operator(&["bin", "retention", "off"]);
    let quota = format!("/volume/v3/os-quota-sets/{}", admin.show(&server).text("/server/tenant_id"));
    admin.ask("PUT", &quota, Some(&json!({ "quota_set": { "snapshots": 3 } }))).expect("an answer").is(200);
    let image = take_snapshot(&admin, &server);
    let refusal = run(&cell, &["snapshot", "web"]).unwrap_err();
    assert!(refusal.contains("snapshots") && refusal.contains("403"), "{refusal}");
    revert(&admin, &server, &image);
    admin.delete(&format!("/image/v2/images/{image}")).is(204);
    until("the bin is empty", WITHIN, || {
        let entries = admin.get("/recycle-bin/v1/entries").is(200).body["entries"].take();
        if entries == json!([]) { Ok(()) } else { Err(entries.to_string()) }
    });
    delete_all(&cell, &[&server], &[]);
}

#[test]
fn disks_move_into_a_pool_and_back() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    let server = boot(&admin);
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&server, &volume);
    let before = describe(&admin, &server);
    let (is_done, refusal) = cell.operator_text(&["storage", "move", "--to", POOL, "--yes"]);
    assert!(!is_done && refusal.contains("Choose one of: local"), "{refusal}");
    cell.operator(&["config", "set", "volume.pools", POOL]);
    let list_states = |args: &[&str]| -> Vec<String> {
        let disks = cell.operator(&[&["storage", "move"], args].concat())["disks"].take();
        let describe = |it: &Value| {
            format!("{} {}", it["device"].as_str().expect("a name"), it["state"].as_str().expect("a state"))
        };
        disks.as_array().expect("a list").iter().map(describe).collect()
    };
    until("the nodes reach the pool", WITHIN, || cell.try_operator(&["storage", "move", "--to", POOL, "--plan"]));
    assert_eq!(list_states(&["--to", POOL, "--plan"]), ["/dev/vda planned", "/dev/vdd planned"]);

    assert_eq!(list_states(&["--to", POOL, "--project", "admin", "--yes"]), ["/dev/vda moved", "/dev/vdd moved"]);
    assert_eq!(describe(&admin, &server)["resources"][0]["DISK_GB"], 2, "the ephemeral disk and swap stay");
    cell.audits_clean(WITHIN);
    let image = take_snapshot(&admin, &server);
    revert(&admin, &server, &image);

    assert_eq!(list_states(&["--to", "local", "--server", "web", "--yes"]), ["/dev/vda moved", "/dev/vdd moved"]);
    revert(&admin, &server, &image);
    assert_eq!(describe(&admin, &server), before);
    assert!(list_states(&["--to", "local", "--plan"]).is_empty(), "a revert leaves the disks where they are");
    storage.detach(&server, &volume);
    admin.delete(&format!("/volume/v3/volumes/{volume}")).is(202);
    delete_all(&cell, &[&server], &[&image]);
}
