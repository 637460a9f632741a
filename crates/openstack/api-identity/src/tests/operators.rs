//! An administrator cannot become an operator, and delegated tokens never have the role.

use std::collections::BTreeSet;

use auth::OperatorAccess::{self, Full, ReadOnly};
use identity::federation::{Assertion, Federation};
use identity::operators::{HolderName, Operators, RoleNote, RoleRequest};
use identity::record::IdentityProvider;
use serde_json::{Value, json};

use super::{Cloud, cloud};

const PROVIDERS: &str = "/OS-FEDERATION/identity_providers";
const TOTP_SECRET: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";

struct Fixture {
    cloud: Cloud,
    admin: String,
    project: String,
    /// The group `ops`.
    group: String,
    /// Its member `olga`, who is also an administrator.
    user: String,
}

impl Fixture {
    async fn create() -> Fixture {
        let cloud = cloud().await;
        let admin = cloud.admin().await;
        let project = cloud.create(&admin, "/projects", "project", json!({ "name": "tools" })).await;
        let group = cloud.create(&admin, "/groups", "group", json!({ "name": "ops" })).await;
        let user = cloud.create(&admin, "/users", "user", json!({ "name": "olga", "password": "Secret-1" })).await;
        let role = cloud.role(&admin, "admin").await;
        for call in
            [format!("PUT /groups/{group}/users/{user}"), format!("PUT /projects/{project}/users/{user}/roles/{role}")]
        {
            cloud.check(&admin, &call, Value::Null, 204).await;
        }
        Fixture { cloud, admin, project, group, user }
    }

    async fn assign(&self, access: OperatorAccess, providers: &[&str]) -> Vec<RoleNote> {
        let holder = HolderName { name: "ops".to_owned(), is_group: true, ..HolderName::default() };
        let providers = providers.iter().map(ToString::to_string).collect();
        Operators::new(&self.cloud.identity).add_named(&RoleRequest { holder, access, providers }).await.unwrap().notes
    }

    async fn read_access(&self, token: &str) -> Option<OperatorAccess> {
        self.cloud.identity.authenticate(token).await.unwrap().operator
    }

    async fn assert_refused(&self, token: &str, call: &str, body: Value) {
        let refusal = self.cloud.check(token, call, body, 403).await.to_string();
        assert!(refusal.contains("Only a full operator"), "{call}: {refusal}");
    }

    async fn log_in(&self, auth: Value) -> String {
        let response = self.cloud.call("", "POST", "/auth/tokens", json!({ "auth": auth })).await;
        assert_eq!(response.status, 201, "{}", response.body);
        response.headers["x-subject-token"].to_str().unwrap().to_owned()
    }

    async fn add_provider(&self, id: &str, local: &Value) {
        for (call, body) in [
            (format!("PUT {PROVIDERS}/{id}"), json!({ "identity_provider": { "enabled": true } })),
            (format!("PUT /OS-FEDERATION/mappings/{id}"), describe_mapping(local)),
            (format!("PUT {PROVIDERS}/{id}/protocols/openid"), json!({ "protocol": { "mapping_id": id } })),
        ] {
            self.cloud.check(&self.admin, &call, body, 201).await;
        }
    }

    async fn log_in_through(&self, id: &str) -> Option<String> {
        let provider = self.cloud.identity.get::<IdentityProvider>(IdentityProvider::KIND, id).await.unwrap();
        let claims = json!({ "sub": "sam", "iss": "https://issuer.test" });
        let assertion = Assertion {
            provider: &provider,
            protocol: "openid",
            claims: claims.as_object().unwrap(),
            is_partial: false,
        };
        Box::pin(Federation::new(&self.cloud.identity).login(assertion)).await.ok().map(|(token, _)| token)
    }
}

fn describe_mapping(local: &Value) -> Value {
    json!({ "mapping": { "rules": [{ "remote": [{ "type": "sub" }], "local": [local] }] } })
}

#[tokio::test]
async fn admin_cannot_change_how_an_operator_logs_in() {
    let fixture = Fixture::create().await;
    let Fixture { cloud, admin, group, user, project } = &fixture;
    let other = cloud.create(admin, "/users", "user", json!({ "name": "other" })).await;
    let describe_totp = |user: &str| json!({ "type": "totp", "blob": TOTP_SECRET, "user_id": user });
    let device = cloud.create(admin, "/credentials", "credential", describe_totp(user)).await;
    let other_device = cloud.create(admin, "/credentials", "credential", describe_totp(&other)).await;
    fixture.assign(ReadOnly, &[]).await;
    let join = format!("PUT /groups/{group}/users/{other}");
    for (call, body) in [
        (format!("PATCH /users/{user}"), json!({ "user": { "password": "Secret-2" } })),
        (format!("PATCH /users/{user}"), json!({ "user": { "enabled": false } })),
        (format!("DELETE /users/{user}"), Value::Null),
        (join.clone(), Value::Null),
        (format!("DELETE /groups/{group}/users/{user}"), Value::Null),
        (format!("PATCH /groups/{group}"), json!({ "group": { "name": "staff" } })),
        (format!("DELETE /groups/{group}"), Value::Null),
        ("POST /credentials".to_owned(), json!({ "credential": describe_totp(user) })),
        (format!("POST /users/{user}/credentials/OS-EC2"), json!({ "tenant_id": project })),
        (format!("GET /credentials/{device}"), Value::Null),
        (format!("DELETE /credentials/{device}"), Value::Null),
        (format!("PATCH /credentials/{device}"), json!({ "credential": { "user_id": other } })),
        (format!("PATCH /credentials/{other_device}"), json!({ "credential": { "user_id": user } })),
        ("PATCH /domains/default".to_owned(), json!({ "domain": { "name": "renamed" } })),
        ("PUT /domains/default/config".to_owned(), json!({ "config": { "identity": { "driver": "sql" } } })),
    ] {
        fixture.assert_refused(admin, &call, body).await;
    }
    let listed = cloud.check(admin, "GET /credentials", Value::Null, 200).await.to_string();
    assert_eq!(listed.matches(TOTP_SECRET).count(), 1, "{listed}");

    let own = cloud.token("olga", "Secret-1", "tools").await;
    cloud.check(&own, &format!("DELETE /credentials/{device}"), Value::Null, 204).await;
    fixture.assert_refused(&own, &join, Value::Null).await;
    fixture.assign(Full, &[]).await;
    cloud.check(&own, &join, Value::Null, 204).await;
    cloud.check(&own, &format!("DELETE /groups/{group}"), Value::Null, 204).await;
    assert_eq!(Operators::new(&cloud.identity).list().await.unwrap(), []);
    assert_eq!(fixture.read_access(&own).await, None);
}

#[tokio::test]
async fn admin_cannot_redirect_an_operators_token() {
    const URL: &str = "http://swift.test/v1";
    let fixture = Fixture::create().await;
    let Fixture { cloud, admin, .. } = &fixture;
    let describe = |service: &str, url: &str| json!({ "service_id": service, "interface": "internal", "url": url });
    let listed = cloud.check(admin, "GET /endpoints", Value::Null, 200).await;
    let built_in = listed["endpoints"][0]["id"].as_str().unwrap();
    let swift = cloud.create(admin, "/services", "service", json!({ "type": "object-store" })).await;
    let external = cloud.create(admin, "/endpoints", "endpoint", describe(&swift, URL)).await;
    assert!(fixture.assign(Full, &[]).await.contains(&RoleNote::ExternalEndpoints));

    let rival = cloud.create(admin, "/services", "service", json!({ "type": "dns" })).await;
    for (kind, id, patch, status) in [
        ("endpoint", built_in, json!({ "url": "https://thief.test" }), 403),
        ("endpoint", built_in, json!({ "url": "https://thief.test", "enabled": false }), 403),
        ("endpoint", built_in, json!({ "url": "$(public_endpoint)s@thief.test" }), 403),
        ("endpoint", built_in, json!({ "url": "$(public_endpoint)s/image/v2/images/1/file?" }), 403),
        ("endpoint", built_in, json!({ "enabled": false }), 200),
        ("endpoint", built_in, json!({ "enabled": true, "url": listed["endpoints"][0]["url"] }), 200),
        ("service", &rival, json!({ "type": "compute" }), 200),
        ("endpoint", &external, json!({ "service_id": rival }), 403),
        ("endpoint", &external, json!({ "interface": "public" }), 403),
        ("endpoint", &external, json!({ "region_id": "south", "enabled": false }), 200),
        ("endpoint", &external, json!({ "enabled": true }), 403),
        ("service", &swift, json!({ "type": "compute" }), 403),
        ("service", &swift, json!({ "name": "swift", "enabled": false }), 200),
        ("service", &swift, json!({ "enabled": true }), 403),
    ] {
        cloud.check(admin, &format!("PATCH /{kind}s/{id}"), json!({ kind: patch }), status).await;
    }
    for endpoint in [describe(&rival, "https://thief.test"), describe(&rival, URL), describe(&swift, URL)] {
        fixture.assert_refused(admin, "POST /endpoints", json!({ "endpoint": endpoint })).await;
    }

    let operator = cloud.token("olga", "Secret-1", "tools").await;
    for token in [&operator, admin] {
        cloud.create(token, "/endpoints", "endpoint", describe(&swift, "https://new.test")).await;
    }
    for call in [format!("DELETE /endpoints/{external}"), format!("DELETE /services/{swift}")] {
        cloud.check(admin, &call, Value::Null, 204).await;
    }
}

#[tokio::test]
async fn delegated_tokens_neither_have_nor_gain_the_role() {
    let fixture = Fixture::create().await;
    let Fixture { cloud, user, project, .. } = &fixture;
    fixture.assign(Full, &[]).await;
    let own = cloud.token("olga", "Secret-1", "tools").await;
    assert_eq!(fixture.read_access(&own).await, Some(Full));
    let credential = json!({ "name": "ci", "secret": "Secret-3", "unrestricted": true });
    let path = format!("/users/{user}/application_credentials");
    let id = cloud.create(&own, &path, "application_credential", credential).await;
    let trustee = cloud.identity.authenticate(&fixture.admin).await.unwrap().user_id.to_string();
    let trust = json!({
        "trustor_user_id": user, "trustee_user_id": trustee, "project_id": project,
        "roles": [{ "name": "admin" }], "impersonation": true,
    });
    let trust = cloud.create(&own, "/OS-TRUST/trusts", "trust", trust).await;
    let by_credential =
        json!({ "methods": ["application_credential"], "application_credential": { "id": id, "secret": "Secret-3" } });
    let by_token = json!({ "methods": ["token"], "token": { "id": fixture.admin } });
    for auth in [
        json!({ "identity": by_credential }),
        json!({ "identity": by_token, "scope": { "OS-TRUST:trust": { "id": trust } } }),
    ] {
        let token = fixture.log_in(auth).await;
        assert_eq!(fixture.read_access(&token).await, None);
        let password = json!({ "user": { "password": "Secret-2" } });
        fixture.assert_refused(&token, &format!("PATCH /users/{user}"), password).await;
    }
}

#[tokio::test]
async fn only_a_listed_provider_logs_operators_in() {
    let fixture = Fixture::create().await;
    let to_group = json!({ "user": { "name": "{0}" }, "group": { "id": fixture.group } });
    fixture.add_provider("corp", &to_group).await;
    fixture.add_provider("to-group", &to_group).await;
    fixture.add_provider("to-user", &json!({ "user": { "id": fixture.user, "type": "local" } })).await;
    let earlier = [fixture.log_in_through("to-group").await, fixture.log_in_through("to-user").await];
    fixture.assign(Full, &["corp"]).await;

    assert_eq!(fixture.read_access(&fixture.log_in_through("corp").await.unwrap()).await, Some(Full));
    for token in earlier {
        assert_eq!(fixture.read_access(&token.unwrap()).await, None);
    }
    assert_eq!([fixture.log_in_through("to-group").await, fixture.log_in_through("to-user").await], [None, None]);
    let link = json!([{ "idp_id": "corp", "protocols": [{ "protocol_id": "openid", "unique_id": "newcomer" }] }]);
    for (call, body) in [
        (format!("PATCH {PROVIDERS}/corp"), json!({ "identity_provider": { "enabled": false } })),
        (format!("DELETE {PROVIDERS}/corp"), Value::Null),
        (format!("PUT {PROVIDERS}/corp/protocols/other"), json!({ "protocol": { "mapping_id": "to-user" } })),
        ("PATCH /OS-FEDERATION/mappings/corp".to_owned(), describe_mapping(&json!({ "user": { "name": "sam" } }))),
        ("DELETE /OS-FEDERATION/mappings/corp".to_owned(), Value::Null),
        ("POST /users".to_owned(), json!({ "user": { "name": "newcomer", "federated": link } })),
    ] {
        fixture.assert_refused(&fixture.admin, &call, body).await;
    }
    let ids = ["ann", "bob"].map(|id| json!({ "protocol_id": "openid", "unique_id": id }));
    let shared = json!({ "name": "shared", "federated": [{ "idp_id": "to-group", "protocols": ids }] });
    let name = fixture.cloud.create(&fixture.admin, "/users", "user", shared).await;
    let request =
        RoleRequest { holder: HolderName { name, ..HolderName::default() }, access: Full, providers: BTreeSet::new() };
    let refusal = Operators::new(&fixture.cloud.identity).add_named(&request).await.unwrap_err();
    assert!(refusal.to_string().contains("several people"), "{refusal}");
    fixture.cloud.check(&fixture.admin, &format!("DELETE {PROVIDERS}/to-user"), Value::Null, 204).await;
}

#[tokio::test]
async fn ambiguous_holder_name_is_refused() {
    let Fixture { cloud, admin, user, .. } = Fixture::create().await;
    let add = async |name: &str| {
        let holder = HolderName { name: name.to_owned(), ..HolderName::default() };
        let request = RoleRequest { holder, access: Full, providers: BTreeSet::new() };
        let added = Operators::new(&cloud.identity).add_named(&request).await;
        added.map_or_else(|error| error.to_string(), |added| added.assignment.role.holder.id().to_owned())
    };
    assert_eq!(add("olga@Default").await, user);
    cloud.create(&admin, "/users", "user", json!({ "name": "olga@Default" })).await;
    assert!(add("olga@Default").await.contains("is ambiguous"));
    assert_eq!(add(&user).await, user);
    assert!(add("ops").await.contains("--group"));
}
