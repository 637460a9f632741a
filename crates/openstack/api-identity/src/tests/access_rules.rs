//! The access rules API and its enforcement.

use serde_json::{Value, json};

use super::{Cloud, cloud};

impl Cloud {
    /// Creates a credential of the administrator with these rules, and returns its record and a token.
    async fn robot(&self, path: &str, admin: &str, rules: Value) -> (Value, String) {
        let new = json!({ "application_credential": { "name": rules.to_string(), "access_rules": rules } });
        let created = self.check(admin, &format!("POST {path}"), new, 201).await["application_credential"].clone();
        let login = json!({ "auth": { "identity": {
            "methods": ["application_credential"],
            "application_credential": { "id": created["id"], "secret": created["secret"] },
        } } });
        let answer = self.call("", "POST", "/auth/tokens", login).await;
        assert_eq!(answer.status, 201, "{}", answer.body);
        (created, answer.headers["x-subject-token"].to_str().unwrap().to_owned())
    }
}

#[tokio::test]
async fn access_rules_deny_other_requests() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let users = cloud.check(&admin, "GET /users?name=admin", Value::Null, 200).await;
    let user = users["users"][0]["id"].as_str().unwrap().to_owned();
    let path = format!("/users/{user}/application_credentials");
    let rules = json!([
        { "service": "identity", "method": "GET", "path": "/v3/users/{user_id}" },
        { "service": "compute", "method": "GET", "path": "/v2.1/*" },
    ]);
    let (created, robot) = cloud.robot(&path, &admin, rules).await;
    cloud.check(&robot, &format!("GET /users/{user}"), Value::Null, 200).await;
    let refused = cloud.check(&robot, "GET /users", Value::Null, 401).await;
    assert!(refused["error"]["message"].as_str().unwrap().contains("GET /v3/users (identity)"), "{refused}");
    cloud.check(&robot, &format!("DELETE /users/{user}"), Value::Null, 401).await;
    assert_eq!(cloud.get_with(&robot, "/compute/v2.1/servers", &[]).await.status, 200);
    let (_, other) = cloud.robot(&path, &admin, json!([{ "service": "image", "method": "GET", "path": "/**" }])).await;
    assert_eq!(cloud.get_with(&other, "/compute/v2.1/servers", &[]).await.status, 401);

    // A service that forwards a request presents its own token, and one that validates a token declares that it
    // enforces rules.
    let me = cloud.check(&admin, "GET /projects?name=admin", Value::Null, 200).await;
    let project = me["projects"][0]["id"].as_str().unwrap();
    let nova = json!({ "name": "nova", "password": "Secret-1" });
    let nova = cloud.create(&admin, "/users", "user", nova).await;
    let service = cloud.role(&admin, "service").await;
    cloud.check(&admin, &format!("PUT /projects/{project}/users/{nova}/roles/{service}"), Value::Null, 204).await;
    let nova = cloud.token("nova", "Secret-1", "admin").await;
    for (token, status) in [(&nova, 200), (&admin, 401)] {
        let answer = cloud.get_with(&robot, "/identity/v3/users", &[("x-service-token", token)]).await;
        assert_eq!(answer.status, status);
    }
    let tokens = "/identity/v3/auth/tokens";
    assert_eq!(cloud.get_with(&nova, tokens, &[("x-subject-token", &robot)]).await.status, 404);
    let rule_headers = [("x-subject-token", robot.as_str()), ("openstack-identity-access-rules", "1")];
    let validated = cloud.get_with(&nova, tokens, &rule_headers).await;
    assert_eq!(validated.body["token"]["application_credential"]["access_rules"], created["access_rules"]);
    assert_eq!(cloud.get_with(&robot, tokens, &rule_headers).await.status, 200);
}

#[tokio::test]
async fn access_rules_outlive_their_credential_until_removed() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let users = cloud.check(&admin, "GET /users?name=admin", Value::Null, 200).await;
    let user = format!("/users/{}", users["users"][0]["id"].as_str().unwrap());
    let path = format!("{user}/application_credentials");
    let rule = json!({ "path": "/v2.1/servers/*/ips", "method": "GET", "service": "monitoring" });
    let (created, _) = cloud.robot(&path, &admin, json!([rule])).await;
    let id = created["access_rules"][0]["id"].as_str().unwrap();
    let shown = cloud.check(&admin, &format!("GET {user}/access_rules/{id}"), Value::Null, 200).await;
    assert_eq!(shown["access_rule"]["path"], rule["path"]);
    cloud.check(&admin, &format!("DELETE {user}/access_rules/{id}"), Value::Null, 403).await;
    let credential = format!("{path}/{}", created["id"].as_str().unwrap());
    let shown = cloud.check(&admin, &format!("GET {credential}"), Value::Null, 200).await;
    assert_eq!(shown["application_credential"]["access_rules"], created["access_rules"]);
    cloud.check(&admin, &format!("DELETE {credential}"), Value::Null, 204).await;
    let list = async |query: &str| {
        let found = cloud.check(&admin, &format!("GET {user}/access_rules{query}"), Value::Null, 200).await;
        found["access_rules"].as_array().unwrap().len()
    };
    assert_eq!((list("").await, list("?service=monitoring").await, list("?service=compute").await), (1, 1, 0));
    cloud.check(&admin, &format!("DELETE {user}/access_rules/{id}"), Value::Null, 204).await;
    assert_eq!(list("").await, 0);
    let bad = json!({ "application_credential": { "name": "x", "access_rules": [{ "service": "compute", "method": "GET" }] } });
    cloud.check(&admin, &format!("POST {path}"), bad, 400).await;
}

#[tokio::test]
async fn child_credential_inherits_rules_and_expiry() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let users = cloud.check(&admin, "GET /users?name=admin", Value::Null, 200).await;
    let path = format!("/users/{}/application_credentials", users["users"][0]["id"].as_str().unwrap());
    let log_in = async |created: &Value| {
        let method = json!({ "id": created["id"], "secret": created["secret"] });
        let method = json!({ "methods": ["application_credential"], "application_credential": method });
        cloud.call("", "POST", "/auth/tokens", json!({ "auth": { "identity": method } })).await
    };
    let rules = json!([{ "service": "identity", "method": "POST", "path": "/v3/users/*/application_credentials" }]);
    let parent =
        json!({ "name": "maker", "unrestricted": true, "expires_at": "2999-01-01T00:00:00", "access_rules": rules });
    let parent = json!({ "application_credential": parent });
    let parent = cloud.check(&admin, &format!("POST {path}"), parent, 201).await["application_credential"].clone();
    let robot = log_in(&parent).await.headers["x-subject-token"].to_str().unwrap().to_owned();
    let created = json!({ "application_credential": { "name": "c" } });
    let created = cloud.check(&robot, &format!("POST {path}"), created, 201).await["application_credential"].clone();
    assert_eq!((&created["access_rules"], &created["expires_at"]), (&parent["access_rules"], &parent["expires_at"]));
    let more = json!([{ "service": "compute", "method": "GET", "path": "/**" }]);
    let more = json!({ "application_credential": { "name": "more", "access_rules": more } });
    cloud.check(&robot, &format!("POST {path}"), more, 403).await;
    assert_eq!(log_in(&created).await.status, 201);
    cloud.check(&admin, &format!("DELETE {path}/{}", parent["id"].as_str().unwrap()), Value::Null, 204).await;
    assert_eq!(log_in(&created).await.status, 401);
}

#[tokio::test]
async fn unrestricted_credential_passes_on_only_its_own_roles() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let users = cloud.check(&admin, "GET /users?name=admin", Value::Null, 200).await;
    let path = format!("POST /users/{}/application_credentials", users["users"][0]["id"].as_str().unwrap());
    let new = |more: Value| {
        let mut new = json!({ "name": more.to_string() });
        new.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({ "application_credential": new })
    };
    let reader = new(json!({ "roles": [{ "name": "reader" }], "unrestricted": true }));
    let created = cloud.check(&admin, &path, reader, 201).await["application_credential"].clone();
    let login = json!({ "auth": { "identity": {
        "methods": ["application_credential"],
        "application_credential": { "id": created["id"], "secret": created["secret"] },
    } } });
    let answer = cloud.call("", "POST", "/auth/tokens", login).await;
    let robot = answer.headers["x-subject-token"].to_str().unwrap();
    cloud.check(robot, &path, new(json!({ "roles": [{ "name": "admin" }] })), 400).await;
    let all = cloud.check(robot, &path, new(json!({})), 201).await["application_credential"].clone();
    assert_eq!(all["roles"].as_array().unwrap().len(), 1, "{all}");
    cloud.check(robot, "GET /OS-TRUST/trusts", Value::Null, 403).await;
}
