//! Planned drains, forecasts, spare nodes and rebalancing, through the command line.

use std::time::Duration;

use cell_tests::{Cell, Client, until};
use serde_json::{Value, json};

const SOON: Duration = Duration::from_secs(60);
/// A sixteenth of a fake node's memory.
const UNIT_MIB: u64 = 1 << 20;

/// Requests a server of this size, which is evacuated in spite of its local disk.
fn request(admin: &Client, units: u64, zone: &str) -> String {
    let mut body = admin.server(&format!("size-{units}"));
    body["server"]["flavorRef"] = json!(format!("size-{units}"));
    body["server"]["availability_zone"] = json!(zone);
    body["server"]["metadata"] = json!({ "HA_Enabled": "true" });
    admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id")
}

fn create(admin: &Client, units: u64, node: &str) -> String {
    let name = format!("size-{units}");
    let flavor = json!({ "id": name, "name": name, "vcpus": 1, "ram": units * UNIT_MIB, "disk": 1 });
    admin.post("/compute/v2.1/flavors", &json!({ "flavor": flavor })).is(200);
    let server = request(admin, units, &format!("nova:{node}"));
    admin.reaches(&server, "ACTIVE");
    server
}

fn column<'a>(output: &'a Value, field: &str) -> Vec<&'a str> {
    output["servers"].as_array().expect("a list").iter().filter_map(|server| server[field].as_str()).collect()
}

fn await_margin(cell: &Cell, is_held: bool) {
    until("the status shows the margin", SOON, || {
        let (_, status) = cell.operator_text(&["status"]);
        if status.contains("spare-capacity-low") == is_held { Err(status) } else { Ok(()) }
    });
}

#[test]
fn drain_follows_its_plan_and_a_spare_stays_free() {
    let cell = Cell::start(3);
    let admin = cell.admin();
    let quota = json!({ "quota_set": { "ram": -1 } });
    let path = format!("/compute/v2.1/os-quota-sets/{}", admin.project);
    admin.send("PUT", &path, &[], Some(quota.to_string().as_bytes())).expect("an answer").is(200);
    let host_of = |server: &str| admin.show(server).text("/server/OS-EXT-SRV-ATTR:host");
    // The older, small server would prefer the only node on which the large one fits.
    let small = create(&admin, 2, "node-1");
    let large = create(&admin, 8, "node-1");
    create(&admin, 7, "node-2");
    let largest = create(&admin, 12, "node-3");

    let (_, plan) = cell.operator_text(&["node", "drain", "node-3", "--plan"]);
    assert!(plan.contains("too little MEMORY_MB") && plan.contains("warning: 1 of 1"), "{plan}");
    let loss = cell.operator(&["what-if", "--lose", "node-1"]);
    assert_eq!(column(&loss, "destination"), ["node-3", "node-2"]);
    assert_eq!(loss["causes"], json!({ "no-fence-device": 2 }));
    assert_eq!(cell.operator(&["what-if", "--lose", "nova"])["causes"], json!({ "no-host": 4 }));
    until("the status has the forecast", SOON, || {
        let causes = &cell.operator(&["status"])["forecast"]["causes"];
        if *causes == json!({ "capacity": 2, "no-fence-device": 2 }) { Ok(()) } else { Err(causes.to_string()) }
    });
    await_margin(&cell, true);

    std::fs::create_dir_all(cell.home().join("fence")).expect("the home is writable");
    std::fs::write(cell.home().join("fence/node-1"), "agent=/bin/true\n").expect("the home is writable");
    let loss = cell.operator(&["what-if", "--lose", "node-1"]);
    assert_eq!(column(&loss, "outcome"), ["rebuilt", "rebuilt"]);
    for forecast in [&loss, &cell.operator(&["status"])["forecast"]] {
        assert_eq!(forecast["recovered"], 0, "{forecast}");
        assert_eq!(forecast["causes"]["rebuilt-empty"], 2, "{forecast}");
    }
    let both = cell.operator(&["what-if", "--lose", "node-1", "--lose", "node-2"]);
    assert_eq!(both["causes"], json!({ "capacity": 2, "network-suspected": 1 }));

    assert_eq!(column(&cell.operator(&["node", "drain", "node-1", "--plan"]), "destination"), ["node-3", "node-2"]);
    cell.operator(&["node", "drain", "node-1"]);
    assert_eq!([host_of(&small), host_of(&large)], ["node-3", "node-2"]);

    cell.operator(&["node", "spare", "node-1"]);
    cell.operator(&["node", "undrain", "node-1"]);
    await_margin(&cell, true);
    for refused in [request(&admin, 7, "nova"), request(&admin, 2, "nova:node-1")] {
        admin.reaches(&refused, "ERROR");
    }
    cell.operator(&["node", "drain", "node-3"]);
    assert_eq!([host_of(&small), host_of(&largest)], ["node-1", "node-1"]);
    await_margin(&cell, false);

    cell.operator(&["node", "undrain", "node-3"]);
    until("the stale copies are deleted", SOON, || {
        let operations = cell.operator(&["operation", "list"]);
        if operations == json!([]) { Ok(()) } else { Err(operations.to_string()) }
    });
    let bounded = cell.operator(&["rebalance", "--plan", "--max-migrations", "1"]);
    assert_eq!((column(&bounded, "state"), &bounded["has_more"]), (vec!["planned"], &json!(true)));
    assert_eq!(column(&cell.operator(&["rebalance"]), "state"), ["migrated", "migrated"]);
    assert_eq!([host_of(&small), host_of(&largest)], ["node-3", "node-3"]);
    await_margin(&cell, true);
    cell.audits_clean(SOON);
}
