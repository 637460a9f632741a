//! The key manager in a whole cell: its place in the catalog, key rotation, a restart and the audit log.

use std::time::Duration;

use cell_tests::{Cell, Client, until};
use serde_json::{Value, json};

/// It is JSON, so that the client parses it.
const PAYLOAD: &str = r#""Pl4nted-s3cret""#;
const WITHIN: Duration = Duration::from_secs(60);

/// The names of the key managers, in the catalog and in the list of services.
fn list_key_managers(admin: &Client) -> Vec<Value> {
    let lists = [("auth/catalog", "catalog"), ("services", "services")];
    let services = lists.map(|(path, member)| admin.get(&format!("/identity/v3/{path}")).is(200).body[member].clone());
    let services = services.iter().filter_map(Value::as_array).flatten();
    services.filter(|service| service["type"] == "key-manager").map(|service| service["name"].clone()).collect()
}

#[test]
fn secret_survives_barbican_rotation_and_restart() {
    let mut cell = Cell::start(1);
    let admin = cell.admin();
    let secret = json!({ "name": "database", "payload": PAYLOAD, "payload_content_type": "text/plain" });
    let url = admin.post("/key-manager/v1/secrets", &secret).is(201).text("/secret_ref");
    let path = format!("{}/payload", &url[url.find("/key-manager").unwrap()..]);
    let has_notice = |cell: &Cell| cell.operator_text(&["status", "--json"]).1.contains("secrets-unlisted");
    assert_eq!(list_key_managers(&admin), ["mainstay-secrets"; 2]);
    assert!(!has_notice(&cell));

    let barbican = json!({ "service": { "type": "key-manager", "name": "barbican" } });
    let barbican = admin.post("/identity/v3/services", &barbican).is(201).text("/service/id");
    assert_eq!(list_key_managers(&admin), ["barbican"; 2]);
    until("status names the secrets", WITHIN, || if has_notice(&cell) { Ok(()) } else { Err(String::new()) });
    cell.operator(&["keys", "rotate", "secrets"]);
    cell.operator(&["keys", "drop", "secrets"]);
    cell.kill_all();
    cell.run();

    let admin = cell.admin();
    let read = admin.send("GET", &path, &[("Accept", "text/plain")], None).expect("an answer").is(200);
    assert_eq!(read.body.to_string(), PAYLOAD);
    let log = until("the read is logged", WITHIN, || {
        let log = cell.operator_text(&["audit", "log", "--json", "--limit", "1000"]).1;
        if log.contains(&read.request_id) { Ok(log) } else { Err(log) }
    });
    assert_eq!(log.lines().filter(|line| line.contains(r#""database""#)).count(), 2, "{log}");
    assert!(!log.contains("Pl4nted"), "{log}");

    admin.delete(&format!("/identity/v3/services/{barbican}")).is(204);
    assert_eq!(list_key_managers(&admin), ["mainstay-secrets"; 2]);
    cell.audits_clean(WITHIN);
}
