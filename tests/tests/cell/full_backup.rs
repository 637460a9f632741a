//! Snapshots in a directory, and the recovery of a cell from them after the loss of all control hosts.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cell_tests::{Hosts, Storage, until};
use serde_json::json;

const WITHIN: Duration = Duration::from_secs(60);
const IMAGE: &str = "an image that only the second host has";

fn text(path: &Path) -> &str {
    path.to_str().expect("a path of this test")
}

#[track_caller]
fn says((succeeded, output): (bool, String), success: bool, expected: &[&str]) {
    assert!(succeeded == success && expected.iter().all(|part| output.contains(part)), "{expected:?}: {output}");
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

fn has_problem(hosts: &Hosts, kind: &str) -> bool {
    let status = hosts.operator("first", &["status"]);
    status["problems"].as_array().expect("a list").iter().any(|problem| problem["kind"] == kind)
}

/// Takes backups of a restored cell, whose original has two snapshots in `to`.
fn check_copy_spares_the_destination(hosts: &Hosts, to: &Path) {
    let confirm = ["config", "set", "cell.replaces_original", "true"];
    let command = confirm.join(" ");
    let home = hosts.home("first");
    let back_up = ["backup", "--home", text(&home), "--to", text(to), "--keep", "1"];
    let original = BTreeSet::from_iter(files_below(to));
    says(hosts.run_binary(&back_up), false, &[&command]);
    says(hosts.run_binary(&["backup", "--home", text(&home), "--to", text(&to.join("records"))]), false, &[&command]);
    assert_eq!(BTreeSet::from_iter(files_below(to)), original);
    says(hosts.run_binary(&["status", "--check", "--home", text(&home)]), false, &["restore-unconfirmed", &command]);

    hosts.operator("first", &confirm);
    assert!(!has_problem(hosts, "restore-unconfirmed"));
    for deleted in ["deleted 0 old", "deleted 1 old"] {
        says(hosts.run_binary(&back_up), true, &[deleted, "retained 2 snapshots of other generations"]);
    }
    assert!(original.iter().all(|file| file.exists()));
    says(hosts.run_binary(&["backup", "prune", text(to), "--keep", "1"]), true, &["deleted 2 old"]);
}

#[test]
fn cell_is_recovered_from_a_directory_and_an_unlock_key() {
    let mut hosts = Hosts::init();
    hosts.operator("first", &["config", "set", "image.replicas", "1"]);
    hosts.join("second", &hosts.token("first", "control"), "c2");
    hosts.serve("second", &[]);
    hosts.join("node", &hosts.token("first", "agent"), "n1");
    hosts.agent("node", "n1");
    let (first, second, to) = (hosts.home("first"), hosts.home("second"), hosts.home("backups"));
    let (admin, at_second) = (hosts.admin("first"), hosts.admin("second"));
    let body = json!({ "name": "mine", "disk_format": "raw", "container_format": "bare" });
    let image = format!("/image/v2/images/{}/file", at_second.post("/image/v2/images", &body).is(201).text("/id"));
    let octets = [("content-type", "application/octet-stream")];
    at_second.send("PUT", &image, &octets, Some(IMAGE.as_bytes())).expect("it is answered").is(204);
    let (server, storage) = (admin.create("survivor"), Storage(admin.clone()));
    admin.reaches(&server, "ACTIVE");
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&server, &volume);
    let volume_backup = storage.back_up(&volume);
    until("the audit log has a segment", WITHIN, || match files_below(&first.join("audit")).len() {
        0 | 1 => Err("only its lock".into()),
        _ => Ok(()),
    });

    let setting = hosts.home("setting");
    fs::write(&setting, "a secret setting").expect("it can be written");
    let scheduled =
        ["backup", "--home", text(&first), "--to", text(&to), "--overdue-after", "1 Day", "--include", text(&setting)];
    assert!(!has_problem(&hosts, "backup-failed") && !has_problem(&hosts, "backup-overdue"));
    says(hosts.run_binary(&scheduled), false, &["is not a directory"]);
    assert!(has_problem(&hosts, "backup-failed"));
    fs::create_dir(&to).expect("a directory");
    says(hosts.run_binary(&scheduled), true, &["2 images and 1 volume backup", "not included: the unlock key"]);
    assert!(!has_problem(&hosts, "backup-failed"));
    // The second host lacks blocks of the audit log, and fetches them for its snapshot.
    fs::remove_dir_all(second.join("audit")).expect("it has a replica");
    let newest = hosts.operator("second", &["backup", "--to", text(&to), "--keep", "2"]);
    assert_eq!((&newest["host"], &newest["content_missing"]), (&json!("control/c2"), &json!(false)), "{newest}");

    let unlock_key = hosts.home("unlock-key");
    fs::copy(first.join("unlock.key"), &unlock_key).expect("the home has its unlock key");
    let secrets = [&unlock_key, &first.join("admin-password"), &first.join("pki/operator-admin.key"), &setting]
        .map(|file| fs::read_to_string(file).expect("a text"));
    for file in files_below(&to) {
        let content = String::from_utf8_lossy(&fs::read(&file).expect("a file")).into_owned();
        assert!(!secrets.iter().any(|secret| content.contains(secret.trim())), "{} has a secret", file.display());
    }
    says(
        hosts.run_binary(&["backup", "verify", text(&to)]),
        true,
        &["not included: the disks of guests", "1 on nodes"],
    );
    let with_key = ["--unlock-key", text(&unlock_key)];
    says(hosts.run_binary(&[&["backup", "verify", text(&to)], &with_key[..]].concat()), false, &["of control/c2"]);

    for host in ["first", "second"] {
        hosts.kill(host);
        fs::remove_dir_all(hosts.home(host)).expect("it has a home");
    }
    let settings = hosts.home("settings.tar");
    let backed_up = BTreeSet::from_iter(files_below(&to));
    let restore = |hosts: &Hosts, options: &[&str]| {
        hosts.run_binary(&[&["restore", "--home", text(&first), "--from", text(&to)], options].concat())
    };
    says(restore(&hosts, &with_key), false, &["nothing was changed yet"]);
    says(restore(&hosts, &["--yes-new-generation"]), false, &["--unlock-key FILE"]);
    // The newest snapshot is the second host's, and this key opens only the one before it.
    let keys_only = [&with_key[..], &["--keys-only", "--settings-to", text(&settings)]].concat();
    says(restore(&hosts, &keys_only), true, &["restored the keys of control/main", "next: "]);
    assert!(String::from_utf8_lossy(&fs::read(&settings).expect("an archive")).contains("a secret setting"));
    says(restore(&hosts, &["--yes-new-generation"]), true, &["as generation 1", "node remove c2 --role control"]);
    says(restore(&hosts, &["--yes-new-generation"]), true, &["restored from this snapshot before", "as generation 1"]);

    hosts.first();
    let token = hosts.token("first", "control");
    says(hosts.try_join("second", &token, "c2", &[]), false, &["mainstay node remove c2 --role control"]);
    hosts.operator("first", &["node", "remove", "c2", "--role", "control", "--force"]);
    hosts.join("second", &token, "c2");
    let admin = hosts.admin("first");
    assert_eq!(admin.get(&image).is(200).body, json!(IMAGE));
    let storage = Storage(admin.clone());
    storage.attach(&server, &storage.restore(&volume_backup, None));
    admin.reaches(&server, "ACTIVE");
    let (intact, report) = hosts.run_binary(&["audit", "log", "verify", "--home", text(&first)]);
    assert!(intact && !report.contains("absent"), "{report}");
    says(hosts.run_binary(&["audit", "log", "--home", text(&first)]), true, &["SetConfig"]);
    assert_eq!(BTreeSet::from_iter(files_below(&to)), backed_up);
    check_copy_spares_the_destination(&hosts, &to);

    // An empty host does not know the first restore, but its snapshots do.
    let elsewhere = hosts.home("elsewhere");
    let again = ["restore", "--home", text(&elsewhere), "--from", text(&to)];
    says(hosts.run_binary(&again), false, &["is generation 2"]);
}

#[test]
fn second_restore_refuses_the_nodes_of_the_first() {
    let mut hosts = Hosts::init();
    hosts.join("node", &hosts.token("first", "agent"), "n1");
    hosts.agent("node", "n1");
    let server = hosts.admin("first").create("survivor");
    hosts.admin("first").reaches(&server, "ACTIVE");
    let destination = hosts.home("backups");
    fs::create_dir(&destination).expect("a directory");
    hosts.operator("first", &["backup", "--to", text(&destination)]);
    let key = hosts.home("unlock-key");
    fs::copy(hosts.home("first").join("unlock.key"), &key).expect("the home has its unlock key");
    let restore = |hosts: &mut Hosts, min_generation: &str| {
        hosts.kill("first");
        fs::remove_dir_all(hosts.home("first")).expect("it has a home");
        let source = ["restore", "--from", text(&destination), "--unlock-key", text(&key)];
        hosts.operator("first", &[&source[..], &["--yes-new-generation", "--min-generation", min_generation]].concat());
        hosts.first();
    };
    let act = |hosts: &Hosts, action: &str, status: &str| {
        let admin = hosts.admin("first");
        admin.server_action(&server, &json!({ action: null })).is(202);
        admin.reaches(&server, status);
    };

    restore(&mut hosts, "0");
    act(&hosts, "os-stop", "SHUTOFF");
    act(&hosts, "os-start", "ACTIVE");
    restore(&mut hosts, "0");
    until("the node is refused", WITHIN, || {
        let nodes = hosts.operator("first", &["node", "list"]).to_string();
        if nodes.contains("in another restore") && nodes.contains("--min-generation 1") { Ok(()) } else { Err(nodes) }
    });
    restore(&mut hosts, "1");
    act(&hosts, "os-stop", "SHUTOFF");
}

#[test]
fn copy_beside_its_original_gets_no_node() {
    let mut hosts = Hosts::init();
    hosts.join("node", &hosts.token("first", "agent"), "n1");
    hosts.agent("node", "n1");
    let original = hosts.admin("first");
    let server = original.create("production");
    original.reaches(&server, "ACTIVE");
    let destination = hosts.home("backups");
    fs::create_dir(&destination).expect("a directory");
    hosts.operator("first", &["backup", "--to", text(&destination)]);
    let key = hosts.home("first").join("unlock.key");
    hosts.operator(
        "copy",
        &["restore", "--from", text(&destination), "--unlock-key", text(&key), "--yes-new-generation"],
    );
    hosts.serve("copy", &[]);
    hosts.admin("copy").delete(&format!("/compute/v2.1/servers/{server}")).is(204);

    // A starting agent connects to every coordinator that it can find.
    hosts.kill("node");
    hosts.agent("node", "n1");
    original.server_action(&server, &json!({ "os-stop": null })).is(202);
    original.reaches(&server, "SHUTOFF");
    assert_eq!(hosts.operator("copy", &["node", "list"])[0]["up"], false);
    until("the original is intact", WITHIN, || hosts.try_operator("first", &["audit"]));
}
