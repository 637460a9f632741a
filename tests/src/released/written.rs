//! Populates a new cell home with a released binary, and packs it.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::{ANSWERS, HOME, NODES, answers, guest, in_flight, keep_boot, new_boot, pack, script, tables};
use crate::{Cell, Client, Process, free_port, program, records, until, use_program};

const EVERYTHING: &str = "released/everything.txt";
const WITHIN: Duration = Duration::from_secs(60);

/// Creates with `binary` the homes that the directory `to` lacks. Progress is reported to `progress`.
pub fn write(binary: &Path, to: &Path, progress: &mut dyn FnMut(&str)) {
    use_program(binary);
    std::fs::create_dir_all(to).expect("a directory for the homes");
    if !to.join(HOME).exists() {
        everything(to, progress);
    }
    if !to.join(guest::HOME).exists() {
        progress("a guest with a disk");
        guest::write(to);
    }
}

/// Writes the home with one resource of every type, and its API responses.
fn everything(to: &Path, progress: &mut dyn FnMut(&str)) {
    let mut cell = Cell::of_fakes(NODES);
    new_boot(&cell);
    keep_boot(&mut cell);
    cell.run();
    cell.all_nodes_up();
    let requests = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(EVERYTHING));
    let requests = requests.expect("the requests are in the repository");
    let (before_restore, after_restore) = requests.split_once("\nrestore\n").expect("the script has a restore");
    let mut played = script::ScriptResults::default();
    script::play(&cell, before_restore, &mut played);
    progress("a backup, and the cell restored from it");
    restore(&mut cell);
    progress("a host that joins, and one that is removed");
    join(&cell);
    progress("one of everything");
    cell.run();
    cell.all_nodes_up();
    script::play(&cell, after_restore, &mut played);
    roll_back(&cell);
    revoke(&cell.admin());
    progress("API responses");
    let admin = cell.admin();
    let answered = answers::all(&cell, &admin);
    let operators = [
        &["config", "history"][..],
        &["config", "get"],
        &["node", "members"],
        &["operator", "list"],
        &["service", "list"],
    ];
    let operators: Vec<Value> =
        operators.into_iter().map(|args| json!({ "words": args, "said": cell.operator(args) })).collect();
    progress("operations, until some are in flight");
    let interrupted = in_flight::interrupt(&mut cell, &admin);
    let records = records::read_stopped(&cell);
    let known = json!({
        "tables": tables(records.records.keys()),
        "token": admin.token(),
        "made": played.named,
        "repeats": played.repeats,
        "operators": operators,
        "under_way": interrupted,
        "answers": answered,
    });
    std::fs::write(to.join(ANSWERS), lines(&known)).expect("the answers can be written");
    pack(cell.dir(), &to.join(HOME));
}

/// JSON with one line per second-level item, so that small changes give small diffs.
fn lines(known: &Value) -> String {
    let parts = known.as_object().into_iter().flatten().map(|(name, part)| {
        let inner: Vec<String> = if let Value::Object(all) = part {
            all.iter().map(|(key, value)| format!("    {}: {value}", json!(key))).collect()
        } else if let Value::Array(all) = part {
            all.iter().map(|value| format!("    {value}")).collect()
        } else {
            return format!("  {}: {part}", json!(name));
        };
        let [open, close] = if part.is_object() { ["{", "}"] } else { ["[", "]"] };
        format!("  {}: {open}\n{}\n  {close}", json!(name), inner.join(",\n"))
    });
    format!("{{\n{}\n}}\n", parts.collect::<Vec<_>>().join(",\n"))
}

/// Undoes the newest change of the configuration.
fn roll_back(cell: &Cell) {
    let history = cell.operator(&["config", "history"]);
    let before = history["changes"][1]["revision"].as_u64().expect("there were several changes");
    cell.operator(&["config", "rollback", &before.to_string()]);
}

/// Revokes a token.
fn revoke(owner: &Client) {
    let token = [("x-subject-token", owner.token())];
    owner.send("DELETE", "/identity/v3/auth/tokens", &token, None).expect("an answer").is(204);
}

#[track_caller]
fn succeeds(args: &[&str]) {
    let (good, output) = program(args);
    assert!(good, "{args:?}: {output}");
}

/// Deletes the store and restores it from a backup, so that it records its origin.
fn restore(cell: &mut Cell) {
    cell.operator(&["config", "set", "log.level", "info"]);
    let (home, file) = (cell.home().display().to_string(), cell.dir().join("backup").display().to_string());
    succeeds(&["backup", "--home", &home, "--to", &file]);
    cell.stop();
    cell.wait_agents_exit();
    for file in std::fs::read_dir(cell.path("store")).expect("the store exists").flatten() {
        std::fs::remove_file(file.path()).expect("a file of the store");
    }
    succeeds(&["restore", "--home", &home, "--from", &file, "--yes-new-generation"]);
}

/// Joining hosts requires control roles started with `serve`.
fn join(cell: &Cell) {
    let home = cell.home().display().to_string();
    let at = format!("127.0.0.1:{}", free_port());
    let listen = cell.url().replace("https://", "");
    let args = ["serve", "--home", &home, "--listen", &listen, "--join-listen", &at].map(str::to_owned);
    let mut control = Process::start(&args, &cell.log("serve"));
    control.ready();
    for name in ["shed", "wreck"] {
        let created = cell.operator(&["token", "create", "--role", "agent", "--name", name]);
        let token = created["token"].as_str().expect("the token");
        let host = cell.dir().join(name).display().to_string();
        succeeds(&["join", "--home", &host, "--token", token, "--at", &at, "--name", name]);
    }
    cell.operator(&["node", "remove", "wreck"]);
    // An unused token.
    cell.operator(&["token", "create", "--role", "control", "--ttl", "30d"]);
    until("the removal is reported", WITHIN, || {
        let members = cell.try_operator(&["node", "members"])?;
        if members.to_string().contains("removed") { Ok(()) } else { Err(members.to_string()) }
    });
    control.terminate();
}
