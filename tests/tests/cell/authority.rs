//! Rotation of the cell's CA in a running cell of separate hosts.

use std::path::Path;
use std::time::Duration;

use cell_tests::workload::{Retry, Tenant, Workload};
use cell_tests::{Client, Hosts, until};
use serde_json::json;

const WITHIN: Duration = Duration::from_secs(60);
const SECRET: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";

fn read(home: &Path, file: &str) -> String {
    std::fs::read_to_string(home.join(file)).expect("a file of the home")
}

/// Copies the keys of a control host, and the addresses of its processes.
fn copy_keys(from: &Path, to: &Path) {
    for dir in ["pki", "run"] {
        std::fs::create_dir_all(to.join(dir)).expect("a directory");
        for file in std::fs::read_dir(from.join(dir)).expect("a directory of the home").flatten() {
            if file.path().is_file() {
                std::fs::copy(file.path(), to.join(dir).join(file.file_name())).expect("a copy");
            }
        }
    }
    for file in ["cell.json", "unlock.key"] {
        std::fs::copy(from.join(file), to.join(file)).expect("a copy");
    }
}

/// A client of the API that a home's `openrc` names.
fn anonymous(home: &Path) -> Client {
    let openrc = read(home, "openrc");
    let url = openrc.lines().find_map(|line| line.strip_prefix("export OS_AUTH_URL=")?.strip_suffix("/identity/v3"));
    Client::anonymous(url.expect("the URL of the API"), &home.join("pki/authority.crt"))
}

fn nodes_up(hosts: &Hosts, count: usize) {
    until("the nodes are up", WITHIN, || {
        let listed = hosts.try_operator("first", &["node", "list"])?;
        let up = listed.as_array().into_iter().flatten().filter(|node| node["up"] == true).count();
        if up == count { Ok(()) } else { Err(listed.to_string()) }
    });
}

#[test]
fn ca_is_rotated_under_load_and_the_old_one_is_refused() {
    let mut hosts = Hosts::init();
    hosts.join("second", &hosts.token("first", "control"), "c2");
    hosts.serve("second", &[]);
    for (host, node) in [("one", "n1"), ("two", "n2")] {
        hosts.join(host, &hosts.token("first", "agent"), node);
        hosts.agent(host, node);
    }
    nodes_up(&hosts, 2);
    hosts.kill("two");
    nodes_up(&hosts, 1);
    let unused_token = hosts.token("first", "agent");
    copy_keys(&hosts.home("first"), &hosts.home("copy"));
    hosts.operator("copy", &["node", "list"]);
    let old = read(&hosts.home("first"), "pki/authority.crt");
    // It trusts only the old CA, and has no connection yet.
    let with_old_file = anonymous(&hosts.home("first"));

    let clients = [hosts.admin("first"), hosts.admin("second")];
    let secret = store_secret(&clients[0]);
    until("the node that is down blocks the rotation", WITHIN, || match hosts.status("first", "agent/n2").as_str() {
        "alive" | "suspected" => Err("it still counts as connected".to_owned()),
        _ => Ok(()),
    });
    let refused = hosts.try_operator("second", &["keys", "rotate", "ca"]).expect_err("a node is down");
    assert!(refused.contains("agent/n2") && refused.contains("--ignore"), "{refused}");

    let load = Workload::new(Retry::Unavailable);
    let tenant = Tenant::steady(&clients);
    let rotated = std::thread::scope(|scope| {
        let _stop = load.finish_on_drop();
        scope.spawn(|| tenant.run(&load, 1));
        let rotated = hosts.operator("second", &["keys", "rotate", "ca", "--ignore", "n2"]);
        for client in &clients {
            client.reaches(&client.create("afterwards"), "ACTIVE");
        }
        rotated
    });
    let tally = load.tally();
    assert!(tally.violations.is_empty() && tally.accepted("create") > 0, "{tally:?}");
    assert_eq!((tally.refused, tally.interrupted, tally.unavailable), (0, 0, 0), "{tally:?}");
    assert_eq!((&rotated["skipped"], &rotated["revoked_join_tokens"]), (&json!(["agent/n2"]), &json!(1)));

    let new = read(&hosts.home("first"), "pki/authority.crt");
    assert!(!new.contains(&old));
    for host in ["second", "one"] {
        assert_eq!(read(&hosts.home(host), "pki/authority.crt"), new, "{host}");
    }
    assert!(!hosts.home("one/pki/authority.key").exists() && !hosts.home("one/pki/authority-next.key").exists());
    with_old_file.with_token(clients[0].token()).get("/compute/v2.1/servers").is(200);
    for host in ["first", "second"] {
        assert_eq!(hosts.admin(host).get(&secret).is(200).text("/credential/blob"), SECRET);
    }

    // The copy accepts the new CA, so that only the cell can refuse the connection.
    std::fs::write(hosts.home("copy/pki/authority.crt"), format!("{old}{new}")).expect("a file of the copy");
    hosts.try_operator("copy", &["node", "list"]).expect_err("its certificate is from the old CA");
    until("the cell logs the refusal", WITHIN, || match hosts.log("first").contains("UnknownIssuer") {
        true => Ok(()),
        false => Err("no certificate was refused".to_owned()),
    });
    let (joined, text) = hosts.try_join("three", &unused_token, "n3", &[]);
    assert!(!joined && text.contains("rotation"), "{text}");

    hosts.join("two", &hosts.token("first", "agent"), "n2");
    hosts.agent("two", "n2");
    hosts.kill("one");
    hosts.agent("one", "n1");
    nodes_up(&hosts, 2);
}

/// Stores a credential of the user admin, and returns its path.
fn store_secret(client: &Client) -> String {
    let user = client.get("/identity/v3/users?name=admin").is(200).text("/users/0/id");
    let body = json!({ "credential": { "type": "totp", "blob": SECRET, "user_id": user } });
    format!(
        "/identity/v3/credentials/{}",
        client.post("/identity/v3/credentials", &body).is(201).text("/credential/id")
    )
}
