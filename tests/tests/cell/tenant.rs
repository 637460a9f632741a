//! Failures as a tenant sees them: statuses that follow the node, and messages about volumes.

use std::time::Duration;

use cell_tests::{Cell, Client, SplitCell, Storage, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(60);

pub(crate) fn create(client: &Client, api: &str, kind: &str, body: &Value) -> String {
    client.post(&format!("/{api}/{kind}s"), &json!({ kind: body })).is(201).text(&format!("/{kind}/id"))
}

fn get(client: &Client, path: &str) -> Value {
    client
        .send("GET", path, &[("openstack-api-version", "compute 2.96, volume 3.60")], None)
        .expect("an answer")
        .is(200)
        .body
}

/// A member of a new project.
pub(crate) fn member(admin: &Client) -> Client {
    let project = create(admin, "identity/v3", "project", &json!({ "name": "blue" }));
    let user = create(admin, "identity/v3", "user", &json!({ "name": "ann", "password": "Secret-1" }));
    let role = admin.get("/identity/v3/roles?name=member").is(200).text("/roles/0/id");
    admin
        .ask("PUT", &format!("/identity/v3/projects/{project}/users/{user}/roles/{role}"), None)
        .expect("an answer")
        .is(204);
    admin.login("ann", "Secret-1", "blue")
}

/// A network behind a router with a gateway. Returns it and the external network.
pub(crate) fn routed_network(cell: &Cell, admin: &Client, ann: &Client) -> (String, String) {
    cell.operator(&["config", "set", "network.physnets", "physnet1:br-ex"]);
    let external = json!({ "network": {
        "router:external": true, "provider:network_type": "flat", "provider:physical_network": "physnet1",
    }});
    let external = until("the API knows the physical network", WITHIN, || {
        let answer = admin.post("/network/v2.0/networks", &external);
        if answer.status == 201 { Ok(answer.text("/network/id")) } else { Err(answer.body.to_string()) }
    });
    let subnet = |client: &Client, network: &str, cidr: &str| {
        create(client, "network/v2.0", "subnet", &json!({ "network_id": network, "ip_version": 4, "cidr": cidr }))
    };
    subnet(admin, &external, "203.0.113.0/24");
    let network = create(ann, "network/v2.0", "network", &json!({ "name": "inner" }));
    let interface = json!({ "subnet_id": subnet(ann, &network, "192.168.77.0/24") });
    let router = create(ann, "network/v2.0", "router", &json!({ "external_gateway_info": { "network_id": external } }));
    let path = format!("/network/v2.0/routers/{router}");
    ann.ask("PUT", &format!("{path}/add_router_interface"), Some(&interface)).expect("an answer").is(200);
    assert_eq!(get(ann, &path)["router"]["status"], "ACTIVE", "no node has to implement it yet");
    (network, external)
}

/// Waits until the project's two ports, its router and its floating IP have `status`.
fn all_become(ann: &Client, status: &str) {
    until(&format!("ports, router and floating IP are {status}"), WITHIN, || {
        let count =
            |kind: &str| get(ann, &format!("/network/v2.0/{kind}?status={status}"))[kind].as_array().map(Vec::len);
        let counts = ["ports", "routers", "floatingips"].map(count);
        if counts == [Some(2), Some(1), Some(1)] { Ok(()) } else { Err(format!("{counts:?}")) }
    });
}

#[test]
fn tenant_sees_failures_of_its_host_and_volume() {
    // The API process has no other role.
    let mut cell = Cell::start(1);
    cell.stop();
    cell.wait_agents_exit();
    let mut apart = SplitCell::start(&cell, 1);
    cell.all_nodes_up();
    let admin = cell.admin();
    let ann = member(&admin);
    let (network, external) = routed_network(&cell, &admin, &ann);
    let mut body = ann.server("web");
    body["server"]["networks"] = json!([{ "uuid": network }]);
    let server = ann.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    ann.reaches(&server, "ACTIVE");
    let port = get(&ann, &format!("/network/v2.0/ports?device_id={server}"))["ports"][0].clone();
    assert_eq!(port["status"], "ACTIVE");
    create(&ann, "network/v2.0", "floatingip", &json!({ "floating_network_id": external, "port_id": port["id"] }));
    all_become(&ann, "ACTIVE");

    let quota = json!({ "quota_set": { "gigabytes": -1 } });
    admin.ask("PUT", &format!("/volume/v3/os-quota-sets/{}", ann.project), Some(&quota)).expect("an answer").is(200);
    let storage = Storage(ann.clone());
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&server, &volume);
    storage.extend(&volume, 4_000_000);
    let message = until("the failed extension has a message", WITHIN, || {
        let listed = get(&ann, "/volume/v3/messages");
        listed["messages"].get(0).cloned().ok_or_else(|| listed.to_string())
    });
    assert_eq!((&message["resource_uuid"], &message["event_id"]), (&json!(volume), &json!("VOLUME_VOLUME_007_003")));
    assert!(message["request_id"].as_str().is_some_and(|id| id.starts_with("req-")), "{message}");

    let host_status = || get(&ann, &format!("/compute/v2.1/servers/{server}"))["server"]["host_status"].clone();
    apart.kill("coordinator");
    all_become(&ann, "ACTIVE");
    apart.run("coordinator");
    apart.kill("agents");
    all_become(&ann, "DOWN");
    assert_eq!(host_status(), "UNKNOWN");
    apart.run("agents");
    all_become(&ann, "ACTIVE");
    assert_eq!(host_status(), Value::Null);

    assert_eq!(get(&admin, "/volume/v3/messages")["messages"][0], message);
    admin.delete(&format!("/identity/v3/projects/{}", ann.project)).is(204);
    assert_eq!(get(&admin, "/volume/v3/messages")["messages"], json!([]));
}
