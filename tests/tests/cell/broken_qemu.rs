//! A create that fails in QEMU is reproduced elsewhere from a bundle, after all processes have restarted.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use cell_tests::{Cell, base64, program, until};
use serde_json::json;

const FIRST_LINE: &str = "warning: the first line of output";
const LAST_LINE: &str = "could not load the block driver";
const USER_DATA: &str = "planted user data";

/// Puts a QEMU first in the cell's `PATH` that fails for guests with a base image. The node's self-check still passes.
fn install_broken_qemu(cell: &mut Cell) {
    let dir = cell.dir().join("bin");
    std::fs::create_dir(&dir).expect("the directory is ours");
    let fails = format!("echo '{FIRST_LINE}' >&2; echo '{LAST_LINE}' >&2; exit 1");
    let script = format!("#!/bin/sh\ncase \"$*\" in *base-file*) {fails};; esac\nPATH=/usr/local/bin:/usr/bin\n");
    let qemu = dir.join("qemu-system-x86_64");
    std::fs::write(&qemu, script + "exec qemu-system-x86_64 \"$@\"\n").expect("the directory is ours");
    for path in [&dir, &qemu] {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).expect("the file is ours");
    }
    cell.prepend_path(&dir);
}

fn empty_image(dir: &Path) -> PathBuf {
    let image = dir.join("empty.qcow2");
    let created = Command::new("qemu-img").args(["create", "-qf", "qcow2"]).arg(&image).arg("1M").status();
    assert!(created.expect("qemu-img is installed").success());
    image
}

/// No response waits for these writes.
fn wait_until_recordings_are_saved(cell: &Cell) {
    until("the coordinator and the agent have saved their recordings", Duration::from_secs(30), || {
        let files = std::fs::read_dir(cell.path("diagnostics/control-main/recordings")).map_err(|it| it.to_string())?;
        let saved = files.flatten().filter(|file| file.file_name().as_encoded_bytes()[0].is_ascii_digit()).count();
        let logged = std::fs::metadata(cell.path("agents/node-1/recordings.wal")).map_or(0, |file| file.len());
        if saved > 0 && logged > 0 { Ok(()) } else { Err(format!("{saved} files, {logged} bytes")) }
    });
}

/// The content of the bundle's files whose paths match `pattern`.
fn extract(bundle: &str, pattern: &str) -> String {
    let output = Command::new("tar").args(["-xOf", bundle, "--wildcards", pattern]).output().expect("tar is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[track_caller]
fn assert_contains(text: &str, expected: &[&str]) {
    expected.iter().for_each(|part| assert!(text.contains(part), "no `{part}` in:\n{text}"));
}

#[test]
fn bundle_reproduces_a_failed_start_after_a_restart() {
    let mut cell = Cell::of_guests();
    install_broken_qemu(&mut cell);
    let image = empty_image(cell.dir());
    cell.set_variable("MAINSTAY_TINY", image.as_os_str());
    cell.run();
    cell.all_nodes_up();
    let admin = cell.admin();
    let mut body = admin.server("doomed");
    body["server"]["networks"] = json!("none");
    body["server"]["user_data"] = json!(base64(USER_DATA.as_bytes()));
    let (version, body) = ([("openstack-api-version", "compute 2.37")], body.to_string());
    let accepted = admin.send("POST", "/compute/v2.1/servers", &version, Some(body.as_bytes())).unwrap();
    let server = accepted.is(202).text("/server/id");
    admin.reaches(&server, "ERROR");
    let actions = admin.get(&format!("/compute/v2.1/servers/{server}/os-instance-actions")).is(200);
    let request = actions.text("/instanceActions/0/request_id");

    let marker = format!("-name guest={server}-run-");
    let (_, trace) = cell.operator_text(&["trace", "doomed"]);
    assert_contains(&trace, &["qemu_version: QEMU emulator version", "qemu_command_line: ", &marker, LAST_LINE]);
    wait_until_recordings_are_saved(&cell);
    cell.kill_all();
    cell.run();
    cell.all_nodes_up();
    let elsewhere = tempfile::tempdir().unwrap();
    let [running, stopped] = ["running", "stopped"].map(|name| format!("{}/{name}.tar.gz", elsewhere.path().display()));
    let (collected, output) = cell.operator_text(&["bundle", "--to", &running, "--server", &server]);
    assert!(collected, "{output}");
    cell.kill_all();
    let home = cell.home().display().to_string();
    program(&["bundle", "--to", &stopped, "--home", &home]);
    drop(cell);

    let warnings = extract(&running, "*agent*");
    let warning = warnings.lines().find(|line| line.contains("a command failed")).expect("the agent's warning");
    assert_contains(warning, &[&server, "doomed", &request, "operation"]);
    assert_contains(&extract(&running, "*/versions.json"), &["QEMU emulator version", "Linux version"]);
    for bundle in [&running, &stopped] {
        assert_contains(&extract(bundle, &format!("*/failed-starts/{server}/*")), &[&marker, FIRST_LINE, LAST_LINE]);
        assert_contains(&extract(bundle, "*/agent-log.jsonl"), &[&server, LAST_LINE]);
        let everything = extract(bundle, "*");
        assert!(!everything.contains(USER_DATA) && !everything.contains(&base64(USER_DATA.as_bytes())));
        let (reproduced, replay) = program(&["replay", bundle, "--operation", "doomed"]);
        assert!(reproduced, "{replay}");
        let decisions = ["-> call driver.run", "driver: refused: QEMU did not start", "-> call driver.absent"];
        assert_contains(&replay, &decisions);
        assert_contains(&replay, &[&marker, FIRST_LINE, LAST_LINE, "No divergence:"]);
        assert_eq!(program(&["replay", bundle, "--operation", "doomed"]), (true, replay), "it is deterministic");
    }
}
