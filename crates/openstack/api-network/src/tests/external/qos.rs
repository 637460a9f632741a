//! The QoS policies of floating IPs and gateways.

use super::*;

/// Assigns and removes policies with `line`, whose body and response have the attribute at `pointer`.
async fn check_assignments(site: &Site, line: &str, body: Value, pointer: &str) {
    let with = |policy: &Value| {
        let mut body = body.clone();
        *body.pointer_mut(pointer).unwrap() = policy.clone();
        body
    };
    let (shared, path) = site.qos_policy(json!({ "shared": true })).await;
    let (private, _) = site.qos_policy(json!({})).await;
    assert_eq!(site.refused(ME, line, with(&private)).await, "404 QosPolicyNotFound");
    assert_eq!(site.ok(ME, line, with(&shared)).await.pointer(pointer), Some(&shared));
    let minimums = format!("POST {path}/minimum_bandwidth_rules");
    let minimum = json!({ "minimum_bandwidth_rule": { "min_kbps": 1 } });
    assert_eq!(site.refused(ADMIN, &minimums, minimum.clone()).await, "409 QosRuleNotSupported");
    assert_eq!(site.refused(ADMIN, &format!("DELETE {path}"), Value::Null).await, "409 QosPolicyInUse");
    let unshared = json!({ "policy": { "shared": false } });
    assert_eq!(site.call(ADMIN, &format!("PUT {path}"), unshared).await.0, 409);

    assert!(site.ok(ME, line, with(&Value::Null)).await.pointer(pointer).is_none_or(Value::is_null));
    site.ok(ADMIN, &minimums, minimum).await;
    assert_eq!(site.refused(ME, line, with(&shared)).await, "409 QosRuleNotSupported");
    site.ok(ADMIN, line, with(&private)).await;
    assert_eq!(site.call(ME, line, with(&Value::Null)).await.0, 403);
}

#[tokio::test]
async fn policy_of_a_floating_ip_leaves_its_association() {
    let site = site().await;
    let routed = site.routed_port().await;
    let ip = site.floating(&routed.public, &routed.port["id"]).await;
    let path = format!("floatingips/{}", ip["id"].as_str().unwrap());
    let body = json!({ "floatingip": { "qos_policy_id": null } });
    check_assignments(&site, &format!("PUT {path}"), body, "/floatingip/qos_policy_id").await;
    let shown = site.ok(ME, &format!("GET {path}"), Value::Null).await["floatingip"].take();
    assert_eq!(shown["port_id"], routed.port["id"]);
    let disassociated = site.ok(ME, &format!("PUT {path}"), association(Value::Null)).await;
    assert_eq!(disassociated["floatingip"]["qos_policy_id"], shown["qos_policy_id"]);
}

#[tokio::test]
async fn policy_of_a_gateway_ends_with_the_gateway() {
    let site = site().await;
    let routed = site.routed_port().await;
    let line = format!("PUT routers/{}", routed.router);
    let gateway = |info: Value| json!({ "router": { "external_gateway_info": info } });
    let pointer = "/router/external_gateway_info/qos_policy_id";
    check_assignments(&site, &line, gateway(json!({ "network_id": routed.public, "qos_policy_id": null })), pointer)
        .await;
    let unnamed = site.ok(ME, &line, gateway(json!({ "network_id": routed.public }))).await;
    let policy = unnamed.pointer(pointer).and_then(Value::as_str).expect("the policy stays");
    assert_eq!(site.call(ADMIN, &line, gateway(json!({ "qos_policy_id": policy }))).await.0, 400);
    site.ok(ME, &line, gateway(json!({}))).await;
    site.ok(ADMIN, &format!("DELETE qos/policies/{policy}"), Value::Null).await;
}
