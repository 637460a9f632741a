//! External connectivity: external networks, router gateways and floating IPs.

mod forwarding;
mod qos;
mod search;

use config::{ChangeRequest, Scope, Slot};

use super::*;

/// A site whose nodes reach physical networks.
async fn site() -> Site {
    let site = super::site().await;
    map_physical_networks(&site).await;
    site
}

pub(super) async fn map_physical_networks(site: &Site) {
    let slot = Slot { key: "network.physnets".into(), scope: Scope::Zone("nova".into()) };
    let bridges = "public:br-ex, one:br-1, two:br-2, lan:br-lan, dmz:br-dmz";
    config::change(&site.world, site.cloud.view(), "operator", &ChangeRequest::Set(slot, bridges.into()))
        .await
        .unwrap();
}

impl Site {
    /// Creates an external network with a subnet, as an administrator. Returns its id.
    async fn external(&self, name: &str, cidr: &str) -> String {
        let network = json!({ "network": {
            "name": name, "router:external": true,
            "provider:network_type": "flat", "provider:physical_network": name,
        } });
        let network = self.ok(ADMIN, "POST networks", network).await["network"]["id"].as_str().unwrap().to_owned();
        let mut subnet = json!({ "network_id": network, "cidr": cidr, "ip_version": 4, "enable_dhcp": false });
        subnet.as_object_mut().unwrap().extend(picked(cidr));
        self.ok(ADMIN, "POST subnets", json!({ "subnet": subnet })).await;
        network
    }
}

/// The ids in a list response.
fn ids(answer: &Value) -> Vec<&str> {
    let all = answer.as_object().unwrap().values().next().unwrap().as_array().unwrap();
    all.iter().map(|it| it["id"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn external_network_is_visible_but_needs_sharing() {
    let site = site().await;
    let own = site.network().await;
    let public = site.external("public", "203.0.113.0/24").await;
    for (query, expected) in [("?router:external=true", &[&public][..]), ("?router%3Aexternal=False", &[&own])] {
        assert_eq!(ids(&site.ok(ME, &format!("GET networks{query}"), Value::Null).await), expected, "{query}");
    }
    let seen = site.ok(ME, &format!("GET networks/{public}"), Value::Null).await["network"].clone();
    assert_eq!((&seen["router:external"], &seen["shared"]), (&json!(true), &json!(false)));
    assert_eq!(seen.get("provider:physical_network"), None);
    let subnets = site.ok(ME, "GET subnets?router:external=true", Value::Null).await;
    assert_eq!(json!(ids(&subnets)), seen["subnets"]);
    let port = json!({ "port": { "network_id": public } });
    assert_eq!(site.refused(ME, "POST ports", port.clone()).await, "403 PolicyNotAuthorized");
    site.ok(ADMIN, &format!("PUT networks/{public}"), json!({ "network": { "shared": true } })).await;
    site.ok(ME, "POST ports", port).await;
}

#[tokio::test]
async fn provider_segment_belongs_to_one_network() {
    let site = site().await;
    let new = |kind: &str, physical: &str, number: Value| {
        json!({ "network": { "provider:network_type": kind, "provider:physical_network": physical,
                             "provider:segmentation_id": number } })
    };
    let flat = site.ok(ADMIN, "POST networks", new("flat", "lan", Value::Null)).await["network"].clone();
    assert_eq!((&flat["provider:network_type"], &flat["provider:segmentation_id"]), (&json!("flat"), &Value::Null));
    let vlan = site.ok(ADMIN, "POST networks", new("vlan", "lan", json!("7"))).await["network"].clone();
    assert_eq!((&vlan["provider:physical_network"], &vlan["provider:segmentation_id"]), (&json!("lan"), &json!(7)));
    // Terraform sends it this way, with 0 for no number.
    let segment = |kind: &str, number: u16| {
        json!({ "network": { "segments": [{ "provider:network_type": kind, "provider:physical_network": "dmz",
                                            "provider:segmentation_id": number }] } })
    };
    let flat_dmz = site.ok(ADMIN, "POST networks", segment("flat", 0)).await["network"].clone();
    assert_eq!(flat_dmz["provider:physical_network"], "dmz");
    let own = site.ok(ADMIN, "POST networks", new("vxlan", "", Value::Null)).await["network"].clone();
    assert_eq!((&own["provider:network_type"], &own["provider:physical_network"]), (&json!("vxlan"), &Value::Null));
    let both = json!({ "networks": [segment("vlan", 8)["network"], segment("vlan", 8)["network"]] });
    let alone = json!({ "network": { "router:external": true } });
    // Some clients create an external network without a provider segment.
    let created = site.ok(ADMIN, "POST networks", alone.clone()).await;
    assert_eq!(created["network"]["router:external"], true);
    for (requester, body, refusal) in [
        (ADMIN, new("flat", "lan", Value::Null), "409 FlatNetworkInUse"),
        (ADMIN, new("vlan", "lan", json!(7)), "409 VlanIdInUse"),
        (ADMIN, both, "409 VlanIdInUse"),
        (ADMIN, new("vlan", "lan", Value::Null), "400 InvalidInput"),
        (ADMIN, new("vlan", "lan", json!(4095)), "400 InvalidInput"),
        (ADMIN, new("vlan", "lan", json!(70_000)), "400 InvalidInput"),
        (ADMIN, new("flat", "attic", Value::Null), "400 InvalidInput"),
        (ADMIN, new("flat", "", Value::Null), "400 InvalidInput"),
        (ADMIN, new("geneve", "", json!(9)), "400 InvalidInput"),
        (ME, alone, "403 PolicyNotAuthorized"),
        (ME, new("vlan", "lan", json!(9)), "403 PolicyNotAuthorized"),
        (ME, new("vxlan", "", Value::Null), "403 PolicyNotAuthorized"),
    ] {
        assert_eq!(site.refused(requester, "POST networks", body.clone()).await, refusal, "{body}");
    }
    site.ok(ADMIN, &format!("DELETE networks/{}", flat["id"].as_str().unwrap()), Value::Null).await;
    site.ok(ADMIN, "POST networks", new("flat", "lan", Value::Null)).await;
}

#[tokio::test]
async fn there_is_one_default_external_network() {
    let site = site().await;
    let (one, two) = (site.external("one", "203.0.113.0/24").await, site.external("two", "198.51.100.0/24").await);
    let set = |change: Value| json!({ "network": change });
    let is_default = |yes: bool| set(json!({ "is_default": yes }));
    site.ok(ADMIN, &format!("PUT networks/{one}"), is_default(true)).await;
    let line = format!("PUT networks/{two}");
    assert_eq!(site.refused(ADMIN, &line, is_default(true)).await, "409 DefaultExternalNetworkExists");
    assert_eq!(ids(&site.ok(ME, "GET networks?is_default=true", Value::Null).await), [&one]);
    let inside = site.ok(ADMIN, &format!("PUT networks/{one}"), set(json!({ "router:external": false }))).await;
    assert_eq!(inside["network"]["is_default"], false);
    site.ok(ADMIN, &line, is_default(true)).await;
    site.ok(ADMIN, &format!("DELETE networks/{two}"), Value::Null).await;
    let own = site.network().await;
    for (requester, change, refusal) in [
        (ADMIN, is_default(true), "400 InvalidInput"),
        (ME, set(json!({ "router:external": true })), "403 PolicyNotAuthorized"),
    ] {
        assert_eq!(site.refused(requester, &format!("PUT networks/{own}"), change.clone()).await, refusal, "{change}");
    }
}

impl Site {
    /// A router of [`ME`] with its gateway on `network`.
    async fn router(&self, network: &str) -> Value {
        let router = json!({ "router": { "name": "r", "external_gateway_info": { "network_id": network } } });
        self.ok(ME, "POST routers", router).await["router"].clone()
    }
}

fn gateway(info: Value) -> Value {
    json!({ "router": { "external_gateway_info": info } })
}

#[tokio::test]
async fn router_gateway_is_set_changed_and_cleared() {
    let site = site().await;
    let (one, two) = (site.external("one", "203.0.113.0/24").await, site.external("two", "198.51.100.0/24").await);
    let router = site.router(&one).await;
    let (id, info) = (router["id"].as_str().unwrap(), &router["external_gateway_info"]);
    assert_eq!((&info["network_id"], &info["enable_snat"]), (&json!(one), &json!(true)));
    let address = info["external_fixed_ips"][0]["ip_address"].as_str().unwrap();
    assert!(address.starts_with("203.0.113."), "{info}");
    assert_eq!(
        site.ok(ME, "GET ports", Value::Null).await["ports"],
        json!([]),
        "the gateway port belongs to no project"
    );
    let port = site.ok(ADMIN, &format!("GET ports?device_id={id}"), Value::Null).await["ports"][0].clone();
    let shown = [&port["device_owner"], &port["project_id"], &port["status"], &port["fixed_ips"]];
    assert_eq!(shown, [&json!("network:router_gateway"), &json!(""), &json!("ACTIVE"), &info["external_fixed_ips"]]);
    let port = format!("ports/{}", port["id"].as_str().unwrap());
    assert_eq!(site.refused(ADMIN, &format!("DELETE {port}"), Value::Null).await, "409 ServicePortInUse");
    assert_eq!(site.refused(ADMIN, &format!("DELETE networks/{one}"), Value::Null).await, "409 NetworkInUse");
    let inside = json!({ "network": { "router:external": false } });
    assert_eq!(site.refused(ADMIN, &format!("PUT networks/{one}"), inside).await, "409 ExternalNetworkInUse");

    let line = format!("PUT routers/{id}");
    let same = site.ok(ME, &line, gateway(json!({ "network_id": one, "external_fixed_ips": [] }))).await;
    assert_eq!(same["router"]["external_gateway_info"], *info, "its address stays");
    let chosen =
        json!({ "network_id": one, "enable_snat": false, "external_fixed_ips": [{ "ip_address": "203.0.113.77" }] });
    assert_eq!(site.refused(ME, &line, gateway(chosen.clone())).await, "403 PolicyNotAuthorized");
    let changed = site.ok(ADMIN, &line, gateway(chosen)).await["router"]["external_gateway_info"].clone();
    assert_eq!(changed["external_fixed_ips"][0]["ip_address"], "203.0.113.77");
    assert_eq!(changed["enable_snat"], false);
    let moved = site.ok(ME, &line, gateway(json!({ "network_id": two }))).await["router"].clone();
    let address = moved["external_gateway_info"]["external_fixed_ips"][0]["ip_address"].as_str().unwrap();
    assert!(address.starts_with("198.51.100."), "{moved}");
    site.ok(ADMIN, &format!("DELETE networks/{one}"), Value::Null).await;
    for nothing in [json!({}), Value::Null] {
        site.ok(ME, &line, gateway(json!({ "network_id": two }))).await;
        assert_eq!(site.ok(ME, &line, gateway(nothing)).await["router"]["external_gateway_info"], Value::Null);
        assert_eq!(site.ok(ADMIN, "GET ports", Value::Null).await["ports"], json!([]));
    }
    site.ok(ME, &line, gateway(json!({ "network_id": two }))).await;
    site.ok(ME, &format!("DELETE routers/{id}"), Value::Null).await;
    site.ok(ADMIN, &format!("DELETE networks/{two}"), Value::Null).await;
}

#[tokio::test]
async fn gateways_are_refused_as_neutron_does() {
    let site = site().await;
    let public = site.external("public", "203.0.113.0/29").await;
    let inner = site.network().await;
    let subnet = site.subnet(&inner, "203.0.113.0/24").await;
    let other = site.subnet(&inner, "10.1.0.0/24").await;
    let router = site.ok(ME, "POST routers", json!({ "router": {} })).await["router"]["id"].clone();
    let line = format!("PUT routers/{}", router.as_str().unwrap());
    let interface = json!({ "subnet_id": subnet["id"] });
    site.ok(ME, &format!("{line}/add_router_interface"), interface.clone()).await;
    let named = |address: Value| gateway(json!({ "network_id": public, "external_fixed_ips": [address] }));
    for (requester, body, refusal) in [
        (ME, gateway(json!({ "network_id": inner })), "400 BadRequest"),
        (ME, gateway(json!({ "network_id": router })), "404 NetworkNotFound"),
        (ME, gateway(json!({ "enable_snat": true })), "400 HTTPBadRequest"),
        // The ranges overlap.
        (ME, gateway(json!({ "network_id": public })), "400 BadRequest"),
        (ADMIN, named(json!({ "ip_address": "203.0.113.1" })), "400 BadRequest"),
        (ADMIN, named(json!({ "subnet_id": other["id"] })), "400 BadRequest"),
        // Terraform then tries the next subnet.
        (ADMIN, named(json!({ "subnet_id": router })), "404 SubnetNotFound"),
    ] {
        assert_eq!(site.refused(requester, &line, body.clone()).await, refusal, "{body}");
    }
    site.ok(ME, &format!("{line}/remove_router_interface"), interface.clone()).await;
    site.ok(ME, &line, gateway(json!({ "network_id": public }))).await;
    assert_eq!(site.refused(ME, &format!("{line}/add_router_interface"), interface).await, "400 BadRequest");
    for _ in 0..4 {
        site.router(&public).await;
    }
    let full = gateway(json!({ "network_id": public }));
    assert_eq!(site.refused(ME, "POST routers", full).await, "409 IpAddressGenerationFailure");
}

#[tokio::test]
async fn routes_need_a_connected_next_hop() {
    let site = site().await;
    let public = site.external("public", "203.0.113.0/24").await;
    let network = site.network().await;
    let subnet = site.subnet(&network, "10.1.0.0/24").await;
    let router = site.ok(ME, "POST routers", json!({ "router": {} })).await["router"]["id"].clone();
    let line = format!("PUT routers/{}", router.as_str().unwrap());
    let interface = json!({ "subnet_id": subnet["id"] });
    site.ok(ME, &format!("{line}/add_router_interface"), interface.clone()).await;
    let route = |to: &str, by: &str| json!({ "destination": to, "nexthop": by });
    let routes = |all: &[Value]| json!({ "router": { "routes": all } });
    let (one, two) = (route("10.9.0.0/16", "10.1.0.9"), route("0.0.0.0/1", "203.0.113.9"));

    let many: Vec<Value> = (0..31).map(|number| route(&format!("10.{number}.0.0/16"), "10.1.0.9")).collect();
    for (all, refusal) in [
        (&[two.clone()][..], "400 InvalidRoutes"),
        (&[route("10.9.0.0/16", "10.1.0.1")], "400 InvalidRoutes"),
        (&[route("fd00::/64", "10.1.0.9")], "400 InvalidRoutes"),
        (&[one.clone(), one.clone()], "400 InvalidRoutes"),
        (&[route("10.9.0.0", "10.1.0.9")], "400 HTTPBadRequest"),
        (&many, "400 RoutesExhausted"),
    ] {
        assert_eq!(site.refused(ME, &line, routes(all)).await, refusal, "{all:?}");
    }
    site.ok(ME, &line, gateway(json!({ "network_id": public }))).await;
    let added = site.ok(ME, &format!("{line}/add_extraroutes"), routes(std::slice::from_ref(&one))).await;
    assert_eq!(added["router"]["routes"], json!([one]));
    // Adding existing routes changes nothing.
    let both = routes(&[one.clone(), two.clone()]);
    for _ in 0..2 {
        let added = site.ok(ME, &format!("{line}/add_extraroutes"), both.clone()).await["router"].clone();
        assert_eq!((&added["routes"], &added["revision_number"]), (&json!([one, two]), &json!(5)));
    }
    assert_eq!(site.refused(ME, &line, gateway(json!({}))).await, "400 InvalidRoutes");
    let remove = format!("{line}/remove_router_interface");
    assert_eq!(site.refused(ME, &remove, interface.clone()).await, "409 RouterInterfaceInUseByRoute");
    for _ in 0..2 {
        let left = site.ok(ME, &format!("{line}/remove_extraroutes"), routes(std::slice::from_ref(&one))).await;
        assert_eq!(left["router"]["routes"], json!([two]));
    }
    site.ok(ME, &remove, interface).await;
    assert_eq!(site.ok(ME, &line, routes(&[])).await["router"]["routes"], json!([]));
    site.ok(ME, &line, gateway(json!({}))).await;
}

/// A port of [`ME`] behind a router with an external gateway.
struct RoutedPort {
    port: Value,
    subnet: Value,
    router: String,
    public: String,
}

impl Site {
    async fn routed_port(&self) -> RoutedPort {
        let public = self.external("public", "203.0.113.0/24").await;
        let network = self.network().await;
        let subnet = self.subnet(&network, "10.1.0.0/24").await["id"].clone();
        let router = self.router(&public).await["id"].as_str().unwrap().to_owned();
        let interface = json!({ "subnet_id": subnet });
        self.ok(ME, &format!("PUT routers/{router}/add_router_interface"), interface).await;
        let port = self.ok(ME, "POST ports", json!({ "port": { "network_id": network } })).await["port"].clone();
        RoutedPort { port, subnet, router, public }
    }

    /// A floating IP of [`ME`] associated with `port`.
    async fn floating(&self, public: &str, port: &Value) -> Value {
        let new = json!({ "floatingip": { "floating_network_id": public, "port_id": port } });
        self.ok(ME, "POST floatingips", new).await["floatingip"].clone()
    }
}

fn association(to: Value) -> Value {
    json!({ "floatingip": { "port_id": to } })
}

#[tokio::test]
async fn teardown_works_in_terraform_order() {
    let site = site().await;
    let RoutedPort { port, subnet, router, public } = site.routed_port().await;
    let floating = site.floating(&public, &port["id"]).await;
    let shown = [&floating["port_id"], &floating["fixed_ip_address"], &floating["router_id"], &floating["status"]];
    // No node has confirmed it.
    assert_eq!(shown, [&port["id"], &port["fixed_ips"][0]["ip_address"], &json!(router), &json!("DOWN")]);
    assert_eq!(floating["port_details"]["mac_address"], port["mac_address"]);
    let address = floating["floating_ip_address"].as_str().unwrap();
    assert!(address.starts_with("203.0.113."), "{floating}");
    let line = format!("floatingips/{}", floating["id"].as_str().unwrap());
    site.ok(ME, &format!("PUT {line}/tags"), json!({ "tags": ["web"] })).await;
    for query in [format!("floating_ip_address={address}"), "tags=web".into(), "status=DOWN&sort_key=id".into()] {
        assert_eq!(ids(&site.ok(ME, &format!("GET floatingips?{query}"), Value::Null).await).len(), 1, "{query}");
    }
    assert_eq!(site.ok(OTHER, "GET floatingips", Value::Null).await["floatingips"], json!([]));
    assert_eq!(site.refused(OTHER, &format!("GET {line}"), Value::Null).await, "404 FloatingIPNotFound");

    // Resources that a floating IP needs cannot be removed.
    let interface = json!({ "subnet_id": subnet });
    let without = format!("PUT routers/{router}/remove_router_interface");
    assert_eq!(site.refused(ME, &without, interface.clone()).await, "409 RouterInterfaceInUseByFloatingIP");
    let close = site.refused(ME, &format!("PUT routers/{router}"), gateway(json!({}))).await;
    assert_eq!(close, "409 RouterExternalGatewayInUseByFloatingIp");
    assert_eq!(site.refused(ME, &format!("DELETE routers/{router}"), Value::Null).await, "409 RouterInUse");

    let off = site.ok(ME, &format!("PUT {line}"), association(Value::Null)).await["floatingip"].clone();
    assert_eq!([&off["port_id"], &off["router_id"], &off["status"]], [&Value::Null, &Value::Null, &json!("DOWN")]);
    site.ok(ME, &format!("DELETE {line}"), Value::Null).await;
    site.ok(ME, &format!("DELETE ports/{}", port["id"].as_str().unwrap()), Value::Null).await;
    site.ok(ME, &without, interface).await;
    site.ok(ME, &format!("DELETE routers/{router}"), Value::Null).await;
    site.ok(ME, &format!("DELETE networks/{}", port["network_id"].as_str().unwrap()), Value::Null).await;
    site.ok(ADMIN, &format!("DELETE networks/{public}"), Value::Null).await;
    let used = site.ok(ME, "GET quotas/p1/details", Value::Null).await["quota"].clone();
    for resource in ["floatingip", "port", "router", "network"] {
        assert_eq!(used[resource]["used"], 0, "{resource}");
    }
}

#[tokio::test]
async fn floating_ips_are_refused_as_neutron_does() {
    let site = site().await;
    let RoutedPort { port, subnet, public, .. } = site.routed_port().await;
    let island = site.network().await;
    site.subnet(&island, "10.2.0.0/24").await;
    let alone = site.ok(ME, "POST ports", json!({ "port": { "network_id": island } })).await["port"]["id"].clone();
    let two = json!([{ "subnet_id": subnet }, { "subnet_id": subnet }]);
    let double = json!({ "port": { "network_id": port["network_id"], "fixed_ips": two } });
    let double = site.ok(ME, "POST ports", double).await["port"].clone();
    let taken = site.floating(&public, &port["id"]).await;
    site.ok(ADMIN, "PUT quotas/p1", json!({ "quota": { "floatingip": 3 } })).await;
    let new = |more: Value| {
        let mut new = json!({ "floating_network_id": public });
        new.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({ "floatingip": new })
    };
    let address = &taken["floating_ip_address"];
    for (requester, more, refusal) in [
        (ME, json!({ "floating_network_id": island }), "400 BadRequest"),
        (ME, json!({ "port_id": alone }), "404 ExternalGatewayForFloatingIPNotFound"),
        (ME, json!({ "port_id": port["id"] }), "409 FloatingIPPortAlreadyAssociated"),
        (ME, json!({ "port_id": double["id"] }), "400 BadRequest"),
        (ME, json!({ "port_id": double["id"], "fixed_ip_address": "10.1.0.250" }), "400 BadRequest"),
        (ME, json!({ "fixed_ip_address": "10.1.0.9" }), "400 BadRequest"),
        (ME, json!({ "port_id": public }), "404 PortNotFound"),
        (OTHER, json!({ "port_id": port["id"] }), "404 PortNotFound"),
        (ME, json!({ "subnet_id": public }), "404 SubnetNotFound"),
        (ME, json!({ "floating_ip_address": "203.0.113.9" }), "403 PolicyNotAuthorized"),
        (ADMIN, json!({ "floating_ip_address": address }), "409 IpAddressAlreadyAllocated"),
        (ADMIN, json!({ "floating_ip_address": "203.0.113.1" }), "400 BadRequest"),
    ] {
        assert_eq!(site.refused(requester, "POST floatingips", new(more.clone())).await, refusal, "{more}");
    }
    for fixed in [0, 1] {
        let fixed = &double["fixed_ips"][fixed]["ip_address"];
        site.ok(ME, "POST floatingips", new(json!({ "port_id": double["id"], "fixed_ip_address": fixed }))).await;
    }
    assert_eq!(site.refused(ME, "POST floatingips", new(json!({}))).await, "409 OverQuota");
}

#[tokio::test]
async fn floating_ip_is_reassociated_and_outlives_port() {
    let site = site().await;
    let RoutedPort { port, subnet, router, public } = site.routed_port().await;
    let network = json!({ "port": { "network_id": port["network_id"] } });
    let second = site.ok(ME, "POST ports", network).await["port"].clone();
    let floating = site.floating(&public, &port["id"]).await;
    let line = format!("floatingips/{}", floating["id"].as_str().unwrap());
    let moved = site.ok(ME, &format!("PUT {line}"), association(second["id"].clone())).await["floatingip"].clone();
    assert_eq!(moved["fixed_ip_address"], second["fixed_ips"][0]["ip_address"]);
    let described = json!({ "floatingip": { "description": "web" } });
    let described = site.ok(ME, &format!("PUT {line}"), described).await["floatingip"].clone();
    assert_eq!((&described["port_id"], &described["description"]), (&second["id"], &json!("web")));
    let emptied = site.ok(ME, &format!("PUT {line}"), json!({ "floatingip": {} })).await;
    assert_eq!(emptied["floatingip"]["port_id"], Value::Null, "an empty update disassociates it");
    site.ok(ME, &format!("PUT {line}"), association(second["id"].clone())).await;
    // Removing the fixed IP, or deleting the port, disassociates the floating IP.
    let other = json!({ "port": { "fixed_ips": [{ "subnet_id": subnet, "ip_address": "10.1.0.200" }] } });
    site.ok(ME, &format!("PUT ports/{}", second["id"].as_str().unwrap()), other).await;
    assert_eq!(site.ok(ME, &format!("GET {line}"), Value::Null).await["floatingip"]["port_id"], Value::Null);
    site.ok(ME, &format!("PUT {line}"), association(port["id"].clone())).await;
    site.ok(ME, &format!("DELETE ports/{}", port["id"].as_str().unwrap()), Value::Null).await;
    let left = site.ok(ME, &format!("GET {line}"), Value::Null).await["floatingip"].clone();
    assert_eq!((&left["port_id"], &left["status"]), (&Value::Null, &json!("DOWN")));
    assert_eq!(left["floating_ip_address"], floating["floating_ip_address"]);
    site.ok(ME, &format!("PUT routers/{router}"), gateway(json!({}))).await;
}

#[tokio::test]
async fn repeated_request_creates_one_floating_ip() {
    let site = site().await;
    let public = site.external("public", "203.0.113.0/24").await;
    let family = Family { router: site.router.clone(), view: Arc::clone(site.cloud.view()) };
    for (path, body, id) in [
        ("floatingips", json!({ "floatingip": { "floating_network_id": public } }), "/floatingip/id"),
        ("routers", json!({ "router": { "external_gateway_info": { "network_id": public } } }), "/router/id"),
    ] {
        let (path, token) = (format!("/network/v2.0/{path}"), ME.to_owned());
        assert_idempotent(&family, &Case { path, token, headers: Vec::new(), body, id }).await;
    }
}

#[tokio::test]
async fn routers_get_ipv6_when_their_external_network_does() {
    let site = site().await;
    let public = site.external("public", "203.0.113.0/24").await;
    let gateway = json!({ "router": { "external_gateway_info": { "network_id": public } } });
    let router = site.ok(ME, "POST routers", gateway).await["router"]["id"].as_str().unwrap().to_owned();
    let addresses = async || {
        let shown = site.ok(ME, &format!("GET routers/{router}"), Value::Null).await["router"].clone();
        let ips = shown["external_gateway_info"]["external_fixed_ips"].as_array().unwrap().len();
        (ips, shown["revision_number"].as_u64().unwrap())
    };
    assert_eq!(addresses().await, (1, 1));
    let v6 =
        json!({ "subnet": { "network_id": public, "cidr": "2001:db8::/64", "ip_version": 6, "enable_dhcp": false } });
    site.ok(ADMIN, "POST subnets", v6).await;
    assert_eq!(addresses().await, (2, 2));
}

#[tokio::test]
async fn other_projects_subnet_is_reported_as_missing() {
    let site = site().await;
    let RoutedPort { subnet, public, .. } = site.routed_port().await;
    let floating = json!({ "floatingip": { "floating_network_id": public, "subnet_id": subnet } });
    assert_eq!(site.refused(OTHER, "POST floatingips", floating).await, "404 SubnetNotFound");
}
