//! Images and flavors of other clouds create servers, and `status` names those that cannot.

use std::time::Duration;

use cell_tests::{Cell, Client, Signal, signal, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(20);
const SERVERS: &str = "/compute/v2.1/servers";

fn create_image(admin: &Client, mut properties: Value) -> String {
    properties["disk_format"] = json!("raw");
    properties["container_format"] = json!("bare");
    let id = admin.post("/image/v2/images", &properties).is(201).text("/id");
    let octets = [("content-type", "application/octet-stream")];
    admin.send("PUT", &format!("/image/v2/images/{id}/file"), &octets, Some(&[1; 512])).expect("an answer").is(204);
    id
}

fn create_flavor(admin: &Client, id: &str, vcpus: u32, extra_specs: Value) {
    let flavor = json!({ "flavor": { "id": id, "name": id, "vcpus": vcpus, "ram": 64, "disk": 1 } });
    admin.post("/compute/v2.1/flavors", &flavor).is(200);
    admin.post(&format!("/compute/v2.1/flavors/{id}/os-extra_specs"), &json!({ "extra_specs": extra_specs })).is(200);
}

fn build_request(admin: &Client, image: &str, flavor: &str) -> Value {
    let mut body = admin.server(flavor);
    body["server"]["imageRef"] = json!(image);
    body["server"]["flavorRef"] = json!(flavor);
    body
}

fn create_server(admin: &Client, image: &str, flavor: &str) -> String {
    admin.post(SERVERS, &build_request(admin, image, flavor)).is(202).text("/server/id")
}

fn offer_parts(cell: &Cell, node: &str, parts: &Value) {
    let offers = cell.home().join("offers");
    std::fs::create_dir_all(&offers).expect("a directory");
    std::fs::write(offers.join(format!("{node}.json")), parts.to_string()).expect("a file");
    signal(cell.agent_pid().expect("an agent"), Signal::HUP);
}

fn wait_for_providers(admin: &Client, count: usize) {
    until("each part has a provider", WITHIN, || {
        let shown = admin.get("/placement/resource_providers").body;
        let found = shown["resource_providers"].as_array().map_or(0, Vec::len);
        if found == count { Ok(()) } else { Err(shown.to_string()) }
    });
}

fn wait_for_refusals(cell: &Cell, count: usize) -> String {
    until(&format!("status reports {count} refused properties"), WITHIN, || {
        let mut problems = cell.try_operator(&["status"])?["problems"].as_array().cloned().unwrap_or_default();
        problems.retain(|problem| problem["kind"] == "property-refused");
        let text = json!(problems).to_string();
        if problems.len() == count { Ok(text) } else { Err(text) }
    })
}

#[test]
fn imported_server_boots_and_is_resized() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let imported = json!({
        "hw_cpu_sockets": "1", "hw_cpu_cores": "2", "hw_cpu_threads": "1", "hw_machine_type": "pc-q35-rhel9.4.0",
        "hw_video_model": "qxl", "hw_vif_model": "VirtualE1000", "vmware_adaptertype": "lsiLogic",
        "hypervisor_type": "vmware", "hw_watchdog_action": "reset", "hw_boot_menu": "true",
    });
    let image = create_image(&admin, imported);
    let tuned = json!({
        "hw:vif_multiqueue_enabled": "true", "hw:mem_page_size": "any", "quota:vif_inbound_average": "64000",
        "quota:disk_read_bytes_sec": "50000000", "quota:memory_shares_level": "high", "hw_rng:rate_bytes": "512",
        "hw_rng:rate_period": "1000", "capabilities:host": "node-2", "capabilities:cpu_info:vendor": "Intel",
    });
    create_flavor(&admin, "tuned", 2, tuned);
    create_flavor(&admin, "larger", 5, json!({ "capabilities:host": "s!= node-2" }));
    let server = create_server(&admin, &image, "tuned");
    let shown = admin.reaches(&server, "ACTIVE");
    assert_eq!(shown["OS-EXT-SRV-ATTR:host"], "node-2");
    let version = [("openstack-api-version", "compute 2.3")];
    let detailed = admin.send("GET", &format!("{SERVERS}/{server}"), &version, None).expect("an answer");
    assert_eq!(detailed.text("/server/OS-EXT-SRV-ATTR:root_device_name"), "/dev/sda");

    admin.server_action(&server, &json!({ "resize": { "flavorRef": "larger" } })).is(202);
    assert_eq!(admin.reaches(&server, "VERIFY_RESIZE")["OS-EXT-SRV-ATTR:host"], "node-1");
}

#[test]
fn host_requirements_are_never_dropped() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    for (node, traits) in [("node-1", json!(["CUSTOM_NUMA_NO_SMT"])), ("node-2", json!([]))] {
        let part =
            json!({ "name": "numa0", "resources": { "PCPU": 2, "CUSTOM_NUMA_MEMORY_MB": 64 }, "traits": traits });
        offer_parts(&cell, node, &json!({ "parts": [part] }));
    }
    wait_for_providers(&admin, 4);
    let image = create_image(&admin, json!({}));
    create_flavor(&admin, "smt", 2, json!({ "resources:PCPU": "2", "hw:cpu_thread_policy": "require" }));
    create_flavor(&admin, "amd", 1, json!({ "capabilities:cpu_info:vendor": "AMD" }));
    create_flavor(&admin, "grouped", 1, json!({ "resources1:VGPU": "1", "group_policy": "isolate" }));
    assert_eq!(admin.reaches(&create_server(&admin, &image, "smt"), "ACTIVE")["OS-EXT-SRV-ATTR:host"], "node-2");
    for flavor in ["smt", "amd", "grouped"] {
        let fault = admin.reaches(&create_server(&admin, &image, flavor), "ERROR")["fault"].to_string();
        assert!(fault.contains("No valid host"), "{flavor}: {fault}");
    }
}

#[test]
fn required_affinity_takes_the_cell_of_the_device() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let resources = json!({ "PCPU": 1, "CUSTOM_NUMA_MEMORY_MB": 64 });
    let parts = json!({ "parts": [
        { "name": "numa0", "resources": resources, "traits": ["CUSTOM_NUMA_CELL_0"] },
        { "name": "numa1", "resources": resources, "traits": ["CUSTOM_NUMA_CELL_1"] },
        { "name": "pci_0000:10:00.0", "resources": { "CUSTOM_PCI_GPU": 1 }, "traits": ["CUSTOM_NUMA_CELL_1"] },
        { "name": "pci_0000:11:00.0", "resources": { "CUSTOM_PCI_GPU": 1 }, "traits": ["CUSTOM_NUMA_CELL_1"] },
    ] });
    offer_parts(&cell, "node-1", &parts);
    wait_for_providers(&admin, 5);
    for policy in ["required", "preferred"] {
        let specs = json!({
            "hw:cpu_policy": "dedicated", "pci_passthrough:alias": "gpu:1", "hw:pci_numa_affinity_policy": policy,
        });
        create_flavor(&admin, policy, 1, specs);
    }
    let plain = create_image(&admin, json!({}));
    let strict = create_image(&admin, json!({ "hw_pci_numa_affinity_policy": "Socket" }));
    admin.reaches(&create_server(&admin, &plain, "required"), "ACTIVE");
    // Only the cell without devices is left.
    admin.reaches(&create_server(&admin, &plain, "required"), "ERROR");
    admin.reaches(&create_server(&admin, &strict, "preferred"), "ERROR");
    admin.reaches(&create_server(&admin, &plain, "preferred"), "ACTIVE");
}

#[test]
fn status_names_published_refusals_until_they_are_fixed() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let public = create_image(&admin, json!({ "name": "arm", "visibility": "public", "architecture": "aarch64" }));
    create_image(&admin, json!({ "visibility": "community", "architecture": "aarch64" }));
    create_flavor(&admin, "confidential", 1, json!({ "hw:mem_encryption": "Yes" }));
    create_flavor(&admin, "uneven", 3, json!({ "hw:numa_nodes": "2" }));
    create_flavor(&admin, "secure", 1, json!({ "os:secure_boot": "required" }));
    let reported = wait_for_refusals(&cell, 3);
    for expected in ["image arm", " architecture=aarch64", "flavor confidential", "mem_encryption=Yes", "flavor uneven"]
    {
        assert!(reported.contains(expected), "{reported}");
    }
    admin.post(SERVERS, &build_request(&admin, &create_image(&admin, json!({})), "confidential")).is(400);

    admin.delete(&format!("/image/v2/images/{public}")).is(204);
    admin.delete("/compute/v2.1/flavors/confidential/os-extra_specs/hw:mem_encryption").is(200);
    assert!(wait_for_refusals(&cell, 1).contains("flavor uneven"));
}
