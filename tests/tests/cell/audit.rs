//! The audit, as an operator sees it: the accounts balance, and direct changes to the store are reported.

use std::time::Duration;

use cell_tests::{Cell, records};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(60);

/// The finding about `key`.
fn about<'a>(report: &'a Value, key: &str) -> &'a Value {
    let findings = report["findings"].as_array().expect("findings");
    let found = findings.iter().find(|found| found["about"].as_str().is_some_and(|about| about.contains(key)));
    found.unwrap_or_else(|| panic!("nothing about {key}: {report}"))
}

#[test]
fn audit_finds_nothing_until_the_store_is_tampered_with() {
    let mut cell = Cell::start(3);
    let admin = cell.admin();
    let servers: Vec<String> = (0..3).map(|number| admin.create(&format!("s{number}"))).collect();
    servers.iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));
    admin.server_action(&servers[2], &json!({ "os-stop": null }));
    admin.reaches(&servers[2], "SHUTOFF");
    let clean = cell.audits_clean(WITHIN);
    assert_eq!(clean["compared"], json!(["node-1", "node-2", "node-3"]));
    assert!(clean["accounts"].as_u64() > Some(10) && clean["entries"].as_u64() > Some(20), "{clean}");

    cell.stop();
    cell.wait_agents_exit();
    let stored = records::read_stopped(&cell);
    let cores = stored
        .nonzero_counters(&["quota/used/"])
        .into_iter()
        .find(|(key, _)| key.ends_with("/cores"))
        .expect("a counter");
    let address = stored.under("addr/")[0].to_owned();
    records::set_counter(&cell.home(), cores.0, cores.1 + 1);
    records::remove(&cell.home(), &address);
    records::remove(&cell.home(), &format!("p/claim/{}", servers[0]));
    cell.run();
    cell.all_nodes_up();

    let (is_clean, report) = cell.try_audit().expect("the audit runs");
    assert!(!is_clean, "{report}");
    let found = about(&report, cores.0);
    assert_eq!(found["kind"], "unbalanced", "{found}");
    assert_eq!(found["behind"].as_array().map(Vec::len), Some(3), "all servers contribute to it: {found}");
    assert_eq!(about(&report, &address)["kind"], "unbalanced");
    assert_eq!(about(&report, &format!("srv/server/{}", servers[0]))["kind"], "not held");
    assert!(about(&report, "p/used/")["text"].as_str().is_some_and(|text| text.contains("come to")), "{report}");
    assert!(about(&report, "port/")["text"].as_str().is_some_and(|text| text.contains("has no claim")), "{report}");
}
