//! Behaviour that Terraform, dashboards and exporters expect from Neutron.

use super::*;

#[tokio::test]
async fn port_with_the_gateway_address_becomes_an_interface() {
    let site = site().await;
    let network = site.network().await;
    let subnet = site.subnet(&network, "10.1.0.0/24").await;
    let at_gateway = json!({ "port": { "network_id": network, "fixed_ips": [{ "ip_address": "10.1.0.1" }] } });
    let port = site.ok(ME, "POST ports", at_gateway.clone()).await["port"].clone();
    assert_eq!(site.refused(ME, "POST ports", at_gateway.clone()).await, "409 IpAddressAlreadyAllocated");
    let router = site.ok(ME, "POST routers", json!({ "router": {} })).await["router"]["id"].clone();
    let change = |verb: &str| format!("PUT routers/{}/{verb}_router_interface", router.as_str().unwrap());
    let by_subnet = json!({ "subnet_id": subnet["id"] });
    assert_eq!(site.refused(ME, &change("add"), by_subnet.clone()).await, "409 IpAddressAlreadyAllocated");
    let added = site.ok(ME, &change("add"), json!({ "port_id": port["id"] })).await;
    assert_eq!((&added["port_id"], &added["subnet_ids"]), (&port["id"], &json!([subnet["id"]])));
    site.ok(ME, &change("remove"), by_subnet.clone()).await;
    site.ok(ME, &change("add"), by_subnet).await;
}

#[tokio::test]
async fn interface_with_several_subnets_loses_only_the_named_one() {
    let site = site().await;
    let network = site.network().await;
    let (v4, v6) = (site.subnet(&network, "10.1.0.0/24").await, site.subnet(&network, "fd00:1::/64").await);
    let port = site.ok(ME, "POST ports", json!({ "port": { "network_id": network } })).await["port"].clone();
    let router = site.ok(ME, "POST routers", json!({ "router": {} })).await["router"]["id"].clone();
    let change = |verb: &str| format!("PUT routers/{}/{verb}_router_interface", router.as_str().unwrap());
    site.ok(ME, &change("add"), json!({ "port_id": port["id"] })).await;
    let removed = site.ok(ME, &change("remove"), json!({ "subnet_id": v4["id"] })).await;
    assert_eq!((&removed["port_id"], &removed["subnet_ids"]), (&port["id"], &json!([v4["id"]])));
    let left = site.ok(ME, &format!("GET ports/{}", port["id"].as_str().unwrap()), Value::Null).await;
    assert_eq!(
        (left["port"]["fixed_ips"].as_array().unwrap().len(), &left["port"]["fixed_ips"][0]["subnet_id"]),
        (1, &v6["id"])
    );
    site.ok(ME, &change("remove"), json!({ "subnet_id": v6["id"] })).await;
    assert_eq!(site.ok(ME, "GET ports", Value::Null).await["ports"], json!([]));
    site.ok(ME, &format!("DELETE subnets/{}", v4["id"].as_str().unwrap()), Value::Null).await;
}

#[tokio::test]
async fn values_come_back_as_clients_compare_them() {
    let site = site().await;
    let network = site.network().await;
    let subnet = json!({ "subnet": {
        "network_id": network, "cidr": "10.1.0.0/24", "ip_version": 4, "dns_nameservers": ["10.0.16.9", "10.0.16.4"],
        "host_routes": [{ "destination": "10.9.0.0/16", "nexthop": "10.1.0.9" }, { "destination": "10.8.0.0/16", "nexthop": "10.1.0.9" }],
        "allocation_pools": [{ "start": "10.1.0.100", "end": "10.1.0.120" }, { "start": "10.1.0.10", "end": "10.1.0.20" }],
    } });
    let created = site.ok(ME, "POST subnets", subnet.clone()).await["subnet"].clone();
    for name in ["dns_nameservers", "host_routes", "allocation_pools"] {
        assert_eq!(created[name], subnet["subnet"][name], "{name}");
    }
    let ips = |ips: &[&str]| ips.iter().map(|ip| json!({ "ip_address": ip })).collect::<Vec<_>>();
    let pairs = ["10.9.0.1", "10.9.0.2/32", "10.9.1.7/24"];
    let port = json!({ "port": { "network_id": network, "fixed_ips": ips(&["10.1.0.23", "10.1.0.9", "10.1.0.200"]),
                                 "allowed_address_pairs": ips(&pairs) } });
    let port = site.ok(ME, "POST ports", port).await["port"].clone();
    let of = |list: &Value| list.as_array().unwrap().iter().map(|it| it["ip_address"].clone()).collect::<Vec<_>>();
    assert_eq!(of(&port["fixed_ips"]), ["10.1.0.200", "10.1.0.23", "10.1.0.9"], "sorted as text");
    assert_eq!(of(&port["allowed_address_pairs"]), pairs);
    let group = site.ok(ME, "POST security-groups", json!({ "security_group": { "name": "g" } })).await;
    let rule = |prefix: &str| {
        json!({ "security_group_rule": {
            "security_group_id": group["security_group"]["id"], "direction": "ingress", "remote_ip_prefix": prefix,
        } })
    };
    let created = site.ok(ME, "POST security-group-rules", rule("10.2.3.4/24")).await["security_group_rule"].clone();
    assert_eq!(
        (&created["remote_ip_prefix"], &created["normalized_cidr"]),
        (&json!("10.2.3.4/24"), &json!("10.2.3.0/24"))
    );
    assert_eq!(site.refused(ME, "POST security-group-rules", rule("10.2.3.0/24")).await, "409 SecurityGroupRuleExists");
}

#[tokio::test]
async fn subnet_of_one_address_needs_dhcp_to_be_off() {
    let site = site().await;
    let network = site.network().await;
    for (cidr, address, gateway) in
        [("2560:d0c2::7783/128", "2560:d0c2::7783", "2560:d0c2::7784"), ("10.1.0.7/32", "10.1.0.7", "10.1.0.8")]
    {
        let version = if cidr.contains(':') { 6 } else { 4 };
        let subnet = |dhcp: bool| json!({ "subnet": { "network_id": network, "cidr": cidr, "ip_version": version, "enable_dhcp": dhcp } });
        assert_eq!(site.refused(ME, "POST subnets", subnet(true)).await, "400 InvalidInput", "{cidr}");
        let created = site.ok(ME, "POST subnets", subnet(false)).await["subnet"].clone();
        assert_eq!(created["gateway_ip"], gateway, "Terraform treats a missing gateway as a change");
        assert_eq!(created["allocation_pools"], json!([{ "start": address, "end": address }]));
        let port = json!({ "port": { "network_id": network, "fixed_ips": [{ "ip_address": address }] } });
        assert_eq!(site.ok(ME, "POST ports", port).await["port"]["fixed_ips"][0]["ip_address"], address);
        let enable = json!({ "subnet": { "enable_dhcp": true } });
        let line = format!("PUT subnets/{}", created["id"].as_str().unwrap());
        assert_eq!(site.refused(ME, &line, enable).await, "400 InvalidInput", "{cidr}");
        site.ok(ME, &line, json!({ "subnet": { "name": "one" } })).await;
    }
}

#[tokio::test]
async fn quotas_of_later_resources_are_stored() {
    let site = site().await;
    let now = site.ok(ME, "GET quotas/p1", Value::Null).await["quota"].clone();
    assert_eq!((&now["floatingip"], &now["subnetpool"], &now["rbac_policy"]), (&json!(50), &json!(-1), &json!(10)));
    site.ok(ADMIN, "PUT quotas/p1", json!({ "quota": { "floatingip": 2, "subnetpool": 1, "rbac_policy": 4 } })).await;
    let details = site.ok(ME, "GET quotas/p1/details.json", Value::Null).await["quota"].clone();
    assert_eq!(details["floatingip"], json!({ "limit": 2, "used": 0, "reserved": 0 }));
    assert_eq!((&details["subnetpool"]["limit"], &details["rbac_policy"]["limit"]), (&json!(1), &json!(4)));
    assert_eq!(site.ok(ME, "GET quotas/p1/default", Value::Null).await["quota"]["floatingip"], 50);
}

#[tokio::test]
async fn spellings_that_mean_something_else_are_refused() {
    let site = site().await;
    let network = site.network().await;
    let subnet = site.subnet(&network, "10.1.0.0/24").await;
    let group = site.ok(ME, "POST security-groups", json!({ "security_group": { "name": "g" } })).await;
    let rule = |name: &str, value: &str| {
        let group = &group["security_group"]["id"];
        (
            "POST security-group-rules",
            json!({ "security_group_rule": { "security_group_id": group, "direction": "ingress", name: value } }),
        )
    };
    let route = json!({ "destination": "10.9.0.0/16", "nexthop": "10.1.0.9" });
    let routes = |routes: Value| json!({ "subnet": { "host_routes": routes } });
    let change = format!("PUT subnets/{}", subnet["id"].as_str().unwrap());
    let pair = json!([{ "ip_address": "010.9.0.0/16" }]);
    for (line, body) in [
        rule("protocol", ""),
        rule("remote_ip_prefix", "010.0.0.0/8"),
        rule("remote_ip_prefix", "10.0.0.0/08"),
        ("POST subnets", json!({ "subnet": { "network_id": network, "cidr": "010.2.0.0/24", "ip_version": 4 } })),
        ("POST ports", json!({ "port": { "network_id": network, "allowed_address_pairs": pair } })),
        (change.as_str(), routes(json!([{ "destination": "010.9.0.0/16", "nexthop": "10.1.0.9" }]))),
        (change.as_str(), routes(json!([route, route]))),
    ] {
        let (status, answer) = site.call(ME, line, body.clone()).await;
        assert_eq!(status, 400, "{line} {body}: {answer}");
    }
}

#[tokio::test]
async fn refusal_of_a_bulk_names_the_item() {
    let site = site().await;
    let network = site.network().await;
    let subnet = |cidr: &str| json!({ "network_id": network, "cidr": cidr, "ip_version": 4 });
    let group = site.ok(ME, "POST security-groups", json!({ "security_group": { "name": "g" } })).await;
    let rule = |protocol: &str, direction: &str| json!({ "security_group_id": group["security_group"]["id"], "direction": direction, "protocol": protocol });
    let ip = |ip: &str| json!({ "network_id": network, "fixed_ips": [{ "ip_address": ip }] });
    for (path, many, all, kind) in [
        ("subnets", "subnets", json!([subnet("10.1.0.0/24"), subnet("10.1.0.0/25")]), "InvalidInput"),
        ("subnets", "subnets", json!([subnet("10.1.0.0/24"), subnet("fd00::/64")]), ""),
        ("ports", "ports", json!([{ "network_id": network }, ip("10.9.0.1")]), "InvalidIpForNetwork"),
        (
            "security-group-rules",
            "security_group_rules",
            json!([rule("tcp", "ingress"), rule("tpc", "egress")]),
            "SecurityGroupRuleInvalidProtocol",
        ),
        ("security-group-rules", "security_group_rules", json!([rule("tcp", "ingress"), rule("tcp", "in")]), ""),
    ] {
        let (status, answer) = site.call(ME, &format!("POST {path}"), json!({ many: all })).await;
        let text = answer["NeutronError"]["message"].as_str().unwrap();
        assert!(status == 400 && text.contains("Item 2 of 2"), "{path}: {status} {text}");
        assert!(kind.is_empty() || answer["NeutronError"]["type"] == kind, "{answer}");
    }
    let two = json!({ "security_group_rules": [rule("tcp", "ingress"), rule("udp", "ingress")] });
    let created = site.ok(ME, "POST security-group-rules", two).await["security_group_rules"].clone();
    assert_eq!((&created[0]["protocol"], &created[1]["protocol"]), (&json!("tcp"), &json!("udp")));
}

#[tokio::test]
async fn documented_filters_are_obeyed_or_refused_by_name() {
    let site = site().await;
    let network = site.network().await;
    site.subnet(&network, "10.1.0.0/24").await;
    site.ok(ME, "POST ports", json!({ "port": { "network_id": network, "name": "p" } })).await;
    let zone = site.ok(ME, "GET availability_zones?state=available&resource=network&name=nova", Value::Null).await;
    assert_eq!(zone["availability_zones"], json!([]), "there are no nodes");
    for (path, many, obeyed, empty, refused) in [
        (
            "networks",
            "networks",
            "admin_state_up=true&mtu=1500&name=n&router:external=false&shared=false&status=ACTIVE&is_default=false&revision_number=2",
            "is_default=true",
            "provider:network_type=vlan",
        ),
        (
            "subnets",
            "subnets",
            "enable_dhcp=true&ip_version=4&gateway_ip=10.1.0.1&cidr=10.1.0.0/24&shared=false&dns_publish_fixed_ip=false",
            "segment_id=7",
            "colour=red",
        ),
        (
            "ports",
            "ports",
            "device_id=&device_owner=&status=DOWN&fixed_ips=ip_address_substr=10.1&name=p",
            "status=BUILD",
            "ip_allocation=deferred",
        ),
    ] {
        let found = site.ok(ME, &format!("GET {path}?{obeyed}"), Value::Null).await;
        assert_eq!(found[many].as_array().unwrap().len(), 1, "{path}?{obeyed}");
        assert_eq!(site.ok(ME, &format!("GET {path}?{empty}"), Value::Null).await[many], json!([]), "{path}?{empty}");
        let (status, answer) = site.call(ME, &format!("GET {path}?{refused}"), Value::Null).await;
        let named = refused.split_once('=').unwrap().0;
        assert!(status == 400 && answer.to_string().contains(named), "{path}?{refused}: {answer}");
    }
}

#[tokio::test]
async fn subnets_serve_ports_of_their_service_types() {
    let site = site().await;
    let network = site.network().await;
    let general = site.subnet(&network, "10.1.0.0/24").await;
    let typed = |network: &str, kind: &str| json!({ "subnet": { "network_id": network, "cidr": "10.2.0.0/24", "ip_version": 4, "service_types": [kind] } });
    let special = site.ok(ME, "POST subnets", typed(&network, "network:distributed")).await["subnet"].clone();
    assert_eq!(special["service_types"], json!(["network:distributed"]));
    assert_eq!(site.refused(ME, "POST subnets", typed(&network, "lamp")).await, "400 InvalidSubnetServiceType");
    let port = |owner: &str| json!({ "port": { "network_id": network, "device_owner": owner } });
    for (owner, subnet) in [("network:distributed", &special), ("network:other", &general), ("", &general)] {
        let created = site.ok(ME, "POST ports", port(owner)).await["port"]["fixed_ips"].clone();
        assert_eq!((created.as_array().unwrap().len(), &created[0]["subnet_id"]), (1, &subnet["id"]), "{owner}");
    }
    let mut named = port("");
    named["port"]["fixed_ips"] = json!([{ "subnet_id": special["id"] }]);
    assert_eq!(site.refused(ME, "POST ports", named.clone()).await, "400 InvalidInput");
    let line = format!("PUT subnets/{}", special["id"].as_str().unwrap());
    let opened = site.ok(ME, &line, json!({ "subnet": { "service_types": [] } })).await;
    assert_eq!(opened["subnet"]["service_types"], json!([]));
    site.ok(ME, "POST ports", named).await;
    let other = site.network().await;
    site.ok(ME, "POST subnets", typed(&other, "compute:nova")).await;
    let refused = site.refused(ME, "POST ports", json!({ "port": { "network_id": other } })).await;
    assert_eq!(refused, "409 IpAddressGenerationFailureNoMatchingSubnet");
}

#[tokio::test]
async fn binding_profile_is_stored_for_administrators() {
    let site = site().await;
    let network = site.network().await;
    let profile = json!({ "local_link_information": [{ "port_id": "Ethernet3/4" }], "vlan_type": "allowed" });
    let set = |profile: &Value| json!({ "port": { "binding:profile": profile } });
    let mut new = set(&json!({}));
    new["port"]["network_id"] = json!(network);
    let port = site.ok(ME, "POST ports", new).await["port"].clone();
    let line = format!("PUT ports/{}", port["id"].as_str().unwrap());
    assert_eq!(site.refused(ME, &line, set(&profile)).await, "403 PolicyNotAuthorized");
    assert_eq!(site.ok(ADMIN, &line, set(&profile)).await["port"]["binding:profile"], profile);
    let renamed = site.ok(ADMIN, &line, json!({ "port": { "name": "p" } })).await;
    assert_eq!(renamed["port"]["binding:profile"], profile);
    let long = json!({ "text": "x".repeat(5000) });
    assert_eq!(site.refused(ADMIN, &line, set(&long)).await, "400 InvalidInput");
    assert_eq!(site.ok(ADMIN, &line, set(&json!({}))).await["port"]["binding:profile"], json!({}));
}

#[tokio::test]
async fn stateful_ipv6_subnet_gives_addresses_of_its_pool() {
    let site = site().await;
    let network = site.network().await;
    let subnet = |modes: [&str; 2], cidr: &str| {
        json!({ "subnet": { "network_id": network, "cidr": cidr, "ip_version": 6, "ipv6_ra_mode": modes[0],
                            "ipv6_address_mode": modes[1],
                            "allocation_pools": [{ "start": "fd00:1::a0", "end": "fd00:1::a0" }] } })
    };
    let stateful = "dhcpv6-stateful";
    assert_eq!(site.refused(ME, "POST subnets", subnet([stateful, "slaac"], "fd00:1::/64")).await, "400 InvalidInput");
    let created = site.ok(ME, "POST subnets", subnet([stateful, stateful], "fd00:1::/80")).await["subnet"].clone();
    assert_eq!((&created["ipv6_ra_mode"], &created["ipv6_address_mode"]), (&json!(stateful), &json!(stateful)));
    let new = json!({ "port": { "network_id": network } });
    let port = site.ok(ME, "POST ports", new.clone()).await["port"].clone();
    assert_eq!(port["fixed_ips"][0]["ip_address"], "fd00:1::a0");
    assert_eq!(site.refused(ME, "POST ports", new).await, "409 IpAddressGenerationFailure");
    let line = format!("DELETE subnets/{}", created["id"].as_str().unwrap());
    assert_eq!(site.refused(ME, &line, Value::Null).await, "409 SubnetInUse");
}

#[tokio::test]
async fn id_filters_are_case_insensitive() {
    let site = site().await;
    let network = site.network().await;
    let port = json!({ "port": { "network_id": network, "device_id": "Rack-7" } });
    let port = site.ok(ME, "POST ports", port).await["port"].clone();
    let upper = |id: &Value| id.as_str().unwrap().to_uppercase();
    for filter in [
        format!("id={}", upper(&port["id"])),
        format!("network_id={}", upper(&json!(network))),
        "device_id=Rack-7".to_owned(),
    ] {
        let found = site.ok(ME, &format!("GET ports?{filter}"), Value::Null).await["ports"].clone();
        assert_eq!(found[0]["id"], port["id"], "{filter}");
    }
}

#[tokio::test]
async fn slaac_subnet_is_added_to_and_removed_from_ports() {
    let site = site().await;
    let network = site.network().await;
    let v4 = site.subnet(&network, "10.1.0.0/24").await;
    let mut ports = Vec::new();
    for _ in 0..60 {
        ports.push(site.ok(ME, "POST ports", json!({ "port": { "network_id": network } })).await["port"]["id"].clone());
    }
    let slaac = json!({ "subnet": { "network_id": network, "cidr": "fd00:1::/64", "ip_version": 6,
                                    "ipv6_ra_mode": "slaac", "ipv6_address_mode": "slaac" } });
    let v6 = site.ok(ME, "POST subnets", slaac).await["subnet"]["id"].clone();
    for (subnet, count) in [(&v6, 60), (&v4["id"], 60)] {
        let line = format!("GET ports?fixed_ips=subnet_id={}", subnet.as_str().unwrap());
        assert_eq!(site.ok(ME, &line, Value::Null).await["ports"].as_array().unwrap().len(), count);
    }
    site.ok(ME, &format!("DELETE subnets/{}", v6.as_str().unwrap()), Value::Null).await;
    let left = site.ok(ME, &format!("GET ports/{}", ports[0].as_str().unwrap()), Value::Null).await;
    assert_eq!(left["port"]["fixed_ips"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn service_providers_are_listed_by_service() {
    let site = site().await;
    for (query, names) in
        [("", &["mainstay"][..]), ("?service_type=L3_ROUTER_NAT", &["mainstay"]), ("?service_type=VPN", &[])]
    {
        let answer = site.ok(ME, &format!("GET service-providers{query}"), Value::Null).await;
        let found: Vec<_> = answer["service_providers"].as_array().unwrap().iter().map(|it| &it["name"]).collect();
        assert_eq!(found, names, "{query}");
    }
}
