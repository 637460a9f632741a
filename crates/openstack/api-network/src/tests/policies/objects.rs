//! External networks, QoS policies, subnet pools and address scopes for single projects and for all.

use super::*;
use crate::tests::extensions::{Handle, subnet_on};

/// An object of the administrator, and a resource that uses it.
struct Case {
    object: Handle,
    object_type: &'static str,
    action: &'static str,
    user_name: &'static str,
    user: Value,
}

impl Case {
    fn shared(object_type: &'static str, user_name: &'static str, user: Value, object: Handle) -> Case {
        Case { object, object_type, action: "access_as_shared", user_name, user }
    }

    async fn external(site: &Site) -> Case {
        let network = site.add(ADMIN, "network", json!({})).await;
        site.add(ADMIN, "subnet", subnet_on(&network, "203.0.113.0/24")).await;
        let user = json!({ "floating_network_id": network.id });
        Case { action: "access_as_external", ..Case::shared("network", "floatingip", user, network) }
    }

    async fn all(site: &Site) -> [Case; 6] {
        let network = site.add(ADMIN, "network", json!({})).await;
        let qos = site.add(ADMIN, "policy", json!({})).await;
        let scope = site.add(ADMIN, "address_scope", json!({ "ip_version": 4 })).await;
        let mut new_pool = json!({ "name": "p", "prefixes": ["10.0.0.0/16"], "min_prefixlen": 24 });
        let pool = site.add(ADMIN, "subnetpool", new_pool.clone()).await;
        new_pool["address_scope_id"] = scope.id.clone();
        let subnet = json!({ "network_id": site.network().await, "subnetpool_id": pool.id, "ip_version": 4 });
        let external = Case::external(site).await;
        let router = json!({ "external_gateway_info": { "network_id": external.object.id } });
        [
            Case::shared("network", "port", json!({ "network_id": network.id }), network),
            Case::shared("qos_policy", "network", json!({ "qos_policy_id": qos.id }), qos),
            Case::shared("address_scope", "subnetpool", new_pool, scope),
            Case::shared("subnetpool", "subnet", subnet, pool),
            Case { user_name: "router", user: router, ..external },
            Case::external(site).await,
        ]
    }

    fn policy(&self, target: &str) -> Value {
        json!({ "object_type": self.object_type, "object_id": self.object.id, "action": self.action, "target_tenant": target })
    }

    async fn share(&self, site: &Site, target: &str) -> Handle {
        site.add(ADMIN, "rbac_policy", self.policy(target)).await
    }

    async fn list_targets(&self, site: &Site) -> Vec<Value> {
        let query = format!("rbac-policies?object_id={}", self.object.id.as_str().unwrap());
        let mut targets = site.column(ADMIN, &query, "rbac_policies", "target_tenant").await;
        targets.sort_by_key(Value::to_string);
        targets
    }
}

async fn count_used_quota(site: &Site) -> Value {
    site.ok(ADMIN, "GET quotas/admin/details", Value::Null).await["quota"]["rbac_policy"]["used"].clone()
}

#[tokio::test]
async fn policy_stays_while_it_alone_covers_a_use() {
    let site = site().await;
    for case in Case::all(&site).await {
        let name = case.user_name;
        assert_eq!(site.try_add(ME, name, case.user.clone()).await, 404, "{name}");
        let named = case.share(&site, "p1").await;
        assert!(site.look_at(ME, &case.object).await.is_object(), "{name}");
        assert!(site.look_at(OTHER, &case.object).await.is_null(), "{name}");
        let user = site.add(ME, name, case.user.clone()).await;
        assert_eq!(site.try_delete(ADMIN, &named).await, 409, "{name}");
        assert_eq!(site.try_set(ADMIN, &named, json!({ "target_tenant": "p2" })).await, 409, "{name}");
        let for_all = case.share(&site, "*").await;
        assert_eq!(site.try_delete(ADMIN, &named).await, 204, "{name}");
        assert_eq!(site.try_delete(ADMIN, &for_all).await, 409, "{name}");
        assert_eq!(site.try_delete(ME, &user).await, 204, "{name}");
        assert_eq!(site.try_delete(ADMIN, &for_all).await, 204, "{name}");
        assert!(site.look_at(ME, &case.object).await.is_null(), "{name}");
        assert_ne!(site.look_at(ADMIN, &case.object).await["router:external"], true, "{name}");
    }
    assert_eq!(count_used_quota(&site).await, 0);
}

#[tokio::test]
async fn policy_retains_its_id_between_one_project_and_all() {
    let site = site().await;
    for case in Case::all(&site).await {
        let first = case.share(&site, "*").await;
        for target in ["p1", "*", "p1"] {
            assert_eq!(site.try_set(ADMIN, &first, json!({ "target_tenant": target })).await, 200);
            assert_eq!(site.look_at(ADMIN, &first).await["target_tenant"], target);
            assert_eq!(case.list_targets(&site).await, [target]);
            assert_eq!(site.look_at(OTHER, &case.object).await.is_object(), target == "*");
        }
        assert_ne!(case.share(&site, "*").await.id, first.id);
        assert_eq!(case.list_targets(&site).await, ["*", "p1"]);
        assert_eq!(site.try_delete(ADMIN, &case.object).await, 204);
        assert_eq!(count_used_quota(&site).await, 0);
    }
}

#[tokio::test]
async fn shared_flag_adds_and_removes_a_stored_wildcard() {
    let site = site().await;
    let [network, qos, ..] = Case::all(&site).await;
    let policies = [network.share(&site, "*").await, qos.share(&site, "*").await];
    let retarget = json!({ "target_tenant": "p1" });
    for (case, policy) in [network, qos].iter().zip(&policies) {
        assert_eq!(site.try_set(ADMIN, policy, retarget.clone()).await, 200);
        for shared in [true, false] {
            assert_eq!(site.try_set(ADMIN, &case.object, json!({ "shared": shared })).await, 200);
            assert_eq!(site.look_at(ADMIN, policy).await["target_tenant"], "p1");
            assert_eq!(case.list_targets(&site).await.len(), 1 + usize::from(shared));
            assert_eq!(site.look_at(OTHER, &case.object).await.is_object(), shared);
        }
    }
}

#[tokio::test]
async fn external_network_is_restricted_to_one_project() {
    let site = site().await;
    let case = Case::external(&site).await;
    let for_all = case.share(&site, "*").await;
    case.share(&site, "p1").await;
    for (is_default, status) in [(true, 409), (false, 204)] {
        assert_eq!(site.try_set(ADMIN, &case.object, json!({ "is_default": is_default })).await, 200);
        assert_eq!(site.try_delete(ADMIN, &for_all).await, status);
    }
    for (token, count) in [(ADMIN, 1), (ME, 1), (OTHER, 0)] {
        for many in ["networks", "subnets"] {
            let found = site.column(token, &format!("{many}?router:external=true"), many, "id").await;
            assert_eq!(found.len(), count, "{token} {many}");
        }
    }
    assert_eq!(site.try_add(OTHER, "floatingip", case.user.clone()).await, 404);
    assert_eq!(site.try_add(ME, "port", json!({ "network_id": case.object.id })).await, 403);
    for (external, targets) in [(true, vec!["p1"]), (false, vec![]), (true, vec!["*"])] {
        assert_eq!(site.try_set(ADMIN, &case.object, json!({ "router:external": external })).await, 200);
        assert_eq!(case.list_targets(&site).await, targets);
    }
}

#[tokio::test]
async fn network_is_deleted_with_unassociated_floating_ips() {
    let site = site().await;
    let case = Case::external(&site).await;
    case.share(&site, "p1").await;
    site.ok(ME, "POST floatingips", json!({ "floatingips": vec![case.user.clone(); 40] })).await;
    let router = site.add(ME, "router", json!({ "external_gateway_info": { "network_id": case.object.id } })).await;
    assert_eq!(site.try_delete(ADMIN, &case.object).await, 409);
    assert_eq!(site.try_delete(ME, &router).await, 204);
    assert_eq!(site.try_delete(ME, &case.object).await, 403);
    assert_eq!(site.column(ME, "floatingips", "floatingips", "id").await.len(), 40);
    assert_eq!(site.try_delete(ADMIN, &case.object).await, 204);
    assert_eq!(site.column(ME, "floatingips", "floatingips", "id").await.len(), 0);
}

#[tokio::test]
async fn object_is_deleted_with_hundreds_of_policies() {
    let site = site().await;
    site.ok(ADMIN, "PUT quotas/admin", json!({ "quota": { "rbac_policy": -1 } })).await;
    for case in Case::all(&site).await {
        let policies: Vec<Value> = (0..200).map(|number| case.policy(&format!("t{number}"))).collect();
        let twice = json!({ "rbac_policies": [policies[0], policies[0]] });
        assert_eq!(site.refused(ADMIN, "POST rbac-policies", twice).await, "409 DuplicateRbacPolicy");
        for chunk in policies.chunks(40) {
            site.ok(ADMIN, "POST rbac-policies", json!({ "rbac_policies": chunk })).await;
        }
        assert_eq!(count_used_quota(&site).await, 200);
        assert_eq!(site.try_delete(ADMIN, &case.object).await, 204);
        assert_eq!(count_used_quota(&site).await, 0);
    }
}

#[tokio::test]
async fn project_cannot_pass_its_qos_policy_on() {
    let site = site().await;
    let qos = site.add(ADMIN, "policy", json!({ "project_id": "p1" })).await;
    let case = Case::shared("qos_policy", "network", Value::Null, qos);
    assert_eq!(site.try_add(ME, "rbac_policy", case.policy("p2")).await, 403);
    let mut owned = case.policy("p3");
    owned["project_id"] = json!("p1");
    let policy = site.add(ADMIN, "rbac_policy", owned).await;
    assert_eq!(site.try_set(ME, &policy, json!({ "target_tenant": "p2" })).await, 403);
    assert!(site.look_at(OTHER, &case.object).await.is_null());
}
