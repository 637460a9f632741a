//! Nodes and reservations that exceed one transaction.

use std::collections::BTreeSet;
use std::time::Duration;

use cell_tests::{Cell, Hosts, Signal, signal, until};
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

#[test]
fn wide_node_runs_servers_and_is_removed() {
    let mut hosts = Hosts::init();
    hosts.join("one", &hosts.token("first", "agent"), "n1");
    let offers = hosts.home("one").join("offers");
    std::fs::create_dir_all(&offers).expect("a directory");
    let part = |number| json!({ "name": format!("card{number}"), "resources": { "CUSTOM_CARD": 1 }, "traits": ["CUSTOM_FAST"] });
    let file = json!({ "parts": (0..DEVICES).map(part).collect::<Vec<_>>() });
    std::fs::write(offers.join("n1.json"), file.to_string()).expect("a file");
    hosts.agent("one", "n1");
    let admin = hosts.admin("first");
    let cards = |count: usize| {
        until("the devices have providers", WITHIN, || {
            let shown = admin.get("/placement/resource_providers").body;
            let all = shown["resource_providers"].as_array().into_iter().flatten();
            let cards: Vec<Value> = all.filter(|it| it["name"] != "n1").map(|it| it["uuid"].clone()).collect();
            if cards.len() == count { Ok(cards) } else { Err(format!("{} providers", cards.len())) }
        })
    };

    // A client's allocation must fit in one commit.
    let (all, consumer) = (cards(DEVICES), "/placement/allocations/7f3c1d52-0b7e-4a53-9d0e-1c2b3a495867");
    let allocate = |count: usize| {
        let one = |uuid| json!({ "resource_provider": { "uuid": uuid }, "resources": { "CUSTOM_CARD": 1 } });
        let body = json!({ "allocations": all[..count].iter().map(one).collect::<Vec<_>>() });
        admin.ask("PUT", consumer, Some(&body)).expect("an answer")
    };
    let refused = allocate(64).is(413);
    assert!(refused.text("/errors/0/detail").contains("Nothing was done"), "{refused:?}");
    assert_eq!(admin.get(consumer).is(200).body["allocations"], json!({}));
    allocate(30).is(204);
    admin.delete(consumer).is(204);

    let flavor = json!({ "flavor": { "name": "card", "vcpus": 1, "ram": 64, "disk": 1 } });
    let flavor = admin.post("/compute/v2.1/flavors", &flavor).is(200).text("/flavor/id");
    let specs = json!({ "extra_specs": { "resources:CUSTOM_CARD": "1", "trait:CUSTOM_FAST": "required" } });
    admin.post(&format!("/compute/v2.1/flavors/{flavor}/os-extra_specs"), &specs).is(200);
    until("the node has its own capacity", WITHIN, || match hosts.try_operator("first", &["node", "list"])? {
        nodes if nodes[0]["amounts"][0].is_object() && nodes[0]["up"] == true => Ok(()),
        nodes => Err(nodes.to_string()),
    });
    let mut body = admin.server("card");
    body["server"]["flavorRef"] = json!(flavor);
    let server = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    admin.reaches(&server, "ACTIVE");

    // The server's device stays.
    hosts.operator("first", &["node", "remove", "n1", "--force"]);
    cards(1);
}

#[test]
fn concurrent_creates_use_slots_and_avoid_disabled_hosts() {
    const SERVERS: usize = 48;
    let cell = Cell::start(2);
    let admin = cell.admin();
    let (path, quota) =
        (format!("/compute/v2.1/os-quota-sets/{}", admin.project), json!({ "instances": -1, "cores": -1 }));
    admin.ask("PUT", &path, Some(&json!({ "quota_set": quota }))).expect("an answer").is(200);
    let count = SERVERS.to_string();
    let reservation =
        cell.operator(&["reservation", "create", "--flavor", "m1.tiny", "--count", &count, "--for", "10m"]);
    assert!(reservation["hosts"].as_array().expect("its hosts").contains(&json!("node-2")), "{reservation}");
    let disable = json!({ "host": "node-2", "binary": "nova-compute" });
    admin.ask("PUT", "/compute/v2.1/os-services/disable", Some(&disable)).expect("an answer").is(200);

    let mut planned = admin.server("planned");
    planned["os:scheduler_hints"] = json!({ "reservation": reservation["id"] });
    let servers: Vec<String> = std::thread::scope(|scope| {
        let create = || admin.post("/compute/v2.1/servers", &planned).is(202).text("/server/id");
        let threads: Vec<_> = (0..SERVERS).map(|_| scope.spawn(create)).collect();
        threads.into_iter().map(|thread| thread.join().expect("the create is accepted")).collect()
    });
    for server in &servers {
        assert_eq!(admin.reaches(server, "ACTIVE")["OS-EXT-SRV-ATTR:host"], "node-1");
    }
    assert_eq!(cell.operator(&["reservation", "list"]), json!([]));
    cell.audits_clean(WITHIN);
}
