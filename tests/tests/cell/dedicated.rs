//! Dedicated CPUs and huge pages are claimed on a node's NUMA cells, never beyond their inventory.

use std::time::Duration;

use cell_tests::{Cell, Signal, signal, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(20);

#[test]
fn dedicated_servers_claim_cells_until_they_are_full() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let offers = cell.home().join("offers");
    std::fs::create_dir_all(&offers).expect("a directory");
    let part = |name: &str| json!({ "name": name, "resources": { "PCPU": 2, "CUSTOM_HUGE_PAGES_2M_MB": 64 } });
    let file = json!({ "parts": [part("numa0"), part("numa1")] });
    std::fs::write(offers.join("node-2.json"), file.to_string()).expect("a file");
    signal(cell.agent_pid().expect("an agent"), Signal::HUP);
    until("each cell has a provider", WITHIN, || {
        let shown = admin.get("/placement/resource_providers").body;
        if shown["resource_providers"].as_array().map_or(0, Vec::len) == 4 { Ok(()) } else { Err(shown.to_string()) }
    });
    let request = |name: &str, nodes: &str| {
        let flavor = json!({ "flavor": { "name": name, "vcpus": 2, "ram": 64, "disk": 1 } });
        let flavor = admin.post("/compute/v2.1/flavors", &flavor).is(200).text("/flavor/id");
        let specs = json!({ "hw:cpu_policy": "Dedicated", "hw:mem_page_size": "large", "hw:numa_nodes": nodes });
        admin.post(&format!("/compute/v2.1/flavors/{flavor}/os-extra_specs"), &json!({ "extra_specs": specs })).is(200);
        let mut body = admin.server(name);
        body["server"]["flavorRef"] = json!(flavor);
        body
    };
    let create = |body: &Value| admin.post("/compute/v2.1/servers", body).is(202).text("/server/id");
    let refusal = admin.post("/compute/v2.1/servers", &request("uneven", "3")).is(400).body.to_string();
    assert!(refusal.contains("hw:numa_nodes=3"), "{refusal}");

    // Both are reserved together.
    let mut pair = request("pinned", "2");
    let single = pair.clone();
    (pair["server"]["min_count"], pair["server"]["max_count"]) = (json!(2), json!(2));
    create(&pair);
    let listed = admin.get("/compute/v2.1/servers").is(200);
    let placed = [listed.text("/servers/0/id"), listed.text("/servers/1/id")];
    for id in &placed {
        assert_eq!(admin.reaches(id, "ACTIVE")["OS-EXT-SRV-ATTR:host"], "node-2");
        let shown = admin.get(&format!("/placement/allocations/{id}")).is(200).body;
        let all: Vec<&Value> =
            shown["allocations"].as_object().expect("a map").values().map(|it| &it["resources"]).collect();
        let count = |resources: Value| all.iter().filter(|own| ***own == resources).count();
        let (on_cells, on_node) = (json!({ "PCPU": 1, "CUSTOM_HUGE_PAGES_2M_MB": 32 }), json!({ "DISK_GB": 1 }));
        assert_eq!((count(on_cells), count(on_node)), (2, 1), "{shown}");
    }
    let refused = create(&single);
    admin.reaches(&refused, "ERROR");
    let fault = admin.show(&refused).text("/server/fault/message");
    assert!(fault.contains("too little PCPU"), "{fault}");
    cell.audits_clean(WITHIN);

    for id in placed.iter().chain([&refused]) {
        admin.delete(&format!("/compute/v2.1/servers/{id}")).is(204);
        admin.vanishes(id);
    }
    cell.settles_empty(WITHIN);
}
