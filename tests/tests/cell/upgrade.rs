//! The format level of new cells, and of cells that earlier releases have written. Two binaries side by side are the subject
//! of `cargo xtask upgrade`.

use cell_tests::released::ReleasedHome;
use cell_tests::{Cell, program, records};
use serde_json::json;

const MARK: &str = "cell/mark";

/// The version byte of the store's mark, if there is one.
fn mark_version(cell: &Cell) -> Option<u8> {
    records::read(&cell.home()).records.get(MARK).map(|mark| mark[0])
}

#[test]
fn new_cell_starts_at_the_newest_format() {
    let cell = Cell::start(1);
    let status = cell.operator(&["upgrade", "finish"]);
    assert_eq!((&status["format"], &status["blockers"]), (&json!(5), &json!([])));
    assert_eq!((&cell.operator(&["status"])["format"], mark_version(&cell)), (&json!(5), Some(2)));
    let (succeeded, output) = cell.operator_text(&["upgrade", "finish", "--ignore", "agent/misspelt"]);
    assert!(!succeeded && output.contains("no process agent/misspelt"), "{output}");
}

#[test]
fn upgraded_cell_has_no_bin_until_a_retention_is_set() {
    let mut cell = ReleasedHome::find("7a24ff1").unpack();
    cell.run();
    cell.all_nodes_up();
    let admin = cell.admin();
    let assert_off = || {
        let network = admin.post("/network/v2.0/networks", &json!({ "network": {} })).is(201).text("/network/id");
        admin.delete(&format!("/network/v2.0/networks/{network}")).is(204);
        assert_eq!(cell.operator(&["bin", "list"]), json!({ "entries": [], "retention_seconds": 0 }));
    };
    assert_off();
    cell.operator(&["upgrade", "finish", "--ignore", "agent/shed"]);
    assert_off();

    assert_eq!(cell.operator(&["bin", "retention", "24h"])["cell_seconds"], 86_400);
    let server = admin.get("/compute/v2.1/servers?all_tenants=1&name=asleep").is(200).text("/servers/0/id");
    let before = admin.reaches(&server, "SHUTOFF");
    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    admin.vanishes(&server);
    let (is_restored, output) = cell.operator_text(&["undo", "--resource", &server, "--yes"]);
    assert!(is_restored, "{output}");
    assert_eq!(admin.reaches(&server, "SHUTOFF")["addresses"], before["addresses"]);
}

#[test]
fn old_home_is_converted_once_after_a_copy_is_saved() {
    let mut cell = ReleasedHome::find("c1c52ec").unpack();
    // As a kill during the copy leaves it.
    std::fs::write(cell.path("store/before-conversion.part"), "incomplete").unwrap();
    cell.run();
    cell.all_nodes_up();
    let status = cell.operator(&["upgrade", "status"]);
    assert_eq!((&status["format"], mark_version(&cell)), (&json!(4), Some(2)));
    assert!(status["next_step"].to_string().contains("mainstay upgrade finish"), "{status}");
    let admin = cell.admin();
    admin.post("/network/v2.0/qos/policies", &json!({ "policy": {} })).is(201);
    for service in ["load-balancer", "key-manager"] {
        assert!(admin.get(&format!("/identity/v3/services?type={service}")).is(200).body["services"][0].is_object());
    }
    let copy = cell.path("store/before-conversion.backup");
    let saved = std::fs::read(&copy).unwrap();
    let (is_intact, output) = program(&["backup", "verify", copy.to_str().unwrap()]);
    assert!(is_intact, "{output}");

    // That home has a member that joined and never ran.
    assert!(cell.try_operator(&["upgrade", "finish"]).unwrap_err().contains("agent/shed is offline"));
    let status = cell.operator(&["upgrade", "finish", "--ignore", "agent/shed"]);
    let processes = status["processes"].as_array().unwrap().iter();
    assert_eq!(processes.filter(|process| process["enforced_format"] == 5).count(), 3, "{status}");
    admin.post("/key-manager/v1/secrets", &json!({})).is(201);
    cell.kill_all();
    assert_eq!(mark_version(&cell), Some(2));
    let log = std::fs::read(cell.path("agents/node-1/agent.wal")).unwrap();
    let mut entries = world::frames::parse(&log).0.into_iter().map(|record| agent_core::decode(record).unwrap().1);
    assert!(entries.any(|entry| matches!(entry, agent_core::Entry::Format(format) if format.number() == 5)));

    cell.run();
    cell.all_nodes_up();
    let admin = cell.admin();
    admin.reaches(&admin.create("after the upgrade"), "ACTIVE");
    assert!(std::fs::read(&copy).unwrap() == saved, "a later start has replaced the copy");
}
