//! The trusts API, and the limits of delegated tokens.

use axum::body::Body;
use http::Request;
use serde_json::{Value, json};

use super::{Cloud, TestResponse, cloud, id, login};

/// anna has the role member on blue, and delegates it to bob.
struct Fixture {
    cloud: Cloud,
    admin: String,
    anna: String,
    ids: [String; 3],
}

async fn fixture() -> Fixture {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let blue = cloud.create(&admin, "/projects", "project", json!({ "name": "blue" })).await;
    let user = async |name: &str| {
        let user = json!({ "name": name, "password": "Secret-1" });
        cloud.create(&admin, "/users", "user", user).await
    };
    let (anna, bob) = (user("anna").await, user("bob").await);
    let member = cloud.role(&admin, "member").await;
    let grant = format!("PUT /projects/{blue}/users/{anna}/roles/{member}");
    cloud.check(&admin, &grant, Value::Null, 204).await;
    let token = cloud.token("anna", "Secret-1", "blue").await;
    Fixture { cloud, admin, anna: token, ids: [anna, bob, blue] }
}

impl Fixture {
    fn trust(&self, more: Value) -> Value {
        let [anna, bob, blue] = &self.ids;
        let mut trust = json!({
            "trustor_user_id": anna, "trustee_user_id": bob, "project_id": blue, "impersonation": true,
            "roles": [{ "name": "member" }],
        });
        trust.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({ "trust": trust })
    }

    async fn log_in_with(&self, trust: &Value) -> TestResponse {
        let mut login = login("bob", "Secret-1", "");
        login["auth"]["scope"] = json!({ "OS-TRUST:trust": { "id": trust["id"] } });
        self.cloud.call("", "POST", "/auth/tokens", login).await
    }
}

#[tokio::test]
async fn trust_lifecycle() {
    let fixture = fixture().await;
    let Fixture { cloud, admin, anna, ids: [anna_id, bob_id, _] } = &fixture;
    let new = fixture.trust(json!({ "expires_at": "2999-01-01T00:00:00Z" }));
    let created = cloud.check(anna, "POST /OS-TRUST/trusts", new, 201).await["trust"].clone();
    assert_eq!(
        (&created["roles"][0]["name"], &created["expires_at"]),
        (&json!("member"), &json!("2999-01-01T00:00:00.000000Z"))
    );
    assert_eq!(
        (&created["deleted_at"], &created["remaining_uses"], &created["redelegation_count"]),
        (&Value::Null, &Value::Null, &json!(0))
    );
    let path = format!("/OS-TRUST/trusts/{}", created["id"].as_str().unwrap());
    assert_eq!(cloud.check(anna, &format!("GET {path}"), Value::Null, 200).await["trust"], created);

    let token = fixture.log_in_with(&created).await;
    assert_eq!(token.status, 201, "{}", token.body);
    let delegated = &token.body["token"];
    assert_eq!((&delegated["user"]["name"], &delegated["project"]["name"]), (&json!("anna"), &json!("blue")));
    let trust = json!({
        "id": created["id"], "impersonation": true, "trustor_user": { "id": anna_id }, "trustee_user": { "id": bob_id },
    });
    assert_eq!(delegated["OS-TRUST:trust"], trust);
    let token = token.headers["x-subject-token"].to_str().unwrap();
    let credentials = format!("/users/{anna_id}/application_credentials");
    let credential = json!({ "application_credential": { "name": "forever" } });
    cloud.check(token, &format!("POST {credentials}"), credential, 403).await;

    let roles = cloud.check(anna, &format!("GET {path}/roles"), Value::Null, 200).await;
    let role = roles["roles"][0]["id"].as_str().unwrap();
    assert!(roles["roles"][0]["links"]["self"].as_str().unwrap().ends_with(&format!("/v3/roles/{role}")));
    cloud.check(anna, &format!("HEAD {path}/roles/{role}"), Value::Null, 200).await;
    let reader = cloud.role(admin, "reader").await;
    cloud.check(anna, &format!("GET {path}/roles/{reader}"), Value::Null, 404).await;

    let list = async |token: &str, query: &str, status: u16| {
        cloud.check(token, &format!("GET /OS-TRUST/trusts{query}"), Value::Null, status).await["trusts"].clone()
    };
    let bob = cloud.call("", "POST", "/auth/tokens", login("bob", "Secret-1", "blue")).await;
    assert_eq!(bob.status, 401, "bob has no role of his own there");
    let own = format!("?trustor_user_id={anna_id}");
    assert_eq!(list(anna, &own, 200).await.as_array().unwrap().len(), 1);
    assert_eq!(list(admin, "", 200).await[0].get("roles"), None);
    assert_eq!(list(admin, &format!("?trustee_user_id={anna_id}"), 200).await, json!([]));
    list(anna, "", 403).await;
    list(anna, &format!("?trustee_user_id={bob_id}"), 403).await;

    cloud.check(anna, &format!("DELETE {path}"), Value::Null, 204).await;
    cloud.check(anna, &format!("GET {path}"), Value::Null, 404).await;
    cloud.check(token, "GET /auth/projects", Value::Null, 401).await;
    assert_eq!(fixture.log_in_with(&created).await.status, 401);
}

#[tokio::test]
async fn invalid_trusts_get_keystones_statuses() {
    let fixture = fixture().await;
    let Fixture { cloud, admin, anna, ids: [_, bob, _] } = &fixture;
    for (token, more, status) in [
        (admin, json!({}), 403),
        (anna, json!({ "roles": [] }), 403),
        (anna, json!({ "roles": [{ "name": "admin" }] }), 404),
        (anna, json!({ "trustee_user_id": "nobody" }), 404),
        (anna, json!({ "trustor_user_id": bob }), 403),
        (anna, json!({ "project_id": "none" }), 404),
        (anna, json!({ "project_id": null }), 400),
        (anna, json!({ "expires_at": "bad.123Z" }), 400),
        (anna, json!({ "expires_at": "2001-01-01T00:00:00Z" }), 400),
        (anna, json!({ "remaining_uses": 0 }), 400),
        (anna, json!({ "remaining_uses": 1, "allow_redelegation": true }), 400),
        (anna, json!({ "redelegation_count": 9, "allow_redelegation": true }), 403),
        (anna, json!({ "redelegated_trust_id": "x" }), 403),
        (anna, json!({ "impersonation": null }), 400),
    ] {
        cloud.check(token, "POST /OS-TRUST/trusts", fixture.trust(more), status).await;
    }
    let once = fixture.trust(json!({ "remaining_uses": 1 }));
    let once = cloud.check(anna, "POST /OS-TRUST/trusts", once, 201).await["trust"].clone();
    let path = format!("/OS-TRUST/trusts/{}", once["id"].as_str().unwrap());
    assert_eq!(fixture.log_in_with(&once).await.status, 201);
    assert_eq!(fixture.log_in_with(&once).await.status, 401);
    cloud.check(anna, &format!("GET {path}"), Value::Null, 404).await;
    cloud.check(anna, &format!("DELETE {path}"), Value::Null, 204).await;
}

fn token_of(login: &TestResponse) -> String {
    assert_eq!(login.status, 201, "{}", login.body);
    login.headers["x-subject-token"].to_str().unwrap().to_owned()
}

async fn revoke(cloud: &Cloud, token: &str, subject: &str) -> u16 {
    let request = Request::delete("/identity/v3/auth/tokens").header("x-auth-token", token);
    cloud.raw(request.header("x-subject-token", subject).body(Body::empty()).unwrap()).await.status.as_u16()
}

#[tokio::test]
async fn trustee_cannot_end_the_trustors_other_access() {
    let fixture = fixture().await;
    let Fixture { cloud, anna, .. } = &fixture;
    let create = async |more: Value| cloud.check(anna, "POST /OS-TRUST/trusts", fixture.trust(more), 201).await;
    let (own, other) = (create(json!({ "roles": [{ "name": "reader" }] })).await, create(json!({})).await);
    let token = token_of(&fixture.log_in_with(&own["trust"]).await);
    let sibling = token_of(&fixture.log_in_with(&own["trust"]).await);
    let unrelated = token_of(&fixture.log_in_with(&other["trust"]).await);
    for (subject, status) in [(anna, 403), (&unrelated, 403), (&sibling, 204)] {
        assert_eq!(revoke(cloud, &token, subject).await, status);
    }
    for (trust, status) in [(&other, 403), (&own, 204)] {
        cloud.check(&token, &format!("DELETE /OS-TRUST/trusts/{}", id(trust, "trust")), Value::Null, status).await;
    }
    assert_eq!(revoke(cloud, anna, &unrelated).await, 204);
}

#[tokio::test]
async fn reader_credential_changes_nothing_of_its_user() {
    let Fixture { cloud, anna, ids: [user, _, blue], .. } = &fixture().await;
    let (path, kind) = (format!("/users/{user}/application_credentials"), "application_credential");
    let reader = json!({ "name": "r", "secret": "Secret-2", "unrestricted": true, "roles": [{ "name": "reader" }] });
    let reader = cloud.create(anna, &path, kind, reader).await;
    let rules = json!([{ "service": "compute", "method": "GET", "path": "/**" }]);
    let other = json!({ kind: { "name": "other", "access_rules": rules } });
    let other = cloud.check(anna, &format!("POST {path}"), other, 201).await;
    let method = json!({ "methods": [kind], kind: { "id": reader, "secret": "Secret-2" } });
    let token = token_of(&cloud.call("", "POST", "/auth/tokens", json!({ "auth": { "identity": method } })).await);

    assert_eq!(revoke(cloud, &token, anna).await, 403);
    let secret = json!({ "credential": { "type": "cert", "blob": "b", "user_id": user, "project_id": blue } });
    cloud.check(&token, "POST /credentials", secret, 403).await;
    let rule = format!("DELETE /users/{user}/access_rules/{}", other[kind]["access_rules"][0]["id"].as_str().unwrap());
    for call in [format!("DELETE {path}/{}", id(&other, kind)), rule] {
        cloud.check(&token, &call, Value::Null, 403).await;
        cloud.check(anna, &call, Value::Null, 204).await;
    }
    let child = cloud.create(&token, &path, kind, json!({ "name": "child" })).await;
    cloud.check(&token, &format!("DELETE {path}/{child}"), Value::Null, 204).await;
    assert_eq!(revoke(cloud, &token, &token).await, 204);
}

#[tokio::test]
async fn other_tenants_ids_are_reported_like_unknown_ids() {
    let fixture = fixture().await;
    let Fixture { cloud, admin, anna, ids: [_, _, blue] } = &fixture;
    let red = cloud.create(admin, "/projects", "project", json!({ "name": "red" })).await;
    let refusal = async |project: &str| {
        let trust = fixture.trust(json!({ "project_id": project, "trustee_user_id": "nobody" }));
        cloud.check(anna, "POST /OS-TRUST/trusts", trust, 404).await.to_string().replace(project, "ID")
    };
    assert_eq!(refusal(&red).await, refusal("unknown").await);

    let trust = id(&cloud.check(anna, "POST /OS-TRUST/trusts", fixture.trust(json!({})), 201).await, "trust");
    let carl = cloud.create(admin, "/users", "user", json!({ "name": "carl", "password": "Secret-1" })).await;
    let member = cloud.role(admin, "member").await;
    cloud.check(admin, &format!("PUT /projects/{blue}/users/{carl}/roles/{member}"), Value::Null, 204).await;
    let carl = cloud.token("carl", "Secret-1", "blue").await;
    for (method, rest) in [("GET", ""), ("GET", "/roles"), ("DELETE", "")] {
        let refusal = async |trust: &str| {
            let call = format!("{method} /OS-TRUST/trusts/{trust}{rest}");
            cloud.check(&carl, &call, Value::Null, 404).await.to_string().replace(trust, "ID")
        };
        assert_eq!(refusal(&trust).await, refusal("unknown").await);
    }
}

#[tokio::test]
async fn body_that_expands_in_memory_is_refused_unparsed() {
    let cloud = cloud().await;
    let body = format!(r#"{{"auth":[{}"#, r#"{"":0},"#.repeat(140_000));
    let request = Request::post("/identity/v3/auth/tokens").header("content-type", "application/json");
    let refused = cloud.raw(request.body(Body::from(body)).unwrap()).await;
    // The parser would report that the document is cut short.
    assert_eq!(refused.status, 400);
    assert!(refused.body["error"]["message"].as_str().unwrap().contains("too many JSON objects"), "{}", refused.body);
}
