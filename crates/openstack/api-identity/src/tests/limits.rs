//! Limits of external services, and network limits, which are the network quotas.

use std::collections::BTreeMap;

use auth::Ledger;
use identity::record::{LimitScope, RegisteredLimit};
use networks::NetworkQuotas;
use networks::quota::Resource;
use serde_json::{Value, json};
use store::Record;

use super::{Cloud, cloud, login};

impl Cloud {
    /// A project's port quota in the network service.
    async fn ports(&self, project: &str) -> Option<u64> {
        let project = project.parse().unwrap();
        let read = |reader: &store::Reader<'_>| networks::quota::of(reader, &project).unwrap().limit(Resource::Port);
        self.view.read(read).await.unwrap()
    }

    /// Sets quotas as the network quota API does.
    pub(super) async fn set_quota(&self, project: &str, changes: &[(Resource, Option<u64>)]) {
        let (project, changes) = (project.parse().unwrap(), BTreeMap::from_iter(changes.iter().copied()));
        let set = |reader: &store::Reader<'_>| networks::quota::set(reader, &project, &changes).unwrap().0;
        let txn = self.view.read(set).await.unwrap();
        self.view.store().commit(txn).await.unwrap();
    }

    /// The id of a built-in service.
    async fn service(&self, admin: &str, kind: &str) -> String {
        let found = self.check(admin, &format!("GET /services?type={kind}"), Value::Null, 200).await;
        found["services"][0]["id"].as_str().unwrap().to_owned()
    }

    async fn limits(&self, token: &str, query: &str) -> Vec<(String, i64)> {
        let found = self.check(token, &format!("GET /limits?{query}"), Value::Null, 200).await;
        let limit =
            |it: &Value| (it["resource_name"].as_str().unwrap().to_owned(), it["resource_limit"].as_i64().unwrap());
        let mut limits: Vec<_> = found["limits"].as_array().unwrap().iter().map(limit).collect();
        limits.sort();
        limits
    }
}

#[tokio::test]
async fn limit_of_a_network_resource_is_the_quota() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let project = cloud.create(&admin, "/projects", "project", json!({ "name": "p" })).await;
    let network = cloud.service(&admin, "network").await;
    let new = json!({ "limits": [{
        "service_id": network, "resource_name": "port", "resource_limit": 7, "project_id": project, "description": "few",
    }] });
    let created = cloud.check(&admin, "POST /limits", new.clone(), 201).await["limits"][0].clone();
    assert_eq!(
        (&created["resource_limit"], &created["region_id"], &created["domain_id"]),
        (&json!(7), &Value::Null, &Value::Null)
    );
    assert_eq!(cloud.ports(&project).await, Some(7));
    cloud.check(&admin, "POST /limits", new, 409).await;

    cloud.set_quota(&project, &[(Resource::Port, Some(9)), (Resource::Router, None)]).await;
    let both = vec![("port".to_owned(), 9), ("router".to_owned(), -1)];
    assert_eq!(cloud.limits(&admin, &format!("project_id={project}")).await, both);
    assert_eq!(cloud.limits(&admin, &format!("service_id={network}&region_id=RegionOne")).await, both[1..]);
    let path = format!("/limits/{}", created["id"].as_str().unwrap());
    let shown = cloud.check(&admin, &format!("GET {path}"), Value::Null, 200).await["limit"].clone();
    assert_eq!((&shown["resource_limit"], &shown["description"]), (&json!(9), &json!("few")));

    cloud.check(&admin, &format!("PATCH {path}"), json!({ "limit": { "resource_limit": -1 } }), 200).await;
    assert_eq!(cloud.ports(&project).await, None);
    cloud.check(&admin, &format!("DELETE {path}"), Value::Null, 204).await;
    assert_eq!(cloud.ports(&project).await, Some(500), "the default applies again");
    cloud.check(&admin, &format!("GET {path}"), Value::Null, 404).await;
}

#[tokio::test]
async fn registered_limit_of_networks_is_the_default_quota() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let project = cloud.create(&admin, "/projects", "project", json!({ "name": "p" })).await;
    let network = cloud.service(&admin, "network").await;
    let new = |region: Value| {
        let limit = json!({ "service_id": network, "region_id": region, "resource_name": "port", "default_limit": 3 });
        json!({ "registered_limits": [limit] })
    };
    let created = cloud.check(&admin, "POST /registered_limits", new(json!("RegionOne")), 201).await;
    assert_eq!(cloud.ports(&project).await, Some(3));
    cloud.check(&admin, "POST /registered_limits", new(Value::Null), 409).await;
    let path = format!("/registered_limits/{}", created["registered_limits"][0]["id"].as_str().unwrap());
    let more = json!({ "registered_limit": { "default_limit": 4 } });
    assert_eq!(cloud.check(&admin, &format!("PATCH {path}"), more, 200).await["registered_limit"]["default_limit"], 4);
    let shown = cloud.check(&admin, &format!("GET {path}"), Value::Null, 200).await;
    assert_eq!((cloud.ports(&project).await, &shown["registered_limit"]["default_limit"]), (Some(4), &json!(4)));
    let words = json!({ "registered_limit": { "description": "few" } });
    cloud.check(&admin, &format!("PATCH {path}"), words, 200).await;
    cloud.check(&admin, &format!("DELETE {path}"), Value::Null, 204).await;
    assert_eq!(cloud.ports(&project).await, Some(500));
}

#[tokio::test]
async fn changed_default_quota_is_a_registered_limit() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let project = cloud.create(&admin, "/projects", "project", json!({ "name": "p" })).await;
    let network = cloud.service(&admin, "network").await;
    let change = async |most: i64| {
        // Change the ledger's default directly, as compute does for its default quota.
        let changes = BTreeMap::from([("port", Some(most))]);
        let change = |reader: &store::Reader<'_>| {
            let mut txn = store::Txn::new();
            NetworkQuotas.change(reader, None, &changes, &mut txn).unwrap();
            txn
        };
        let txn = cloud.view.read(change).await.unwrap();
        cloud.view.store().commit(txn).await.unwrap();
    };
    let listed =
        async || cloud.check(&admin, "GET /registered_limits", Value::Null, 200).await["registered_limits"].clone();
    assert_eq!(listed().await, json!([]));
    change(7).await;
    let shown = listed().await;
    assert_eq!((&shown[0]["resource_name"], &shown[0]["default_limit"]), (&json!("port"), &json!(7)));
    assert_eq!((&shown[0]["service_id"], &shown[0]["region_id"]), (&json!(network), &json!("RegionOne")));
    let new = json!({ "service_id": network, "resource_name": "port", "default_limit": 3 });
    cloud.check(&admin, "POST /registered_limits", json!({ "registered_limits": [new] }), 409).await;

    let path = format!("/registered_limits/{}", shown[0]["id"].as_str().unwrap());
    assert_eq!(cloud.check(&admin, &format!("GET {path}"), Value::Null, 200).await["registered_limit"], shown[0]);
    let words = json!({ "registered_limit": { "description": "few" } });
    cloud.check(&admin, &format!("PATCH {path}"), words, 200).await;
    change(8).await;
    let shown = listed().await;
    assert_eq!(shown.as_array().unwrap().len(), 1);
    assert_eq!((&shown[0]["description"], &shown[0]["default_limit"]), (&json!("few"), &json!(8)));
    cloud.check(&admin, &format!("DELETE {path}"), Value::Null, 204).await;
    assert_eq!((cloud.ports(&project).await, listed().await), (Some(500), json!([])));

    change(9).await;
    cloud.check(&admin, &format!("DELETE {path}"), Value::Null, 204).await;
    cloud.check(&admin, &format!("DELETE {path}"), Value::Null, 404).await;
    assert_eq!(cloud.ports(&project).await, Some(500));
}

/// In that release, limits were not quotas.
#[tokio::test]
async fn removed_limit_of_an_earlier_release_leaves_default_quota() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let project = cloud.create(&admin, "/projects", "project", json!({ "name": "p" })).await;
    let of = LimitScope {
        service: cloud.service(&admin, "network").await,
        region: Some("RegionOne".to_owned()),
        resource: "port".to_owned(),
    };
    let limit = RegisteredLimit { id: "1".repeat(32), of, default_limit: 10, description: String::new() };
    // Set the default as the quota API does.
    let set = |reader: &store::Reader<'_>| {
        let mut txn = store::Txn::new();
        NetworkQuotas.change(reader, None, &BTreeMap::from([("port", Some(7))]), &mut txn).unwrap();
        txn.create(limit.key(), limit.encode());
        txn
    };
    let txn = cloud.view.read(set).await.unwrap();
    cloud.view.store().commit(txn).await.unwrap();
    let path = format!("/registered_limits/{}", limit.id);
    let words = json!({ "registered_limit": { "description": "old" } });
    cloud.check(&admin, &format!("PATCH {path}"), words, 200).await;
    cloud.check(&admin, &format!("DELETE {path}"), Value::Null, 204).await;
    assert_eq!(cloud.ports(&project).await, Some(7));
}

#[tokio::test]
async fn domain_scope_shows_a_limit_without_reading_others() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let network = cloud.service(&admin, "network").await;
    let domain = cloud.create(&admin, "/domains", "domain", json!({ "name": "acme" })).await;
    let user = cloud.create(&admin, "/users", "user", json!({ "name": "anna", "password": "Secret-1" })).await;
    let role = cloud.role(&admin, "member").await;
    cloud.check(&admin, &format!("PUT /domains/{domain}/users/{user}/roles/{role}"), Value::Null, 204).await;
    let mut scoped = login("anna", "Secret-1", "");
    scoped["auth"]["scope"] = json!({ "domain": { "id": domain } });
    let anna = cloud.call("", "POST", "/auth/tokens", scoped).await.headers["x-subject-token"].clone();
    let anna = anna.to_str().unwrap();
    for (domain_id, status) in [(domain.as_str(), 200), ("default", 404)] {
        let project = json!({ "name": "p", "domain_id": domain_id });
        let project = cloud.create(&admin, "/projects", "project", project).await;
        let limit =
            json!({ "service_id": network, "resource_name": "port", "resource_limit": 1, "project_id": project });
        let created = cloud.check(&admin, "POST /limits", json!({ "limits": [limit] }), 201).await;
        let path = format!("GET /limits/{}", created["limits"][0]["id"].as_str().unwrap());
        // Corrupt a sibling project's limits, so that reading them would fail.
        let other = json!({ "name": "other", "domain_id": domain_id });
        let other = cloud.create(&admin, "/projects", "project", other).await;
        let mut txn = store::Txn::new();
        txn.create(NetworkQuotas.key(&other.parse().unwrap()), "?");
        cloud.view.store().commit(txn).await.unwrap();
        cloud.check(anna, &path, Value::Null, status).await;
    }
}

#[tokio::test]
async fn limits_need_a_registration_and_end_with_their_project() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let project = cloud.create(&admin, "/projects", "project", json!({ "name": "p" })).await;
    let service = cloud.create(&admin, "/services", "service", json!({ "type": "x" })).await;
    let new = |owner: Value| {
        let mut limit = json!({ "service_id": service, "resource_name": "things", "resource_limit": 2 });
        limit.as_object_mut().unwrap().extend(owner.as_object().unwrap().clone());
        json!({ "limits": [limit] })
    };
    let own = json!({ "project_id": project });
    cloud.check(&admin, "POST /limits", new(own.clone()), 403).await;
    let registered = json!({ "service_id": service, "resource_name": "things", "default_limit": 5 });
    let registered =
        cloud.check(&admin, "POST /registered_limits", json!({ "registered_limits": [registered] }), 201).await;
    let registered = format!("/registered_limits/{}", registered["registered_limits"][0]["id"].as_str().unwrap());
    for (owner, status) in [
        (json!({}), 400),
        (json!({ "project_id": project, "domain_id": "default" }), 400),
        (json!({ "project_id": "0".repeat(32) }), 400),
        (json!({ "project_id": project, "resource_limit": -2 }), 400),
        (own.clone(), 201),
        (own, 409),
    ] {
        cloud.check(&admin, "POST /limits", new(owner), status).await;
    }
    // A domain may be named as the project that it acts as.
    let of_domain = cloud.check(&admin, "POST /limits", new(json!({ "project_id": "default" })), 201).await;
    assert_eq!(of_domain["limits"][0]["domain_id"], "default");
    cloud.check(&admin, "POST /limits", new(json!({ "domain_id": "default" })), 409).await;
    cloud.check(&admin, &format!("DELETE {registered}"), Value::Null, 403).await;
    cloud.check(&admin, &format!("DELETE /projects/{project}"), Value::Null, 204).await;
    assert_eq!(cloud.limits(&admin, "").await, [("things".to_owned(), 2)], "that of the domain is left");
    let path = format!("/limits/{}", of_domain["limits"][0]["id"].as_str().unwrap());
    cloud.check(&admin, &format!("DELETE {path}"), Value::Null, 204).await;
    cloud.check(&admin, &format!("DELETE {registered}"), Value::Null, 204).await;
    let model = cloud.check(&admin, "GET /limits/model", Value::Null, 200).await;
    assert_eq!(model["model"]["name"], "flat");
}

#[tokio::test]
async fn tenants_see_only_limits_of_their_own_project() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let network = cloud.service(&admin, "network").await;
    let mut lines = Vec::new();
    for (name, amount) in [("own", 1), ("other", 2)] {
        let project = cloud.create(&admin, "/projects", "project", json!({ "name": name })).await;
        let limit =
            json!({ "service_id": network, "resource_name": "port", "resource_limit": amount, "project_id": project });
        let created = cloud.check(&admin, "POST /limits", json!({ "limits": [limit] }), 201).await;
        lines.push((project, format!("/limits/{}", created["limits"][0]["id"].as_str().unwrap())));
    }
    let (own, other) = (&lines[0], &lines[1]);
    let user = cloud.create(&admin, "/users", "user", json!({ "name": "anna", "password": "Secret-1" })).await;
    let role = cloud.check(&admin, "GET /roles?name=member", Value::Null, 200).await["roles"][0]["id"].clone();
    let grant = format!("PUT /projects/{}/users/{user}/roles/{}", own.0, role.as_str().unwrap());
    cloud.check(&admin, &grant, Value::Null, 204).await;
    let anna = cloud.token("anna", "Secret-1", "own").await;
    assert_eq!(cloud.limits(&anna, "").await, [("port".to_owned(), 1)]);
    assert_eq!(cloud.limits(&anna, &format!("project_id={}", other.0)).await, []);
    cloud.check(&anna, &format!("GET {}", own.1), Value::Null, 200).await;
    cloud.check(&anna, &format!("GET {}", other.1), Value::Null, 404).await;
    cloud.check(&anna, &format!("DELETE {}", own.1), Value::Null, 403).await;
    assert_eq!(cloud.limits(&admin, "sort_key=resource_name").await.len(), 2);
}

#[tokio::test]
async fn registered_limits_are_unique_per_resource() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let service = cloud.create(&admin, "/services", "service", json!({ "type": "x" })).await;
    let limit = |resource: &str, region: Value| json!({ "service_id": service, "region_id": region, "resource_name": resource, "default_limit": 5 });
    let several = |limits: Value| json!({ "registered_limits": limits });
    let both = several(json!([limit("a", Value::Null), limit("a", json!("RegionOne"))]));
    let created = cloud.check(&admin, "POST /registered_limits", both, 201).await["registered_limits"].clone();
    assert_eq!(
        (created.as_array().unwrap().len(), &created[0]["region_id"], &created[0]["description"]),
        (2, &Value::Null, &Value::Null)
    );
    let found = cloud.check(&admin, "GET /registered_limits?region_id=RegionOne", Value::Null, 200).await;
    assert_eq!(found["registered_limits"], json!([created[1]]));
    for (limits, status) in [
        (json!([limit("a", Value::Null)]), 409),
        (json!([limit("b", Value::Null), limit("b", Value::Null)]), 409),
        (json!([limit("b", json!("nowhere"))]), 400),
        (json!([{ "service_id": service, "resource_name": "b" }]), 400),
        (json!([{ "service_id": service, "resource_name": "b", "default_limit": -2 }]), 400),
        (json!([]), 400),
    ] {
        cloud.check(&admin, "POST /registered_limits", several(limits), status).await;
    }
    let path = format!("/registered_limits/{}", created[1]["id"].as_str().unwrap());
    let change = |change: Value| json!({ "registered_limit": change });
    cloud.check(&admin, &format!("PATCH {path}"), change(json!({ "region_id": null })), 409).await;
    let changed = cloud.check(&admin, &format!("PATCH {path}"), change(json!({ "resource_name": "c" })), 200).await;
    assert_eq!(changed["registered_limit"]["resource_name"], "c");
    cloud.check(&admin, &format!("DELETE /services/{service}"), Value::Null, 403).await;
    cloud.check(&admin, "POST /registered_limits", several(json!([limit("a", json!("RegionOne"))])), 201).await;
    cloud.check(&admin, &format!("DELETE {path}"), Value::Null, 204).await;
    cloud.check(&admin, &format!("GET {path}"), Value::Null, 404).await;
}
