//! End-to-end requests against this API, on a memory store.

mod after_commit;
mod cell;
mod clients;
mod cost;
mod dns;
mod extensions;
mod external;
mod groups;
mod input;
mod large_requests;
mod phrases;
mod policies;
mod pools;
mod qos;
mod revisions;
mod trunks;

use std::sync::Arc;

use api::conformance::{Case, Family, assert_idempotent, without_case};
use axum::Router;
use axum::body::Body;
use http::request::Builder;
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use names::Directory;
use networks::Networks;
use serde_json::{Value, json};
use tower::ServiceExt;
use world::{Wall, World};

struct Site {
    router: Router,
    routes: Vec<api::Route>,
    world: World,
    cloud: Networks,
    directory: Arc<Directory>,
}

async fn site() -> Site {
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
    let engine = store::memory::open(&world);
    site_over(world, Arc::new(engine)).await
}

async fn site_over(world: World, store: Arc<dyn store::Store>) -> Site {
    let view = store::View::open(&world, store, [networks::indexes(), placement::indexes()].concat()).await.unwrap();
    let cloud = Networks::new(&world, view);
    let directory = Directory::new();
    let statuses = network_status::Statuses::new(&directory, &config::Settings::defaults());
    let servers = servers::Servers::new(cloud.view(), &dispatch::Owners::new(Vec::new));
    let ring = telemetry::Ring::new(&world, "test");
    let all = crate::Networking { networks: cloud.clone(), directory: Arc::clone(&directory), statuses, servers, ring };
    let platform = api::fixture::platform(&world, cloud.view(), Arc::new(api::fixture::RoleTokens));
    let (router, routes) = api::Site::new(&platform).nest("/network", crate::routes(), all).build();
    Site { router, routes, world, cloud, directory }
}

const ME: &str = "p1:member";
const OTHER: &str = "p2:member";
const READER: &str = "p1:reader";
const ADMIN: &str = "admin:admin";

impl Site {
    async fn raw(&self, token: &str, method: Method, path: &str, body: Option<String>) -> (StatusCode, Value) {
        let request = Request::builder().method(method).uri(path).header("content-type", "application/json");
        self.send(token, request, body).await
    }

    async fn send(&self, token: &str, request: Builder, body: Option<String>) -> (StatusCode, Value) {
        let request = if token.is_empty() { request } else { request.header("x-auth-token", token) };
        let request = request.body(body.map_or_else(Body::empty, Body::from)).unwrap();
        let response = self.router.clone().oneshot(request).await.unwrap();
        let status = response.status();
        let bytes = response.into_body().collect().await.unwrap().to_bytes();
        (status, serde_json::from_slice(&bytes).unwrap_or(Value::Null))
    }

    #[track_caller]
    fn call(&self, token: &str, line: &str, body: Value) -> impl Future<Output = (u16, Value)> {
        let (method, path) = line.split_once(' ').unwrap();
        let method: Method = method.parse().unwrap();
        let (token, path) = (token.to_owned(), format!("/network/v2.0/{path}"));
        let body = (!body.is_null()).then(|| body.to_string());
        async move {
            let (status, answer) = self.raw(&token, method, &path, body).await;
            (status.as_u16(), answer)
        }
    }

    /// A call that must succeed.
    async fn ok(&self, token: &str, line: &str, body: Value) -> Value {
        let (status, answer) = self.call(token, line, body).await;
        assert!((200..300).contains(&status), "{line}: {status} {answer}");
        answer
    }

    /// A call that must fail. Returns its status and error type.
    async fn refused(&self, token: &str, line: &str, body: Value) -> String {
        let (status, answer) = self.call(token, line, body).await;
        let kind = answer["NeutronError"]["type"].as_str().unwrap_or("no NeutronError");
        assert!(answer["NeutronError"]["message"].as_str().is_some_and(|text| !text.is_empty()), "{line}: {answer}");
        format!("{status} {kind}")
    }

    async fn network(&self) -> String {
        let body = json!({ "network": { "name": "n" } });
        self.ok(ME, "POST networks", body).await["network"]["id"].as_str().unwrap().to_owned()
    }

    async fn subnet(&self, network: &str, cidr: &str) -> Value {
        let version = if cidr.contains(':') { 6 } else { 4 };
        let mut subnet = json!({ "network_id": network, "cidr": cidr, "ip_version": version });
        subnet.as_object_mut().unwrap().extend(picked(cidr));
        self.ok(ME, "POST subnets", json!({ "subnet": subnet })).await["subnet"].clone()
    }
}

/// An allocation pool for a test's subnet, which avoids the addresses that tests name.
fn picked(cidr: &str) -> Option<(String, Value)> {
    let start = cidr.strip_suffix(".0/24")?;
    let pool = json!([{ "start": format!("{start}.100"), "end": format!("{start}.199") }]);
    Some(("allocation_pools".to_owned(), pool))
}

#[tokio::test]
async fn tenant_creates_and_deletes_all_resources() {
    let site = site().await;
    let network = site.network().await;
    let subnet = json!({ "subnet": { "network_id": network, "cidr": "10.66.0.0/24", "ip_version": 4 } });
    let subnet = site.ok(ME, "POST subnets", subnet).await["subnet"].clone();
    assert_eq!((&subnet["gateway_ip"], &subnet["enable_dhcp"]), (&json!("10.66.0.1"), &json!(true)));
    assert_eq!(subnet["allocation_pools"], json!([{ "start": "10.66.0.2", "end": "10.66.0.254" }]));
    assert_eq!((&subnet["tenant_id"], &subnet["project_id"]), (&json!("p1"), &json!("p1")));
    let shown = site.ok(ME, &format!("GET networks/{network}"), Value::Null).await;
    assert_eq!(shown["network"]["subnets"], json!([subnet["id"]]));
    let port = site.ok(ME, "POST ports", json!({ "port": { "network_id": network, "name": "p" } })).await;
    let port = &port["port"];
    assert!(port["fixed_ips"][0]["ip_address"].as_str().unwrap().starts_with("10.66.0."), "{port}");
    assert_eq!(port["security_groups"].as_array().unwrap().len(), 1);
    let address = port["fixed_ips"][0]["ip_address"].as_str().unwrap();
    let found = site.ok(ME, &format!("GET ports?fixed_ips=ip_address%3D{address}&fields=id"), Value::Null).await;
    assert_eq!(found["ports"], json!([{ "id": port["id"] }]));
    assert_eq!(site.refused(ME, &format!("DELETE networks/{network}"), Value::Null).await, "409 NetworkInUse");
    let subnet_line = format!("DELETE subnets/{}", subnet["id"].as_str().unwrap());
    assert_eq!(site.refused(ME, &subnet_line, Value::Null).await, "409 SubnetInUse");
    site.ok(ME, &format!("DELETE ports/{}", port["id"].as_str().unwrap()), Value::Null).await;

    let group = site.ok(ME, "POST security-groups", json!({ "security_group": { "name": "web" } })).await;
    let group = &group["security_group"];
    assert_eq!(group["security_group_rules"].as_array().unwrap().len(), 2);
    let rule = json!({ "security_group_rule": {
        "security_group_id": group["id"], "direction": "ingress", "ethertype": "IPv4", "protocol": "tcp",
        "port_range_min": "22", "port_range_max": 22, "remote_ip_prefix": "0.0.0.0/0",
    }});
    let created = site.ok(ME, "POST security-group-rules", rule.clone()).await["security_group_rule"].clone();
    assert_eq!((&created["port_range_min"], &created["protocol"]), (&json!(22), &json!("tcp")));
    assert_eq!(site.refused(ME, "POST security-group-rules", rule).await, "409 SecurityGroupRuleExists");
    site.ok(ME, &format!("DELETE security-group-rules/{}", created["id"].as_str().unwrap()), Value::Null).await;
    site.ok(ME, &format!("DELETE security-groups/{}", group["id"].as_str().unwrap()), Value::Null).await;

    let router = site.ok(ME, "POST routers", json!({ "router": { "name": "r", "external_gateway_info": {} } })).await;
    let router = router["router"]["id"].as_str().unwrap().to_owned();
    let body = json!({ "subnet_id": subnet["id"] });
    let added = site.ok(ME, &format!("PUT routers/{router}/add_router_interface"), body.clone()).await;
    assert_eq!((&added["subnet_id"], &added["id"]), (&subnet["id"], &json!(router)));
    let interfaces = site.ok(ME, &format!("GET ports?device_id={router}"), Value::Null).await;
    assert_eq!(interfaces["ports"][0]["device_owner"], "network:router_interface");
    assert_eq!(site.refused(ME, &format!("DELETE routers/{router}"), Value::Null).await, "409 RouterInUse");
    let remove = format!("PUT routers/{router}/remove_router_interface");
    let mismatch = json!({ "port_id": added["port_id"], "subnet_id": router });
    assert_eq!(site.refused(ME, &remove, mismatch).await, "400 SubnetMismatchForPort");
    site.ok(ME, &remove, body.clone()).await;
    for (request, refusal) in [
        (body, "404 RouterInterfaceNotFoundForSubnet"),
        (json!({ "port_id": added["port_id"] }), "404 RouterInterfaceNotFound"),
        (json!({ "subnet_id": router }), "404 SubnetNotFound"),
    ] {
        assert_eq!(site.refused(ME, &remove, request).await, refusal);
    }
    site.ok(ME, &format!("DELETE routers/{router}"), Value::Null).await;
    site.ok(ME, &format!("DELETE networks/{network}"), Value::Null).await;
    let gone = site.refused(ME, &format!("GET subnets/{}", subnet["id"].as_str().unwrap()), Value::Null).await;
    assert_eq!(gone, "404 SubnetNotFound");
}

#[tokio::test]
async fn errors_match_neutron() {
    let site = site().await;
    let network = site.network().await;
    site.subnet(&network, "10.1.0.0/24").await;
    let nowhere = "00000000-0000-4000-8000-000000000000";
    let port = |attrs: Value| {
        let mut port = json!({ "network_id": network });
        port.as_object_mut().unwrap().extend(attrs.as_object().unwrap().clone());
        json!({ "port": port })
    };
    let subnet = |attrs: Value| {
        let mut subnet = json!({ "network_id": network, "ip_version": 4, "cidr": "10.2.0.0/24" });
        subnet.as_object_mut().unwrap().extend(attrs.as_object().unwrap().clone());
        json!({ "subnet": subnet })
    };
    let pools = |start: &str, end: &str| json!({ "allocation_pools": [{ "start": start, "end": end }] });
    let cases = [
        (ME, "POST networks", json!({ "network": { "colour": "red" } }), "400 HTTPBadRequest"),
        (ME, "POST networks", json!({ "network": { "admin_state_up": "maybe" } }), "400 InvalidInput"),
        (ME, "POST networks", json!({ "network": { "name": "x".repeat(256) } }), "400 HTTPBadRequest"),
        (ME, "POST networks", json!({ "network": { "mtu": 9001 } }), "400 InvalidInput"),
        (ME, "POST networks", json!({ "network": { "shared": true } }), "403 PolicyNotAuthorized"),
        (ME, "POST networks", json!({ "network": { "project_id": "p2" } }), "400 HTTPBadRequest"),
        (ADMIN, "POST networks", json!({ "network": { "vlan_transparent": true } }), "501 HTTPNotImplemented"),
        (ME, "POST subnets", json!({ "subnet": { "network_id": nowhere, "prefixlen": 24 } }), "400 BadRequest"),
        (ME, "POST subnets", subnet(json!({ "segment_id": nowhere })), "501 HTTPNotImplemented"),
        (ME, "POST networks", json!({ "networks": [] }), "400 HTTPBadRequest"),
        (ME, "POST networks", json!([]), "400 HTTPBadRequest"),
        (READER, "POST networks", json!({ "network": {} }), "403 PolicyNotAuthorized"),
        (OTHER, "GET networks/{n}", Value::Null, "404 NetworkNotFound"),
        (OTHER, "PUT networks/{n}", json!({ "network": { "name": "mine" } }), "404 NetworkNotFound"),
        (OTHER, "DELETE networks/{n}", Value::Null, "404 NetworkNotFound"),
        (OTHER, "POST ports", port(json!({})), "404 NetworkNotFound"),
        (ME, "GET networks/nonsense", Value::Null, "404 NetworkNotFound"),
        (ME, "GET segments", Value::Null, "404 HTTPNotFound"),
        (ME, "GET floatingips/nonsense", Value::Null, "404 FloatingIPNotFound"),
        (ME, "POST floatingips", json!({ "floatingip": {} }), "400 HTTPBadRequest"),
        (ME, "PATCH networks/{n}", Value::Null, "405 HTTPMethodNotAllowed"),
        (ME, "GET networks?colour=red", Value::Null, "400 HTTPBadRequest"),
        (ME, "POST subnets", subnet(json!({ "cidr": "10.1.0.128/25" })), "400 InvalidInput"),
        (ME, "POST subnets", subnet(json!({ "cidr": "10.2.0.0" })), "400 InvalidInput"),
        (ME, "POST subnets", subnet(json!({ "ip_version": 6 })), "400 InvalidInput"),
        (ME, "POST subnets", subnet(json!({ "gateway_ip": "10.3.0.1" })), "400 InvalidInput"),
        (ME, "POST subnets", subnet(pools("10.2.0.1", "10.2.0.9")), "409 GatewayConflictWithAllocationPools"),
        (ME, "POST subnets", subnet(pools("10.2.0.9", "10.2.0.3")), "400 InvalidAllocationPool"),
        (ME, "POST subnets", subnet(pools("10.2.0.9", "10.9.0.3")), "400 OutOfBoundsAllocationPool"),
        (ME, "POST ports", port(json!({ "fixed_ips": [{ "ip_address": "10.9.0.1" }] })), "400 InvalidIpForNetwork"),
        (ME, "POST ports", port(json!({ "security_groups": [nowhere] })), "404 SecurityGroupNotFound"),
        (ME, "POST ports", port(json!({ "mac_address": "nonsense" })), "400 HTTPBadRequest"),
        (ME, "POST ports", port(json!({ "binding:host_id": "n1" })), "403 PolicyNotAuthorized"),
        (ME, "POST ports", port(json!({ "fixed_ips": "all" })), "400 HTTPBadRequest"),
        (
            ME,
            "POST security-groups",
            json!({ "security_group": { "name": "default" } }),
            "409 SecurityGroupDefaultAlreadyExists",
        ),
        (
            ME,
            "POST security-group-rules",
            json!({ "security_group_rule": {
                "security_group_id": nowhere, "direction": "ingress", "remote_group_id": "no id",
            } }),
            "404 SecurityGroupNotFound",
        ),
        (
            ME,
            "POST routers",
            json!({ "router": { "external_gateway_info": { "network_id": nowhere } } }),
            "404 NetworkNotFound",
        ),
        (
            ME,
            "POST routers",
            json!({ "router": { "external_gateway_info": { "network_id": network } } }),
            "400 BadRequest",
        ),
        (ME, "GET quotas/p2", Value::Null, "403 PolicyNotAuthorized"),
        (ME, "PUT quotas/p1", json!({ "quota": { "network": 1 } }), "403 PolicyNotAuthorized"),
        (ADMIN, "PUT quotas/p1", json!({ "quota": { "unicorns": 1 } }), "400 HTTPBadRequest"),
    ];
    for (token, line, body, expected) in cases {
        let found = site.refused(token, &line.replace("{n}", &network), body.clone()).await;
        assert_eq!(found, expected, "{line} {body}");
    }
    let (status, answer) = site.call("", "GET networks", Value::Null).await;
    assert_eq!((status, answer["error"]["code"].as_u64()), (401, Some(401)));
}

#[tokio::test]
async fn quotas_are_enforced_and_reported() {
    let site = site().await;
    site.ok(ADMIN, "PUT quotas/p1", json!({ "quota": { "network": 1, "port": -1 } })).await;
    let network = site.network().await;
    let (status, answer) = site.call(ME, "POST networks", json!({ "network": {} })).await;
    assert_eq!((status, &answer["NeutronError"]["type"]), (409, &json!("OverQuota")));
    // The client sets this by itself, unless the change is forced.
    let lower = |more: Value| json!({ "quota": { "network": 0, "check_limit": true, "force": more } });
    site.refused(ADMIN, "PUT quotas/p1", lower(json!(false))).await;
    site.ok(ADMIN, "PUT quotas/p1", lower(json!(true))).await;
    site.ok(ADMIN, "PUT quotas/p1", json!({ "quota": { "network": 1, "check_limit": true } })).await;
    let details = site.ok(ME, "GET quotas/p1/details.json", Value::Null).await;
    assert_eq!(details["quota"]["network"], json!({ "limit": 1, "used": 1, "reserved": 0 }));
    assert_eq!(site.ok(ME, "GET quotas/p1", Value::Null).await["quota"]["port"], -1);
    site.ok(ADMIN, "DELETE quotas/p1", Value::Null).await;
    assert_eq!(site.ok(ME, "GET quotas/p1", Value::Null).await["quota"]["network"], 100);
    site.ok(ME, &format!("DELETE networks/{network}"), Value::Null).await;
    assert_eq!(site.ok(ME, "GET quotas/p1/details", Value::Null).await["quota"]["network"]["used"], 0);
}

#[tokio::test]
async fn shared_network_is_visible_but_read_only() {
    let site = site().await;
    site.cloud.bootstrap(&"admin".parse().unwrap(), &[]).await.unwrap();
    let seen = site.ok(ME, "GET networks", Value::Null).await;
    let network = seen["networks"][0]["id"].as_str().unwrap().to_owned();
    assert_eq!((&seen["networks"][0]["name"], &seen["networks"][0]["shared"]), (&json!("private"), &json!(true)));
    let subnets = site.ok(ME, &format!("GET subnets?network_id={network}"), Value::Null).await;
    assert_eq!(subnets["subnets"].as_array().unwrap().len(), 2);
    let id = subnets["subnets"][0]["id"].as_str().unwrap();
    site.ok(ME, &format!("GET subnets/{id}"), Value::Null).await;
    assert_eq!(site.refused(ME, &format!("DELETE networks/{network}"), Value::Null).await, "403 PolicyNotAuthorized");
    let port = site.ok(ME, "POST ports", json!({ "port": { "network_id": network } })).await;
    assert_eq!(port["port"]["fixed_ips"].as_array().unwrap().len(), 2);
    assert!(port["port"].get("binding:host_id").is_none());
    let others = site.ok(OTHER, "GET ports", Value::Null).await;
    assert_eq!(others["ports"], json!([]));
    let port = format!("GET ports/{}", port["port"]["id"].as_str().unwrap());
    assert_eq!(site.refused(OTHER, &port, Value::Null).await, "404 PortNotFound");
    assert_eq!(site.ok(ADMIN, &port, Value::Null).await["port"]["binding:vif_type"], "unbound");
    // Each project gets its own default group automatically.
    for token in [ME, OTHER, READER] {
        let groups = site.ok(token, "GET security-groups?name=default", Value::Null).await;
        assert_eq!(groups["security_groups"].as_array().unwrap().len(), 1);
        assert_eq!(groups["security_groups"][0]["security_group_rules"].as_array().unwrap().len(), 4);
    }
}

#[tokio::test]
async fn subnets_are_listed_for_owners_of_their_networks() {
    let site = site().await;
    let shared = json!({ "network": { "name": "shared", "shared": true } });
    let shared = site.ok(ADMIN, "POST networks", shared).await["network"]["id"].as_str().unwrap().to_owned();
    let own = site.network().await;
    site.subnet(&own, "10.1.0.0/24").await;
    for (network, cidr) in [(&own, "10.2.0.0/24"), (&shared, "10.3.0.0/24")] {
        let subnet = json!({ "network_id": network, "cidr": cidr, "ip_version": 4, "name": "of the administrator" });
        site.ok(ADMIN, "POST subnets", json!({ "subnet": subnet })).await;
    }
    for (requester, query, expected) in [
        (ME, "", ["10.1", "10.2", "10.3"].as_slice()),
        (ME, "&name=of%20the%20administrator", &["10.2", "10.3"]),
        (ME, "&name=", &["10.1"]),
        (OTHER, "", &["10.3"]),
        (OTHER, "&name=of%20the%20administrator", &["10.3"]),
        (ADMIN, "", &["10.1", "10.2", "10.3"]),
    ] {
        let found = site.ok(requester, &format!("GET subnets?sort_key=cidr{query}"), Value::Null).await;
        let found = found["subnets"].as_array().unwrap().iter().map(|it| it["cidr"].as_str().unwrap()[..4].to_owned());
        assert_eq!(found.collect::<Vec<_>>(), expected, "{requester} {query}");
    }
}

#[tokio::test]
async fn bulk_creates_happen_as_a_whole() {
    let site = site().await;
    let names = json!({ "networks": [{ "name": "a" }, { "name": "b" }, { "name": "c" }] });
    let created = site.ok(ME, "POST networks", names).await;
    assert_eq!(created["networks"].as_array().unwrap().len(), 3);
    let network = created["networks"][0]["id"].clone();
    let bad = json!({ "ports": [{ "network_id": network }, { "network_id": network, "security_groups": ["x"] }] });
    assert_eq!(site.call(ME, "POST ports", bad).await.0, 400);
    assert_eq!(site.ok(ME, "GET ports", Value::Null).await["ports"], json!([]));
    let subnet = |cidr: &str| json!({ "network_id": network, "ip_version": 4, "cidr": cidr });
    let twice = json!({ "subnets": [subnet("10.0.0.0/24"), subnet("10.0.0.0/25")] });
    assert_eq!(site.refused(ME, "POST subnets", twice).await, "400 InvalidInput");
    site.ok(ME, "POST subnets", json!({ "subnets": [subnet("10.0.0.0/24"), subnet("10.0.1.0/24")] })).await;
    let two = json!({ "ports": [{ "network_id": network }, { "network_id": network }] });
    assert_eq!(site.ok(ME, "POST ports", two).await["ports"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn port_updates_and_tags_persist() {
    let site = site().await;
    let network = site.network().await;
    let subnet = site.subnet(&network, "10.1.0.0/24").await;
    let port = site.ok(ME, "POST ports", json!({ "port": { "network_id": network } })).await["port"].clone();
    let line = format!("ports/{}", port["id"].as_str().unwrap());
    let second = json!({ "port": { "name": "x", "admin_state_up": false, "fixed_ips": [
        port["fixed_ips"][0], { "subnet_id": subnet["id"] },
    ], "allowed_address_pairs": [{ "ip_address": "10.9.0.0/24" }], "security_groups": [] } });
    let changed = site.ok(ME, &format!("PUT {line}"), second).await["port"].clone();
    assert_eq!(changed["fixed_ips"].as_array().unwrap().len(), 2);
    assert!(changed["fixed_ips"].as_array().unwrap().contains(&port["fixed_ips"][0]));
    assert_eq!(changed["allowed_address_pairs"][0]["mac_address"], port["mac_address"]);
    assert_eq!((&changed["revision_number"], &changed["status"]), (&json!(2), &json!("DOWN")));
    let foreign = json!({ "port": { "allowed_address_pairs": [
        { "ip_address": "10.9.0.1", "mac_address": "fa:16:3e:00:00:09" },
    ] } });
    let changed = site.ok(ME, &format!("PUT {line}"), foreign.clone()).await["port"].clone();
    assert_eq!(changed["allowed_address_pairs"], foreign["port"]["allowed_address_pairs"]);
    let one = json!({ "port": { "fixed_ips": [{ "subnet_id": subnet["id"] }] } });
    let changed = site.ok(ME, &format!("PUT {line}"), one).await["port"].clone();
    assert_eq!(changed["fixed_ips"], port["fixed_ips"], "an address of that subnet is kept");
    assert_eq!(site.call(ME, &format!("PUT {line}/tags/red"), Value::Null).await.0, 201);
    assert_eq!(site.call(ME, &format!("GET {line}/tags/red"), Value::Null).await.0, 204);
    assert_eq!(site.refused(ME, &format!("DELETE {line}/tags/blue"), Value::Null).await, "404 TagNotFound");
    let found = site.ok(ME, "GET ports?tags=red", Value::Null).await;
    assert_eq!(found["ports"][0]["tags"], json!(["red"]));
    site.ok(ME, &format!("DELETE {line}/tags"), Value::Null).await;
    site.ok(ME, &format!("DELETE {line}"), Value::Null).await;
}

#[tokio::test]
async fn discovery_needs_no_token_and_extensions_are_found_by_alias() {
    let site = site().await;
    let (status, versions) = site.raw("", Method::GET, "/network", None).await;
    assert_eq!((status, &versions["versions"][0]["id"]), (StatusCode::OK, &json!("v2.0")));
    assert_eq!(versions["versions"][0]["links"][0]["href"], "https://cloud/network/v2.0/");
    for path in ["/network/", "/network/v2.0", "/network/v2.0/"] {
        assert_eq!(site.raw("", Method::GET, path, None).await.0, StatusCode::OK, "{path}");
    }
    let all = site.ok(ME, "GET extensions", Value::Null).await;
    for extension in all["extensions"].as_array().unwrap() {
        site.ok(ME, &format!("GET extensions/{}", extension["alias"].as_str().unwrap()), Value::Null).await;
    }
    for absent in ["external-gateway-multihoming", "qos-pps"] {
        assert_eq!(site.call(ME, &format!("GET extensions/{absent}"), Value::Null).await.0, 404);
    }
}

#[tokio::test]
async fn no_route_returns_an_internal_error() {
    let site = site().await;
    let id = ids_like(&site.world);
    let bodies =
        [None, Some("{"), Some("[]"), Some("{}"), Some("null"), Some("7"), Some(r#"{"port":{"network_id":{}}}"#)];
    for route in &site.routes {
        for id in [id.as_str(), "nonsense", "%00", "..%2f"] {
            let mut path = route.path.clone();
            while let (Some(from), Some(to)) = (path.find('{'), path.find('}')) {
                path.replace_range(from..=to, id);
            }
            for body in bodies {
                for token in ["", "bad", ME, ADMIN] {
                    let (status, answer) = site.raw(token, route.method.clone(), &path, body.map(str::to_owned)).await;
                    let is_ours = status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED;
                    assert!(!is_ours, "{} {path} {body:?}: {status} {answer}", route.method);
                }
            }
        }
    }
}

fn ids_like(world: &World) -> String {
    networks::NetworkId::random(world).to_string()
}

#[tokio::test]
async fn every_post_that_is_repeated_with_its_key_happens_once() {
    let site = site().await;
    let network = site.network().await;
    site.subnet(&network, "10.66.0.0/24").await;
    let group = site.ok(ME, "POST security-groups", json!({ "security_group": { "name": "web" } })).await;
    let rule = |port: u16| {
        json!({ "security_group_id": group["security_group"]["id"], "direction": "ingress", "protocol": "TCP",
                "port_range_min": port, "port_range_max": port })
    };
    let case = |requester: &str, path: &str, body: Value, id: &'static str| Case {
        path: format!("/network/v2.0/{path}"),
        token: requester.to_owned(),
        headers: Vec::new(),
        body,
        id,
    };
    let subnet = json!({ "subnet": { "network_id": network, "cidr": "10.67.0.0/24", "ip_version": 4 } });
    let rules = json!({ "security_group_rules": [rule(80), rule(443)] });
    let shared = |target: &str| {
        json!({ "rbac_policy": {
        "object_type": "network", "object_id": network, "action": "access_as_shared", "target_tenant": target,
    } })
    };
    let policy = site.ok(ADMIN, "POST qos/policies", json!({ "policy": {} })).await["policy"]["id"].clone();
    let of_policy = |collection: &str| format!("qos/policies/{}/{collection}", policy.as_str().unwrap());
    let limit = json!({ "bandwidth_limit_rule": { "max_kbps": 1000 } });
    let minimum = json!({ "minimum_bandwidth_rule": { "min_kbps": 100 } });
    let mark = json!({ "dscp_marking_rule": { "dscp_mark": 26 } });
    let (forwardings, forwarding) = site.forwarding_request().await;
    let parent = site.free_port(ME, &site.network().await, json!({})).await;
    let cases = [
        case(ME, "trunks", json!({ "trunk": { "port_id": parent } }), "/trunk/id"),
        case(ME, &format!("trunks/{network}/tags"), json!({ "tags": ["red"] }), ""),
        case(ME, "networks", json!({ "network": { "name": "n" } }), "/network/id"),
        case(ME, "networks", json!({ "networks": [{ "name": "a" }, { "name": "b" }] }), "/networks/0/id"),
        case(ME, "subnets", subnet, "/subnet/id"),
        case(ME, "ports", json!({ "port": { "network_id": network } }), "/port/id"),
        case(ME, "security-groups", json!({ "security_group": { "name": "g" } }), "/security_group/id"),
        // A project's first group also creates its default group.
        case(OTHER, "security-groups", json!({ "security_group": { "name": "g" } }), "/security_group/id"),
        case(ME, "security-group-rules", json!({ "security_group_rule": rule(22) }), "/security_group_rule/id"),
        case(ME, "security-group-rules", rules, "/security_group_rules/1/id"),
        case(ME, "routers", json!({ "router": { "name": "r" } }), "/router/id"),
        case(READER, "routers", json!({ "router": { "name": "not" } }), ""),
        case(ME, &format!("networks/{network}/tags"), json!({ "tags": ["red"] }), "/tags/0"),
        case(ME, &format!("subnets/{network}/tags"), json!({ "tags": ["red"] }), ""),
        case(ME, &format!("ports/{network}/tags"), json!({ "tags": ["red"] }), ""),
        case(ME, &format!("routers/{network}/tags"), json!({ "tags": ["red"] }), ""),
        case(ME, &format!("security-groups/{network}/tags"), json!({ "tags": ["red"] }), ""),
        case(ME, &format!("security-group-rules/{network}/tags"), json!({ "tags": ["red"] }), ""),
        case(ADMIN, &format!("agents/{network}/dhcp-networks"), json!({ "network_id": network }), ""),
        case(ADMIN, &format!("agents/{network}/l3-routers"), json!({ "router_id": network }), ""),
        case(ME, "floatingips", json!({ "floatingip": { "floating_network_id": network } }), ""),
        case(ME, &format!("floatingips/{network}/tags"), json!({ "tags": ["red"] }), ""),
        case(ME, &forwardings, forwarding, "/port_forwarding/id"),
        case(ADMIN, "qos/policies", json!({ "policy": { "name": "gold" } }), "/policy/id"),
        case(ADMIN, &of_policy("bandwidth_limit_rules"), limit, "/bandwidth_limit_rule/id"),
        case(ADMIN, &of_policy("dscp_marking_rules"), mark, "/dscp_marking_rule/id"),
        case(ADMIN, &of_policy("minimum_bandwidth_rules"), minimum, "/minimum_bandwidth_rule/id"),
        case(ADMIN, &of_policy("minimum_packet_rate_rules"), json!({}), ""),
        case(ADMIN, &of_policy("packet_rate_limit_rules"), json!({}), ""),
        case(ADMIN, &of_policy("tags"), json!({ "tags": ["red"] }), "/tags/0"),
        case(ADMIN, &format!("policies/{network}/tags"), json!({ "tags": ["red"] }), ""),
        case(ME, "rbac-policies", shared("p2"), "/rbac_policy/id"),
        case(ADMIN, "rbac-policies", shared("*"), "/rbac_policy/id"),
        case(ME, "subnetpools", json!({ "subnetpool": { "name": "p", "prefixes": ["10.0.0.0/8"] } }), "/subnetpool/id"),
        case(ME, "address-groups", json!({ "address_group": { "addresses": ["10.0.0.0/8"] } }), "/address_group/id"),
        case(ME, "address-scopes", json!({ "address_scope": { "ip_version": 4 } }), "/address_scope/id"),
        case(ME, &format!("subnetpools/{network}/tags"), json!({ "tags": ["red"] }), ""),
    ];
    let family = Family { router: site.router.clone(), view: Arc::clone(site.cloud.view()) };
    for case in &cases {
        assert_idempotent(&family, case).await;
    }
    let paths: Vec<String> = cases.iter().map(|case| case.path.clone()).collect();
    assert_eq!(without_case(&site.routes, &paths), Vec::<&str>::new());
}

#[tokio::test]
async fn pagination_works_forwards_and_backwards() {
    let site = site().await;
    let names: Vec<Value> = (0..7).map(|number| json!({ "name": format!("n{}", number % 3) })).collect();
    site.ok(ME, "POST networks", json!({ "networks": names })).await;
    site.cloud.bootstrap(&"admin".parse().unwrap(), &[]).await.unwrap();
    let ids = |answer: &Value| -> Vec<String> {
        answer["networks"].as_array().unwrap().iter().map(|it| it["id"].as_str().unwrap().to_owned()).collect()
    };
    let all = ids(&site.ok(ME, "GET networks", Value::Null).await);
    assert!(all.len() == 8 && all.is_sorted(), "own and shared ones, by id: {all:?}");
    let link = |answer: &Value, rel: &str| {
        let links = answer["networks_links"].as_array()?.clone();
        let link = links.into_iter().find(|link| link["rel"] == rel)?;
        Some(link["href"].as_str()?.strip_prefix("https://cloud/network/v2.0/")?.to_owned())
    };
    for order in ["", "&sort_key=id&sort_dir=desc", "&sort_key=name&sort_dir=asc"] {
        let whole = ids(&site.ok(ME, &format!("GET networks?limit=0{order}"), Value::Null).await);
        let mut page = site.ok(ME, &format!("GET networks?limit=3{order}"), Value::Null).await;
        let (mut forward, mut back) = (ids(&page), Vec::new());
        while let Some(next) = link(&page, "next") {
            page = site.ok(ME, &format!("GET {next}"), Value::Null).await;
            forward.extend(ids(&page));
        }
        assert_eq!(forward, whole, "{order}");
        back.splice(0..0, ids(&page));
        while let Some(previous) = link(&page, "previous") {
            page = site.ok(ME, &format!("GET {previous}"), Value::Null).await;
            back.splice(0..0, ids(&page));
        }
        assert_eq!(back, whole, "{order}");
        let last = site.ok(ME, &format!("GET networks?limit=3&page_reverse=True{order}"), Value::Null).await;
        assert_eq!(ids(&last), whole[5..], "{order}");
        let beyond = site.ok(ME, &format!("GET {}", link(&last, "next").unwrap()), Value::Null).await;
        assert_eq!((ids(&beyond).len(), link(&beyond, "next")), (0, None), "{order}");
        let again = site.ok(ME, &format!("GET {}", link(&beyond, "previous").unwrap()), Value::Null).await;
        assert_eq!(ids(&again), whole[5..], "{order}");
    }
    assert_eq!(site.call(ME, "GET networks?sort_key=nonsense", Value::Null).await.0, 400);
    assert_eq!(site.call(ME, "GET networks?created_at=yesterday", Value::Null).await.0, 400);
    let created = site.ok(ME, "GET networks?name=n1", Value::Null).await["networks"][0]["created_at"].clone();
    let same = created.as_str().unwrap().replace('Z', "%2B0000");
    let found = site.ok(ME, &format!("GET networks?name=n1&created_at={same}"), Value::Null).await;
    assert_eq!(found["networks"].as_array().map(Vec::len), Some(2), "{same}");
    let named = site.ok(ME, "GET networks?name=n1&name=n2&fields=name&sort_key=name", Value::Null).await;
    assert_eq!(named["networks"], json!([{ "name": "n1" }, { "name": "n1" }, { "name": "n2" }, { "name": "n2" }]));
    assert_eq!(ids(&site.ok(OTHER, "GET networks?name=n1", Value::Null).await), Vec::<String>::new());
    let own = ids(&site.ok(ME, "GET networks?name=n1", Value::Null).await);
    assert_eq!(site.call(OTHER, &format!("GET networks?marker={}", own[0]), Value::Null).await.0, 400);
}

#[tokio::test]
async fn rules_are_listed_in_pages_by_id() {
    let site = site().await;
    for project in [ME, OTHER] {
        site.ok(project, "POST security-groups", json!({ "security_group": { "name": "web" } })).await;
    }
    let rules = |answer: &Value| -> Vec<String> {
        let rules = answer["security_group_rules"].as_array().unwrap();
        rules.iter().map(|it| it["id"].as_str().unwrap().to_owned()).collect()
    };
    for (requester, count) in [(ME, 6), (OTHER, 6), (ADMIN, 16)] {
        let all = rules(&site.ok(requester, "GET security-group-rules", Value::Null).await);
        assert!(all.len() == count && all.is_sorted(), "{requester}: {all:?}");
        let page = format!("GET security-group-rules?limit=2&marker={}", all[1]);
        assert_eq!(rules(&site.ok(requester, &page, Value::Null).await), all[2..4]);
        let back = format!("GET security-group-rules?limit=2&page_reverse=True&marker={}", all[4]);
        assert_eq!(rules(&site.ok(requester, &back, Value::Null).await), all[2..4]);
    }
}

#[tokio::test]
async fn dhcp_options_of_a_port_are_set_changed_and_removed() {
    let site = site().await;
    let network = site.network().await;
    let option = |name: &str, value: Value| json!({ "opt_name": name, "opt_value": value });
    let set = |options: Value| json!({ "port": { "extra_dhcp_opts": options } });
    let mut new = set(json!([option("bootfile-name", json!("a")), option("66", json!("10.0.0.1"))]));
    new["port"]["network_id"] = json!(network);
    let port = site.ok(ME, "POST ports", new).await["port"].clone();
    assert_eq!(port["extra_dhcp_opts"][1], json!({ "opt_name": "bootfile-name", "opt_value": "a", "ip_version": 4 }));
    let line = format!("PUT ports/{}", port["id"].as_str().unwrap());
    let changed =
        site.ok(ME, &line, set(json!([option("bootfile-name", json!("b")), option("66", Value::Null)]))).await;
    let left = json!([{ "opt_name": "bootfile-name", "opt_value": "b", "ip_version": 4 }]);
    assert_eq!(changed["port"]["extra_dhcp_opts"], left);
    assert_eq!(site.ok(ME, &line, set(json!([]))).await["port"]["extra_dhcp_opts"], left);
    let by_number = site.ok(ME, &line, set(json!([option("67", json!("b"))]))).await;
    assert_eq!(by_number["port"]["extra_dhcp_opts"], json!([{ "opt_name": "67", "opt_value": "b", "ip_version": 4 }]));
    // Terraform's own tests set names that no DHCP server knows, and compare the response.
    let unknown = site.ok(ME, &line, set(json!([option("optionA", json!("a")), option("67", Value::Null)]))).await;
    assert_eq!(
        unknown["port"]["extra_dhcp_opts"],
        json!([{ "opt_name": "optionA", "opt_value": "a", "ip_version": 4 }])
    );
    for (options, refusal) in [
        (json!([option("domain-search", json!("example.org"))]), "400 InvalidInput"),
        (json!([option("colour", json!("r".repeat(250)))]), "400 InvalidInput"),
        (json!([option("mtu", json!("much"))]), "400 InvalidInput"),
        (json!([option("domain-name", json!("x".repeat(250)))]), "400 InvalidInput"),
        (json!([{ "opt_name": "mtu", "opt_value": "1400", "ip_version": 6 }]), "400 InvalidInput"),
        (json!([{ "opt_value": "1400" }]), "400 InvalidInput"),
    ] {
        assert_eq!(site.refused(ME, &line, set(options.clone())).await, refusal, "{options}");
    }
}
