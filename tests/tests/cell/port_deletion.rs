//! Deleting the port of a server through the network API.

use cell_tests::Cell;
use serde_json::json;

#[test]
fn deleted_port_is_detached_from_its_server() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let server = admin.create("web");
    admin.reaches(&server, "ACTIVE");
    let interfaces = format!("/compute/v2.1/servers/{server}/os-interface");
    let first = admin.get(&interfaces).is(200);
    let (created, network) =
        (first.text("/interfaceAttachments/0/port_id"), first.text("/interfaceAttachments/0/net_id"));
    let own = admin.post("/network/v2.0/ports", &json!({ "port": { "network_id": network } })).is(201).text("/port/id");
    admin.post(&interfaces, &json!({ "interfaceAttachment": { "port_id": own } })).is(200);

    let path = |port: &str| format!("/network/v2.0/ports/{port}");
    admin.server_action(&server, &json!({ "suspend": null })).is(202);
    admin.reaches(&server, "SUSPENDED");
    assert_eq!(admin.delete(&path(&own)).is(409).text("/NeutronError/type"), "PortInUse");
    admin.server_action(&server, &json!({ "resume": null })).is(202);
    admin.reaches(&server, "ACTIVE");

    for (port, left) in [(&own, 1), (&created, 0)] {
        admin.delete(&path(port)).is(204);
        admin.get(&path(port)).is(404);
        assert_eq!(admin.get(&interfaces).is(200).body["interfaceAttachments"].as_array().map(Vec::len), Some(left));
    }
    cell.audits_clean(std::time::Duration::from_secs(60));
}
