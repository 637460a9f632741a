//! Networks and security groups shared with individual projects.

mod objects;
mod owners;

use std::slice::from_ref;

use super::*;

const THIRD: &str = "p3:member";

fn policy(kind: &str, object: &Value, target: &str) -> Value {
    let policy =
        json!({ "object_type": kind, "object_id": object, "action": "access_as_shared", "target_tenant": target });
    json!({ "rbac_policy": policy })
}

impl Site {
    /// The values of one attribute in a list.
    async fn column(&self, requester: &str, query: &str, many: &str, attribute: &str) -> Vec<Value> {
        let found = self.ok(requester, &format!("GET {query}"), Value::Null).await;
        found[many].as_array().unwrap().iter().map(|it| it[attribute].clone()).collect()
    }

    /// Shares an object of [`ME`], and returns the policy's path.
    async fn share(&self, kind: &str, object: &Value, target: &str) -> String {
        let created = self.ok(ME, "POST rbac-policies", policy(kind, object, target)).await;
        format!("rbac-policies/{}", created["rbac_policy"]["id"].as_str().unwrap())
    }
}

#[tokio::test]
async fn network_is_shared_with_one_project_and_no_other() {
    let site = site().await;
    let network = Value::from(site.network().await);
    let line = format!("networks/{}", network.as_str().unwrap());
    let subnet = site.subnet(network.as_str().unwrap(), "10.1.0.0/24").await;
    assert_eq!(site.refused(OTHER, &format!("GET {line}"), Value::Null).await, "404 NetworkNotFound");
    let before = site.ok(ME, &format!("GET {line}"), Value::Null).await["network"]["revision_number"].as_u64();

    let created = site.ok(ME, "POST rbac-policies", policy("network", &network, "p2")).await["rbac_policy"].clone();
    assert_eq!(
        created,
        json!({
            "id": created["id"], "object_type": "network", "object_id": network, "action": "access_as_shared",
            "target_tenant": "p2", "project_id": "p1", "tenant_id": "p1",
        })
    );
    let mine = site.ok(ME, &format!("GET {line}"), Value::Null).await["network"].clone();
    assert!(mine["revision_number"].as_u64() > before && mine["shared"] == false, "{mine}");
    assert_eq!(site.ok(OTHER, &format!("GET {line}"), Value::Null).await["network"]["shared"], true);
    for query in ["networks", "networks?name=n", "networks?shared=true", "networks?limit=1"] {
        assert_eq!(site.column(OTHER, query, "networks", "id").await, from_ref(&network), "{query}");
        assert_eq!(site.column(THIRD, query, "networks", "id").await, [Value::Null; 0], "{query}");
    }
    for query in ["subnets", "subnets?name=", "subnets?shared=true"] {
        assert_eq!(site.column(OTHER, query, "subnets", "id").await, [subnet["id"].clone()], "{query}");
        assert_eq!(site.column(THIRD, query, "subnets", "id").await, [Value::Null; 0], "{query}");
    }
    site.ok(OTHER, &format!("GET subnets/{}", subnet["id"].as_str().unwrap()), Value::Null).await;

    // It may be used but not changed.
    let port = |more: Value| {
        let mut port = json!({ "network_id": network });
        port.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({ "port": port })
    };
    assert_eq!(site.refused(THIRD, "POST ports", port(json!({}))).await, "404 NetworkNotFound");
    for special in
        [json!({ "mac_address": "fa:16:3e:00:00:01" }), json!({ "fixed_ips": [{ "ip_address": "10.1.0.9" }] })]
    {
        assert_eq!(site.refused(OTHER, "POST ports", port(special)).await, "403 PolicyNotAuthorized");
    }
    let rename = json!({ "network": { "name": "x" } });
    assert_eq!(site.refused(OTHER, &format!("PUT {line}"), rename).await, "403 PolicyNotAuthorized");
    let created_port = site.ok(OTHER, "POST ports", port(json!({}))).await["port"]["id"].clone();

    // It cannot be unshared while in use.
    let (policy_line, port_line) = (
        format!("rbac-policies/{}", created["id"].as_str().unwrap()),
        format!("ports/{}", created_port.as_str().unwrap()),
    );
    let retarget = json!({ "rbac_policy": { "target_tenant": "p3" } });
    assert_eq!(site.refused(ME, &format!("DELETE {policy_line}"), Value::Null).await, "409 RbacPolicyInUse");
    assert_eq!(site.refused(ME, &format!("PUT {policy_line}"), retarget.clone()).await, "409 RbacPolicyInUse");
    assert_eq!(site.refused(OTHER, &format!("DELETE {policy_line}"), Value::Null).await, "404 RbacPolicyNotFound");
    site.ok(OTHER, &format!("DELETE {port_line}"), Value::Null).await;
    let moved = site.ok(ME, &format!("PUT {policy_line}"), retarget).await;
    assert_eq!(moved["rbac_policy"]["target_tenant"], "p3");
    assert_eq!(site.refused(OTHER, &format!("GET {line}"), Value::Null).await, "404 NetworkNotFound");
    site.ok(THIRD, &format!("GET {line}"), Value::Null).await;
    let used = async || site.ok(ME, "GET quotas/p1/details", Value::Null).await["quota"]["rbac_policy"]["used"].clone();
    assert_eq!(used().await, 1);
    site.ok(ME, &format!("DELETE {line}"), Value::Null).await;
    assert_eq!((site.column(ME, "rbac-policies", "rbac_policies", "id").await, used().await), (vec![], json!(0)));
}

#[tokio::test]
async fn network_for_every_project_is_a_policy_too() {
    let site = site().await;
    let network = Value::from(site.network().await);
    let line = format!("networks/{}", network.as_str().unwrap());
    let for_all = policy("network", &network, "*");
    assert_eq!(site.refused(ME, "POST rbac-policies", for_all.clone()).await, "403 PolicyNotAuthorized");
    let created = site.ok(ADMIN, "POST rbac-policies", for_all.clone()).await["rbac_policy"].clone();
    assert_eq!((&created["target_tenant"], &created["project_id"]), (&json!("*"), &json!("p1")));
    assert_eq!(site.refused(ADMIN, "POST rbac-policies", for_all).await, "409 DuplicateRbacPolicy");
    assert_eq!(site.ok(THIRD, &format!("GET {line}"), Value::Null).await["network"]["shared"], true);
    let policy_line = format!("rbac-policies/{}", created["id"].as_str().unwrap());
    assert_eq!(site.ok(ME, &format!("GET {policy_line}"), Value::Null).await["rbac_policy"], created);
    site.ok(OTHER, "POST ports", json!({ "port": { "network_id": network } })).await;
    assert_eq!(site.refused(ADMIN, &format!("DELETE {policy_line}"), Value::Null).await, "409 RbacPolicyInUse");
    // With its own policy, that project no longer depends on the shared flag.
    site.share("network", &network, "p2").await;
    site.ok(ADMIN, &format!("DELETE {policy_line}"), Value::Null).await;
    assert_eq!(site.refused(THIRD, &format!("GET {line}"), Value::Null).await, "404 NetworkNotFound");
    site.ok(ADMIN, &format!("PUT {line}"), json!({ "network": { "shared": true } })).await;
    assert_eq!(site.column(ME, "rbac-policies?target_tenant=*", "rbac_policies", "id").await, [created["id"].clone()]);
}

#[tokio::test]
async fn policy_pages_include_share_with_all_policies() {
    let site = site().await;
    let names: Vec<Value> = (0..6).map(|number| json!({ "name": number.to_string() })).collect();
    let networks = site.ok(ME, "POST networks", json!({ "networks": names })).await["networks"].clone();
    for (number, network) in networks.as_array().unwrap().iter().enumerate() {
        if number % 2 == 0 {
            let line = format!("PUT networks/{}", network["id"].as_str().unwrap());
            site.ok(ADMIN, &line, json!({ "network": { "shared": true } })).await;
        }
        site.share("network", &network["id"], "p2").await;
    }
    let all = site.column(ME, "rbac-policies", "rbac_policies", "id").await;
    assert!(all.len() == 9 && all.is_sorted_by_key(|id| id.as_str().unwrap()), "{all:?}");
    assert_eq!(site.column(ADMIN, "rbac-policies?object_type=network", "rbac_policies", "id").await, all);
    assert_eq!(site.column(OTHER, "rbac-policies", "rbac_policies", "id").await, [Value::Null; 0]);
    for back in [false, true] {
        let (mut paged, mut marker) = (Vec::new(), String::new());
        loop {
            let query = format!("rbac-policies?limit=2&page_reverse={back}{marker}");
            let page = site.column(ME, &query, "rbac_policies", "id").await;
            let Some(last) = (if back { page.first() } else { page.last() }) else { break };
            marker = format!("&marker={}", last.as_str().unwrap());
            let at = if back { 0 } else { paged.len() };
            paged.splice(at..at, page);
        }
        assert_eq!(paged, all, "back: {back}");
    }
    let of_one = format!("rbac-policies?object_id={}", networks[0]["id"].as_str().unwrap());
    assert_eq!(site.column(ME, &of_one, "rbac_policies", "id").await.len(), 2);
    for filter in ["target_tenant=p2", "target_project_id=p2"] {
        assert_eq!(site.column(ME, &format!("rbac-policies?{filter}"), "rbac_policies", "id").await.len(), 6);
    }
}

#[tokio::test]
async fn shared_group_is_put_on_ports_and_not_changed() {
    let site = site().await;
    let body = json!({ "security_group": { "name": "web" } });
    let group = site.ok(ME, "POST security-groups", body).await["security_group"]["id"].clone();
    let network = json!({ "network": { "name": "of the other" } });
    let network = site.ok(OTHER, "POST networks", network).await["network"]["id"].clone();
    let port = json!({ "port": { "network_id": network, "security_groups": [group] } });
    assert_eq!(site.refused(OTHER, "POST ports", port.clone()).await, "404 SecurityGroupNotFound");
    let shared = site.share("security_group", &group, "p2").await;
    assert_eq!(site.column(OTHER, "security-groups?shared=true", "security_groups", "id").await, from_ref(&group));
    assert_eq!(site.column(THIRD, "security-groups", "security_groups", "name").await, ["default"]);
    let line = format!("security-groups/{}", group.as_str().unwrap());
    let rename = json!({ "security_group": { "name": "x" } });
    assert_eq!(site.refused(OTHER, &format!("PUT {line}"), rename).await, "403 PolicyNotAuthorized");
    let created = site.ok(OTHER, "POST ports", port).await["port"]["id"].clone();
    let port_line = format!("ports/{}", created.as_str().unwrap());
    site.ok(OTHER, &format!("PUT {port_line}"), json!({ "port": { "name": "renamed" } })).await;
    assert_eq!(site.refused(ME, &format!("DELETE {shared}"), Value::Null).await, "409 RbacPolicyInUse");
    assert_eq!(site.refused(ME, &format!("DELETE {line}"), Value::Null).await, "409 SecurityGroupInUse");
    site.ok(OTHER, &format!("DELETE {port_line}"), Value::Null).await;
    site.ok(ME, &format!("DELETE {line}"), Value::Null).await;
    assert_eq!(site.refused(ME, &format!("GET {shared}"), Value::Null).await, "404 RbacPolicyNotFound");
}

#[tokio::test]
async fn invalid_policies_are_rejected_by_name() {
    let site = site().await;
    let network = Value::from(site.network().await);
    let with = |member: &str, value: &str| {
        let mut body = policy("network", &network, "p2");
        body["rbac_policy"][member] = json!(value);
        body
    };
    for (requester, body, status, word) in [
        (ME, with("action", "access_as_owner"), 400, "access_as_owner"),
        (ME, with("object_type", "qos_policy"), 404, "QosPolicyNotFound"),
        (ME, with("object_type", "router"), 400, "router"),
        (ME, with("object_id", "n"), 400, "object_id"),
        (ME, with("target_tenant", ""), 400, "target_tenant"),
        (ME, with("object_id", &ids_like(&site.world)), 404, "NetworkNotFound"),
        (OTHER, with("target_tenant", "p3"), 404, "NetworkNotFound"),
        (READER, with("target_tenant", "p3"), 403, ""),
    ] {
        let (got, answer) = site.call(requester, "POST rbac-policies", body.clone()).await;
        assert!(got == status && answer.to_string().contains(word), "{body}: {got} {answer}");
    }
    // Whitespace and letter case are tolerated.
    site.ok(ME, "POST rbac-policies", with("target_tenant", "p2\n")).await;
    assert_eq!(site.refused(ME, "POST rbac-policies", with("object_type", "Network")).await, "409 DuplicateRbacPolicy");
    assert_eq!(site.refused(OTHER, "POST rbac-policies", with("target_tenant", "p3")).await, "400 InvalidInput");
    site.ok(ADMIN, "PUT quotas/p1", json!({ "quota": { "rbac_policy": 1 } })).await;
    assert_eq!(site.refused(ME, "POST rbac-policies", with("target_tenant", "p3")).await, "409 OverQuota");
}
