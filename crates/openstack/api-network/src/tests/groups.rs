//! Address groups, stateless security groups and DHCPv6 options, with the requests of Terraform, Tempest and the client.

use super::*;

const UNKNOWN: &str = "0b5c3a52-0000-4000-8000-000000000001";

impl Site {
    /// Creates a resource whose collection is named after it, and returns its id.
    async fn create_id(&self, token: &str, kind: &str, attributes: Value) -> String {
        let line = format!("POST {}s", kind.replace('_', "-"));
        self.ok(token, &line, json!({ kind: attributes })).await[kind]["id"].as_str().unwrap().to_owned()
    }
}

fn rule_for(group: &str, addresses: &str) -> Value {
    json!({ "security_group_id": group, "direction": "ingress", "ethertype": "IPv4", "protocol": "tcp",
            "port_range_min": 22, "port_range_max": 22, "remote_address_group_id": addresses })
}

#[tokio::test]
async fn addresses_are_normalized_added_and_removed() {
    let site = site().await;
    let given = ["10.10.10.3/32", "192.168.0.10/24", "192.168.0.0/24", "2001:db8::f00/64"];
    let id = site.create_id(ME, "address_group", json!({ "name": "a", "description": "d", "addresses": given })).await;
    let one = format!("address-groups/{id}");
    let shown = site.ok(READER, &format!("GET {one}"), Value::Null).await["address_group"].clone();
    assert_eq!(shown["addresses"], json!(["10.10.10.3/32", "192.168.0.0/24", "2001:db8::/64"]));
    assert_eq!((&shown["description"], &shown["project_id"]), (&json!("d"), &json!("p1")));
    let listed = site.ok(ME, "GET address-groups?name=a&fields=id", Value::Null).await;
    assert_eq!(listed["address_groups"], json!([{ "id": id }]));

    let (add, remove) = (format!("PUT {one}/add_addresses"), format!("PUT {one}/remove_addresses"));
    site.ok(ME, &add, json!({ "addresses": ["10.20.30.40", "0.0.0.0/0"] })).await;
    site.ok(ME, &remove, json!({ "addresses": ["10.10.10.3/32", "192.168.0.99/24"] })).await;
    let many: Vec<String> = (0..998).map(|number| format!("fd00:{number}::/64")).collect();
    for (token, line, addresses, refusal) in [
        (ME, &add, json!(["10.9.0.0/16", "10.20.30.40/32"]), "400 AddressesAlreadyExist"),
        (ME, &remove, json!(["0.0.0.0/0", "10.200.200.200"]), "404 AddressesNotFound"),
        (ME, &add, json!(["this is bad IP address"]), "400 HTTPBadRequest"),
        (ME, &add, json!(many), "400 InvalidInput"),
        (OTHER, &add, json!(["10.9.0.0/16"]), "404 AddressGroupNotFound"),
    ] {
        assert_eq!(site.refused(token, line, json!({ "addresses": addresses })).await, refusal, "{line}");
    }
    assert_eq!(site.call(READER, &add, json!({ "addresses": ["10.9.0.0/16"] })).await.0, 403);
    let without_length = json!({ "address_group": { "addresses": ["10.20.30.40"] } });
    assert_eq!(site.call(ME, "POST address-groups", without_length).await.0, 400);

    let renamed =
        site.ok(ME, &format!("PUT {one}"), json!({ "address_group": { "name": "", "description": "" } })).await;
    assert_eq!(renamed["address_group"]["name"], "");
    assert_eq!(renamed["address_group"]["addresses"], json!(["0.0.0.0/0", "10.20.30.40/32", "2001:db8::/64"]));
    assert_eq!(site.call(ME, &format!("DELETE {one}"), Value::Null).await.0, 204);
    assert_eq!(site.refused(ME, &format!("GET {one}"), Value::Null).await, "404 AddressGroupNotFound");
}

#[tokio::test]
async fn address_group_with_a_rule_cannot_be_deleted() {
    let site = site().await;
    let id = site.create_id(ME, "address_group", json!({ "addresses": ["192.168.0.1/32"] })).await;
    let group = site.create_id(ME, "security_group", json!({ "name": "web" })).await;
    let rule = site.create_id(ME, "security_group_rule", rule_for(&group, &id)).await;
    let line = format!("GET security-group-rules?remote_address_group_id={id}&fields=id&fields=remote_group_id");
    let listed = site.ok(ME, &line, Value::Null).await;
    assert_eq!(listed["security_group_rules"], json!([{ "id": rule, "remote_group_id": null }]));
    let mut two_remotes = rule_for(&group, &id);
    two_remotes["remote_ip_prefix"] = json!("10.0.0.0/8");
    for (new, refusal) in [
        (rule_for(&group, &id), "409 SecurityGroupRuleExists"),
        (rule_for(&group, UNKNOWN), "404 AddressGroupNotFound"),
        (two_remotes, "400 SecurityGroupMultipleRemoteEntites"),
    ] {
        assert_eq!(site.refused(ME, "POST security-group-rules", json!({ "security_group_rule": new })).await, refusal);
    }
    let delete = format!("DELETE address-groups/{id}");
    assert_eq!(site.refused(ME, &delete, Value::Null).await, "409 AddressGroupInUse");
    site.ok(ME, &format!("DELETE security-groups/{group}"), Value::Null).await;
    site.ok(ME, &delete, Value::Null).await;
}

#[tokio::test]
async fn address_group_stays_shared_while_a_rule_needs_it() {
    let site = site().await;
    let id = site.create_id(ME, "address_group", json!({ "name": "office" })).await;
    let group = site.create_id(OTHER, "security_group", json!({ "name": "web" })).await;
    let new_rule = json!({ "security_group_rule": rule_for(&group, &id) });
    assert_eq!(site.refused(OTHER, "POST security-group-rules", new_rule.clone()).await, "404 AddressGroupNotFound");
    assert_eq!(site.ok(OTHER, "GET address-groups", Value::Null).await["address_groups"], json!([]));
    let share = async |token: &str, target: &str| {
        let policy = json!({ "object_type": "address_group", "object_id": id, "action": "access_as_shared",
                             "target_tenant": target });
        let created = site.ok(token, "POST rbac-policies", json!({ "rbac_policy": policy })).await;
        assert_eq!(created["rbac_policy"]["object_type"], "address_group");
        format!("DELETE rbac-policies/{}", created["rbac_policy"]["id"].as_str().unwrap())
    };
    let unshare = share(ME, "p2").await;
    let listed = site.ok(OTHER, "GET address-groups?fields=id", Value::Null).await;
    assert_eq!(listed["address_groups"], json!([{ "id": id }]));
    let one = format!("address-groups/{id}");
    let rename = json!({ "address_group": { "name": "mine" } });
    assert_eq!(site.call(OTHER, &format!("PUT {one}"), rename).await.0, 404);
    assert_eq!(site.call(OTHER, &format!("PUT {one}/add_addresses"), json!({ "addresses": ["::/0"] })).await.0, 403);

    site.ok(OTHER, "POST security-group-rules", new_rule).await;
    assert_eq!(site.refused(ME, &unshare, Value::Null).await, "409 RbacPolicyInUse");
    let unshare_with_all = share(ADMIN, "*").await;
    site.ok(ME, &unshare, Value::Null).await;
    assert_eq!(site.refused(ADMIN, &unshare_with_all, Value::Null).await, "409 RbacPolicyInUse");
    site.ok(OTHER, &format!("DELETE security-groups/{group}"), Value::Null).await;
    site.ok(ME, &format!("DELETE {one}"), Value::Null).await;
    assert_eq!(site.ok(ADMIN, "GET rbac-policies", Value::Null).await["rbac_policies"], json!([]));
}

#[tokio::test]
async fn statefulness_is_not_mixed_and_is_fixed_while_in_use() {
    let site = site().await;
    let network = site.network().await;
    let stateless = site.create_id(ME, "security_group", json!({ "name": "a", "stateful": false })).await;
    let stateful = site.create_id(ME, "security_group", json!({ "name": "b" })).await;
    let listed = site.ok(ME, "GET security-groups?stateful=false&fields=id", Value::Null).await;
    assert_eq!(listed["security_groups"], json!([{ "id": stateless }]));

    let both = json!([stateless, stateful]);
    let mixed = json!({ "port": { "network_id": network, "security_groups": both } });
    assert_eq!(site.refused(ME, "POST ports", mixed).await, "409 SecurityGroupConflict");
    let port = site.create_id(ME, "port", json!({ "network_id": network, "security_groups": [stateless] })).await;
    let (update_port, with_both) = (format!("PUT ports/{port}"), json!({ "port": { "security_groups": both } }));
    assert_eq!(site.refused(ME, &update_port, with_both.clone()).await, "409 SecurityGroupConflict");

    let set = |stateful: bool| json!({ "security_group": { "stateful": stateful } });
    let in_use = format!("PUT security-groups/{stateless}");
    assert_eq!(site.refused(ME, &in_use, set(true)).await, "409 SecurityGroupInUse");
    site.ok(ME, &in_use, set(false)).await;
    let changed = site.ok(ME, &format!("PUT security-groups/{stateful}"), set(false)).await;
    assert_eq!(changed["security_group"]["stateful"], false);
    site.ok(ME, &update_port, with_both).await;
}

#[tokio::test]
async fn ipv6_address_in_ipv4_option_needs_an_ipv6_only_port() {
    let site = site().await;
    let network = site.network().await;
    site.subnet(&network, "fd00:1::/64").await;
    let options = json!([{ "opt_name": "server-ip-address", "opt_value": "fd00::9", "ip_version": 4 }]);
    let new = json!({ "port": { "network_id": network, "extra_dhcp_opts": options } });
    assert_eq!(site.ok(ME, "POST ports", new.clone()).await["port"]["extra_dhcp_opts"], options);
    site.subnet(&network, "10.1.0.0/24").await;
    assert_eq!(site.refused(ME, "POST ports", new).await, "400 InvalidInput");
}

#[tokio::test]
async fn dhcp_options_of_both_ip_versions_are_independent() {
    let site = site().await;
    let network = site.network().await;
    let option = |name: &str, value: Option<&str>, version: u8| json!({ "opt_name": name, "opt_value": value, "ip_version": version });
    let v4 = option("dns-server", Some("10.0.0.9"), 4);
    let all = json!([v4, option("59", Some("tftp://[fd00::9]/a"), 6), option("dns-server", Some("[fd00::9]"), 6)]);
    let port = site.create_id(ME, "port", json!({ "network_id": network, "extra_dhcp_opts": all })).await;
    assert_eq!(site.ok(ME, &format!("GET ports/{port}"), Value::Null).await["port"]["extra_dhcp_opts"], all);

    let line = format!("PUT ports/{port}");
    let set = |options: Value| json!({ "port": { "extra_dhcp_opts": options } });
    let by_name = option("bootfile-url", Some("tftp://[fd00::9]/b"), 6);
    let changed = site.ok(ME, &line, set(json!([by_name, option("dns-server", None, 6)]))).await;
    assert_eq!(changed["port"]["extra_dhcp_opts"], json!([v4, by_name]));
    let long = "x".repeat(250);
    for (options, refusal) in [
        (json!([option("dns-server", Some("10.0.0.9"), 6)]), "400 InvalidInput"),
        (json!([option("2", Some("x"), 6)]), "400 InvalidInput"),
        (json!([option("1000", Some(&long), 6), option("1001", Some(&long), 6)]), "400 InvalidInput"),
        (json!([option("dns-server", Some("fd00::9"), 5)]), "400 HTTPBadRequest"),
    ] {
        assert_eq!(site.refused(ME, &line, set(options.clone())).await, refusal, "{options}");
    }
}
