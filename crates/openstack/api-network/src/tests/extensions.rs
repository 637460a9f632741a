//! Rules of single extensions: MTUs, provider attributes, rule protocols and default groups.

use super::*;

/// A created resource.
pub(super) struct Handle {
    pub(super) id: Value,
    pub(super) path: String,
    /// Its name in a body.
    name: &'static str,
}

impl Site {
    /// Creates a resource with this name in a body.
    pub(super) async fn add(&self, token: &str, name: &'static str, attributes: Value) -> Handle {
        let collection = to_collection(name);
        let created = self.ok(token, &format!("POST {collection}"), json!({ name: attributes })).await;
        let id = created[name]["id"].clone();
        Handle { path: format!("{collection}/{}", id.as_str().unwrap()), id, name }
    }

    /// The status of a creation.
    pub(super) async fn try_add(&self, token: &str, name: &str, attributes: Value) -> u16 {
        self.call(token, &format!("POST {}", to_collection(name)), json!({ name: attributes })).await.0
    }

    /// The status of an update.
    pub(super) async fn try_set(&self, token: &str, resource: &Handle, attributes: Value) -> u16 {
        self.call(token, &format!("PUT {}", resource.path), json!({ resource.name: attributes })).await.0
    }

    /// The status of a deletion.
    pub(super) async fn try_delete(&self, token: &str, resource: &Handle) -> u16 {
        self.call(token, &format!("DELETE {}", resource.path), Value::Null).await.0
    }

    /// The resource's attributes, or null if it is invisible. Its list must agree.
    pub(super) async fn look_at(&self, token: &str, resource: &Handle) -> Value {
        let shown = self.call(token, &format!("GET {}", resource.path), Value::Null).await.1[resource.name].clone();
        let listed = self.ok(token, &format!("GET {}?fields=id", to_collection(resource.name)), Value::Null).await;
        let count = listed.to_string().matches(resource.id.as_str().unwrap()).count();
        assert_eq!(count, usize::from(!shown.is_null()), "{token}: {}", resource.path);
        shown
    }
}

fn to_collection(name: &str) -> String {
    match name {
        "policy" => "qos/policies".to_owned(),
        "rbac_policy" => "rbac-policies".to_owned(),
        _ => format!("{}s", name.replace('_', "-")),
    }
}

pub(super) fn subnet_on(network: &Handle, cidr: &str) -> Value {
    json!({ "network_id": network.id, "cidr": cidr, "ip_version": if cidr.contains(':') { 6 } else { 4 } })
}

#[tokio::test]
async fn mtu_must_suffice_for_subnets_and_ports() {
    let site = site().await;
    let network = site.add(ME, "network", json!({ "mtu": 67 })).await;
    let port = json!({ "network_id": network.id });
    assert_eq!(site.try_add(ME, "port", port.clone()).await, 409);
    assert_eq!(site.try_add(ME, "subnet", subnet_on(&network, "10.1.0.0/24")).await, 409);
    assert_eq!(site.try_set(ME, &network, json!({ "mtu": 1279 })).await, 200);
    site.add(ME, "port", port).await;
    assert_eq!(site.try_set(ME, &network, json!({ "mtu": 67 })).await, 409);
    assert_eq!(site.try_add(ME, "subnet", subnet_on(&network, "fd00::/64")).await, 409);
    assert_eq!(site.try_set(ME, &network, json!({ "mtu": 1280 })).await, 200);
    site.add(ME, "subnet", subnet_on(&network, "fd00::/64")).await;
    assert_eq!(site.try_set(ME, &network, json!({ "mtu": 1279 })).await, 409);
}

#[tokio::test]
async fn network_without_ports_changes_its_vlan() {
    let site = site().await;
    external::map_physical_networks(&site).await;
    let vlan = |id: u16| json!({ "provider:network_type": "vlan", "provider:physical_network": "lan", "provider:segmentation_id": id });
    let network = site.add(ADMIN, "network", vlan(7)).await;
    assert_eq!(site.try_set(ADMIN, &network, vlan(8)).await, 200);
    assert_eq!(site.try_add(ADMIN, "network", vlan(8)).await, 409);
    site.add(ADMIN, "network", vlan(7)).await;
    assert_eq!(site.try_set(ADMIN, &network, vlan(7)).await, 409);
    assert_eq!(site.try_set(ADMIN, &network, json!({ "provider:physical_network": "dmz" })).await, 400);
    site.add(ADMIN, "port", json!({ "network_id": network.id })).await;
    assert_eq!(site.try_set(ADMIN, &network, vlan(9)).await, 400);
    assert_eq!(site.try_set(ADMIN, &network, vlan(8)).await, 200);
}

#[tokio::test]
async fn slaac_address_follows_the_mac_address() {
    let site = site().await;
    let network = site.add(ME, "network", json!({})).await;
    let mut subnet = subnet_on(&network, "fd00::/64");
    subnet["ipv6_address_mode"] = json!("slaac");
    site.add(ME, "subnet", subnet).await;
    let port = site.add(ME, "port", json!({ "network_id": network.id })).await;
    assert_eq!(site.try_set(ADMIN, &port, json!({ "mac_address": "fa:16:3e:00:00:01" })).await, 200);
    assert_eq!(site.look_at(ME, &port).await["fixed_ips"][0]["ip_address"], "fd00::f816:3eff:fe00:1");
}

#[tokio::test]
async fn sctp_rule_accepts_a_port_range() {
    let site = site().await;
    let group = site.add(ME, "security_group", json!({ "name": "signalling" })).await;
    let rule = json!({
        "security_group_id": group.id, "direction": "ingress", "protocol": "sctp",
        "port_range_min": 2905, "port_range_max": 2906,
    });
    assert_eq!(site.try_add(ME, "security_group_rule", rule).await, 201);
}

#[tokio::test]
async fn only_admin_creates_another_default_group_by_listing() {
    let site = site().await;
    let count = async |token: &str, query: &str| {
        let listed = site.ok(token, &format!("GET security-groups{query}"), Value::Null).await;
        listed["security_groups"].as_array().unwrap().iter().filter(|group| group["project_id"] == "p2").count()
    };
    assert_eq!(count(ME, "?project_id=p2").await, 0);
    assert_eq!(count(ADMIN, "").await, 0);
    assert_eq!(count(ADMIN, "?project_id=p2").await, 1);
}
