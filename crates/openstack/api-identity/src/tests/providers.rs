//! Identity providers, protocols and mappings.

use identity::ops::providers::{Providers, provider_domain_id};
use identity::record::IdentityProvider;

use super::*;

/// Whether a route is one of those that always return 501.
pub(super) fn is_saml(route: &Route) -> bool {
    route.path.contains("/saml2") || route.path.contains("/service_providers/")
}

/// A client of `/OS-FEDERATION`.
struct Client {
    cloud: Cloud,
    token: String,
}

impl Client {
    async fn admin() -> Client {
        let cloud = cloud().await;
        Client { token: cloud.admin().await, cloud }
    }

    async fn check(&self, call: &str, body: Value, expected: u16) -> Value {
        self.cloud.check(&self.token, &call.replacen(' ', " /OS-FEDERATION/", 1), body, expected).await
    }

    /// Sends the attributes of a provider, and returns those of the response.
    async fn send(&self, call: &str, fields: Value, expected: u16) -> Value {
        let call = call.replacen(' ', " identity_providers/", 1);
        self.check(&call, json!({ "identity_provider": fields }), expected).await["identity_provider"].take()
    }

    async fn read_record(&self, id: &str) -> IdentityProvider {
        self.cloud.identity.get(IdentityProvider::KIND, id).await.unwrap()
    }

    async fn list_domains(&self) -> Vec<Value> {
        self.cloud.check(&self.token, "GET /domains", Value::Null, 200).await["domains"].as_array().unwrap().clone()
    }
}

fn mapping(version: Value) -> Value {
    let rules = json!([{ "remote": [{ "type": "sub" }], "local": [{ "user": { "name": "{0}" } }] }]);
    json!({ "mapping": { "id": "ignored", "rules": rules, "schema_version": version } })
}

#[tokio::test]
async fn provider_gets_a_domain_and_is_deleted_with_it() {
    let client = Client::admin().await;
    let domain = provider_domain_id("corp").to_string();
    let url = "https://here:1/identity/v3/OS-FEDERATION/identity_providers/corp";
    let expected = json!({
        "id": "corp", "domain_id": domain, "enabled": false, "description": null, "remote_ids": [],
        "authorization_ttl": null, "links": { "self": url, "protocols": format!("{url}/protocols") },
    });
    assert_eq!(client.send("PUT corp", json!({}), 201).await, expected);
    client.send("PUT corp", json!({}), 409).await;
    client.check("DELETE identity_providers/corp", Value::Null, 204).await;
    assert!(client.list_domains().await.iter().any(|found| found["name"] == "corp"));
    assert_eq!(client.send("PUT corp", json!({}), 201).await, expected);
    assert_ne!(client.send("PUT default", json!({ "enabled": true }), 201).await["domain_id"], "default");
    client.send("PUT second", json!({ "domain_id": domain }), 201).await;
    client.send("PUT third", json!({ "domain_id": "unknown" }), 404).await;
    let count = async |query: &str| {
        let listed = client.check(&format!("GET identity_providers?{query}"), Value::Null, 200).await;
        listed["identity_providers"].as_array().unwrap().len()
    };
    assert_eq!([count("").await, count("enabled=false").await, count("id=corp").await], [3, 2, 1]);

    let disable = json!({ "domain": { "enabled": false } });
    client.cloud.check(&client.token, &format!("PATCH /domains/{domain}"), disable, 200).await;
    client.cloud.check(&client.token, &format!("DELETE /domains/{domain}"), Value::Null, 204).await;
    assert_eq!(count("").await, 1);
}

#[tokio::test]
async fn remote_id_belongs_to_one_provider() {
    let client = Client::admin().await;
    client.send("PUT a", json!({ "remote_ids": ["x", "y"] }), 201).await;
    client.send("PUT b", json!({ "remote_ids": ["y"] }), 409).await;
    assert_eq!(client.list_domains().await.len(), 2, "a refused provider leaves no domain");
    client.send("PATCH a", json!({ "remote_ids": ["x"] }), 200).await;
    client.send("PUT b", json!({}), 201).await;
    let claim = async |id: &str| {
        let path = format!("/OS-FEDERATION/identity_providers/{id}");
        let body = json!({ "identity_provider": { "remote_ids": ["y"] } });
        client.cloud.call(&client.token, "PATCH", &path, body).await.status.as_u16()
    };
    let statuses = tokio::join!(claim("a"), claim("b"));
    assert!(matches!(statuses, (200, 409) | (409, 200)), "{statuses:?}");
}

#[tokio::test]
async fn invalid_provider_settings_are_refused() {
    let client = Client::admin().await;
    client.send("PUT corp", json!({}), 201).await;
    client.send("PUT a%2Fb", json!({}), 400).await;
    client.send("PATCH unknown", json!({ "enabled": true }), 404).await;
    let issuer = |url: &str| json!({ "oidc": { "issuer": url, "client_id": "c" } });
    for fields in [
        json!({}),
        json!({ "id": "other" }),
        json!({ "domain_id": "default" }),
        json!({ "authorization_ttl": -1 }),
        json!({ "remote_ids": ["x", "x"] }),
        json!({ "oidc": { "issuer": "https://sso.test" } }),
        json!({ "oidc": { "issuer": "https://sso.test", "audiences": [""] } }),
        json!({ "oidc": { "issuer": "https://sso.test", "client_id": "c", "ca_certificate": "ca.pem" } }),
        issuer("sso.test"),
        issuer("http://localhost.sso.test"),
        issuer("https://user@sso.test"),
        issuer("https://sso.test/.well-known/openid-configuration"),
    ] {
        client.send("PATCH corp", fields, 400).await;
    }
}

#[tokio::test]
async fn client_secret_is_hidden_and_bound_to_the_issuer() {
    let client = Client::admin().await;
    let oidc = json!({ "issuer": "https://sso.test", "client_id": "c", "client_secret": "Hidden-1" });
    client.send("PUT corp", json!({ "oidc": oidc }), 201).await;
    let shown = client.send("PATCH corp", json!({ "oidc": { "scopes": ["groups"] } }), 200).await;
    let record = client.read_record("corp").await;
    assert_eq!(shown["oidc"]["has_client_secret"], true);
    assert!(!format!("{shown} {record:?}").contains("Hidden-1"));
    assert_eq!(Providers::new(&client.cloud.identity).decrypt_secret(&record).unwrap(), "Hidden-1");

    client.send("PATCH corp", json!({ "oidc": { "issuer": "https://other.test" } }), 400).await;
    client.send("PATCH corp", json!({ "oidc": { "issuer": "https://other.test", "client_secret": null } }), 200).await;
    let changed = client.read_record("corp").await;
    assert!(changed.encrypted_secret().is_none() && changed.generation != record.generation);
    assert_eq!(client.send("PATCH corp", json!({ "oidc": null }), 200).await.get("oidc"), None);
}

#[tokio::test]
async fn protocol_needs_its_provider_and_mapping() {
    let client = Client::admin().await;
    let call = async |method: &str, expected: u16| {
        let body = if method.starts_with('P') { json!({ "protocol": { "mapping_id": "m" } }) } else { Value::Null };
        client.check(&format!("{method} identity_providers/corp/protocols/openid"), body, expected).await
    };
    call("PUT", 404).await;
    client.send("PUT corp", json!({}), 201).await;
    call("PUT", 400).await;
    client.check("PUT mappings/m", mapping(json!("4.0")), 400).await;
    client.check("PUT mappings/m", mapping(json!("2.0")), 201).await;
    client.check("PUT mappings/m", mapping(Value::Null), 409).await;
    client.check("PATCH mappings/m", json!({ "mapping": { "rules": [] } }), 400).await;
    assert_eq!(client.check("PATCH mappings/m", mapping(Value::Null), 200).await["mapping"]["schema_version"], "2.0");
    for (method, expected) in [("PATCH", 404), ("PUT", 201), ("PUT", 409), ("DELETE", 204), ("GET", 404), ("PUT", 201)]
    {
        call(method, expected).await;
    }
    client.check("DELETE mappings/m", Value::Null, 204).await;
    let listed = client.check("GET identity_providers/corp/protocols", Value::Null, 200).await;
    assert_eq!(listed["protocols"], json!([call("GET", 200).await["protocol"]]));
    client.check("DELETE identity_providers/corp", Value::Null, 204).await;
    client.send("PUT corp", json!({}), 201).await;
    call("GET", 404).await;
}

#[tokio::test]
async fn member_neither_reads_nor_changes_federation() {
    let Client { cloud, token } = Client::admin().await;
    let user = cloud.create(&token, "/users", "user", json!({ "name": "anna", "password": "Secret-1" })).await;
    let project = cloud.create(&token, "/projects", "project", json!({ "name": "blue" })).await;
    let role = cloud.role(&token, "member").await;
    cloud.check(&token, &format!("PUT /projects/{project}/users/{user}/roles/{role}"), Value::Null, 204).await;
    let member = Client { token: cloud.token("anna", "Secret-1", "blue").await, cloud };
    for (list, body) in [
        ("identity_providers", json!({ "identity_provider": { "enabled": true } })),
        ("identity_providers/x/protocols", json!({ "protocol": { "mapping_id": "x" } })),
        ("mappings", mapping(Value::Null)),
    ] {
        member.check(&format!("GET {list}"), Value::Null, 403).await;
        for method in ["PUT", "GET", "PATCH", "DELETE"] {
            member.check(&format!("{method} {list}/x"), body.clone(), 403).await;
        }
    }
}

#[tokio::test]
async fn saml_is_refused_with_the_alternative() {
    let Client { cloud, token } = Client::admin().await;
    let routes: Vec<&Route> = cloud.routes.iter().filter(|route| is_saml(route)).collect();
    assert_eq!(routes.len(), 7);
    for route in routes {
        let path = route.path.replace("/identity/v3", "").replace(['{', '}'], "");
        let body = cloud.check(&token, &format!("{} {path}", route.method), json!({}), 501).await;
        assert!(body["error"]["message"].as_str().unwrap().contains("OpenID Connect"), "{body}");
    }
}
