//! A trunk's subport follows its parent's server, and its status follows the node.

use std::time::Duration;

use cell_tests::{Cell, until};
use serde_json::json;

const WITHIN: Duration = Duration::from_secs(60);

#[test]
fn subport_follows_the_server_of_its_parent() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let server = admin.create("web");
    admin.reaches(&server, "ACTIVE");
    let interfaces = format!("/compute/v2.1/servers/{server}/os-interface");
    let parent = admin.get(&interfaces).is(200).text("/interfaceAttachments/0/port_id");
    let network = admin.post("/network/v2.0/networks", &json!({ "network": { "mtu": 1280 } })).is(201);
    let subport = json!({ "port": { "network_id": network.text("/network/id") } });
    let subport = admin.post("/network/v2.0/ports", &subport).is(201).text("/port/id");
    let subports = json!([{ "port_id": subport, "segmentation_type": "vlan", "segmentation_id": 7 }]);
    let trunk = json!({ "trunk": { "port_id": parent, "sub_ports": subports } });
    let trunk = admin.post("/network/v2.0/trunks", &trunk).is(201).text("/trunk/id");

    let port = |id: &str| admin.get(&format!("/network/v2.0/ports/{id}")).is(200);
    let host = |id: &str| port(id).text("/port/binding:host_id");
    let becomes = |expected: &str| {
        until("the trunk and its subport have their status", WITHIN, || {
            let trunk = admin.get(&format!("/network/v2.0/trunks/{trunk}")).is(200).text("/trunk/status");
            let statuses = [trunk, port(&subport).text("/port/status")];
            if statuses == [expected; 2] { Ok(()) } else { Err(format!("{statuses:?}")) }
        });
    };
    becomes("ACTIVE");
    assert_eq!(admin.get(&interfaces).is(200).body["interfaceAttachments"].as_array().map(Vec::len), Some(1));
    admin.post(&interfaces, &json!({ "interfaceAttachment": { "port_id": subport } })).is(409);
    let refused = admin.delete(&format!("/network/v2.0/ports/{parent}")).is(409);
    assert_eq!(refused.text("/NeutronError/type"), "PortInUseAsTrunkParent");

    let source = host(&subport);
    admin.server_action(&server, &json!({ "migrate": null })).is(202);
    admin.reaches(&server, "VERIFY_RESIZE");
    becomes("ACTIVE");
    assert!(host(&subport) != source && host(&subport) == host(&parent));

    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    admin.vanishes(&server);
    becomes("DOWN");
    cell.audits_clean(WITHIN);
    let mut again = admin.server("again");
    again["server"]["networks"] = json!([{ "port": parent }]);
    admin.post("/compute/v2.1/servers", &again).is(202);
    becomes("ACTIVE");
    cell.audits_clean(WITHIN);
}
