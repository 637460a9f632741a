//! The API through its router, on simulated time.

mod access;
mod lifetime;
mod orders;
mod resources;

use std::sync::Arc;

use api::conformance::{Case, Family, assert_idempotent, without_case};
use api::{Authenticator, Site};
use auth::{AccessRule, AuthError, Caller};
use axum::Router;
use axum::body::{Body, Bytes};
use http::{Request, Response};
use key_manager::KeyManager;
use secrets::Vault;
use serde_json::{Value, json};
use store::{KeyRange, Store, View};
use tower::ServiceExt;
use world::World;

const API: &str = "/key-manager/v1";
const OWNER: &str = "anna:blue:member";
const ADMIN: &str = "root:admin:admin";

/// Accepts `USER:PROJECT:ROLE`. A fourth part is the path of an access rule for `GET`.
struct Tokens;

#[async_trait::async_trait]
impl Authenticator for Tokens {
    async fn authenticate(&self, token: &str) -> Result<Arc<Caller>, AuthError> {
        let parts: Vec<&str> = token.split(':').collect();
        let [user, project, role, paths @ ..] = &parts[..] else { return Err(AuthError::Invalid("no such token")) };
        let rules = paths.iter().map(|path| AccessRule {
            id: String::new(),
            service: "key-manager".to_owned(),
            method: "GET".to_owned(),
            path: (*path).to_owned(),
        });
        let caller = api::fixture::caller(project, role);
        Ok(Arc::new(Caller { user_id: user.parse().unwrap(), access_rules: rules.collect(), ..caller }))
    }
}

struct Cloud {
    router: Router,
    table: Vec<api::Route>,
    view: Arc<View>,
}

impl Cloud {
    async fn start() -> Cloud {
        let world = world_sim::world();
        Cloud::start_on(&world, Arc::new(store::memory::open(&world))).await
    }

    async fn start_on(world: &World, store: Arc<dyn Store>) -> Cloud {
        let view = View::open(world, store, records::indexes()).await.unwrap();
        let site = Site::new(&api::fixture::platform(world, &view, Arc::new(Tokens)));
        let (router, table) = crate::mount(site, KeyManager::new(world, &view, Vault::in_memory(world))).build();
        Cloud { router, table, view }
    }

    /// Sends `METHOD TARGET`. The target is a URL, or a path below [`API`].
    async fn send(&self, token: &str, line: &str, headers: &[(&str, &str)], body: &[u8]) -> Response<Bytes> {
        let (method, target) = line.split_once(' ').unwrap();
        let uri = target.strip_prefix("https://cloud").map_or_else(|| format!("{API}/{target}"), str::to_owned);
        let mut request = Request::builder().method(method).uri(uri).header("x-auth-token", token);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = self.router.clone().oneshot(request.body(Body::from(body.to_vec())).unwrap()).await.unwrap();
        let (head, body) = response.into_parts();
        Response::from_parts(head, axum::body::to_bytes(body, usize::MAX).await.unwrap())
    }

    async fn check(&self, token: &str, line: &str, body: Value, status: u16) -> Value {
        let response = self.send(token, line, &[], body.to_string().as_bytes()).await;
        assert_eq!(response.status(), status, "{token}: {line} {:.200}: {:?}", body.to_string(), response.body());
        serde_json::from_slice(response.body()).unwrap_or_default()
    }

    async fn get(&self, target: &str) -> Value {
        self.check(OWNER, &format!("GET {target}"), Value::Null, 200).await
    }

    /// Creates a `secret` or a `container`, and returns its URL.
    async fn create(&self, noun: &str, body: Value) -> String {
        // python-barbicanclient adds the slash.
        let created = self.check(OWNER, &format!("POST {noun}s/"), body, 201).await;
        created[format!("{noun}_ref")].as_str().unwrap().to_owned()
    }

    async fn store_text(&self, text: &str) -> String {
        self.create("secret", json!({ "payload": text, "payload_content_type": "text/plain" })).await
    }

    async fn count_stored(&self, prefix: &str) -> usize {
        self.view.read(|reader| reader.count(KeyRange::prefix(prefix.as_bytes()))).await.unwrap()
    }
}

fn describe_consumer(id: &str) -> Value {
    json!({ "service": "image", "resource_type": "image", "resource_id": id, "name": "image", "URL": id })
}

#[test]
fn microversion_changes_discovery_and_adds_consumers() {
    world_sim::run(async {
        let cloud = Cloud::start().await;
        let secret = cloud.store_text("a").await;
        let old = cloud.check("", "GET https://cloud/key-manager", Value::Null, 300).await;
        assert_eq!(old["versions"]["values"][0]["status"], "stable");
        assert_eq!(cloud.get(&secret).await.get("consumers"), None);
        for (url, pointer, expected) in [
            ("https://cloud/key-manager/", "/versions/0/max_version", json!("1.1")),
            ("https://cloud/key-manager/v1/", "/version/min_version", json!("1.0")),
            (secret.as_str(), "/consumers", json!([])),
        ] {
            let response =
                cloud.send(OWNER, &format!("GET {url}"), &[("openstack-api-version", "key-manager 1.1")], b"").await;
            assert_eq!(serde_json::from_slice::<Value>(response.body()).unwrap().pointer(pointer), Some(&expected));
        }
    });
}

#[test]
fn plugins_are_refused_by_name() {
    world_sim::run(async {
        let cloud = Cloud::start().await;
        let secret = cloud.store_text("a").await;
        cloud.check(OWNER, "POST secrets", json!({ "transport_key_needed": "true" }), 501).await;
        cloud.check(OWNER, &format!("GET {secret}/payload?trans_wrapped_session_key=a"), Value::Null, 501).await;
    });
}

#[test]
fn every_post_is_idempotent() {
    world_sim::run(async {
        let cloud = Cloud::start().await;
        let secret = cloud.store_text("a").await;
        let container = cloud.create("container", json!({ "type": "generic" })).await;
        let cases = [
            (format!("{API}/secrets"), json!({ "payload": "a", "payload_content_type": "text/plain" }), "/secret_ref"),
            (format!("{API}/containers"), json!({ "type": "generic" }), "/container_ref"),
            (format!("{secret}/metadata"), json!({ "key": "a", "value": "b" }), "/key"),
            (format!("{secret}/consumers"), describe_consumer("1"), "/consumers"),
            (format!("{container}/consumers"), describe_consumer("1"), "/consumers"),
            (format!("{container}/secrets"), json!({ "secret_ref": secret }), "/container_ref"),
            (
                format!("{API}/orders"),
                json!({ "type": "key", "meta": { "algorithm": "aes", "bit_length": 128 } }),
                "/order_ref",
            ),
            (format!("{API}/transport_keys"), json!({}), ""),
            (format!("{API}/secret-stores/1/preferred"), json!({}), ""),
        ];
        let family = Family { router: cloud.router.clone(), view: Arc::clone(&cloud.view) };
        let mut paths = Vec::new();
        for (url, body, id) in cases {
            let case =
                Case { path: url.replace("https://cloud", ""), token: OWNER.to_owned(), headers: Vec::new(), body, id };
            assert_idempotent(&family, &case).await;
            assert_eq!(family.repeat(&case).await.1, !id.is_empty(), "{url}");
            paths.push(case.path);
        }
        assert_eq!(without_case(&cloud.table, &paths), [""; 0]);
    });
}
