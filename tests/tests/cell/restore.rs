//! A cell that is restored from a backup, and one that is copied: what the nodes make of it.

use std::path::Path;
use std::time::Duration;

use cell_tests::{Cell, Homes, Signal, Storage, operator, program, signal, until};
use serde_json::{Value, json};

const ENOUGH: Duration = Duration::from_secs(60);

fn text(path: &Path) -> &str {
    path.to_str().expect("a path of this test")
}

#[track_caller]
fn succeeds(words: &[&str]) -> String {
    let (good, said) = program(words);
    assert!(good, "{words:?}: {said}");
    said
}

#[track_caller]
fn is_refused(words: &[&str], because: &str) {
    let (good, said) = program(words);
    assert!(!good && said.contains(because), "{words:?}: {said}");
}

/// Waits until every node says the same of `field` that `holds` wants.
fn nodes_say(home: &Path, what: &str, holds: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    until(what, ENOUGH, || {
        let nodes = operator(home, &["node", "list"])?;
        let nodes = nodes.as_array().cloned().unwrap_or_default();
        if holds(&nodes) { Ok(nodes) } else { Err(format!("{nodes:?}")) }
    })
}

/// What the nodes hold and the cell does not know, all of them there.
fn unknown(home: &Path, count: usize) -> Vec<String> {
    let of = |node: &Value| -> Vec<String> {
        let guests = node["unknown_guests"].as_array().into_iter().flatten();
        guests.filter_map(Value::as_str).map(str::to_owned).collect()
    };
    let up = |nodes: &[Value]| nodes.iter().all(|node| node["up"] == true);
    let nodes =
        nodes_say(home, "the unknown guests are told", |nodes| up(nodes) && nodes.iter().flat_map(of).count() == count);
    nodes.iter().flat_map(of).collect()
}

/// An audit that has asked every node: one whose process is up may still have to attend.
fn audited(home: &Path) -> Value {
    until("an audit misses nobody", ENOUGH, || {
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

#[test]
fn nodes_serve_a_restored_cell_and_refuse_the_old_one() {
    let mut cell = Cell::start(2);
    cell.stop();
    cell.agent_ends();
    let mut homes = Homes::start(&cell, 2);
    let old = cell.home();
    let admin = cell.admin();
    let [kept, doomed] = ["kept", "doomed"].map(|name| admin.create(name));
    [&kept, &doomed].into_iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));

    let (file, new) = (homes.beside("backup"), homes.beside("new"));
    let said = succeeds(&["backup", "--home", text(&old), "--to", text(&file)]);
    assert!(said.contains("2 servers") && said.contains("not included: the keys"), "{said}");
    succeeds(&["backup", "verify", text(&file)]);
    // The future that will be lost.
    let late = admin.create("late");
    admin.reaches(&late, "ACTIVE");
    admin.delete(&format!("/compute/v2.1/servers/{doomed}")).is(204);
    admin.vanishes(&doomed);
    until("the doomed one is gone", ENOUGH, || {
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
    let strangers = unknown(&new, 1);
    assert!(strangers[0].starts_with(&late) && strangers[0].ends_with("late"), "{strangers:?}");
    let status = operator(&new, &["status"]).unwrap();
    assert_eq!(status["generation"], 1, "{status}");
    assert!(status["troubles"].to_string().contains(&late), "{status}");
    let admin = cell.admin();
    admin.reaches(&kept, "ACTIVE");
    assert!(cell.guests().contains_key(&late), "a guest that the cell does not know is kept");
    // The cell thinks that the deleted server is there, until somebody wants something of it.
    admin.reaches(&doomed, "ACTIVE");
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
    admin.act(&kept, &serde_json::json!({ "os-stop": null }));
    admin.reaches(&kept, "SHUTOFF");
    homes.kill();

    // The one before comes back: nobody serves it, and it can change nothing.
    let guests = cell.guests();
    homes.run(&old);
    let nodes = nodes_say(&old, "the nodes are refused", |nodes| nodes.iter().all(|node| node["refused"] != ""));
    assert!(nodes[0]["refused"].to_string().contains("has served generation 1 of the cell"), "{nodes:?}");
    let admin = cell.admin();
    drop(admin.delete(&format!("/compute/v2.1/servers/{kept}")).is(204));
    until("the order waits for the node", ENOUGH, || {
        let works = operator(&old, &["work", "list"])?;
        let fails = works[0]["error"].as_str().is_some_and(|error| error.contains("is away"));
        if fails { Ok(()) } else { Err(works.to_string()) }
    });
    assert_eq!(cell.guests(), guests);
    homes.kill();

    homes.run(&new);
    unknown(&new, 1);
    let admin = cell.admin();
    admin.reaches(&kept, "SHUTOFF");
    assert!(!homes.agents_have_ended());
    assert_eq!(cell.guests(), guests);
}

#[test]
fn guest_that_moved_after_the_backup_is_kept_and_not_doubled() {
    let mut cell = Cell::start(2);
    cell.stop();
    cell.agent_ends();
    let mut homes = Homes::start(&cell, 2);
    let (old, new, file) = (cell.home(), homes.beside("new"), homes.beside("backup"));
    let admin = cell.admin();
    let servers = ["during", "after"].map(|name| admin.create(name));
    servers.iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));
    let live = json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } });
    let rests = |home: &Path| {
        until("no work is left", ENOUGH, || {
            operator(home, &["work", "list"]).and_then(|all| (all == json!([])).then_some(()).ok_or(all.to_string()))
        });
    };
    signal(homes.agents_pid(), Signal::STOP);
    admin.act(&servers[0], &live);
    succeeds(&["backup", "--home", text(&old), "--to", text(&file)]);
    signal(homes.agents_pid(), Signal::CONT);
    admin.act(&servers[1], &live);
    rests(&old);
    let (moved, _) = cell.books();
    homes.kill();

    let into = ["--home", text(&new), "--keys-from", text(&old), "--yes-new-generation"];
    succeeds(&[&["restore", "--from", text(&file)], &into[..]].concat());
    copy_images(&old, &new);
    homes.run(&new);
    rests(&new);
    let admin = cell.admin();
    until("the records follow both servers", ENOUGH, || operator(&new, &["audit"]));
    servers.iter().for_each(|id| drop(admin.act(id, &json!({ "reboot": { "type": "HARD" } }))));
    rests(&new);
    assert_eq!(cell.books().0, moved, "each guest runs where it has moved to, and only there");
    servers.iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));
}

#[test]
fn a_cell_is_copied_with_its_works_and_each_order_is_done_once() {
    let mut cell = Cell::start(2);
    cell.stop();
    cell.agent_ends();
    let mut homes = Homes::start(&cell, 2);
    let (old, new) = (cell.home(), homes.beside("new"));
    let admin = cell.admin();
    operator(&old, &["config", "set", "compute.vcpu_ratio", "4"]).unwrap();
    let before = operator(&old, &["config", "history"]).unwrap();
    let servers: Vec<String> = (0..8).map(|number| admin.create(&format!("s{number}"))).collect();
    // In the middle of it.
    homes.kill();
    let [from, to] = [&old, &new].map(|home| format!("embedded:{}", home.display()));
    let copy = ["store", "copy", "--from", &from, "--to", &to];
    let said = succeeds(&copy);
    assert!(said.contains("generation 1"), "{said}");
    succeeds(&copy);
    is_refused(&["serve", "--home", text(&old)], "the cell has left this store: since generation 1");
    copy_images(&old, &new);

    homes.run(&new);
    let admin = cell.admin();
    servers.iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));
    let (books, doubled) = cell.books();
    assert_eq!((books.len(), doubled), (servers.len(), Vec::new()));
    unknown(&new, 0);
    let audit = audited(&new);
    assert_eq!(audit["findings"], Value::Array(Vec::new()), "{audit}");
    assert_eq!(operator(&new, &["config", "history"]).unwrap(), before, "the history keeps its revisions");
    // It can go back to where it came from.
    homes.kill();
    let said = succeeds(&["store", "copy", "--from", &to, "--to", &from]);
    assert!(said.contains(&format!("the cell is in {from}, generation")), "{said}");
    is_refused(&["serve", "--home", text(&new)], "the cell has left this store");
    homes.run(&old);
    unknown(&old, 0);
    cell.admin().reaches(&servers[0], "ACTIVE");
}

#[test]
fn restored_cell_follows_a_migrated_server() {
    let mut cell = Cell::start(2);
    cell.stop();
    cell.agent_ends();
    let mut homes = Homes::start(&cell, 2);
    let (old, admin) = (cell.home(), cell.admin());
    let does = |admin: &cell_tests::Client, server: &str, action: Value| {
        admin.act(server, &action);
        until("nothing is done to the server", ENOUGH, || {
            let shown = admin.show(server).is(200);
            let rests = shown.body["server"]["OS-EXT-STS:task_state"].is_null();
            if rests { Ok(shown.text("/server/status")) } else { Err(shown.body.to_string()) }
        })
    };
    let live = json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } });
    let [moved, shelved] = ["moved", "shelved"].map(|name| admin.create(name));
    [&moved, &shelved].into_iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));
    assert_eq!(does(&admin, &shelved, json!({ "shelve": null })), "SHELVED_OFFLOADED");
    let storage = Storage(admin.clone());
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&moved, &volume);
    let (file, new) = (homes.beside("backup"), homes.beside("new"));
    succeeds(&["backup", "--home", text(&old), "--to", text(&file)]);
    copy_images(&old, &homes.beside("images"));
    assert_eq!(does(&admin, &moved, live.clone()), "ACTIVE");
    let host = admin.show(&moved).text("/server/OS-EXT-SRV-ATTR:host");
    assert_eq!(does(&admin, &shelved, json!({ "unshelve": null })), "ACTIVE");
    let guests = until("the source has removed its copy", ENOUGH, || {
        let (guests, _) = cell.books();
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
    until("the record follows the migrated server", ENOUGH, || {
        let audit = audited(&new).to_string();
        if !audit.contains(&moved) && !audit.contains(&volume) && audit.contains(&shelved) {
            Ok(())
        } else {
            Err(audit)
        }
    });
    assert_eq!((admin.show(&moved).text("/server/OS-EXT-SRV-ATTR:host"), cell.books().0), (host.clone(), guests));
    assert_eq!(does(&admin, &shelved, json!({ "unshelve": null })), "SHELVED_OFFLOADED");
    let actions = format!("/compute/v2.1/servers/{shelved}/os-instance-actions");
    let request = admin.get(&actions).text("/instanceActions/0/request_id");
    let story = admin.get(&format!("{actions}/{request}")).is(200).body.to_string();
    assert!(story.contains("it would run twice"), "{story}");
    assert_eq!(does(&admin, &moved, json!({ "os-stop": null })), "SHUTOFF");
    assert_eq!(does(&admin, &moved, json!({ "os-start": null })), "ACTIVE");
    assert_eq!(does(&admin, &moved, live), "ACTIVE");
    assert_ne!(admin.show(&moved).text("/server/OS-EXT-SRV-ATTR:host"), host);
    Storage(admin).detach(&moved, &volume);
}
