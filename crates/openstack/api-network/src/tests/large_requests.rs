//! Creations and deletions that exceed one transaction.

use networks::port::NewPort;
use networks::{NetworkId, Port, Requester};

use super::*;

impl Site {
    /// The id of a new resource, whose singular name is `one`.
    pub(super) async fn create_one(&self, one: &str, attributes: Value) -> String {
        let line = format!("POST {}s", one.replace('_', "-"));
        self.ok(ME, &line, json!({ one: attributes })).await[one]["id"].as_str().unwrap().to_owned()
    }

    /// The ids of the resources of one bulk request.
    async fn create_all(&self, many: &str, items: impl Iterator<Item = Value>) -> Vec<String> {
        let items: Vec<Value> = items.collect();
        let created = self.ok(ME, &format!("POST {}", many.replace('_', "-")), json!({ many: items })).await;
        let created = created[many].as_array().unwrap();
        assert_eq!(created.len(), items.len());
        created.iter().map(|item| item["id"].as_str().unwrap().to_owned()).collect()
    }

    async fn count_used(&self, resource: &str) -> Value {
        self.ok(ME, "GET quotas/p1/details", Value::Null).await["quota"][resource]["used"].take()
    }

    async fn lift_quotas(&self) {
        let quota = json!({ "subnet": -1, "security_group": -1, "security_group_rule": -1, "rbac_policy": -1 });
        self.ok(ADMIN, "PUT quotas/p1", json!({ "quota": quota })).await;
    }
}

#[tokio::test]
async fn large_bulk_creates_all_ports_or_none() {
    let site = site().await;
    let network = site.network().await;
    site.subnet(&network, "10.1.0.0/24").await;
    let port = json!({ "network_id": network });
    let ports = |count: usize| json!({ "ports": vec![&port; count] });
    assert_eq!(site.refused(ME, "POST ports", ports(101)).await, "409 IpAddressGenerationFailure");
    site.ok(ADMIN, "PUT quotas/p1", json!({ "quota": { "port": 60 } })).await;
    assert_eq!(site.refused(ME, "POST ports", ports(61)).await, "409 OverQuota");
    assert_eq!(site.count_used("port").await, 0);
    site.create_all("ports", std::iter::repeat_n(port, 60)).await;
    assert_eq!(site.count_used("port").await, 60);
}

#[tokio::test]
async fn refused_batch_deletes_the_earlier_ones() {
    let site = site().await;
    let requester = Requester { project: "p1".parse().unwrap(), admin: false };
    let mut all = vec![NewPort::on(site.network().await.parse().unwrap()); 50];
    // As if it was deleted after the validation.
    all.push(NewPort::on(NetworkId::random(&site.world)));
    let refusal = crate::edit::bulk::create_in_batches::<Port>(&site.cloud, &requester, &all).await.unwrap_err();
    assert!(refusal.message.starts_with("Item 51 of 51: Network"), "{}", refusal.message);
    assert_eq!(site.count_used("port").await, 0);
}

#[tokio::test]
async fn resources_are_deleted_with_any_number_of_parts() {
    let site = site().await;
    site.lift_quotas().await;
    let network = site.network().await;
    let subnet = |number| json!({ "network_id": network, "ip_version": 4, "cidr": format!("10.{number}.0.0/24") });
    site.create_all("subnets", (0..100).map(subnet)).await;
    let groups = site.create_all("security_groups", (0..51).map(|_| json!({ "name": "g" }))).await;
    let rules_before = site.count_used("security_group_rule").await;
    let remote = site.create_one("security_group", json!({ "name": "remote" })).await;
    let rule = |port| json!({ "security_group_id": remote, "direction": "ingress", "protocol": "tcp", "port_range_min": port, "port_range_max": port });
    site.create_all("security_group_rules", (1..=60).map(rule)).await;
    for group in groups {
        let rule = json!({ "security_group_id": group, "direction": "ingress", "remote_group_id": remote });
        site.create_one("security_group_rule", rule).await;
    }
    let addresses = site.create_one("address_group", json!({})).await;
    for (kind, id) in [("network", network), ("security_group", remote), ("address_group", addresses)] {
        for project in 0..100 {
            let target = format!("t{project}");
            let policy =
                json!({ "object_type": kind, "object_id": id, "action": "access_as_shared", "target_tenant": target });
            site.ok(ME, "POST rbac-policies", json!({ "rbac_policy": policy })).await;
        }
        site.ok(ME, &format!("DELETE {}s/{id}", kind.replace('_', "-")), Value::Null).await;
        assert_eq!(site.count_used("rbac_policy").await, 0, "{kind}");
    }
    assert_eq!(site.count_used("subnet").await, 0);
    assert_eq!(site.count_used("security_group_rule").await, rules_before);
}
