//! How nodes react to a cell that is restored from a backup, and to one whose store is copied.

use std::path::Path;
use std::time::Duration;

use cell_tests::{Cell, Homes, Signal, Storage, operator, program, signal, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(60);

fn text(path: &Path) -> &str {
    path.to_str().expect("a path of this test")
}

#[track_caller]
fn succeeds(args: &[&str]) -> String {
    let (good, output) = program(args);
    assert!(good, "{args:?}: {output}");
    output
}

#[track_caller]
fn is_refused(args: &[&str], because: &str) {
    let (good, output) = program(args);
    assert!(!good && output.contains(because), "{args:?}: {output}");
}

/// Polls the node list until `holds` accepts it.
fn poll_nodes(home: &Path, description: &str, holds: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    until(description, WITHIN, || {
        let nodes = operator(home, &["node", "list"])?;
        let nodes = nodes.as_array().cloned().unwrap_or_default();
        if holds(&nodes) { Ok(nodes) } else { Err(format!("{nodes:?}")) }
    })
}

/// Waits until all nodes are up and report `count` guests that the cell does not know, and returns them.
fn unknown(home: &Path, count: usize) -> Vec<String> {
    let of = |node: &Value| -> Vec<String> {
        let guests = node["unknown_guests"].as_array().into_iter().flatten();
        guests.filter_map(Value::as_str).map(str::to_owned).collect()
    };
    let up = |nodes: &[Value]| nodes.iter().all(|node| node["up"] == true);
    let nodes = poll_nodes(home, "the unknown guests are reported", |nodes| {
        up(nodes) && nodes.iter().flat_map(of).count() == count
    });
    nodes.iter().flat_map(of).collect()
}

/// Waits for an audit that reached every node: a running agent may not have connected yet.
fn audited(home: &Path) -> Value {
    until("an audit reaches every node", WITHIN, || {
        let audit = operator(home, &["audit"])?;
        let all = audit["silent"] == Value::Array(Vec::new());
        if all { Ok(audit) } else { Err(audit.to_string()) }
    })
}

fn copy_images(from: &Path, to: &Path) {
    for sub in ["images/blobs", "images/incoming"] {
        std::fs::create_dir_all(to.join(sub)).expect("a directory for images");
        for file in std::fs::read_dir(from.join(sub)).into_iter().flatten().flatten() {
            std::fs::copy(file.path(), to.join(sub).join(file.file_name())).expect("an image can be copied");
        }
    }
}

/// The session request names a guest that has neither a record nor any resource, as when a deletion overtakes it.
#[test]
fn guest_that_has_left_its_node_is_not_shown_as_unknown() {
    let mut cell = Cell::start(1);
    let old = cell.home();
    let file = cell.dir().join("backup");
    succeeds(&["backup", "--home", text(&old), "--to", text(&file)]);
    let admin = cell.admin();
    let [present, absent] = ["present", "absent"].map(|name| admin.create(name));
    for id in [&present, &absent] {
        admin.reaches(id, "ACTIVE");
        admin.server_action(id, &json!({ "os-stop": null })).is(202);
        admin.reaches(id, "SHUTOFF");
    }
    cell.stop();
    cell.wait_agents_exit();
    // The agent's log still has the guest.
    let machine = old.join("agents/node-1/fake/guests");
    let guests = std::fs::read_to_string(&machine).unwrap();
    std::fs::write(&machine, format!("{guests}node-1 {absent} absent 0\n")).unwrap();

    let mut homes = Homes::start(&cell, 1);
    homes.kill();
    let new = homes.beside("new");
    let restore = ["restore", "--from", text(&file), "--home", text(&new), "--keys-from", text(&old)];
    succeeds(&[&restore[..], &["--yes-new-generation"]].concat());
    homes.run(&new);
    let unknown_guests = unknown(&new, 1);
    assert!(unknown_guests[0].starts_with(&present), "{unknown_guests:?}");
}

#[test]
fn restored_cell_learns_that_a_root_disk_has_become_a_volume() {
    let mut cell = Cell::start(1);
    let old = cell.home();
    let admin = cell.admin();
    let server = admin.create("web");
    admin.reaches(&server, "ACTIVE");
    let file = cell.dir().join("backup");
    succeeds(&["backup", "--home", text(&old), "--to", text(&file)]);
    let request = json!({ "createBackup": { "name": "b", "backup_type": "daily", "rotation": 1 } });
    admin.await_image(&admin.begin_image(&server, &request)).expect("it is complete");
    cell.stop();
    cell.wait_agents_exit();

    let mut homes = Homes::start(&cell, 1);
    homes.kill();
    let new = homes.beside("new");
    let restore = ["restore", "--from", text(&file), "--home", text(&new), "--keys-from", text(&old)];
    succeeds(&[&restore[..], &["--yes-new-generation"]].concat());
    copy_images(&old, &new);
    homes.run(&new);
    unknown(&new, 0);
    let admin = cell.admin();
    let back_up = || {
        let image = admin.begin_image(&server, &request);
        admin.await_image(&image)
    };
    assert!(back_up().is_none(), "the node reports the volume");
    back_up().expect("it is complete");
    assert_eq!(audited(&new)["findings"], json!([]));
}

#[test]
fn nodes_serve_a_restored_cell_and_refuse_the_old_one() {
    let mut cell = Cell::start(2);
    cell.stop();
    cell.wait_agents_exit();
    let mut homes = Homes::start(&cell, 2);
    let old = cell.home();
    let admin = cell.admin();
    let [survivor, doomed, retained] = ["kept", "doomed", "retained"].map(|name| admin.create(name));
    [&survivor, &doomed, &retained].into_iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));

    let (file, new) = (homes.beside("backup"), homes.beside("new"));
    let output = succeeds(&["backup", "--home", text(&old), "--to", text(&file)]);
    assert!(output.contains("3 servers") && output.contains("not included: the keys"), "{output}");
    succeeds(&["backup", "verify", text(&file)]);
    // These changes will be lost by the restore.
    let late = admin.create("late");
    admin.reaches(&late, "ACTIVE");
    operator(&old, &["bin", "retention", "off"]).unwrap();
    admin.delete(&format!("/compute/v2.1/servers/{doomed}")).is(204);
    admin.vanishes(&doomed);
    operator(&old, &["bin", "retention", "1h"]).unwrap();
    admin.delete(&format!("/compute/v2.1/servers/{retained}")).is(204);
    admin.vanishes(&retained);
    until("the doomed one is gone", WITHIN, || {
        if cell.guests().len() == 2 { Ok(()) } else { Err(format!("{:?}", cell.guests())) }
    });
    homes.kill();

    let from = ["restore", "--from", text(&file), "--home"];
    is_refused(&[&from[..], &[text(&old), "--yes-new-generation"]].concat(), "is the store of a cell");
    let into = [&from[..], &[text(&new), "--keys-from", text(&old)]].concat();
    is_refused(&into, "--yes-new-generation");
    succeeds(&[&into[..], &["--yes-new-generation"]].concat());
    copy_images(&old, &new);

    homes.run(&new);
    let unknown_guests = unknown(&new, 1);
    assert!(unknown_guests[0].starts_with(&late) && unknown_guests[0].ends_with("late"), "{unknown_guests:?}");
    let status = operator(&new, &["status"]).unwrap();
    assert_eq!(status["generation"], 1, "{status}");
    assert!(status["troubles"].to_string().contains(&late), "{status}");
    let admin = cell.admin();
    admin.reaches(&survivor, "ACTIVE");
    assert!(cell.guests().contains_key(&late), "a guest that the cell does not know is retained");
    // A server whose node retains its disks enters the bin again, and an erased one is lost.
    admin.vanishes(&retained);
    let entries = admin.get(&format!("/recycle-bin/v1/entries?resource_id={retained}")).is(200).body;
    assert_eq!(entries["entries"][0]["is_pinned"], true, "{entries}");
    until("the server returns", WITHIN, || operator(&new, &["undo", "--yes", "--resource", &retained]));
    admin.reaches(&retained, "ACTIVE");
    admin.reaches(&doomed, "ERROR");
    let audit = audited(&new);
    let found = |kind: &str, about: &str| {
        let findings = audit["findings"].as_array().into_iter().flatten();
        findings.filter(|found| found["kind"] == kind && found["about"].to_string().contains(about)).count()
    };
    assert_eq!((found("missing", &doomed), found("leftover", &late)), (2, 1), "{audit}");
    admin.delete(&format!("/compute/v2.1/servers/{doomed}")).is(204);
    admin.vanishes(&doomed);
    let fresh = admin.create("fresh");
    admin.reaches(&fresh, "ACTIVE");
    admin.server_action(&survivor, &serde_json::json!({ "os-stop": null }));
    admin.reaches(&survivor, "SHUTOFF");
    homes.kill();

    // The previous generation returns: the nodes refuse it, and it can change nothing.
    let guests = cell.guests();
    homes.run(&old);
    let nodes = poll_nodes(&old, "the nodes are refused", |nodes| nodes.iter().all(|node| node["refused"] != ""));
    assert!(nodes[0]["refused"].to_string().contains("has served generation 1 of the cell"), "{nodes:?}");
    let admin = cell.admin();
    drop(admin.delete(&format!("/compute/v2.1/servers/{survivor}")).is(204));
    until("the command waits for the node", WITHIN, || {
        let operations = operator(&old, &["work", "list"])?;
        let fails = operations[0]["error"].as_str().is_some_and(|error| error.contains("is unreachable"));
        if fails { Ok(()) } else { Err(operations.to_string()) }
    });
    assert_eq!(cell.guests(), guests);
    homes.kill();

    homes.run(&new);
    unknown(&new, 1);
    let admin = cell.admin();
    admin.reaches(&survivor, "SHUTOFF");
    assert!(!homes.agents_have_ended());
    assert_eq!(cell.guests(), guests);
}

#[test]
fn guest_migrated_after_backup_is_not_duplicated() {
    let mut cell = Cell::start(2);
    cell.stop();
    cell.wait_agents_exit();
    let mut homes = Homes::start(&cell, 2);
    let (old, new, file) = (cell.home(), homes.beside("new"), homes.beside("backup"));
    let admin = cell.admin();
    let servers = ["during", "after"].map(|name| admin.create(name));
    servers.iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));
    let live = json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } });
    let wait_idle = |home: &Path| {
        until("no operation is left", WITHIN, || {
            operator(home, &["work", "list"]).and_then(|all| (all == json!([])).then_some(()).ok_or(all.to_string()))
        });
    };
    signal(homes.agents_pid(), Signal::STOP);
    admin.server_action(&servers[0], &live);
    succeeds(&["backup", "--home", text(&old), "--to", text(&file)]);
    signal(homes.agents_pid(), Signal::CONT);
    admin.server_action(&servers[1], &live);
    wait_idle(&old);
    let (migrated, _) = cell.fake_guest_log();
    homes.kill();

    let into = ["--home", text(&new), "--keys-from", text(&old), "--yes-new-generation"];
    succeeds(&[&["restore", "--from", text(&file)], &into[..]].concat());
    copy_images(&old, &new);
    homes.run(&new);
    wait_idle(&new);
    let admin = cell.admin();
    until("the records follow both servers", WITHIN, || operator(&new, &["audit"]));
    servers.iter().for_each(|id| drop(admin.server_action(id, &json!({ "reboot": { "type": "HARD" } }))));
    wait_idle(&new);
    assert_eq!(cell.fake_guest_log().0, migrated, "each guest runs on its migration destination, and only there");
    servers.iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));
}

#[test]
fn restored_cell_spares_data_that_is_newer_than_it() {
    let mut cell = Cell::start(1);
    cell.stop();
    cell.wait_agents_exit();
    let mut homes = Homes::start(&cell, 1);
    let old = cell.home();
    let new = homes.beside("new");
    let file = homes.beside("backup");
    let storage = Storage(cell.admin());
    let server = storage.0.create("it");
    storage.0.reaches(&server, "ACTIVE");
    let [volume, restored] = ["reverted", "restored"].map(|name| {
        let volume = storage.create(&json!({ "size": 1, "name": name }));
        storage.attach(&server, &volume);
        storage.detach(&server, &volume);
        volume
    });
    let snapshot = storage.snapshot(&volume);
    let backup = storage.post("backups", &json!({ "backup": { "volume_id": restored } }));
    let backup = backup["backup"]["id"].as_str().expect("an id");
    storage.becomes("backup", backup, "available");
    storage.becomes("volume", &restored, "available");
    signal(homes.agents_pid(), Signal::STOP);
    storage.post(&format!("backups/{backup}/restore"), &json!({ "restore": { "volume_id": restored } }));
    until("the restore is past its point of no return", WITHIN, || {
        let operations = operator(&old, &["operation", "list"])?.to_string();
        if operations.contains("erase volume data") { Ok(()) } else { Err(operations) }
    });
    storage.post(&format!("volumes/{volume}/action"), &json!({ "revert": { "snapshot_id": snapshot } }));
    succeeds(&["backup", "--home", text(&old), "--to", text(&file)]);
    signal(homes.agents_pid(), Signal::CONT);
    storage.becomes("volume", &volume, "available");
    homes.kill();

    succeeds(&[
        "restore",
        "--from",
        text(&file),
        "--home",
        text(&new),
        "--keys-from",
        text(&old),
        "--yes-new-generation",
    ]);
    copy_images(&old, &new);
    homes.run(&new);
    for id in [&volume, &restored] {
        Storage(cell.admin()).becomes("volume", id, "error");
    }
    // A host can return with newer blobs after the confirmation.
    operator(&new, &["config", "set", "cell.replaces_original", "true"]).unwrap();
    homes.kill();
    let newer_blob = "ab".repeat(32);
    std::fs::write(new.join("images/blobs").join(&newer_blob), "data").expect("the home is writable");
    homes.run(&new);
    until("the unknown blob is quarantined", WITHIN, || {
        new.join("images/damaged").join(&newer_blob).metadata().map_err(|error| error.to_string())
    });
}

#[test]
fn store_copy_keeps_operations_and_runs_commands_once() {
    let mut cell = Cell::start(2);
    cell.stop();
    cell.wait_agents_exit();
    let mut homes = Homes::start(&cell, 2);
    let (old, new) = (cell.home(), homes.beside("new"));
    let admin = cell.admin();
    operator(&old, &["config", "set", "compute.vcpu_ratio", "4"]).unwrap();
    let before = operator(&old, &["config", "history"]).unwrap();
    let servers: Vec<String> = (0..8).map(|number| admin.create(&format!("s{number}"))).collect();
    // Kill it while the boots are in flight.
    homes.kill();
    let [from, to] = [&old, &new].map(|home| format!("embedded:{}", home.display()));
    let copy = ["store", "copy", "--from", &from, "--to", &to];
    let output = succeeds(&copy);
    assert!(output.contains("generation 1"), "{output}");
    succeeds(&copy);
    is_refused(&["serve", "--home", text(&old)], "the cell has left this store: since generation 1");
    copy_images(&old, &new);

    homes.run(&new);
    let admin = cell.admin();
    servers.iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));
    let (guest_log, doubled) = cell.fake_guest_log();
    assert_eq!((guest_log.len(), doubled), (servers.len(), Vec::new()));
    unknown(&new, 0);
    let audit = audited(&new);
    assert_eq!(audit["findings"], Value::Array(Vec::new()), "{audit}");
    assert_eq!(operator(&new, &["config", "history"]).unwrap(), before, "the history keeps its revisions");
    // The cell can be copied back to its original store.
    homes.kill();
    let output = succeeds(&["store", "copy", "--from", &to, "--to", &from]);
    assert!(output.contains(&format!("the cell is in {from}, generation")), "{output}");
    is_refused(&["serve", "--home", text(&new)], "the cell has left this store");
    homes.run(&old);
    unknown(&old, 0);
    cell.admin().reaches(&servers[0], "ACTIVE");
}

#[test]
fn restored_cell_follows_a_migrated_server() {
    let mut cell = Cell::start(2);
    cell.stop();
    cell.wait_agents_exit();
    let mut homes = Homes::start(&cell, 2);
    let (old, admin) = (cell.home(), cell.admin());
    let run_action = |admin: &cell_tests::Client, server: &str, action: Value| {
        admin.server_action(server, &action);
        until("the server has no task state", WITHIN, || {
            let shown = admin.show(server).is(200);
            let wait_idle = shown.body["server"]["OS-EXT-STS:task_state"].is_null();
            if wait_idle { Ok(shown.text("/server/status")) } else { Err(shown.body.to_string()) }
        })
    };
    let live = json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } });
    let [migrated, shelved] = ["moved", "shelved"].map(|name| admin.create(name));
    [&migrated, &shelved].into_iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));
    assert_eq!(run_action(&admin, &shelved, json!({ "shelve": null })), "SHELVED_OFFLOADED");
    let storage = Storage(admin.clone());
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&migrated, &volume);
    let (file, new) = (homes.beside("backup"), homes.beside("new"));
    succeeds(&["backup", "--home", text(&old), "--to", text(&file)]);
    copy_images(&old, &homes.beside("images"));
    assert_eq!(run_action(&admin, &migrated, live.clone()), "ACTIVE");
    let host = admin.show(&migrated).text("/server/OS-EXT-SRV-ATTR:host");
    assert_eq!(run_action(&admin, &shelved, json!({ "unshelve": null })), "ACTIVE");
    let guests = until("the source has removed its copy", WITHIN, || {
        let (guests, _) = cell.fake_guest_log();
        if guests.len() == 2 { Ok(guests) } else { Err(format!("{guests:?}")) }
    });
    homes.kill();

    succeeds(&[
        "restore",
        "--from",
        text(&file),
        "--home",
        text(&new),
        "--keys-from",
        text(&old),
        "--yes-new-generation",
    ]);
    copy_images(&homes.beside("images"), &new);
    homes.run(&new);
    let admin = cell.admin();
    until("the record follows the migrated server", WITHIN, || {
        let audit = audited(&new).to_string();
        if !audit.contains(&migrated) && !audit.contains(&volume) && audit.contains(&shelved) {
            Ok(())
        } else {
            Err(audit)
        }
    });
    assert_eq!(
        (admin.show(&migrated).text("/server/OS-EXT-SRV-ATTR:host"), cell.fake_guest_log().0),
        (host.clone(), guests)
    );
    assert_eq!(run_action(&admin, &shelved, json!({ "unshelve": null })), "SHELVED_OFFLOADED");
    let actions = format!("/compute/v2.1/servers/{shelved}/os-instance-actions");
    let request = admin.get(&actions).text("/instanceActions/0/request_id");
    let story = admin.get(&format!("{actions}/{request}")).is(200).body.to_string();
    assert!(story.contains("it would run twice"), "{story}");
    assert_eq!(run_action(&admin, &migrated, json!({ "os-stop": null })), "SHUTOFF");
    assert_eq!(run_action(&admin, &migrated, json!({ "os-start": null })), "ACTIVE");
    assert_eq!(run_action(&admin, &migrated, live), "ACTIVE");
    assert_ne!(admin.show(&migrated).text("/server/OS-EXT-SRV-ATTR:host"), host);
    Storage(admin).detach(&migrated, &volume);
}
