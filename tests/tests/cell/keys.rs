//! Key rotation while requests run, a control host that misses it, and the backups before and after it.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use cell_tests::{Cell, Client, Hosts, Storage, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(60);
const CREDENTIALS: &str = "/identity/v3/credentials";

/// Stores a secret, and returns its path.
fn store_secret(admin: &Client, blob: &str) -> String {
    let user = admin.get("/identity/v3/users?name=admin").is(200).text("/users/0/id");
    let body = json!({ "credential": { "user_id": user, "type": "cert", "blob": blob } });
    format!("{CREDENTIALS}/{}", admin.post(CREDENTIALS, &body).is(201).text("/credential/id"))
}

fn read_secret(admin: &Client, path: &str) -> String {
    admin.get(path).is(200).text("/credential/blob")
}

/// The secrets keys, as state and number of secrets.
fn secrets_keys(hosts: &Hosts) -> Vec<(String, u64)> {
    let listed = hosts.operator("first", &["keys", "list"]);
    let keys = listed.as_array().expect("a list").iter().filter(|key| key["type"] == "secrets");
    keys.map(|key| (key["state"].as_str().expect("a state").to_owned(), key["secrets"].as_u64().expect("a count")))
        .collect()
}

/// Sets its flag when a test ends or fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs each command between two rounds of requests that never pause. Returns the commands' outputs.
fn run_under_load(hosts: &Hosts, commands: &[(&str, &str)]) -> Vec<Value> {
    let (is_done, rounds) = (AtomicBool::new(false), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_done);
        let load = scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                let (here, there) = (hosts.admin("second"), hosts.admin("first"));
                let (secret, server) = (store_secret(&here, "fresh"), there.create("load"));
                assert_eq!(read_secret(&there, &secret), "fresh");
                there.delete(&secret).is(204);
                here.reaches(&server, "ACTIVE");
                here.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
                rounds.fetch_add(1, Ordering::Relaxed);
            }
        });
        let run = |(host, command): &(&str, &str)| {
            let output = hosts.operator(host, &command.split(' ').collect::<Vec<_>>());
            let seen = rounds.load(Ordering::Relaxed);
            until("another round of requests has succeeded", WITHIN, || {
                assert!(!load.is_finished(), "a request failed around `{command}`");
                if rounds.load(Ordering::Relaxed) > seen { Ok(()) } else { Err(format!("{seen} rounds")) }
            });
            output
        };
        commands.iter().map(run).collect()
    })
}

#[test]
fn keys_rotate_under_load_and_secrets_survive() {
    let mut hosts = Hosts::init();
    for (host, role, name) in [("second", "control", "c2"), ("down", "control", "c3"), ("node", "agent", "n1")] {
        hosts.join(host, &hosts.token("first", role), name);
    }
    hosts.serve("second", &[]);
    hosts.agent("node", "n1");
    let admin = hosts.admin("first");
    until("the node is up", WITHIN, || {
        let nodes = hosts.try_operator("first", &["node", "list"])?;
        if nodes[0]["up"] == true { Ok(()) } else { Err(nodes.to_string()) }
    });
    let (secret, storage) = (store_secret(&admin, "old"), Storage(admin.clone()));
    let luks = admin.post("/volume/v3/types", &json!({ "volume_type": { "name": "luks" } })).is_created();
    let encryption = format!("/volume/v3/types/{}/encryption", luks.text("/volume_type/id"));
    admin
        .post(&encryption, &json!({ "encryption": { "provider": "luks", "control_location": "front-end" } }))
        .is_created();
    let (server, volume) = (admin.create("db"), storage.create(&json!({ "size": 1, "volume_type": "luks" })));
    admin.reaches(&server, "ACTIVE");
    storage.attach(&server, &volume);
    let snapshot = storage.snapshot(&volume);
    storage.detach(&server, &volume);
    let path = |hosts: &Hosts, name: &str| hosts.home(name).display().to_string();
    let back_up = |hosts: &Hosts, file: &str| {
        let (done, text) = hosts.run_binary(&["backup", "--home", &path(hosts, "first"), "--to", &path(hosts, file)]);
        assert!(done, "{text}");
    };
    let restore = |hosts: &Hosts, file: &str, more: &[&str]| {
        let [from, keys, home] = [file, "first", "restored"].map(|name| path(hosts, name));
        hosts.run_binary(&[&["restore", "--from", &from, "--keys-from", &keys, "--home", &home], more].concat())
    };
    back_up(&hosts, "before");
    let unlock_key = fs::read(hosts.home("second").join("unlock.key")).unwrap();

    let outputs = run_under_load(
        &hosts,
        &[
            ("second", "keys rotate secrets"),
            ("second", "keys rotate unlock"),
            ("first", "keys rotate token"),
            ("first", "keys rotate signing"),
            ("first", "keys rotate wireguard"),
        ],
    );
    assert_eq!(secrets_keys(&hosts), [("retired".to_owned(), 0), ("active".to_owned(), 3)]);
    assert_ne!(fs::read(hosts.home("second").join("unlock.key")).unwrap(), unlock_key);
    assert_eq!(outputs[4]["without_key"], json!(["n1"]), "a fake node has no tunnel");
    let (_, log) = hosts.run_binary(&["audit", "log", "--json", "--home", &path(&hosts, "first")]);
    for action in ["ActivateSecretsKey", "RecordUnlockRotation", "RotateTokenKeys", "RotateSigningKeys"] {
        assert!(log.contains(action), "no entry for {action}: {log}");
    }

    assert!(!restore(&hosts, "before", &[]).1.contains("lacks the secrets key"), "the old key is retained");
    assert_eq!(run_under_load(&hosts, &[("first", "keys drop secrets")])[0]["dropped"], json!(["initial"]));
    assert!(restore(&hosts, "before", &[]).1.contains("lacks the secrets key initial"));
    storage.post(&format!("volumes/{volume}/action"), &json!({ "revert": { "snapshot_id": snapshot } }));
    storage.becomes("volume", &volume, "available");
    storage.attach(&server, &volume);
    hosts.serve("down", &[]);
    assert_eq!(read_secret(&hosts.admin("down"), &secret), "old", "a host that was down has fetched the key");

    back_up(&hosts, "after");
    ["node", "down", "second", "first"].into_iter().for_each(|host| hosts.kill(host));
    let (restored, text) = restore(&hosts, "after", &["--yes-new-generation"]);
    assert!(restored && !text.contains("warning"), "{text}");
    hosts.serve("restored", &[]);
    assert_eq!(read_secret(&hosts.admin("restored"), &secret), "old");
}

#[test]
fn unlock_key_rotates_under_a_systemd_credential() {
    let mut cell = Cell::start(1);
    let secret = store_secret(&cell.admin(), "old");
    cell.stop();
    assert_eq!(cell.operator(&["keys", "rotate", "unlock"])["audited"], false);
    // A service gets a copy of the key that does not change while it runs.
    let (credentials, source) = (cell.dir().join("credentials"), cell.dir().join("unlock.key"));
    fs::create_dir(&credentials).unwrap();
    fs::rename(cell.path("unlock.key"), &source).unwrap();
    let load_credential = || fs::copy(&source, credentials.join("mainstay-unlock")).unwrap();
    load_credential();
    cell.set_variable("CREDENTIALS_DIRECTORY", credentials.as_os_str());
    cell.run();

    for key in ["unlock", "secrets", "token"] {
        cell.operator(&["keys", "rotate", key, "--unlock-key", source.to_str().unwrap()]);
    }
    assert_ne!(fs::read(&source).unwrap(), fs::read(credentials.join("mainstay-unlock")).unwrap());
    assert_eq!(read_secret(&cell.admin(), &secret), "old");
    cell.kill_all();
    load_credential();
    cell.run();
    assert_eq!(read_secret(&cell.admin(), &secret), "old");
}
