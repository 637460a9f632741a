//! The walk-through of the troubleshooting page: a create fails because of a planted bug, all processes restart, and the
//! bundle alone leads to the faulty decision.

use std::ffi::OsStr;
use std::path::Path;
use std::time::Duration;

use cell_tests::{Cell, Signal, command, signal, until};
use prost::Message;
use proto::recording::v1::{Outcome, Summary};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(30);
const VARIABLE: &str = "MAINSTAY_PLANTED_BUG";
const BUG: &str = "unknown-is-no";

/// Runs `mainstay replay` in `dir`, without a home, and with `bug` planted. Returns its exit code and output.
fn replay(dir: &Path, bug: &str, args: &[&str]) -> (i32, String) {
    let mut replay = command();
    replay.current_dir(dir).env_clear().env(VARIABLE, bug).args(["replay", "failure.bundle"]).args(args);
    let output = replay.output().expect("the program can be started");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().expect("it exits by itself"), text)
}

/// The number of saved recordings in which an operation on `server` has ended as failed.
fn count_saved_failures(dir: &Path, server: &str) -> usize {
    let has_failed = |bytes: Vec<u8>| {
        // A file begins with its summary.
        Summary::decode_length_delimited(&bytes[..])
            .is_ok_and(|summary| summary.subject == server && summary.outcome() == Outcome::Failed)
    };
    let count = |path: &Path| match std::fs::read(path) {
        Ok(bytes) => usize::from(path.parent().is_some_and(|dir| dir.ends_with("recordings")) && has_failed(bytes)),
        Err(_) => count_saved_failures(path, server),
    };
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    files.filter(|file| !file.file_name().to_string_lossy().starts_with('.')).map(|file| count(&file.path())).sum()
}

/// Lets the creates of `web` and `nowhere` fail, restarts the cell, and writes a bundle into `dir`.
fn fail_and_collect(dir: &Path) {
    let mut cell = Cell::of_fakes(1);
    cell.set_variable(VARIABLE, OsStr::new(BUG));
    cell.run();
    cell.all_nodes_up();
    let log = std::fs::read_to_string(cell.log("dev")).unwrap_or_default();
    assert!(log.contains(BUG), "the binary cannot plant bugs. Build it with `cargo build --workspace`:\n{log}");
    let admin = cell.admin();
    admin.reaches(&admin.create("first"), "ACTIVE");

    let flavor = json!({ "flavor": { "name": "vast", "vcpus": 1, "ram": 128, "disk": 2 << 20 } });
    let mut body = admin.server("nowhere");
    body["server"]["flavorRef"] = json!(admin.post("/compute/v2.1/flavors", &flavor).is(200).text("/flavor/id"));
    let nowhere = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    admin.reaches(&nowhere, "ERROR");

    // The agent dies while it has the command, so the outcome is unknown.
    let agent = cell.agent_pid().expect("the agent runs");
    signal(agent, Signal::STOP);
    let web = admin.create("web");
    until("the build has begun", WITHIN, || {
        let operations = cell.try_operator(&["operation", "list"])?;
        if operations[0]["step"] == "build on node" { Ok(()) } else { Err(operations.to_string()) }
    });
    signal(agent, Signal::KILL);
    admin.reaches(&web, "ERROR");
    until("both recordings are saved to their end", WITHIN, || {
        let count = |server: &String| count_saved_failures(&cell.path("diagnostics"), server);
        let counts = [&nowhere, &web].map(count);
        if counts == [1, 1] { Ok(()) } else { Err(format!("{counts:?}")) }
    });

    cell.kill_all();
    cell.run();
    cell.all_nodes_up();
    let (succeeded, output) =
        cell.operator_text(&["bundle", "--to", &dir.join("failure.bundle").display().to_string()]);
    assert!(succeeded, "{output}");
}

#[test]
fn planted_bug_is_found_from_a_bundle_alone() {
    let elsewhere = tempfile::tempdir().unwrap();
    let dir = elsewhere.path();
    fail_and_collect(dir);

    let (code, reproduced) = replay(dir, BUG, &["--operation", "web"]);
    println!("{reproduced}");
    assert_eq!(code, 0, "{reproduced}");
    let expected = [
        "response: outcome unknown",
        "the step failed permanently and had no effect",
        "The operation failed",
        "No divergence",
    ];
    assert!(expected.iter().all(|text| reproduced.contains(text)), "{reproduced}");
    assert_eq!(replay(dir, BUG, &["--operation", "web"]).1, reproduced);

    let (code, fixed) = replay(dir, "", &[]);
    println!("{fixed}");
    let divergence = fixed.split_once("First divergence: ").map_or("", |(_, rest)| rest);
    let lines: Vec<&str> = divergence.lines().collect();
    assert!(code == 1 && fixed.contains("2 operations were replayed, and 1 diverged"), "{fixed}");
    assert!(lines[0].ends_with("run \"build on node\""), "{fixed}");
    assert!(lines[1].starts_with("  recorded: the step failed permanently and had no effect"), "{fixed}");
    assert!(lines[2].starts_with("  replayed: the step can be retried and may have had an effect"), "{fixed}");

    let (code, continued) = replay(dir, "", &["--operation", "web", "--keep-going"]);
    assert!(code == 1 && continued.contains("end as failed") && !fixed.contains("end as failed"), "{continued}");

    let (code, unplaced) = replay(dir, "", &["--operation", "NOWHERE", "--json"]);
    let unplaced: Value = serde_json::from_str(&unplaced).unwrap();
    assert_eq!((code, &unplaced["operations"][0]["outcome"]), (0, &json!("failed")), "{unplaced}");
    assert!(unplaced["operations"][0]["lines"].to_string().contains("too little DISK_GB"), "{unplaced}");

    let (code, unknown) = replay(dir, "", &["--operation", "first"]);
    assert!(code == 1 && unknown.contains("has no recording for \"first\""), "{unknown}");

    let (code, saved) = replay(dir, "", &["--operation", "web", "--save-test", "killed", "--test-dir", "tests"]);
    assert_eq!(code, 0, "{saved}");
    let expectation = std::fs::read_to_string(dir.join("tests/killed.txt")).unwrap();
    assert!(expectation.contains("retry after a backoff") && !expectation.contains("undo"), "{expectation}");
    assert!(dir.join("tests/killed.recording").metadata().unwrap().len() < 64 << 10);
}
