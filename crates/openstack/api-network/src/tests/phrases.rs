//! The types and phrases by which clients recognize Neutron's errors.

use super::*;

#[tokio::test]
async fn conflicts_have_the_type_and_phrase_of_neutron() {
    let site = site().await;
    let network = site.network().await;
    let subnet = site.subnet(&network, "10.1.0.0/24").await["id"].as_str().unwrap().to_owned();
    let router = site.create_one("router", json!({})).await;
    let added =
        site.ok(ME, &format!("PUT routers/{router}/add_router_interface"), json!({ "subnet_id": subnet })).await;
    let interface = added["port_id"].as_str().unwrap();
    let fixed = json!({ "network_id": network, "fixed_ips": [{ "ip_address": "10.1.0.9" }] });
    let parent = site.create_one("port", fixed.clone()).await;
    let subport = site.free_port(ME, &network, json!({})).await;
    let free = site.free_port(ME, &network, json!({})).await;
    let list = |port: &str| json!([{ "port_id": port, "segmentation_type": "vlan", "segmentation_id": 5 }]);
    let trunk = site.create_one("trunk", json!({ "port_id": parent, "sub_ports": list(&subport) })).await;
    let groups = site.ok(ME, "GET security-groups", Value::Null).await;
    let group = groups["security_groups"][0]["id"].as_str().unwrap();

    let check = async |line: &str, body: Value, kind: &str, phrase: &str| {
        let error = site.call(ME, line, body).await.1["NeutronError"].take();
        assert!(error["type"] == kind && error["message"].as_str().unwrap().contains(phrase), "{line}: {error}");
    };
    for (path, kind, phrase) in [
        (format!("ports/{interface}"), "ServicePortInUse", "port API: has device owner network:router_interface."),
        (format!("ports/{parent}"), "PortInUseAsTrunkParent", "is currently a parent port for trunk"),
        (format!("ports/{subport}"), "PortInUseAsSubPort", "is currently a subport for trunk"),
        (format!("subnets/{subnet}"), "SubnetInUse", "One or more ports have an IP allocation from this subnet"),
        (format!("routers/{router}"), "RouterInUse", "still has ports"),
        (format!("security-groups/{group}"), "SecurityGroupCannotRemoveDefault", "Insufficient rights"),
        (format!("security-groups/{free}"), "SecurityGroupNotFound", "does not exist"),
    ] {
        check(&format!("DELETE {path}"), Value::Null, kind, phrase).await;
    }
    for (verb, port, kind, phrase) in [
        ("add", free.as_str(), "DuplicateSubPort", "segmentation_id 5 already in use on trunk"),
        ("add", subport.as_str(), "TrunkPortInUse", "is in use by another trunk"),
        ("add", parent.as_str(), "ParentPortInUse", "is not eligible for use as a parent port"),
        ("add", interface, "PortInUse", "Port already has an attached device"),
        ("remove", free.as_str(), "SubPortNotFound", "could not be found"),
    ] {
        check(&format!("PUT trunks/{trunk}/{verb}_subports"), json!({ "sub_ports": list(port) }), kind, phrase).await;
    }
    check("POST ports", json!({ "port": fixed }), "IpAddressAlreadyAllocated", "10.1.0.9 already allocated").await;
    let pairs = json!([{ "ip_address": "10.1.0.8" }]);
    let unsecured = json!({ "network_id": network, "port_security_enabled": false, "allowed_address_pairs": pairs });
    check("POST ports", json!({ "port": unsecured }), "AddressPairAndPortSecurityRequired", "must be enabled").await;
    let rule = json!({ "security_group_rule": { "security_group_id": group, "direction": "egress" } });
    check("POST security-group-rules", rule, "SecurityGroupRuleExists", "rule already exists. Rule id is").await;
}
