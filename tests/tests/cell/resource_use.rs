//! The resource use of a server, as diagnostics, in `mainstay top` and as metrics.

use std::io::{Read, Write};
use std::net::TcpStream;

use cell_tests::Cell;
use serde_json::json;

#[test]
fn server_is_measured_for_all_three_readers() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let id = admin.create("web");
    let node = admin.reaches(&id, "ACTIVE")["OS-EXT-SRV-ATTR:host"].as_str().expect("a node").to_owned();
    let memory_mib = admin.get("/compute/v2.1/flavors/1").is(200).body["flavor"]["ram"].as_u64().expect("a size");
    let diagnostics = |id: &str, version: &str| {
        let (path, version) = (format!("/compute/v2.1/servers/{id}/diagnostics"), format!("compute {version}"));
        admin.send("GET", &path, &[("openstack-api-version", version.as_str())], None).expect("an answer")
    };
    let old = diagnostics(&id, "2.47").is(200).body;
    assert_eq!(old["memory"], memory_mib << 10);
    assert!(old["cpu0_time"].as_u64() > Some(0) && old["vda_read"].as_u64() > old["vda_write"].as_u64(), "{old}");
    let new = diagnostics(&id, "2.48").is(200).body;
    assert_eq!(json!([new["state"], new["num_cpus"], new["num_disks"], new["num_nics"]]), json!(["running", 1, 1, 1]));
    // A fake guest uses about half of its memory.
    let is_about_half =
        |used: Option<u64>, size: u64| used.is_some_and(|used| (size / 3..size * 2 / 3).contains(&used));
    assert_eq!(new["memory_details"]["maximum"], memory_mib);
    assert!(is_about_half(new["memory_details"]["used"].as_u64(), memory_mib), "{new}");
    assert!(new["nic_details"][0]["rx_octets"].as_u64() > new["nic_details"][0]["tx_octets"].as_u64(), "{new}");

    let top = cell.operator(&["top", "--interval", "100ms", "--sort", "memory"]);
    let server = &top["servers"][0];
    assert_eq!(
        json!([top["nodes_measured"], top["unmeasured"], server["name"], server["node"]]),
        json!([2, [], "web", node])
    );
    assert!(is_about_half(server["memory_used_bytes"].as_u64(), memory_mib << 20), "{top}");
    assert!(server["cpus_used"].as_f64() > Some(0.0) && server["read_bytes_per_second"].as_f64() > Some(0.0), "{top}");
    let (fine, table) = cell.operator_text(&["top", "--interval", "0.1", "--node", &node]);
    assert!(fine && table.starts_with("1 of 1 nodes and 1 of 1 running servers\n") && table.contains(&id), "{table}");
    let (fine, error) = cell.operator_text(&["top", "--node", "node-9"]);
    assert!(!fine && error.contains("there is no node node-9"), "{error}");

    let status = cell.operator(&["status"]);
    let mut socket =
        TcpStream::connect(status["processes"][1]["metrics"].as_str().expect("an address")).expect("it listens");
    let mut metrics = String::new();
    socket.write_all(b"GET /metrics HTTP/1.1\r\nhost: agent\r\nconnection: close\r\n\r\n").expect("it reads");
    socket.read_to_string(&mut metrics).expect("it answers");
    let labels = format!("node=\"{node}\",server=\"{id}\",project=\"{}\"", admin.project);
    for series in [
        format!("mainstay_guest_vcpus{{{labels}}} 1\n"),
        format!("mainstay_guest_disk_bytes_total{{{labels},disk=\"root\",direction=\"write\"}} "),
        "mainstay_host_cpus{node=\"node-2\"} 4096\n".to_owned(),
    ] {
        assert!(metrics.contains(&series), "{series} is missing: {metrics}");
    }

    admin.server_action(&id, &json!({ "os-stop": null }));
    admin.reaches(&id, "SHUTOFF");
    let refusal = diagnostics(&id, "2.48").is(409).text("/conflictingRequest/message");
    assert!(refusal.contains("Cannot 'get_diagnostics'"), "{refusal}");
    diagnostics("6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f", "2.48").is(404);
}
