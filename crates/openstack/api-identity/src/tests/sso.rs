//! Logins through a provider on loopback. The suite `sso` uses a real one, with TLS and the other algorithms.

mod provider;

use std::sync::Arc;

use api::{Platform, Site};
use api_admission::Admission;
use axum::Router;
use axum::body::Body;
use config::{Document, Scope, Settings, Slot, StoredValue};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::{Request, Response};
use http_body_util::BodyExt;
use identity_backends::oidc::Registry;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use tower::ServiceExt;

use self::provider::{Form, TestProvider, change, describe_key, encode, parse_form};
use super::{Cloud, cloud, login};
use crate::SingleSignOn;

const PROVIDERS: &str = "/OS-FEDERATION/identity_providers";
const BROWSER_URL: &str = "https://here:1/identity/v3/auth/OS-FEDERATION";
const DASHBOARD: &str = "https://horizon.test/auth/websso/";

/// One API process.
struct Process {
    router: Router,
    registry: Arc<Registry>,
}

/// A browser that was sent to the provider.
struct Visit {
    cookie: String,
    query: Form,
}

impl Process {
    fn start(cloud: &Cloud) -> Process {
        let identity = &cloud.identity;
        let world = identity.world();
        let slot = Slot { key: "identity.trusted_dashboards".to_owned(), scope: Scope::Cell };
        let values = [(slot, StoredValue { schema: 1, text: DASHBOARD.to_owned() })].into();
        let settings = Settings::defaults();
        settings.take(Document { revision: 1, values, ..Document::default() });
        let registry = Registry::new(identity);
        let sso = SingleSignOn {
            identity: Arc::clone(identity),
            providers: Arc::clone(&registry),
            settings,
            console_cookie: Arc::new(|token: &str| format!("session={token}")),
        };
        let platform = api::fixture::platform(world, &cloud.view, Arc::clone(identity) as Arc<_>);
        let site = Site::new(&Platform { public_url: "https://here:1".into(), ..platform })
            .admitted(&Admission::new(world, &Default::default(), None))
            .nest("/identity/v3", crate::routes(), Arc::clone(identity))
            .nest("/identity/v3", crate::sso_routes(), sso);
        Process { router: site.build().0, registry }
    }

    async fn send(&self, request: http::request::Builder, body: String) -> Response<String> {
        let response = self.router.clone().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
        let (head, body) = response.into_parts();
        Response::from_parts(head, String::from_utf8(body.collect().await.unwrap().to_bytes().to_vec()).unwrap())
    }

    async fn log_in(&self, token: &str) -> Response<String> {
        self.send(build_bearer_request(token), String::new()).await
    }

    async fn browse(&self, path: &str, cookie: &str) -> Response<String> {
        self.send(Request::get(format!("{BROWSER_URL}{path}")).header("cookie", cookie), String::new()).await
    }

    async fn begin(&self, query: &str) -> Visit {
        let response = self.browse(&format!("/identity_providers/corp/protocols/openid/websso?{query}"), "").await;
        check(&response, 302, "");
        let (cookie, _) = read_header(&response, "set-cookie").split_once(';').unwrap();
        let (_, query) = read_header(&response, "location").split_once("/authorization?").unwrap();
        Visit { cookie: cookie.to_owned(), query: parse_form(query.as_bytes()) }
    }

    async fn finish(&self, visit: &Visit) -> Response<String> {
        self.browse(&format!("/callback/corp?code=c1&state={}", visit.query["state"]), &visit.cookie).await
    }
}

impl Visit {
    /// Lets the provider issue this login's ID token, with changes.
    fn approve(&self, provider: &TestProvider, mut changes: Value) {
        changes.as_object_mut().unwrap().entry("nonce").or_insert(json!(self.query["nonce"]));
        provider.set("/token", 200, json!({ "id_token": provider.sign(1, json!({}), changes), "access_token": "a1" }));
    }
}

fn build_bearer_request(token: &str) -> http::request::Builder {
    Request::post(format!("/identity/v3{PROVIDERS}/corp/protocols/openid/auth"))
        .header("authorization", format!("Bearer {token}"))
}

fn read_header<'a>(response: &'a Response<String>, name: &str) -> &'a str {
    response.headers()[name].to_str().unwrap()
}

#[track_caller]
fn check(response: &Response<String>, status: u16, text: &str) {
    assert!(response.status() == status && response.body().contains(text), "expected {status} {text:?}: {response:?}");
}

struct Company {
    cloud: Cloud,
    admin: String,
    provider: Arc<TestProvider>,
    api: Process,
}

impl Company {
    async fn start() -> Company {
        let cloud = cloud().await;
        let admin = cloud.admin().await;
        let rule = json!({ "remote": [{ "type": "sub" }, { "type": "name" }], "local": [{ "user": { "id": "{0}", "name": "{1}" } }] });
        cloud.check(&admin, "PUT /OS-FEDERATION/mappings/all", json!({ "mapping": { "rules": [rule] } }), 201).await;
        let provider = TestProvider::start(cloud.identity.world()).await;
        let company = Company { api: Process::start(&cloud), cloud, admin, provider };
        company.register("corp").await;
        company
    }

    async fn register(&self, id: &str) {
        let oidc =
            json!({ "issuer": self.provider.issuer, "client_id": "cell", "client_secret": "s", "audiences": ["ci"] });
        let body = json!({ "identity_provider": { "enabled": true, "oidc": oidc } });
        self.cloud.check(&self.admin, &format!("PUT {PROVIDERS}/{id}"), body, 201).await;
        let body = json!({ "protocol": { "mapping_id": "all" } });
        self.cloud.check(&self.admin, &format!("PUT {PROVIDERS}/{id}/protocols/openid"), body, 201).await;
    }
}

#[tokio::test]
async fn bearer_token_is_refused_with_its_cause() {
    let Company { provider, api, .. } = &Company::start().await;
    for claims in [json!({}), json!({ "aud": ["other", "ci"] }), json!({ "aud": "account", "azp": "cell" })] {
        check(&api.log_in(&provider.sign(1, json!({}), claims)).await, 201, "alice");
    }
    for (claims, cause) in [
        (json!({ "iss": format!("{}/", provider.issuer) }), "issuer"),
        (json!({ "iss": null }), "issuer"),
        (json!({ "aud": "other", "azp": "cell" }), "audience"),
        (json!({ "aud": "account", "azp": "other" }), "audience mapper"),
        (json!({ "aud": null }), "audience"),
        (json!({ "exp": 1 }), "expired"),
        (json!({ "exp": null }), "no valid claim"),
        (json!({ "nbf": "now" }), "no valid claim"),
        (json!({ "sub": "" }), "no valid claim"),
        (json!({ "nbf": 1e30 }), "becomes valid"),
        (json!({ "typ": "Refresh" }), "type"),
        (json!({ "name": null }), "group mapper"),
        (json!({ "events": {} }), "logout"),
        (json!({ "cnf": {} }), "bound to a key"),
        (json!({ "_claim_names": { "groups": "src1" } }), "too many"),
    ] {
        check(&api.log_in(&provider.sign(1, json!({}), claims)).await, 401, cause);
    }
    assert_eq!(provider.take_requests("/keys").len(), 1);
    for (key, header, cause) in [
        (1, json!({ "alg": "none" }), "algorithm"),
        (1, json!({ "alg": "HS256" }), "algorithm"),
        (1, json!({ "alg": "RS256" }), "algorithm"),
        (1, json!({ "typ": "logout+jwt" }), "type"),
        (1, json!({ "crit": ["b64"] }), "critical"),
        (2, json!({ "kid": "1" }), "signature"),
        (2, json!({ "jwk": describe_key(2) }), "no signing key"),
    ] {
        check(&api.log_in(&provider.sign(key, header, json!({}))).await, 401, cause);
    }
    check(&api.log_in("").await, 401, "no token");
}

#[tokio::test]
async fn idempotency_key_does_not_replay_a_login() {
    let Company { provider, api, .. } = &Company::start().await;
    let valid = provider.sign(1, json!({}), json!({}));
    for (token, status) in [(valid.as_str(), 201), ("", 401), (valid.as_str(), 201)] {
        let request = build_bearer_request(token).header("idempotency-key", "the-same-key-each-time");
        check(&api.send(request, String::new()).await, status, "");
    }
}

#[tokio::test]
async fn keys_follow_the_provider_and_survive_its_outage() {
    let Company { provider, api, .. } = &Company::start().await;
    let sign = |key| provider.sign(key, json!({}), json!({}));
    check(&api.log_in(&sign(1)).await, 201, "");
    provider.publish(&[json!({ "kty": "future" }), change(describe_key(1), json!({ "use": "enc" })), describe_key(2)]);
    check(&api.log_in(&sign(2)).await, 201, "");
    check(&api.log_in(&sign(1)).await, 401, "no signing key");
    provider.publish(&[describe_key(2), describe_key(3)]);
    check(&api.log_in(&provider.sign(3, json!({ "kid": null }), json!({}))).await, 201, "");

    for (status, body) in [(500, json!({})), (200, json!({ "keys": [describe_key(1), "x".repeat(1 << 20)] }))] {
        provider.set("/keys", status, body);
        assert_eq!(api.registry.refresh().await, Ok(1));
        assert_eq!(api.registry.list_problems().len(), 1);
        check(&api.log_in(&sign(2)).await, 201, "");
    }
    provider.publish(&[describe_key(3)]);
    assert_eq!(api.registry.refresh().await, Ok(1));
    assert_eq!(api.registry.list_problems().len(), 0);
    check(&api.log_in(&sign(2)).await, 401, "no signing key");
}

#[tokio::test]
async fn forged_tokens_cause_few_fetches() {
    let Company { provider, api, .. } = &Company::start().await;
    for key in 2..102 {
        check(&api.log_in(&provider.sign(key, json!({}), json!({}))).await, 401, "no signing key");
    }
    assert!(provider.take_requests("/keys").len() < 30);
}

#[tokio::test]
async fn opaque_token_must_be_an_access_token_of_the_client() {
    let Company { provider, api, .. } = &Company::start().await;
    check(&api.log_in("opaque").await, 401, "active");
    provider.set("/userinfo", 200, json!({ "sub": "u1", "name": "alice", "aud": "cell" }));
    provider.set("/introspection", 200, json!({ "active": true, "client_id": "other" }));
    check(&api.log_in("opaque").await, 401, "audience");
    provider.set("/introspection", 200, json!({ "active": true, "client_id": "cell" }));
    check(&api.log_in("opaque").await, 201, "alice");
    provider.set("/userinfo", 401, json!({}));
    check(&api.log_in("opaque").await, 401, "active");
}

#[tokio::test]
async fn access_token_without_groups_gets_the_user_info() {
    let Company { provider, api, .. } = &Company::start().await;
    provider.set("/userinfo", 200, json!({ "sub": "u1", "name": "from-user-info" }));
    let thin = provider.sign(1, json!({}), json!({ "scope": "openid email", "name": null }));
    check(&api.log_in(&thin).await, 201, "from-user-info");
    provider.set("/userinfo", 500, json!({}));
    check(&api.log_in(&thin).await, 503, "");
    check(&api.log_in(&provider.sign(1, json!({}), json!({ "scope": "openid", "groups": [] }))).await, 201, "alice");
}

#[tokio::test]
async fn hanging_provider_does_not_block_local_logins() {
    let Company { provider, api, .. } = &Company::start().await;
    let token = provider.sign(1, json!({}), json!({}));
    let paused = provider.pause.write().await;
    let mut logins: FuturesUnordered<_> = (0..70).map(|_| api.log_in(&token)).collect();
    for _ in 64..70 {
        check(&logins.next().await.unwrap(), 503, "identity provider");
    }
    let local = Request::post("/identity/v3/auth/tokens").header("content-type", "application/json");
    check(&api.send(local, login("admin", "Secret-0", "admin").to_string()).await, 201, "");
    drop(paused);
    while let Some(response) = logins.next().await {
        check(&response, 201, "alice");
    }
    assert_eq!(provider.take_requests("/keys").len(), 1);
}

#[tokio::test]
async fn another_process_finishes_a_browser_login() {
    let Company { cloud, provider, api, .. } = &Company::start().await;
    let before = cloud.view.revision();
    let visit = api.begin("console=%2Fservers%3Fname%3Da").await;
    assert_eq!(cloud.view.revision(), before);
    visit.approve(provider, json!({ "name": null }));
    provider.set("/userinfo", 200, json!({ "sub": "u1", "name": "from-user-info" }));
    let response = Process::start(cloud).finish(&visit).await;
    check(&response, 302, "");
    assert_eq!(read_header(&response, "location"), "https://here:1/servers?name=a");
    let token = read_header(&response, "set-cookie").strip_prefix("session=").unwrap();
    assert_eq!(cloud.identity.authenticate(token).await.unwrap().user_name, "from-user-info");
    let form = provider.take_requests("/token").remove(0);
    assert_eq!(encode(digest(&SHA256, form["code_verifier"].as_bytes())), visit.query["code_challenge"]);
    assert_eq!(form["redirect_uri"], format!("{BROWSER_URL}/callback/corp"));

    let visit = api.begin(&format!("origin={DASHBOARD}")).await;
    visit.approve(provider, json!({}));
    let response = api.finish(&visit).await;
    check(&response, 200, &format!("action=\"{DASHBOARD}\""));
    assert!(read_header(&response, "set-cookie").ends_with("Max-Age=0"));
}

#[tokio::test]
async fn callback_must_match_the_login_of_the_browser() {
    let company = Company::start().await;
    company.register("other").await;
    let Company { provider, api, .. } = &company;
    let visit = api.begin("console=").await;
    let foreign = api.begin("console=").await;
    for (path, cookie, cause) in [
        ("corp?code=c1", "", "state"),
        ("corp?code=c1", foreign.cookie.as_str(), "state"),
        ("other?code=c1", visit.cookie.as_str(), "state"),
        ("corp?code=c1&iss=other", visit.cookie.as_str(), "issuer"),
        ("corp?error=%3Cb%3E", visit.cookie.as_str(), "&lt;b&gt;"),
    ] {
        check(&api.browse(&format!("/callback/{path}&state={}", visit.query["state"]), cookie).await, 401, cause);
    }
    assert_eq!(provider.take_requests("/token").len(), 0);
    for (claims, cause) in [
        (json!({ "nonce": foreign.query["nonce"] }), "nonce"),
        (json!({ "nonce": null }), "nonce"),
        (json!({ "aud": "ci" }), "audience"),
        (json!({ "azp": "ci" }), "audience"),
        (json!({ "sub": "u2" }), "another subject"),
    ] {
        visit.approve(provider, claims);
        check(&api.finish(&visit).await, 401, cause);
    }
    provider.set("/token", 401, json!({ "error": "invalid_client" }));
    check(&api.finish(&visit).await, 503, "");
    assert!(api.registry.list_problems()[0].contains("client secret"));
    visit.approve(provider, json!({}));
    provider.set("/userinfo", 500, json!({}));
    check(&api.finish(&visit).await, 503, "");
    assert_eq!(api.registry.list_problems().len(), 0);
}

#[tokio::test]
async fn only_exact_redirect_targets_are_accepted() {
    let company = Company::start().await;
    let api = &company.api;
    for query in [
        "origin=",
        "origin=https://horizon.test/auth/websso",
        "origin=https://horizon.test/auth/websso/x",
        "origin=https://horizon.test.other.test/auth/websso/",
        "console=@other.test",
        "console=//other.test",
        "console=/%5Cother.test",
        "console=/%0Aheader",
    ] {
        for route in ["/websso/openid", "/identity_providers/corp/protocols/openid/websso"] {
            check(&api.browse(&format!("{route}?{query}"), "").await, 401, "redirect target");
        }
    }
    let any_provider = format!("/websso/openid?origin={DASHBOARD}");
    assert!(read_header(&api.browse(&any_provider, "").await, "location").contains("/identity_providers/corp/"));
    company.register("other").await;
    assert_eq!(api.browse(&any_provider, "").await.body().matches("<a ").count(), 2);
}
