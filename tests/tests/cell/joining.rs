//! Shared-nothing hosts: they join with tokens, serve, renew their certificates, and are removed.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use cell_tests::{Hosts, issue_on, until};
use serde_json::Value;

const WITHIN: Duration = Duration::from_secs(30);

/// Every file below `dir`, as a relative path.
fn files(dir: &Path) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut dirs = vec![dir.to_path_buf()];
    while let Some(next) = dirs.pop() {
        for entry in std::fs::read_dir(next).expect("a directory of the home") {
            let path = entry.expect("an entry").path();
            match path.is_dir() {
                true => dirs.push(path),
                false => drop(found.insert(path.strip_prefix(dir).expect("it is below").display().to_string())),
            }
        }
    }
    found
}

fn up(hosts: &Hosts, host: &str, nodes: usize) {
    until("the nodes are up", WITHIN, || {
        let listed = hosts.try_operator(host, &["node", "list"])?;
        let up = listed.as_array().into_iter().flatten().filter(|node| node["up"] == true).count();
        if up == nodes { Ok(()) } else { Err(listed.to_string()) }
    });
}

fn refused((done, output): (bool, String), because: &str) {
    assert!(!done && output.contains(because), "{because}: {output}");
}

#[test]
fn separate_hosts_join_with_tokens_and_run_servers() {
    let mut hosts = Hosts::init();
    let first = hosts.token("first", "agent");
    // Starting without a home does not create a cell.
    let nowhere = hosts.home("nowhere").display().to_string();
    refused(hosts.run_binary(&["serve", "--home", &nowhere]), "mainstay join");
    assert!(!hosts.home("nowhere/pki").exists());
    // A wrong role, another cell's CA and a malformed token are all rejected.
    refused(
        hosts.try_join("thief", &first, "c1", &["--role", "control"]),
        "is for the role agent, and not for control",
    );
    let mut other = first.clone();
    other.replace_range(6..10, if &first[6..10] == "AAAA" { "BBBB" } else { "AAAA" });
    refused(hosts.try_join("thief", &other, "n1", &[]), "not part of the cell");
    refused(hosts.try_join("thief", "ms1.nonsense", "n1", &[]), "no join token");

    hosts.join("one", &first, "n1");
    let own = ["bootstrap.json", "cell.json", "pki/agent-n1.crt", "pki/agent-n1.key", "pki/authority.crt"];
    assert_eq!(files(&hosts.home("one")), own.map(str::to_owned).into(), "the home has only the required files");
    let home = hosts.home("one").display().to_string();
    refused(hosts.run_binary(&["status", "--home", &home]), "work on a control host");
    // A wildcard address would be advertised to peers, for which it means their own host.
    let everywhere = ["agent", "--home", &home, "--node", "n1", "--rpc-listen", "0.0.0.0:5010"];
    refused(hosts.run_binary(&everywhere), "give the address of this host");
    // Joining is idempotent, also after a crash before the home was complete: same key, same member.
    hosts.join("one", &first, "n1");
    let key = std::fs::read(hosts.home("one").join("pki/agent-n1.key")).expect("the key");
    std::fs::remove_file(hosts.home("one").join("cell.json")).expect("the home was complete");
    hosts.join("one", &first, "n1");
    assert_eq!(std::fs::read(hosts.home("one").join("pki/agent-n1.key")).expect("the key"), key);
    let members = hosts.operator("first", &["node", "members"]);
    assert_eq!(members.as_array().map(Vec::len), Some(1), "{members}");
    refused(hosts.try_join("one", &other, "n1", &[]), "the token is for another cell");
    refused(hosts.try_join("thief", &first, "n1", &[]), "was used by agent/n1");
    refused(hosts.try_join("thief", &hosts.token("first", "agent"), "n1", &[]), "is a member with another key");

    hosts.join("two", &hosts.token("first", "agent"), "n2");
    hosts.agent("one", "n1");
    hosts.agent("two", "n2");
    up(&hosts, "first", 2);
    let admin = hosts.admin("first");
    // Create them one at a time, so that each placement sees the earlier ones.
    let host = |number: usize| {
        let id = admin.create(&format!("server-{number}"));
        admin.reaches(&id, "ACTIVE")["OS-EXT-SRV-ATTR:host"].as_str().unwrap_or_default().to_owned()
    };
    let on: BTreeSet<String> = (0..4).map(host).collect();
    assert_eq!(on, ["n1".to_owned(), "n2".to_owned()].into());

    // Neither the CA key nor a token's secret is stored in plaintext.
    let encrypted = std::fs::read_to_string(hosts.home("first").join("pki/authority.key")).expect("the key");
    assert!(!encrypted.contains("PRIVATE KEY"), "{encrypted}");
    let unlock = hosts.home("first").join("unlock.key");
    std::fs::rename(&unlock, hosts.home("elsewhere.key")).expect("the unlock key is a file");
    hosts.kill("first");
    let home = hosts.home("first").display().to_string();
    refused(hosts.run_binary(&["serve", "--home", &home]), "--unlock-key");
    let elsewhere = hosts.home("elsewhere.key").display().to_string();
    hosts.first_with(&["--unlock-key", &elsewhere]);
}

#[test]
fn removed_node_is_disconnected_and_needs_a_new_token() {
    let mut hosts = Hosts::init();
    let token = hosts.token("first", "agent");
    hosts.join("one", &token, "n1");
    hosts.agent("one", "n1");
    up(&hosts, "first", 1);
    let admin = hosts.admin("first");
    let server = admin.create("server");
    admin.reaches(&server, "ACTIVE");

    let error = hosts.try_operator("first", &["node", "remove", "n1"]).expect_err("it has a server");
    assert!(error.contains(&server) && error.contains("--force"), "{error}");
    hosts.operator("first", &["node", "remove", "n1", "--force"]);
    until("it has no session", WITHIN, || match hosts.status("first", "agent/n1").as_str() {
        "left" => Ok(()),
        other => Err(other.to_owned()),
    });
    until("its connections are closed", WITHIN, || match hosts.log("first") {
        log if log.contains("a connection was ended: its peer was removed from the cell") => Ok(()),
        log => Err(log),
    });
    until("it logs the reason", WITHIN, || {
        let log = hosts.log("one");
        if log.to_lowercase().contains("revoked") { Ok(()) } else { Err(log) }
    });
    // It cannot return by restarting, with its old token, or with its old key and a new token.
    hosts.kill("one");
    hosts.agent("one", "n1");
    refused(hosts.try_join("one", &token, "n1", &[]), "this key was removed");
    let fresh = hosts.token("first", "agent");
    refused(hosts.try_join("one", &fresh, "n1", &[]), "this key was removed");
    assert_eq!(hosts.status("first", "agent/n1"), "left");
    hosts.kill("one");

    hosts.join("again", &fresh, "n1");
    hosts.agent("again", "n1");
    up(&hosts, "first", 1);
    // Removals survive a full restart.
    hosts.kill("first");
    hosts.first();
    up(&hosts, "first", 1);
    let members = hosts.operator("first", &["node", "members"]);
    let removed: Vec<&Value> = members.as_array().into_iter().flatten().filter(|one| one["removed_us"] != 0).collect();
    assert_eq!(removed.len(), 1, "{members}");
}

#[test]
fn second_control_host_is_equivalent_to_the_first() {
    let mut hosts = Hosts::init();
    let token = hosts.token("first", "control");
    hosts.join("second", &token, "c2");
    let authority =
        std::fs::read_to_string(hosts.home("second").join("pki/authority.key")).expect("it was handed over");
    assert!(!authority.contains("PRIVATE KEY"), "{authority}");
    hosts.serve("second", &[]);
    // The join tokens and the API tokens that it issues are valid everywhere.
    hosts.join("one", &hosts.token("second", "agent"), "n1");
    hosts.agent("one", "n1");
    up(&hosts, "second", 1);
    let (here, there) = (hosts.admin("first"), hosts.admin("second"));
    drop(here.with_token(there.token()).get("/compute/v2.1/servers").is(200));
    drop(there.with_token(here.token()).get("/compute/v2.1/servers").is(200));

    hosts.operator("first", &["node", "remove", "c2", "--role", "control"]);
    until("the second has no session", WITHIN, || match hosts.status("first", "control/c2").as_str() {
        "left" => Ok(()),
        other => Err(other.to_owned()),
    });
    // It has its own signing key, which is revoked when it is removed.
    drop(here.with_token(there.token()).get("/compute/v2.1/servers").is(401));
    drop(here.get("/compute/v2.1/servers").is(200));
}

#[test]
fn member_renews_its_certificate_with_the_same_key() {
    let mut hosts = Hosts::init();
    hosts.join("one", &hosts.token("first", "agent"), "n1");
    let file = hosts.home("one").join("pki/agent-n1.crt");
    let key = std::fs::read_to_string(file.with_extension("key")).expect("the key");
    // The certificate is about to expire, so it is due for renewal.
    let old = issue_on(&hosts.home("first"), "agent/n1", &key, Duration::from_secs(300));
    std::fs::write(&file, &old).expect("the certificate can be written");
    hosts.agent("one", "n1");
    until("the certificate is renewed", WITHIN, || {
        let there = std::fs::read_to_string(&file).map_err(|error| error.to_string())?;
        if there == old { Err(hosts.log("one")) } else { Ok(()) }
    });
    assert_eq!(std::fs::read_to_string(file.with_extension("key")).expect("the key"), key);
    up(&hosts, "first", 1);

    // The node was off until its certificate expired. With a new token it rejoins with the same home and identity.
    hosts.kill("one");
    let ended = issue_on(&hosts.home("first"), "agent/n1", &key, Duration::ZERO);
    std::fs::write(&file, ended).expect("the certificate can be written");
    hosts.join("one", &hosts.token("first", "agent"), "n1");
    assert_eq!(std::fs::read_to_string(file.with_extension("key")).expect("the key"), key);
    hosts.agent("one", "n1");
    up(&hosts, "first", 1);
    // Once it is removed, an audit no longer waits for it.
    hosts.operator("first", &["node", "remove", "n1"]);
    let home = hosts.home("first").display().to_string();
    until("an audit reaches every node", WITHIN, || match hosts.run_binary(&["audit", "--home", &home]) {
        (true, _) => Ok(()),
        (false, output) => Err(output),
    });
}

#[test]
fn node_that_missed_a_rotation_returns_on_approval() {
    let mut hosts = Hosts::init();
    hosts.join("one", &hosts.token("first", "agent"), "n1");
    hosts.operator("first", &["keys", "rotate", "ca", "--ignore", "n1"]);
    refused(hosts.run_on("first", &["node", "approve", "n1"]), "does not wait");
    hosts.agent("one", "n1");
    until("the status lists the node", WITHIN, || {
        let (_, status) = hosts.run_on("first", &["status"]);
        if status.contains("`mainstay node approve agent/n1`") { Ok(()) } else { Err(status) }
    });
    up(&hosts, "first", 0);
    assert_eq!(hosts.operator("first", &["node", "approve", "n1"])["approved"][0], "agent/n1");
    up(&hosts, "first", 1);
    let admin = hosts.admin("first");
    admin.reaches(&admin.create("returned"), "ACTIVE");
    until("the audit log has the approval", WITHIN, || {
        let (_, log) = hosts.run_on("first", &["audit", "log"]);
        if log.lines().any(|line| line.contains("ApproveMembers") && line.contains("n1")) { Ok(()) } else { Err(log) }
    });
}
