//! Capacity reservations: each create consumes one slot, and the rest is released on expiry.

use std::time::Duration;

use cell_tests::{Cell, until};
use serde_json::json;

const WITHIN: Duration = Duration::from_secs(20);

#[test]
fn reservation_serves_its_users_and_ends_by_itself() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let create = ["reservation", "create", "--flavor", "m1.tiny", "--for", "10m"];
    let reservation = cell.operator(&[&create[..], &["--count", "4", "--name", "launch"]].concat());
    let (id, hosts) =
        (reservation["id"].as_str().expect("its id"), reservation["hosts"].as_array().expect("its hosts").len());
    assert_eq!(hosts, 4, "{reservation}");
    let mut planned = admin.server("planned");
    planned["os:scheduler_hints"] = json!({ "reservation": id });
    let mut too_many = planned.clone();
    (too_many["server"]["min_count"], too_many["server"]["max_count"]) = (json!(5), json!(6));
    let refused = admin.post("/compute/v2.1/servers", &too_many).is(409).body.to_string();
    assert!(refused.contains("capacity for 4 more servers, not for 5"), "{refused}");
    let server = admin.post("/compute/v2.1/servers", &planned).is(202).text("/server/id");
    admin.reaches(&server, "ACTIVE");
    let left = cell.operator(&["reservation", "list"]);
    assert_eq!(left[0]["hosts"].as_array().map(Vec::len), Some(3), "{left}");
    cell.audits_clean(WITHIN);

    cell.operator(&[&create[..], &["--name", "spare"]].concat());
    assert_eq!(cell.operator(&["reservation", "release", "spare"]), json!({ "name": "spare" }));
    cell.operator(&["reservation", "extend", "launch", "--for", "1s"]);
    until("the reservation expires", WITHIN, || {
        let left = cell.try_operator(&["reservation", "list"])?;
        if left.as_array().is_some_and(Vec::is_empty) { Ok(()) } else { Err(left.to_string()) }
    });
    let late = admin.post("/compute/v2.1/servers", &planned).is(400).body;
    assert!(late.to_string().contains("could not be found"), "{late}");
    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    admin.vanishes(&server);
    cell.settles_empty(WITHIN);
}

#[test]
fn multi_create_places_all_servers_or_none() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let together = |count: u32, flavor: &str| {
        let mut body = admin.server("together");
        body["server"]["flavorRef"] = json!(flavor);
        body["server"]["min_count"] = json!(count);
        admin.post("/compute/v2.1/servers", &body)
    };
    // Half of a node's disk, which no quota counts, so four servers fit.
    let flavor = json!({ "flavor": { "name": "wide", "vcpus": 1, "ram": 64, "disk": 1 << 19 } });
    let flavor = admin.post("/compute/v2.1/flavors", &flavor).is(200).text("/flavor/id");
    let refused = together(5, &flavor).is(409).body.to_string();
    assert!(refused.contains("No valid host was found for 5 servers together"), "{refused}");
    assert_eq!(admin.servers().len(), 0, "none of them was created");
    together(4, &flavor).is(202);
    let servers = admin.servers();
    let ids = servers.iter().map(|server| server["id"].as_str().expect("an id").to_owned());
    let ids: Vec<String> = ids.collect();
    assert_eq!(ids.len(), 4);
    ids.iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));
    ids.iter().for_each(|id| drop(admin.delete(&format!("/compute/v2.1/servers/{id}")).is(204)));
    ids.iter().for_each(|id| admin.vanishes(id));
    cell.settles_empty(WITHIN);
}
