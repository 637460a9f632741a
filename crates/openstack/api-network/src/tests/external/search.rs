//! Searches by address, and the filters that have an index.

use super::*;

#[tokio::test]
async fn address_finds_its_port_router_and_floating_ip() {
    let site = site().await;
    let public = site.external("public", "203.0.113.0/24").await;
    let (network, router) = (site.network().await, site.router(&public).await);
    let subnet = site.subnet(&network, "10.1.0.0/24").await;
    site.subnet(&network, "fd00:1::/64").await;
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let line = format!("PUT routers/{}/add_router_interface", text(&router["id"]));
    let interface = text(&site.ok(ME, &line, json!({ "subnet_id": subnet["id"] })).await["port_id"]);
    let fixed = json!([{ "ip_address": "10.1.0.12" }, { "ip_address": "fd00:1::12" }]);
    let port = json!({ "port": { "network_id": network, "name": "Uplink", "fixed_ips": fixed } });
    let port = site.ok(ME, "POST ports", port).await["port"].clone();
    let floating = json!({ "floating_network_id": public, "port_id": port["id"], "fixed_ip_address": "10.1.0.12" });
    let floating = site.ok(ME, "POST floatingips", json!({ "floatingip": floating })).await["floatingip"].clone();
    let gateway = text(&router["external_gateway_info"]["external_fixed_ips"][0]["ip_address"]);
    let (mac, group) = (text(&port["mac_address"]), text(&port["security_groups"][0]));
    let address = text(&floating["floating_ip_address"]);
    let [port, router, floating, subnet] = [port, router, floating, subnet].map(|it| text(&it["id"]));
    for (query, expected) in [
        ("ports?mainstay:search=10.1.0.1".to_owned(), &interface),
        ("ports?mainstay:search=FD00:1:0:0:0:0:0:0012".to_owned(), &port),
        ("ports?mainstay:search=PLI".to_owned(), &port),
        (format!("ports?mainstay:search={}", mac.replace(':', "-").to_uppercase()), &port),
        (format!("ports?mainstay:search={}", &interface[..13]), &interface),
        (format!("ports?mac_address={mac}"), &port),
        ("ports?fixed_ips=ip_address%3D10.1.0.1".to_owned(), &interface),
        ("ports?device_owner=network:router_interface&device_owner=other".to_owned(), &interface),
        (format!("ports?security_groups={group}&project_id=p1"), &port),
        ("routers?mainstay:search=10.1.0.1".to_owned(), &router),
        (format!("routers?mainstay:search={gateway}"), &router),
        ("subnets?mainstay:search=10.1.0.0/24".to_owned(), &subnet),
        (format!("floatingips?mainstay:search={address}&sort_key=floating_ip_address"), &floating),
        ("floatingips?mainstay:search=10.1.0.".to_owned(), &floating),
        (format!("floatingips?router_id={router}"), &floating),
        (format!("floatingips?port_id={port}&port_id={interface}"), &floating),
    ] {
        // A short list is read in order, and an administrator's through the indexes.
        for (token, count) in [(ME, 1), (ADMIN, 1), (OTHER, 0)] {
            let found = site.ok(token, &format!("GET {query}"), Value::Null).await;
            assert_eq!(ids(&found), [expected.as_str()][..count], "{token} {query}");
        }
    }
}
