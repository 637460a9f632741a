//! The trusts API.

use serde_json::{Value, json};

use super::{Cloud, TestResponse, cloud, login};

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
