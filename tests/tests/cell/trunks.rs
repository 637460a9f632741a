//! A trunk's subport follows its parent's server, and its status follows the node. One request changes all subports.

use std::time::Duration;

use cell_tests::{Answer, Cell, until};
use serde_json::{Value, json};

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

/// Sends a `POST` with an idempotency key, kills the cell once a port matches `filter`, and returns the retry's response.
fn create_across_crash(cell: &mut Cell, collection: &str, body: &Value, filter: &str) -> Answer {
    let admin = cell.admin();
    let path = format!("/network/v2.0/{collection}");
    let headers = [("content-type", "application/json"), ("idempotency-key", collection)];
    let send = || admin.send("POST", &path, &headers, Some(body.to_string().as_bytes()));
    std::thread::scope(|scope| {
        scope.spawn(send);
        until("the first batch is committed", WITHIN, || {
            let listed = admin.get(&format!("/network/v2.0/ports?{filter}&limit=1")).is(200);
            if listed.body["ports"] == json!([]) { Err("no port".to_owned()) } else { Ok(()) }
        });
        cell.kill();
    });
    cell.run();
    until("the retry succeeds", WITHIN, || {
        let answer = send()?;
        if answer.status == 201 { Ok(answer) } else { Err(answer.body.to_string()) }
    })
}

#[test]
fn one_request_names_all_subports_of_a_trunk() {
    let mut cell = Cell::start(1);
    let admin = cell.admin();
    admin.lift_quotas();
    let network = admin.post("/network/v2.0/networks", &json!({ "network": {} })).is(201).text("/network/id");
    let port = json!({ "network_id": network, "name": "bulk" });
    let ports =
        create_across_crash(&mut cell, "ports", &json!({ "ports": vec![&port; 500] }), "name=bulk").body["ports"]
            .take();
    assert_eq!(
        admin.get("/network/v2.0/ports?name=bulk&fields=id").is(200).body["ports"].as_array().unwrap().len(),
        500
    );
    let parent = admin.post("/network/v2.0/ports", &json!({ "port": port })).is(201).text("/port/id");
    let subport = |(port, vlan): (&Value, u16)| json!({ "port_id": port["id"], "segmentation_type": "vlan", "segmentation_id": vlan });
    let all: Value = ports.as_array().unwrap().iter().zip(1..).map(subport).collect();
    let count_subports = || {
        let listed = admin.get("/network/v2.0/ports?device_owner=trunk:subport&fields=id").is(200);
        listed.body["ports"].as_array().unwrap().len()
    };

    let trunk = json!({ "trunk": { "port_id": parent, "sub_ports": all } });
    let created = create_across_crash(&mut cell, "trunks", &trunk, "device_owner=trunk:subport");
    assert_eq!(created.body["trunk"]["sub_ports"], all);
    let path = format!("/network/v2.0/trunks/{}", created.text("/trunk/id"));
    let change = |verb: &str, subports: &Value| {
        admin.ask("PUT", &format!("{path}/{verb}_subports"), Some(&json!({ "sub_ports": subports }))).unwrap()
    };
    let mut invalid = all.clone();
    invalid[499]["port_id"] = json!(parent);
    change("remove", &invalid).is(404);
    assert_eq!(count_subports(), 500);
    assert_eq!(change("remove", &all).is(200).body["sub_ports"], json!([]));
    change("add", &invalid).is(409);
    assert_eq!(count_subports(), 0);
    assert_eq!(change("add", &all).is(200).body["sub_ports"], all);
    admin.delete(&path).is(204);
    admin.get(&path).is(404);
    assert_eq!(count_subports(), 0);
    cell.audits_clean(WITHIN);
}
