//! PCI devices by alias, and direct ports, on simulated nodes.

use std::time::Duration;

use cell_tests::{Answer, Cell, Client, Signal, signal, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(20);
const SERVERS: &str = "/compute/v2.1/servers";
const PORTS: &str = "/network/v2.0/ports";

/// Names devices for `node-2`, and waits until placement has `class`.
fn offer(cell: &Cell, admin: &Client, devices: &Value, class: &str) {
    let offers = cell.home().join("offers");
    std::fs::create_dir_all(&offers).expect("a directory");
    std::fs::write(offers.join("node-2.json"), json!({ "devices": devices }).to_string()).expect("a file");
    signal(cell.agent_pid().expect("an agent"), Signal::HUP);
    until("placement has the devices", WITHIN, || {
        let path = format!("/placement/resource_providers?resources={class}:1");
        let shown = admin.send("GET", &path, &[("openstack-api-version", "placement 1.39")], None)?.body;
        if shown["resource_providers"][0].is_object() { Ok(()) } else { Err(shown.to_string()) }
    });
}

fn assert_refused(answer: Answer, status: u16, cause: &str) {
    let body = answer.is(status).body.to_string();
    assert!(body.contains(cause), "{body}");
}

fn remove(admin: &Client, server: &str) {
    admin.delete(&format!("{SERVERS}/{server}")).is(204);
    admin.vanishes(server);
}

#[test]
fn aliased_device_belongs_to_one_server_at_a_time() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let flavor = json!({ "flavor": { "name": "gpu", "vcpus": 1, "ram": 64, "disk": 1 } });
    let flavor = admin.post("/compute/v2.1/flavors", &flavor).is(200).text("/flavor/id");
    let specs = json!({ "extra_specs": { "pci_passthrough:alias": "GPU:1" } });
    admin.post(&format!("/compute/v2.1/flavors/{flavor}/os-extra_specs"), &specs).is(200);
    let mut body = admin.server("gpu");
    body["server"]["flavorRef"] = json!(flavor);
    assert_refused(admin.post(SERVERS, &body), 400, "PCI alias gpu is not defined");

    offer(&cell, &admin, &json!([{ "alias": "gpu", "address": "01:00.0" }]), "CUSTOM_PCI_GPU");
    let create = || admin.post(SERVERS, &body).is(202).text("/server/id");
    let first = create();
    assert_eq!(admin.reaches(&first, "ACTIVE")["OS-EXT-SRV-ATTR:host"], "node-2");
    let second = create();
    admin.reaches(&second, "ERROR");
    let action = format!("{SERVERS}/{first}/action");
    assert_refused(admin.post(&action, &json!({ "suspend": null })), 409, "PCI devices");
    let (_, plan) = cell.operator_text(&["node", "drain", "node-2", "--plan"]);
    assert!(plan.contains("cannot be migrated live"), "{plan}");
    remove(&admin, &second);
    remove(&admin, &first);
    let third = create();
    admin.reaches(&third, "ACTIVE");
    remove(&admin, &third);
    cell.settles_empty(WITHIN);
}

#[test]
fn direct_port_is_bound_to_a_node_with_a_function() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    cell.operator(&["config", "set", "network.physnets", "wire:br-wire"]);
    offer(&cell, &admin, &json!([{ "physical_network": "wire", "interface": "eth1" }]), "CUSTOM_VF_WIRE");
    let vlan = json!({ "network": {
        "provider:network_type": "vlan", "provider:physical_network": "wire", "provider:segmentation_id": 30,
    }});
    let network = until("the API knows the physical network", WITHIN, || {
        let answer = admin.post("/network/v2.0/networks", &vlan);
        if answer.status == 201 { Ok(answer.text("/network/id")) } else { Err(answer.body.to_string()) }
    });
    let subnet = json!({ "subnet": { "network_id": network, "cidr": "192.0.2.0/24", "ip_version": 4 } });
    admin.post("/network/v2.0/subnets", &subnet).is(201);
    let overlay = admin.post("/network/v2.0/networks", &json!({ "network": {} })).is(201).text("/network/id");
    let direct =
        |network: &str| admin.post(PORTS, &json!({ "port": { "network_id": network, "binding:vnic_type": "direct" } }));
    assert_refused(direct(&overlay), 400, "overlay");

    let port = direct(&network).is(201).text("/port/id");
    let mut body = admin.server("direct");
    body["server"]["networks"] = json!([{ "port": port }]);
    let reservation = cell.operator(&["reservation", "create", "--flavor", "m1.tiny", "--count", "1", "--for", "10m"]);
    let mut reserved = body.clone();
    reserved["os:scheduler_hints"] = json!({ "reservation": reservation["id"] });
    assert_refused(admin.post(SERVERS, &reserved), 400, "a reservation holds no virtual functions");
    let server = admin.post(SERVERS, &body).is(202).text("/server/id");
    admin.reaches(&server, "ACTIVE");
    let shown = admin.get(&format!("{PORTS}/{port}")).is(200);
    let attributes = ["status", "binding:host_id", "binding:vif_type", "binding:vif_details/vlan"];
    assert_eq!(attributes.map(|name| shown.text(&format!("/port/{name}"))), ["ACTIVE", "node-2", "hw_veb", "30"]);
    assert_eq!(shown.body["port"]["security_groups"], json!([]));
    assert_refused(admin.delete(&format!("{SERVERS}/{server}/os-interface/{port}")), 400, "direct");
    remove(&admin, &server);
    admin.delete(&format!("{PORTS}/{port}")).is(204);
}
