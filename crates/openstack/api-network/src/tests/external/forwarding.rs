//! Port forwardings, with the requests of the `openstack` client, Terraform and Tempest.

use super::*;

fn id(object: &Value) -> &str {
    object["id"].as_str().unwrap()
}

/// A forwarding of TCP port 2222 to port 22 of `port`, with these attributes replaced.
fn forwarding(port: &Value, changes: Value) -> Value {
    let mut new = json!({
        "protocol": "tcp", "external_port": 2222, "internal_port": 22,
        "internal_port_id": port["id"], "internal_ip_address": port["fixed_ips"][0]["ip_address"],
    });
    new.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    json!({ "port_forwarding": new })
}

fn ranges(external: &str, internal: &str) -> Value {
    json!({ "external_port": null, "internal_port": null, "external_port_range": external, "internal_port_range": internal })
}

impl Site {
    /// The path and the body of a request that creates a forwarding.
    pub(in crate::tests) async fn forwarding_request(&self) -> (String, Value) {
        map_physical_networks(self).await;
        let RoutedPort { port, public, .. } = self.routed_port().await;
        let ip = self.floating(&public, &Value::Null).await;
        (format!("floatingips/{}/port_forwardings", id(&ip)), forwarding(&port, json!({})))
    }
}

#[tokio::test]
async fn forwarding_is_created_listed_changed_and_deleted() {
    let site = site().await;
    let RoutedPort { port, router, public, .. } = site.routed_port().await;
    let ip = format!("floatingips/{}", id(&site.floating(&public, &Value::Null).await));
    let all = format!("{ip}/port_forwardings");
    let (status, created) =
        site.call(ME, &format!("POST {all}"), forwarding(&port, json!({ "description": "ssh" }))).await;
    let (created, fixed) = (&created["port_forwarding"], &port["fixed_ips"][0]["ip_address"]);
    let mut expected = json!({
        "id": created["id"], "protocol": "tcp", "external_port": 2222, "internal_port": 22,
        "internal_port_id": port["id"], "internal_ip_address": fixed,
    });
    let shown = site.ok(ME, &format!("GET {ip}"), Value::Null).await["floatingip"].clone();
    assert_eq!(shown["port_forwardings"], json!([expected]));
    assert_eq!((&shown["router_id"], &shown["port_id"]), (&json!(router), &Value::Null));
    for (name, value) in
        [("external_port_range", "2222:2222"), ("internal_port_range", "22:22"), ("description", "ssh")]
    {
        expected[name] = json!(value);
    }
    assert_eq!((status, created), (201, &expected));

    let range = site.ok(ME, &format!("POST {all}"), forwarding(&port, ranges("80:82", "8080:8082"))).await;
    let range = &range["port_forwarding"];
    assert_eq!((&range["external_port"], &range["internal_port_range"]), (&Value::Null, &json!("8080:8082")));
    for (query, found) in [("external_port=2222&protocol=TCP", id(created)), ("external_port_range=80:82", id(range))] {
        assert_eq!(ids(&site.ok(READER, &format!("GET {all}?{query}"), Value::Null).await), [found]);
    }
    let first = site.ok(ME, &format!("GET {all}?limit=1"), Value::Null).await;
    let next = first["port_forwardings_links"][0]["href"].as_str().unwrap().split_once("v2.0/").unwrap().1;
    let second = site.ok(ME, &format!("GET {next}"), Value::Null).await;
    assert!(id(&first["port_forwardings"][0]) < id(&second["port_forwardings"][0]));

    let one = format!("{all}/{}", id(created));
    let change = json!({ "port_forwarding": { "internal_port": "3333", "protocol": "udp" } });
    site.ok(ME, &format!("PUT {one}"), change).await;
    let changed = site.ok(ME, &format!("GET {one}"), Value::Null).await["port_forwarding"].clone();
    let shown = ["internal_port", "external_port", "protocol", "description"].map(|name| &changed[name]);
    assert_eq!(json!(shown), json!([3333, 2222, "udp", "ssh"]));
    for line in [format!("GET {all}"), format!("GET {one}"), format!("DELETE {one}")] {
        assert_eq!(site.refused(OTHER, &line, Value::Null).await, "404 FloatingIPNotFound");
    }
    assert_eq!(site.refused(READER, &format!("DELETE {one}"), Value::Null).await, "403 PolicyNotAuthorized");

    assert_eq!(site.refused(ME, &format!("DELETE {ip}"), Value::Null).await, "409 FipInUseByPortForwarding");
    for deleted in [created, range] {
        assert_eq!(site.call(ME, &format!("DELETE {all}/{}", id(deleted)), Value::Null).await.0, 204);
    }
    assert_eq!(site.refused(ME, &format!("GET {one}"), Value::Null).await, "404 PortForwardingNotFound");
    site.ok(ME, &format!("DELETE {ip}"), Value::Null).await;
}

#[tokio::test]
async fn conflicting_forwardings_are_refused() {
    let site = site().await;
    let RoutedPort { port, subnet, router, public } = site.routed_port().await;
    let ip = format!("floatingips/{}", id(&site.floating(&public, &Value::Null).await));
    let post = format!("POST {ip}/port_forwardings");
    site.ok(ME, &post, forwarding(&port, json!({}))).await;
    let new_port = async |network: Value| {
        site.ok(ME, "POST ports", json!({ "port": { "network_id": network } })).await["port"].clone()
    };
    let associated = new_port(port["network_id"].clone()).await;
    let taken = site.floating(&public, &associated["id"]).await;
    let apart = site.network().await;
    site.subnet(&apart, "10.2.0.0/24").await;
    let unrouted = new_port(json!(apart)).await;
    let free = json!({ "external_port": 1, "internal_port": 1 });
    for (body, expected) in [
        (forwarding(&port, json!({ "internal_port": 23 })), "400 BadRequest"),
        (forwarding(&port, json!({ "external_port": 2223 })), "400 BadRequest"),
        (forwarding(&port, ranges("2000:2300", "2000:2300")), "400 BadRequest"),
        (forwarding(&port, ranges("80:82", "90:91")), "400 BadRequest"),
        (forwarding(&port, ranges("82:80", "90")), "400 HTTPBadRequest"),
        (forwarding(&port, ranges("10000:20000", "10001:20001")), "409 OverQuota"),
        (forwarding(&port, json!({ "external_port": null })), "400 InvalidInput"),
        (forwarding(&port, json!({ "external_port_range": "1:2" })), "400 InvalidInput"),
        (forwarding(&port, json!({ "protocol": "sctp" })), "501 HTTPNotImplemented"),
        (forwarding(&port, json!({ "protocol": "udp", "internal_ip_address": "10.9.9.9" })), "400 BadRequest"),
        (forwarding(&unrouted, free.clone()), "400 BadRequest"),
        (forwarding(&associated, free.clone()), "409 PortHasBindingFloatingIP"),
    ] {
        assert_eq!(site.refused(ME, &post, body.clone()).await, expected, "{body}");
    }
    site.ok(ME, &post, forwarding(&port, json!({ "protocol": "udp" }))).await;
    site.ok(ME, &post, forwarding(&port, ranges("10000:60000", "10000:60000"))).await;

    let taken = format!("floatingips/{}", id(&taken));
    let interface = json!({ "subnet_id": subnet });
    for (line, body, expected) in [
        (format!("POST {taken}/port_forwardings"), forwarding(&port, free), "409 FloatingIPPortAlreadyAssociated"),
        (format!("PUT {taken}"), association(port["id"].clone()), "400 BadRequest"),
        (format!("PUT {ip}"), association(associated["id"].clone()), "409 FipInUseByPortForwarding"),
    ] {
        assert_eq!(site.refused(ME, &line, body).await, expected, "{line}");
    }
    site.ok(ME, &format!("DELETE {taken}"), Value::Null).await;
    let remove = format!("PUT routers/{router}/remove_router_interface");
    assert_eq!(site.refused(ME, &remove, interface).await, "409 RouterInterfaceInUseByFloatingIP");
    let clear = site.refused(ME, &format!("PUT routers/{router}"), gateway(json!({}))).await;
    assert_eq!(clear, "409 RouterExternalGatewayInUseByFloatingIp");
}

#[tokio::test]
async fn forwardings_end_with_their_address_or_port() {
    let site = site().await;
    let RoutedPort { port, router, public, .. } = site.routed_port().await;
    let other =
        site.ok(ME, "POST ports", json!({ "port": { "network_id": port["network_id"] } })).await["port"].clone();
    let ip = format!("floatingips/{}", id(&site.floating(&public, &Value::Null).await));
    for (to, external) in [(&port, 1), (&other, 2)] {
        site.ok(ME, &format!("POST {ip}/port_forwardings"), forwarding(to, json!({ "external_port": external }))).await;
    }
    let shown = async || site.ok(ME, &format!("GET {ip}"), Value::Null).await["floatingip"].clone();
    site.ok(ME, &format!("PUT ports/{}", id(&port)), json!({ "port": { "fixed_ips": [] } })).await;
    let left = shown().await["port_forwardings"].clone();
    assert_eq!((left.as_array().unwrap().len(), &left[0]["external_port"]), (1, &json!(2)));
    site.ok(ME, &format!("DELETE ports/{}", id(&other)), Value::Null).await;
    let shown = shown().await;
    assert_eq!((&shown["port_forwardings"], &shown["router_id"]), (&json!([]), &Value::Null));
    site.ok(ME, &format!("PUT routers/{router}"), gateway(json!({}))).await;
}
