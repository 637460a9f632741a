//! A strict group policy also holds for members that boot concurrently.

use std::collections::BTreeSet;
use std::time::Duration;

use cell_tests::Cell;
use serde_json::{Value, json};

const ROUNDS: usize = 5;
const NODES: usize = 3;

#[test]
fn concurrent_boots_obey_the_group_policy() {
    let cell = Cell::start(NODES);
    let admin = cell.admin();
    for (policy, nodes) in [("anti-affinity", NODES), ("affinity", 1)] {
        let group = json!({ "server_group": { "name": policy, "policies": [policy] } });
        let group = admin.post("/compute/v2.1/os-server-groups", &group).is(200).text("/server_group/id");
        for round in 0..ROUNDS {
            let mut body = admin.server(&format!("{policy}-{round}"));
            body["server"]["min_count"] = json!(NODES);
            body["server"]["max_count"] = json!(NODES);
            body["os:scheduler_hints"] = json!({ "group": group });
            admin.post("/compute/v2.1/servers", &body).is(202);
            let ids: Vec<String> =
                admin.servers().iter().map(|server| server["id"].as_str().expect("an id").to_owned()).collect();
            assert_eq!(ids.len(), NODES);
            let hosts: BTreeSet<String> = ids
                .iter()
                .map(|id| {
                    let shown = admin.reaches(id, "ACTIVE");
                    shown["OS-EXT-SRV-ATTR:host"].as_str().unwrap_or_else(|| panic!("no host: {shown}")).to_owned()
                })
                .collect();
            assert_eq!(hosts.len(), nodes, "{policy}, round {round}: {hosts:?}");
            for id in &ids {
                admin.delete(&format!("/compute/v2.1/servers/{id}")).is(204);
            }
            ids.iter().for_each(|id| admin.vanishes(id));
        }
    }
    affinity_with_spread_reservation(&cell);
    cell.settles_empty(Duration::from_secs(20));
    cell.audits_clean(Duration::from_secs(20));
}

/// Affinity still gathers the servers if their capacity was reserved on several nodes without knowledge of the group.
fn affinity_with_spread_reservation(cell: &Cell) {
    let admin = cell.admin();
    let group = json!({ "server_group": { "name": "gathered", "policies": ["affinity"] } });
    let group = admin.post("/compute/v2.1/os-server-groups", &group).is(200).text("/server_group/id");
    let reservation = cell.operator(&["reservation", "create", "--flavor", "m1.tiny", "--count", "6", "--for", "10m"]);
    let apart: BTreeSet<&str> =
        reservation["hosts"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    assert_eq!(apart.len(), NODES, "{reservation}");
    let mut body = admin.server("gathered");
    (body["server"]["min_count"], body["server"]["max_count"]) = (json!(6), json!(6));
    body["os:scheduler_hints"] = json!({ "group": group, "reservation": reservation["id"] });
    admin.post("/compute/v2.1/servers", &body).is(202);
    let ids = admin.servers().iter().map(|server| server["id"].as_str().expect("an id").to_owned()).collect::<Vec<_>>();
    let host = |id: &String| admin.reaches(id, "ACTIVE")["OS-EXT-SRV-ATTR:host"].to_string();
    let hosts: BTreeSet<String> = ids.iter().map(host).collect();
    assert_eq!((ids.len(), hosts.len()), (6, 1), "{hosts:?}");
    ids.iter().for_each(|id| drop(admin.delete(&format!("/compute/v2.1/servers/{id}")).is(204)));
    ids.iter().for_each(|id| admin.vanishes(id));
}
