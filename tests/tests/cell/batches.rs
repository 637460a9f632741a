//! Nodes and reservations that exceed one transaction.

use std::collections::BTreeSet;
use std::time::Duration;

use cell_tests::{Cell, Signal, signal, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(20);
const NODES: usize = 24;
const DEVICES: usize = 256;

#[test]
fn wide_node_enrols_and_wide_reservation_is_usable() {
    let cell = Cell::start(NODES);
    let admin = cell.admin();
    let offers = cell.home().join("offers");
    std::fs::create_dir_all(&offers).expect("a directory");
    let offer = |count: usize| {
        let part = |number| json!({ "name": format!("card{number}"), "resources": { "CUSTOM_CARD": 1 } });
        let file = json!({ "parts": (0..count).map(part).collect::<Vec<_>>() });
        std::fs::write(offers.join("node-2.json"), file.to_string()).expect("a file");
        signal(cell.agent_pid().expect("an agent"), Signal::HUP);
        until("each device has a provider", WITHIN, || {
            let shown = admin.get("/placement/resource_providers").body;
            let found = shown["resource_providers"].as_array().map_or(0, Vec::len);
            if found == NODES + count { Ok(()) } else { Err(format!("{found} providers")) }
        });
    };
    offer(DEVICES);

    let create = ["reservation", "create", "--flavor", "m1.tiny", "--count", "100", "--for", "10m", "--name", "wide"];
    let reservation = cell.operator(&create);
    let slots = reservation["hosts"].as_array().expect("its hosts");
    let hosts: BTreeSet<&str> = slots.iter().filter_map(Value::as_str).collect();
    assert_eq!((slots.len(), hosts.len(), &reservation["state"]), (100, NODES, &json!("complete")), "{reservation}");
    let (_, listed) = cell.operator_text(&["reservation", "list"]);
    assert!(listed.contains("and 8 more"), "{listed}");
    let mut planned = admin.server("planned");
    planned["os:scheduler_hints"] = json!({ "reservation": reservation["id"] });
    let server = admin.post("/compute/v2.1/servers", &planned).is(202).text("/server/id");
    admin.reaches(&server, "ACTIVE");
    cell.audits_clean(WITHIN);

    cell.operator(&["reservation", "release", "wide"]);
    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    offer(0);
    cell.settles_empty(WITHIN);
    cell.audits_clean(WITHIN);
}
