//! QoS policies and rules, with the requests of the `openstack` client, Terraform and Tempest.

use super::*;

impl Site {
    /// Creates a policy as an administrator. Returns its id and its path.
    pub(super) async fn qos_policy(&self, attributes: Value) -> (Value, String) {
        let id = self.ok(ADMIN, "POST qos/policies", json!({ "policy": attributes })).await["policy"]["id"].clone();
        let path = format!("qos/policies/{}", id.as_str().unwrap());
        (id, path)
    }
}

#[tokio::test]
async fn only_administrators_change_policies_and_rules() {
    let site = site().await;
    let (_, own) = site.qos_policy(json!({ "name": "gold", "description": "fast", "project_id": "p1" })).await;
    let (_, foreign) = site.qos_policy(json!({ "name": "secret" })).await;
    site.qos_policy(json!({ "name": "common", "shared": true, "is_default": false })).await;
    let seen = site.ok(READER, "GET qos/policies?sort_key=name&fields=name&fields=shared", Value::Null).await;
    assert_eq!(seen["policies"], json!([{ "name": "common", "shared": true }, { "name": "gold", "shared": false }]));
    let (policy, mark) = (json!({ "policy": { "name": "n" } }), json!({ "dscp_marking_rule": { "dscp_mark": 8 } }));
    for (line, body, expected) in [
        ("POST qos/policies".to_owned(), &policy, "403 PolicyNotAuthorized"),
        (format!("PUT {own}"), &policy, "403 PolicyNotAuthorized"),
        (format!("DELETE {own}"), &Value::Null, "403 PolicyNotAuthorized"),
        (format!("POST {own}/dscp_marking_rules"), &mark, "403 PolicyNotAuthorized"),
        (format!("PUT {foreign}"), &policy, "404 QosPolicyNotFound"),
        (format!("GET {foreign}/dscp_marking_rules"), &Value::Null, "404 QosPolicyNotFound"),
        ("GET qos/rule-types/dscp_marking".to_owned(), &Value::Null, "403 PolicyNotAuthorized"),
    ] {
        assert_eq!(site.refused(ME, &line, body.clone()).await, expected, "{line}");
    }
    site.ok(ADMIN, &format!("PUT {own}/tags"), json!({ "tags": ["a"] })).await;
    site.ok(ADMIN, &format!("PUT {}/tags/b", own.trim_start_matches("qos/")), Value::Null).await;
    let tagged = site.ok(ME, "GET qos/policies?tags=a,b&fields=description", Value::Null).await;
    assert_eq!(tagged["policies"], json!([{ "description": "fast" }]));

    let types = site.ok(ME, "GET qos/rule-types?all_supported=True", Value::Null).await;
    assert_eq!(types, json!({ "rule_types": [{ "type": "bandwidth_limit" }, { "type": "dscp_marking" }] }));
    let types = site.ok(ME, "GET qos/rule-types?all_rules=True", Value::Null).await;
    assert_eq!(types["rule_types"][2]["type"], "minimum_bandwidth");
    let details = site.ok(ADMIN, "GET qos/rule-types/bandwidth_limit", Value::Null).await;
    assert_eq!(details["rule_type"]["drivers"][0]["supported_parameters"][0]["parameter_name"], "max_kbps");
}

#[tokio::test]
async fn policy_has_one_rule_of_each_type_and_direction() {
    let site = site().await;
    let (id, policy) = site.qos_policy(json!({ "shared": true })).await;
    let (limits, marks) = (format!("{policy}/bandwidth_limit_rules"), format!("{policy}/dscp_marking_rules"));
    let limit = |attributes: Value| json!({ "bandwidth_limit_rule": attributes });
    let mark = |mark: u8| json!({ "dscp_marking_rule": { "dscp_mark": mark } });
    let create = async |all: &str, body: Value| {
        let created = site.ok(ADMIN, &format!("POST {all}"), body).await;
        created.as_object().unwrap().values().next().unwrap()["id"].as_str().unwrap().to_owned()
    };
    let egress = create(&limits, limit(json!({ "max_kbps": 3000, "max_burst_kbps": 300 }))).await;
    let ingress = create(&limits, limit(json!({ "max_kbps": "200", "direction": "ingress" }))).await;
    let marking = create(&marks, mark(26)).await;
    for (line, body, expected) in [
        (format!("POST {limits}"), limit(json!({ "max_kbps": 1, "direction": "egress" })), "409 QoSRulesConflict"),
        (format!("PUT {limits}/{egress}"), limit(json!({ "direction": "ingress" })), "409 QoSRulesConflict"),
        (format!("POST {marks}"), mark(8), "409 QoSRulesConflict"),
        (format!("PUT {marks}/{marking}"), mark(58), "400 HTTPBadRequest"),
        (format!("PUT {limits}/{egress}"), limit(json!({ "direction": "up" })), "400 HTTPBadRequest"),
        (format!("PUT {marks}/{egress}"), mark(8), "404 QosRuleNotFound"),
        (format!("POST {policy}/minimum_packet_rate_rules"), json!({}), "501 HTTPNotImplemented"),
    ] {
        assert_eq!(site.refused(ADMIN, &line, body).await, expected, "{line}");
    }
    site.ok(ADMIN, &format!("PUT {limits}/{egress}"), limit(json!({ "max_kbps": 2000 }))).await;
    site.ok(ADMIN, &format!("PUT {marks}/{marking}"), mark(20)).await;
    let found = site.ok(ME, &format!("GET {limits}?max_kbps=200&fields=id"), Value::Null).await;
    assert_eq!(found["bandwidth_limit_rules"], json!([{ "id": ingress }]));
    site.ok(ADMIN, &format!("DELETE {limits}/{ingress}"), Value::Null).await;
    let expected = json!([
        { "id": egress, "qos_policy_id": id, "type": "bandwidth_limit",
          "max_kbps": 2000, "max_burst_kbps": 300, "direction": "egress" },
        { "id": marking, "qos_policy_id": id, "type": "dscp_marking", "dscp_mark": 20 },
    ]);
    assert_eq!(site.ok(ME, &format!("GET {policy}"), Value::Null).await["policy"]["rules"], expected);
    site.ok(ADMIN, &format!("DELETE {policy}"), Value::Null).await;
}

#[tokio::test]
async fn policies_are_assigned_to_networks_and_ports() {
    let site = site().await;
    let (default, default_path) = site.qos_policy(json!({ "project_id": "p1", "is_default": true })).await;
    let second = json!({ "policy": { "project_id": "p1", "is_default": true } });
    assert_eq!(site.refused(ADMIN, "POST qos/policies", second.clone()).await, "409 QoSPolicyDefaultAlreadyExists");
    let (shared, shared_path) = site.qos_policy(json!({ "shared": true })).await;
    let (private, _) = site.qos_policy(json!({})).await;
    let network = site.network().await;
    let new = |policy: &Value| json!({ "port": { "network_id": network, "qos_policy_id": policy } });
    assert_eq!(site.refused(ME, "POST ports", new(&private)).await, "404 QosPolicyNotFound");
    let port = site.ok(ME, "POST ports", new(&shared)).await["port"].clone();
    assert_eq!((&port["qos_policy_id"], &port["qos_network_policy_id"]), (&shared, &default));
    for (line, body) in [
        (format!("DELETE {default_path}"), Value::Null),
        (format!("DELETE {shared_path}"), Value::Null),
        (format!("PUT {shared_path}"), json!({ "policy": { "shared": false } })),
    ] {
        assert_eq!(site.refused(ADMIN, &line, body).await, "409 QosPolicyInUse", "{line}");
    }

    // A project cannot lift a limit that an administrator has set.
    let (line, set) =
        (format!("PUT networks/{network}"), |policy: &Value| json!({ "network": { "qos_policy_id": policy } }));
    assert_eq!(site.ok(ADMIN, &line, set(&private)).await["network"]["qos_policy_id"], private);
    assert_eq!(site.refused(ME, &line, set(&Value::Null)).await, "403 PolicyNotAuthorized");
    site.ok(ME, &line, set(&private)).await;
    site.ok(ME, "POST ports", new(&Value::Null)).await;

    let line = format!("PUT ports/{}", port["id"].as_str().unwrap());
    let cleared = site.ok(ME, &line, json!({ "port": { "qos_policy_id": null } })).await;
    assert_eq!(cleared["port"]["qos_policy_id"], Value::Null);
    for path in [default_path, shared_path] {
        site.ok(ADMIN, &format!("DELETE {path}"), Value::Null).await;
    }
    site.ok(ADMIN, "POST qos/policies", second).await;
}

#[tokio::test]
async fn minimum_bandwidth_is_stored_but_never_assigned() {
    let site = site().await;
    let (id, policy) = site.qos_policy(json!({ "shared": true })).await;
    let (minimums, limits) = (format!("{policy}/minimum_bandwidth_rules"), format!("{policy}/bandwidth_limit_rules"));
    let minimum = |kbps: u32| json!({ "minimum_bandwidth_rule": { "min_kbps": kbps } });
    let limit = |kbps: u32, way: &str| json!({ "bandwidth_limit_rule": { "max_kbps": kbps, "direction": way } });
    let created = site.ok(ADMIN, &format!("POST {minimums}"), minimum(200)).await["minimum_bandwidth_rule"].clone();
    let rule = format!("{minimums}/{}", created["id"].as_str().unwrap());
    site.ok(ADMIN, &format!("PUT {rule}"), minimum(300)).await;
    let expected = json!([{
        "id": created["id"], "qos_policy_id": id, "type": "minimum_bandwidth", "min_kbps": 300, "direction": "egress",
    }]);
    assert_eq!(site.ok(ME, &format!("GET {policy}"), Value::Null).await["policy"]["rules"], expected);
    let too_low = site.refused(ADMIN, &format!("POST {limits}"), limit(299, "egress")).await;
    assert_eq!(too_low, "409 QoSRuleParameterConflict");
    for body in [limit(300, "egress"), limit(1, "ingress")] {
        site.ok(ADMIN, &format!("POST {limits}"), body).await;
    }

    let network = site.network().await;
    let port = json!({ "port": { "network_id": network, "qos_policy_id": id } });
    let (_, default) = site.qos_policy(json!({ "project_id": "p2", "is_default": true })).await;
    let by_network = "409 QosRuleNotSupportedByNetwork";
    for (line, body, expected) in [
        (format!("POST {minimums}"), minimum(1), "409 QoSRulesConflict"),
        (format!("PUT {rule}"), minimum(301), "409 QoSRuleParameterConflict"),
        ("POST ports".to_owned(), port.clone(), "409 QosRuleNotSupported"),
        (format!("PUT networks/{network}"), json!({ "network": { "qos_policy_id": id } }), by_network),
        (format!("PUT {policy}"), json!({ "policy": { "is_default": true } }), by_network),
        (format!("POST {default}/minimum_bandwidth_rules"), minimum(1), by_network),
    ] {
        assert_eq!(site.refused(ADMIN, &line, body).await, expected, "{line}");
    }
    site.ok(ADMIN, &format!("DELETE {rule}"), Value::Null).await;
    site.ok(ME, "POST ports", port).await;
    assert_eq!(site.refused(ADMIN, &format!("POST {minimums}"), minimum(1)).await, "409 QosRuleNotSupported");
}

#[tokio::test]
async fn rules_are_reached_through_their_aliases() {
    let site = site().await;
    let (_, policy) = site.qos_policy(json!({ "project_id": "p1" })).await;
    for (kind, field) in
        [("bandwidth_limit", "max_kbps"), ("dscp_marking", "dscp_mark"), ("minimum_bandwidth", "min_kbps")]
    {
        let name = format!("{kind}_rule");
        let alias = format!("alias_{name}");
        let rule =
            site.ok(ADMIN, &format!("POST {policy}/{name}s"), json!({ &name: { field: 8 } })).await[&name].take();
        let path = format!("qos/{}s/{}", alias.replace('_', "-"), rule["id"].as_str().unwrap());
        assert_eq!(site.ok(READER, &format!("GET {path}"), Value::Null).await[&alias], rule);
        assert_eq!(site.refused(OTHER, &format!("GET {path}"), Value::Null).await, "404 QosRuleNotFound");
        let change = json!({ &alias: { field: 10 } });
        assert_eq!(site.refused(ME, &format!("PUT {path}"), change.clone()).await, "403 PolicyNotAuthorized");
        assert_eq!(site.ok(ADMIN, &format!("PUT {path}"), change).await[&alias][field], 10);
        assert_eq!(site.ok(ME, &format!("GET {policy}"), Value::Null).await["policy"]["rules"][0][field], 10);
        site.ok(ADMIN, &format!("DELETE {path}"), Value::Null).await;
        assert_eq!(site.refused(ADMIN, &format!("GET {path}"), Value::Null).await, "404 QosRuleNotFound");
    }
}
