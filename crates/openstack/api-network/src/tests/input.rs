//! Neutron's spellings, bulk forms and errors for input. The suite `schemas` compares many more with Neutron itself.

use super::*;

#[tokio::test]
async fn spellings_are_converted() {
    let site = site().await;
    let new = json!({ "mtu": " 1300", "admin_state_up": " No ", "project_id": "", "dns_domain": "Example.ORG." });
    let network = site.ok(ME, "POST networks", json!({ "network": new, "colour": "red" })).await["network"].take();
    let shown = ["mtu", "admin_state_up", "project_id", "dns_domain"].map(|name| &network[name]);
    assert_eq!(json!(shown), json!([1300, false, "p1", "example.org."]));

    let new = json!({ "network_id": network["id"], "cidr": "10.1.0.0/255.255.255.0", "allocation_pools": "" });
    let subnet = site.ok(ME, "POST subnets", json!({ "subnet": new })).await["subnet"].take();
    assert_eq!(subnet["allocation_pools"], json!([{ "start": "10.1.0.2", "end": "10.1.0.254" }]));

    let port = |mac: &str| json!({ "port": { "network_id": network["id"], "mac_address": mac } });
    let wrapped = ["2:AB:0:0:0:0", "02ab.0000.0001", "02ab00-000002", "02ab00000003"].map(port);
    let created = site.ok(ME, "POST ports", json!({ "ports": wrapped })).await;
    for number in 0..4_usize {
        assert_eq!(created["ports"][number]["mac_address"], format!("02:ab:00:00:00:0{number}"));
    }
    for mac in ["2", "2:ab:0:0:0", "2:ab:0:0:0:0:9", "2:ab:0:0:0:é", "1:0:5e:0:0:1"] {
        assert_eq!(site.refused(ME, "POST ports", port(mac)).await, "400 HTTPBadRequest", "{mac}");
    }
}

#[tokio::test]
async fn invalid_input_has_the_type_and_phrase_of_neutron() {
    let site = site().await;
    let network = site.network().await;
    let group =
        site.ok(ME, "POST security-groups", json!({ "security_group": {} })).await["security_group"]["id"].take();
    let check = async |line: &str, body: Value, expected: &str| {
        let error = site.call(ME, line, body).await.1["NeutronError"].take();
        let found = format!("{}: {}", error["type"].as_str().unwrap(), error["message"].as_str().unwrap());
        assert!(found.starts_with(expected), "{line}: {found}");
    };
    let status = json!({ "network": { "status": "DOWN" } });
    check("POST networks", status.clone(), "HTTPBadRequest: Attribute 'status' not allowed in POST").await;
    check(&format!("PUT networks/{network}"), status, "HTTPBadRequest: Cannot update read-only attribute status").await;
    check("GET networks?shared=x", Value::Null, "InvalidInput: Invalid input for operation: 'x' cannot be").await;
    let twice = json!({ "port": { "network_id": network, "security_groups": [group, group] } });
    check("POST ports", twice, "HTTPBadRequest: Invalid input for security_groups. Reason: Duplicate items").await;
    for (protocol, port, expected) in [
        ("tcp", -16, "SecurityGroupInvalidPortValue: Invalid value for port -16"),
        ("tcp", 80, "SecurityGroupInvalidPortRange: For TCP/UDP protocols"),
        ("icmp", 256, "SecurityGroupInvalidIcmpValue: Invalid value for ICMP type (port_range_min) 256"),
        ("gre", 80, "SecurityGroupInvalidProtocolForPort: Ports cannot be specified for protocol 47"),
    ] {
        let rule =
            json!({ "security_group_id": group, "direction": "ingress", "protocol": protocol, "port_range_min": port });
        check("POST security-group-rules", json!({ "security_group_rule": rule }), expected).await;
    }
}

#[tokio::test]
async fn nested_bulk_create_is_atomic() {
    let site = site().await;
    let policy = site.ok(ADMIN, "POST qos/policies", json!({ "policy": {} })).await["policy"]["id"].take();
    let path = format!("qos/policies/{}/bandwidth_limit_rules", policy.as_str().unwrap());
    for (direction, status, count) in [("egress", 409, 0), ("ingress", 201, 2)] {
        let rules = json!({ "bandwidth_limit_rules": [{ "max_kbps": 1 }, { "max_kbps": 2, "direction": direction }] });
        assert_eq!(site.call(ADMIN, &format!("POST {path}"), rules).await.0, status);
        let stored = site.ok(ADMIN, &format!("GET {path}"), Value::Null).await;
        assert_eq!(stored["bandwidth_limit_rules"].as_array().unwrap().len(), count);
    }
}

#[tokio::test]
async fn deleted_marker_ends_an_empty_list() {
    let site = site().await;
    let network = site.network().await;
    site.ok(ME, &format!("DELETE networks/{network}"), Value::Null).await;
    for key in ["id", "name"] {
        let page = site.ok(ME, &format!("GET networks?limit=1&sort_key={key}&marker={network}"), Value::Null).await;
        assert_eq!(page["networks"], json!([]));
        assert_eq!(page["networks_links"][0]["rel"], "previous");
    }
}
