//! Projects: domains acting as projects, tags, and the hierarchy.

use serde_json::{Value, json};

use super::{Cloud, cloud, id};

impl Cloud {
    /// The names of the projects that a list finds, sorted.
    async fn project_names(&self, admin: &str, query: &str) -> String {
        let found = self.check(admin, &format!("GET /projects?{query}"), Value::Null, 200).await;
        let mut names: Vec<_> =
            found["projects"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap().to_owned()).collect();
        names.sort();
        names.join(" ")
    }
}

#[tokio::test]
async fn domain_acts_as_a_project() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let top = json!({ "project": { "name": "top", "is_domain": true, "domain_id": null, "tags": ["a"] } });
    let top = cloud.check(&admin, "POST /projects", top, 201).await["project"].clone();
    assert_eq!((&top["is_domain"], &top["domain_id"], &top["parent_id"]), (&json!(true), &Value::Null, &Value::Null));
    let path = format!("/projects/{}", top["id"].as_str().unwrap());
    let domain = cloud.check(&admin, &format!("GET /domains/{}", top["id"].as_str().unwrap()), Value::Null, 200).await;
    assert_eq!((&domain["domain"]["name"], &domain["domain"]["tags"]), (&json!("top"), &json!(["a"])));
    assert_eq!(cloud.project_names(&admin, "is_domain=true").await, "Default top");
    assert_eq!(cloud.project_names(&admin, "is_domain=true&tags=a&name=top").await, "top");
    assert_eq!(cloud.project_names(&admin, "").await, "admin");
    let below = cloud.create(&admin, "/projects", "project", json!({ "name": "below", "parent_id": top["id"] })).await;
    let below = cloud.check(&admin, &format!("GET /projects/{below}"), Value::Null, 200).await["project"].clone();
    assert_eq!((&below["domain_id"], &below["is_domain"]), (&top["id"], &json!(false)));

    let user = cloud.create(&admin, "/users", "user", json!({ "name": "anna" })).await;
    let grant = format!("PUT {path}/users/{user}/roles/{}", cloud.role(&admin, "reader").await);
    let refused = cloud.check(&admin, &grant, Value::Null, 403).await;
    assert!(refused["error"]["message"].as_str().unwrap().contains("assign the role on the domain"));

    let change = |changes: Value| json!({ "project": changes });
    cloud.check(&admin, &format!("PATCH {path}"), change(json!({ "is_domain": false })), 400).await;
    cloud.check(&admin, &format!("DELETE {path}"), Value::Null, 403).await;
    cloud.check(&admin, &format!("PATCH {path}"), change(json!({ "enabled": false })), 200).await;
    cloud.check(&admin, &format!("DELETE {path}"), Value::Null, 204).await;
    cloud.check(&admin, &format!("GET /domains/{}", top["id"].as_str().unwrap()), Value::Null, 404).await;
    let inside = json!({ "project": { "name": "x", "is_domain": true, "domain_id": "default" } });
    cloud.check(&admin, "POST /projects", inside, 400).await;
}

#[tokio::test]
async fn projects_are_found_by_their_tags() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    for (name, tags) in
        [("none", json!([])), ("a", json!(["a"])), ("ab", json!(["a", "b"])), ("abc", json!(["a", "b", "c"]))]
    {
        cloud.create(&admin, "/projects", "project", json!({ "name": name, "tags": tags })).await;
    }
    for (query, expected) in [
        ("tags=a,b", "ab abc"),
        ("tags-any=b,c", "ab abc"),
        ("not-tags=a,b", "a admin none"),
        ("not-tags-any=b,c", "a admin none"),
        ("not-tags-any=a", "admin none"),
        ("tags=a&not-tags=c&name__startswith=a", "a ab"),
        ("tags=a&not-tags-any=b&limit=5", "a"),
    ] {
        assert_eq!(cloud.project_names(&admin, query).await, expected, "{query}");
    }
}

#[tokio::test]
async fn tags_are_changed_one_by_one_or_all() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let project = cloud.create(&admin, "/projects", "project", json!({ "name": "p", "tags": ["old"] })).await;
    for of in [project.as_str(), "default"] {
        let tags = format!("/projects/{of}/tags");
        cloud.check(&admin, &format!("PUT {tags}"), json!({ "tags": ["a", "b"] }), 200).await;
        cloud.check(&admin, &format!("PUT {tags}/c"), Value::Null, 201).await;
        cloud.check(&admin, &format!("GET {tags}/c"), Value::Null, 204).await;
        cloud.check(&admin, &format!("DELETE {tags}/a"), Value::Null, 204).await;
        cloud.check(&admin, &format!("DELETE {tags}/a"), Value::Null, 404).await;
        let shown = cloud.check(&admin, &format!("GET {tags}"), Value::Null, 200).await;
        assert_eq!(shown["tags"], json!(["b", "c"]));
        cloud.check(&admin, &format!("PUT {tags}"), json!({ "tags": ["a", "a"] }), 400).await;
        cloud.check(&admin, &format!("PUT {tags}/{}", "%C3%A9".repeat(255)), Value::Null, 201).await;
        cloud.check(&admin, &format!("PUT {tags}/{}", "%C3%A9".repeat(256)), Value::Null, 400).await;
        cloud.check(&admin, &format!("DELETE {tags}"), Value::Null, 204).await;
        cloud.check(&admin, &format!("GET {tags}/b"), Value::Null, 404).await;
    }
    for kind in ["project", "domain"] {
        let twice = json!({ kind: { "name": "twice", "tags": ["a", "a"] } });
        cloud.check(&admin, &format!("POST /{kind}s"), twice, 400).await;
    }
}

#[tokio::test]
async fn project_shows_parents_and_subtree() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let user = cloud.check(&admin, "GET /users?name=admin", Value::Null, 200).await["users"][0]["id"].clone();
    let role = cloud.check(&admin, "GET /roles?name=admin", Value::Null, 200).await["roles"][0]["id"].clone();
    let mut ids: Vec<String> = Vec::new();
    for name in ["one", "two", "three"] {
        let project = json!({ "name": name, "parent_id": ids.last() });
        ids.push(cloud.create(&admin, "/projects", "project", project).await);
    }
    // Lists have only projects in which the caller has a role.
    for id in [&ids[0], &ids[2]] {
        let grant = format!("PUT /projects/{id}/users/{}/roles/{}", user.as_str().unwrap(), role.as_str().unwrap());
        cloud.check(&admin, &grant, Value::Null, 204).await;
    }
    let show = async |id: &str, query: &str| {
        cloud.check(&admin, &format!("GET /projects/{id}?{query}"), Value::Null, 200).await["project"].clone()
    };
    let names = |list: &Value| -> Vec<String> {
        list.as_array().unwrap().iter().map(|it| it["project"]["name"].as_str().unwrap().to_owned()).collect()
    };
    let (one, two, three) = (ids[0].as_str(), ids[1].as_str(), ids[2].as_str());
    let middle = show(two, "parents_as_ids&subtree_as_ids").await;
    assert_eq!(middle["parents"], json!({ one: { "default": null } }));
    assert_eq!(middle["subtree"], json!({ three: null }));
    assert_eq!(names(&show(three, "parents_as_list").await["parents"]), ["one"]);
    assert_eq!(show("default", "subtree_as_ids").await["subtree"][one], json!({ two: { three: null } }));
    assert_eq!(show(three, "").await.get("parents"), None);
    cloud.check(&admin, &format!("GET /projects/{two}?parents_as_list&parents_as_ids"), Value::Null, 400).await;

    cloud.set_quota(three, &[(networks::quota::Resource::Port, Some(3))]).await;
    let below = show(one, "subtree_as_list&include_limits").await["subtree"].clone();
    assert_eq!(names(&below), ["three"]);
    assert_eq!(below[0]["project"]["limits"][0]["resource_limit"], 3);
    assert_eq!(show(one, "subtree_as_list").await["subtree"][0]["project"].get("limits"), None);
}

#[tokio::test]
async fn project_and_those_below_are_disabled_in_order() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let above = cloud.create(&admin, "/projects", "project", json!({ "name": "above" })).await;
    let below = cloud.create(&admin, "/projects", "project", json!({ "name": "below", "parent_id": above })).await;
    for (id, enabled, status) in [
        (&above, false, 403),
        (&below, false, 200),
        (&above, false, 200),
        (&below, true, 403),
        (&above, true, 200),
        (&below, true, 200),
    ] {
        let change = json!({ "project": { "enabled": enabled } });
        cloud.check(&admin, &format!("PATCH /projects/{id}"), change, status).await;
    }
}

#[tokio::test]
async fn domain_names_differ_in_more_than_letter_case() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let named = |name: &str| json!({ "domain": { "name": name } });
    cloud.check(&admin, "POST /domains", named("default"), 409).await;
    let acme = id(&cloud.check(&admin, "POST /domains", named("acme"), 201).await, "domain");
    cloud.check(&admin, &format!("PATCH /domains/{acme}"), named("DEFAULT"), 409).await;
    cloud.check(&admin, &format!("PATCH /domains/{acme}"), named("Acme"), 200).await;
    let top = json!({ "project": { "name": "ACME", "is_domain": true } });
    cloud.check(&admin, "POST /projects", top, 409).await;
}

#[tokio::test]
async fn immutable_resources_reject_changes_until_unset() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    for kind in ["project", "role", "domain"] {
        let new = json!({ kind: { "name": "kept", "options": { "immutable": true } } });
        let created = cloud.check(&admin, &format!("POST /{kind}s"), new, 201).await;
        let path = format!("/{kind}s/{}", id(&created, kind));
        assert_eq!(created[kind]["options"], json!({ "immutable": true }));
        cloud.check(&admin, &format!("PATCH {path}"), json!({ kind: { "description": "x" } }), 403).await;
        cloud.check(&admin, &format!("DELETE {path}"), Value::Null, 403).await;
        cloud.check(&admin, &format!("PATCH {path}"), json!({ kind: { "options": { "immutable": null } } }), 200).await;
        let changed = json!({ kind: { "description": "x", "enabled": false } });
        let changed = cloud.check(&admin, &format!("PATCH {path}"), changed, 200).await;
        assert_eq!(changed[kind]["options"], json!({}));
        cloud.check(&admin, &format!("DELETE {path}"), Value::Null, 204).await;
    }
}
