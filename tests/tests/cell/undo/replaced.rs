//! The local disks that a rebuild or an evacuation replaces return as a separate server.

use std::time::Duration;

use cell_tests::{Client, Hosts, until};
use serde_json::{Value, json};

use super::servers::{list_entries, undo};

const WITHIN: Duration = Duration::from_secs(120);

/// The only item of the plan for `selection`.
fn plan(client: &Client, selection: &Value) -> Value {
    client.post("/recycle-bin/v1/plans", &json!({ "undo": selection })).is(200).body["plan"]["items"][0].take()
}

fn start_node(hosts: &mut Hosts, name: &str) {
    hosts.join(name, &hosts.token("first", "agent"), name);
    hosts.agent(name, name);
    until("the cell is healthy", WITHIN, || hosts.try_operator("first", &["status", "--check"]));
}

#[test]
fn replaced_disks_return_beside_their_server() {
    let mut hosts = Hosts::init();
    start_node(&mut hosts, "n1");
    let admin = hosts.admin("first");
    let server = admin.create("web");
    let image = admin.reaches(&server, "ACTIVE")["image"]["id"].take();
    let rebuild = || {
        admin.server_action(&server, &json!({ "rebuild": { "imageRef": image } })).is(202);
        admin.reaches(&server, "ACTIVE");
    };
    rebuild();
    assert_eq!(list_entries(&admin)[0]["is_pinned"], false);
    assert_eq!(plan(&admin, &json!({ "since": "1h" }))["status"], "skipped");
    hosts.operator("first", &["bin", "retention", "off"]);
    rebuild();
    assert_eq!(list_entries(&admin).len(), 1, "without a retention, a requested rebuild is final");

    start_node(&mut hosts, "n2");
    hosts.kill("n1");
    until("the server is evacuated", WITHIN, || {
        hosts.try_operator("first", &["node", "fence", "n1", "--powered-off", "--rebuild"])
    });
    assert_eq!(list_entries(&admin)[0]["is_pinned"], true);
    let evacuated = json!({ "resources": ["web-before-evacuation"] });
    let refused = plan(&admin, &evacuated).to_string();
    assert!(refused.contains("when that host is back"), "{refused}");

    hosts.agent("n1", "n1");
    until("the host reports the disks", WITHIN, || {
        let item = plan(&admin, &evacuated);
        if item["status"] == "restore" { Ok(()) } else { Err(item.to_string()) }
    });
    let entries = list_entries(&admin);
    assert_eq!(undo(&admin, json!({ "resources": ["web-before-evacuation", "web-before-rebuild"] })), json!([]));
    for entry in entries {
        let copy = admin.reaches(entry["resource_id"].as_str().expect("an id"), "SHUTOFF");
        assert_eq!(copy["OS-EXT-SRV-ATTR:host"], "n1");
        assert_eq!(copy["addresses"], json!({}));
    }
    assert_eq!(admin.reaches(&server, "ACTIVE")["OS-EXT-SRV-ATTR:host"], "n2");
    until("the audit is clean", WITHIN, || hosts.try_operator("first", &["audit"]));
}
