//! A load balancer's life, with the requests of Kubernetes' cloud controller.

use std::time::Duration;

use cell_tests::{Answer, Cell, Client, until};
use serde_json::{Value, json};

use crate::tenant::routed_network;

const API: &str = "/load-balancer/v2.0/lbaas";
const WITHIN: Duration = Duration::from_secs(60);

fn put(client: &Client, path: &str, body: Option<&Value>) -> Answer {
    client.ask("PUT", path, body).expect("an answer")
}

/// Waits until the resource at `path` has `status` at `pointer`, and returns it.
fn becomes(client: &Client, path: &str, pointer: &str, status: &str) -> Value {
    until(&format!("{path} is {status}"), WITHIN, || {
        let shown = client.get(path).is(200).body;
        if shown.pointer(pointer).is_some_and(|found| found == status) { Ok(shown) } else { Err(shown.to_string()) }
    })
}

#[test]
fn kubernetes_service_gets_and_loses_its_balancer() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let (network, external) = routed_network(&cell, &admin, &admin);
    let subnet = admin.get(&format!("/network/v2.0/subnets?network_id={network}")).is(200).text("/subnets/0/id");
    let member = |host: u8| {
        // Outside the subnet, so that it is never the VIP.
        let address = format!("192.168.78.{host}");
        json!({ "name": format!("node-{host}"), "address": address, "protocol_port": 31_080, "subnet_id": subnet })
    };
    let body = json!({ "loadbalancer": {
        "name": "kube_service_kubernetes_default_web", "description": "Kubernetes external service default/web",
        "provider": "amphora", "tags": ["kube_service_kubernetes_default_web"], "vip_subnet_id": subnet,
        "listeners": [{
            "name": "listener_0", "protocol": "TCP", "protocol_port": 80, "connection_limit": -1,
            "timeout_client_data": 50_000, "timeout_member_connect": 5000, "timeout_member_data": 50_000,
            "timeout_tcp_inspect": 0, "allowed_cidrs": ["0.0.0.0/0"], "tags": ["kube_service_kubernetes_default_web"],
            "default_pool": {
                "name": "pool_0", "protocol": "TCP", "lb_algorithm": "ROUND_ROBIN", "members": [member(201), member(202)],
                "healthmonitor": {
                    "name": "monitor_0", "type": "TCP", "delay": 5, "timeout": 3, "max_retries": 1, "max_retries_down": 3,
                },
            },
        }],
    }});
    let created = admin.post(&format!("{API}/loadbalancers"), &body).is(201);
    let (path, port) = (
        format!("{API}/loadbalancers/{}", created.text("/loadbalancer/id")),
        created.text("/loadbalancer/vip_port_id"),
    );
    let is_active = || becomes(&admin, &path, "/loadbalancer/provisioning_status", "ACTIVE");
    is_active();

    let floating = json!({ "floatingip": { "floating_network_id": external, "port_id": port } });
    let floating = admin.post("/network/v2.0/floatingips", &floating).is(201);
    assert_eq!(floating.text("/floatingip/fixed_ip_address"), created.text("/loadbalancer/vip_address"));
    let floating = format!("/network/v2.0/floatingips/{}", floating.text("/floatingip/id"));
    becomes(&admin, &floating, "/floatingip/status", "ACTIVE");

    let members = format!("{API}/pools/{}/members", created.text("/loadbalancer/pools/0/id"));
    let retained = admin.get(&format!("{members}?name=node-202")).is(200).text("/members/0/id");
    put(&admin, &members, Some(&json!({ "members": [member(202), member(203)] }))).is(202);
    is_active();
    let pool = "/statuses/loadbalancer/listeners/0/pools/0";
    let tree = becomes(&admin, &format!("{path}/status"), &format!("{pool}/operating_status"), "ONLINE");
    let shown = tree.pointer(&format!("{pool}/members")).and_then(Value::as_array).expect("the pool's members");
    let id_of = |name: &str| shown.iter().find(|member| member["name"] == name).map(|member| &member["id"]);
    assert_eq!((shown.len(), id_of("node-202")), (2, Some(&json!(retained))), "{tree}");
    assert!(id_of("node-203").is_some(), "{tree}");
    assert_eq!(admin.get(&format!("{path}/stats")).is(200).body["stats"]["active_connections"], 0);

    put(&admin, &format!("{path}/failover"), None).is(202);
    is_active();
    cell.audits_clean(WITHIN);

    let explained = cell.operator(&["why", "kube_service_kubernetes_default_web"]);
    assert_eq!((&explained["status"], &explained["ports"][0]["id"]), (&json!("ACTIVE"), &json!(port)), "{explained}");
    let plan = cell.operator(&["node", "drain", explained["node"].as_str().expect("its node"), "--plan"]);
    let planned = &plan["load_balancers"][0];
    assert_eq!((&planned["id"], &planned["plan"]), (&explained["id"], &json!("failover")), "{plan}");

    let project = admin.post("/identity/v3/projects", &json!({ "project": { "name": "blue" } })).is(201);
    let project = project.text("/project/id");
    put(&admin, &format!("{API}/quotas/{project}"), Some(&json!({ "quota": { "loadbalancer": 3 } }))).is(202);
    admin.delete(&format!("/identity/v3/projects/{project}")).is(204);
    assert_eq!(admin.get(&format!("{API}/quotas")).is(200).body["quotas"], json!([]), "it is deleted with its project");

    admin.delete(&path).is(400);
    admin.delete(&format!("{path}?cascade=true")).is(204);
    until("the load balancer is deleted", WITHIN, || {
        let shown = admin.get(&path);
        if shown.status == 404 { Ok(()) } else { Err(shown.body.to_string()) }
    });
    admin.get(&format!("/network/v2.0/ports/{port}")).is(404);
    admin.get(&members).is(404);
    assert_eq!(admin.get(&floating).is(200).body["floatingip"]["port_id"], Value::Null);
    cell.audits_clean(WITHIN);
}
