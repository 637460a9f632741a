//! A node's traits steer placement. When it loses a trait, it gets no new servers that need it, and the affected
//! servers are reported.

use std::time::Duration;

use cell_tests::{Cell, Signal, signal, until};
use serde_json::json;

const WITHIN: Duration = Duration::from_secs(20);

#[test]
fn lost_trait_stops_new_servers_and_names_affected_ones() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let offers = cell.home().join("offers");
    std::fs::create_dir_all(&offers).expect("a directory");
    let offer = |traits: &[&str]| {
        let file = json!({ "adds": traits }).to_string();
        std::fs::write(offers.join("node-2.json"), file).expect("a file");
        signal(cell.agent_pid().expect("an agent"), Signal::HUP);
        until("the cell knows it", WITHIN, || {
            let version = [("openstack-api-version", "placement 1.39")];
            let path = "/placement/resource_providers?required=CUSTOM_RACK_7";
            let shown = admin.send("GET", path, &version, None)?.body;
            let found = shown["resource_providers"].as_array().map_or(0, Vec::len);
            if found == traits.len() { Ok(()) } else { Err(shown.to_string()) }
        });
    };
    offer(&["CUSTOM_RACK_7"]);
    let flavor = json!({ "flavor": { "name": "racked", "vcpus": 1, "ram": 64, "disk": 1 } });
    let flavor = admin.post("/compute/v2.1/flavors", &flavor).is(200).text("/flavor/id");
    let specs = json!({ "extra_specs": { "trait:CUSTOM_RACK_7": "required" } });
    admin.post(&format!("/compute/v2.1/flavors/{flavor}/os-extra_specs"), &specs).is(200);
    let create = || {
        let mut body = admin.server("racked");
        body["server"]["flavorRef"] = json!(flavor);
        admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id")
    };
    let placed: Vec<String> = (0..3).map(|_| create()).collect();
    for id in &placed {
        let server = admin.reaches(id, "ACTIVE");
        assert_eq!(server["OS-EXT-SRV-ATTR:host"], "node-2", "{server}");
    }

    offer(&[]);
    let refused = create();
    admin.reaches(&refused, "ERROR");
    let fault = admin.show(&refused).text("/server/fault/message");
    assert!(fault.contains("CUSTOM_RACK_7"), "{fault}");
    let (_, status) = cell.operator_text(&["status"]);
    assert!(status.contains("node-2 does not have CUSTOM_RACK_7 any more, and 3 servers there rely on it"), "{status}");
    for id in placed.iter().chain([&refused]) {
        admin.delete(&format!("/compute/v2.1/servers/{id}")).is(204);
        admin.vanishes(id);
    }
    cell.settles_empty(WITHIN);
}
