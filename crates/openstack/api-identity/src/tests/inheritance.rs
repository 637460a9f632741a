//! The inherited roles API.

use serde_json::{Value, json};

use super::cloud;

#[tokio::test]
async fn inherited_role_lifecycle() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let create = async |path: &str, kind: &str, body: Value| cloud.create(&admin, path, kind, body).await;
    let user = create("/users", "user", json!({ "name": "anna" })).await;
    let group = create("/groups", "group", json!({ "name": "staff" })).await;
    let top = create("/projects", "project", json!({ "name": "top" })).await;
    let leaf = create("/projects", "project", json!({ "name": "leaf", "parent_id": top })).await;
    cloud.check(&admin, &format!("PUT /groups/{group}/users/{user}"), Value::Null, 204).await;
    let reader = cloud.role(&admin, "reader").await;
    let assignments = async |query: String| {
        let found = cloud.check(&admin, &format!("GET /role_assignments?{query}"), Value::Null, 200).await;
        found["role_assignments"].as_array().unwrap().clone()
    };
    for (target, actor) in [
        (format!("projects/{top}"), format!("users/{user}")),
        (format!("projects/{top}"), format!("groups/{group}")),
        ("domains/default".to_owned(), format!("users/{user}")),
        ("domains/default".to_owned(), format!("groups/{group}")),
    ] {
        let roles = format!("/OS-INHERIT/{target}/{actor}/roles");
        let (all, one) = (format!("{roles}/inherited_to_projects"), format!("{roles}/{reader}/inherited_to_projects"));
        cloud.check(&admin, &format!("HEAD {one}"), Value::Null, 404).await;
        for _ in 0..2 {
            cloud.check(&admin, &format!("PUT {one}"), Value::Null, 204).await;
        }
        cloud.check(&admin, &format!("HEAD {one}"), Value::Null, 204).await;
        assert_eq!(cloud.check(&admin, &format!("GET {all}"), Value::Null, 200).await["roles"][0]["id"], json!(reader));
        let direct = cloud.check(&admin, &format!("GET /{target}/{actor}/roles"), Value::Null, 200).await;
        assert_eq!(direct["roles"], json!([]));

        let found = assignments(format!("scope.project.id={leaf}&user.id={user}&effective&include_names")).await;
        assert_eq!(found.len(), 1, "{target} {actor}");
        assert_eq!(found[0]["scope"]["OS-INHERIT:inherited_to"], "projects");
        assert_eq!(
            (&found[0]["scope"]["project"]["name"], &found[0]["user"]["name"]),
            (&json!("leaf"), &json!("anna"))
        );
        assert_eq!(found[0]["links"]["assignment"], json!(format!("https://here:1/identity/v3{one}")));
        assert_eq!(found[0]["links"].get("membership").is_some(), actor.starts_with("groups"));
        let direct_grants = assignments("scope.OS-INHERIT:inherited_to=projects".to_owned()).await;
        assert_eq!(
            (direct_grants.len(), &direct_grants[0]["links"]["assignment"]),
            (1, &found[0]["links"]["assignment"])
        );

        cloud.check(&admin, &format!("DELETE {one}"), Value::Null, 204).await;
        cloud.check(&admin, &format!("DELETE {one}"), Value::Null, 404).await;
        assert_eq!(assignments(format!("scope.project.id={leaf}&user.id={user}&effective")).await, Vec::<Value>::new());
    }
    cloud.check(&admin, "GET /role_assignments?include_subtree", Value::Null, 400).await;
    let below = format!("PUT /projects/{leaf}/users/{user}/roles/{reader}");
    cloud.check(&admin, &below, Value::Null, 204).await;
    assert_eq!(assignments(format!("scope.project.id={top}&include_subtree=true")).await.len(), 1);
}
