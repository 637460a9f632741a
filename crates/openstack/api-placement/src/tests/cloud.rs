//! Test fixture: the placement API alone, and its callers.

use std::sync::Arc;

use api::Authenticator;
use async_trait::async_trait;
use auth::AuthError;
use axum::Router;
use axum::body::Body;
use http::{HeaderMap, Request};
use http_body_util::BodyExt;
use placement::Placement;
use placement::catalog::{self, CatalogKind};
use serde_json::Value;
use store::View;
use tower::ServiceExt;
use world::World;
use world::ids::uuid::Uuid;

/// A token is `project:role`; without a project it is system-scoped.
struct FakeAuthenticator;

#[async_trait]
impl Authenticator for FakeAuthenticator {
    async fn authenticate(&self, token: &str) -> Result<Arc<auth::Caller>, AuthError> {
        let (project, role) = token.split_once(':').ok_or(AuthError::Invalid("no such token"))?;
        if project.is_empty() {
            return Ok(Arc::new(auth::Caller { project: None, ..auth::Caller::for_test("someone", "none", &[role]) }));
        }
        Ok(Arc::new(auth::Caller::for_test("someone", project, &[role])))
    }
}

pub(super) struct Cloud {
    pub(super) router: Router,
    pub(super) routes: Vec<api::Route>,
    pub(super) view: Arc<View>,
    placement: Placement,
    world: World,
}

#[derive(Debug)]
pub(super) struct TestResponse {
    pub(super) status: u16,
    pub(super) headers: HeaderMap,
    pub(super) text: String,
    pub(super) body: Value,
}

/// An id by its last digits.
pub(super) fn id(number: u128) -> String {
    Uuid::from_u128(number).to_string()
}

impl Cloud {
    pub(super) async fn new() -> Cloud {
        let world: World = world::os::OsHost::world(tokio::runtime::Handle::current(), &std::env::temp_dir());
        let store = Arc::new(store::memory::open(&world));
        let view = View::open(&world, store, [placement::indexes(), candidates::indexes()].concat()).await.unwrap();
        let placement = Placement::new(&view, &["srv/server/"]);
        let platform = api::fixture::platform(&world, &view, Arc::new(FakeAuthenticator));
        let (router, routes) = crate::routes().build(placement.clone(), &platform);
        Cloud { router, routes, view, placement, world }
    }

    /// One request: `METHOD /path`.
    pub(super) async fn send(
        &self,
        token: &str,
        version: &str,
        line: &str,
        body: Option<String>,
        headers: &[(&str, &str)],
    ) -> TestResponse {
        let (method, path) = line.split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(path);
        if !token.is_empty() {
            request = request.header("x-auth-token", token);
        }
        if !version.is_empty() {
            request = request.header("openstack-api-version", format!("placement {version}"));
        }
        if let Some(body) = &body {
            request = request.header("content-length", body.len());
        }
        if body.is_some() && !headers.iter().any(|(name, _)| *name == "content-type") {
            request = request.header("content-type", "application/json");
        }
        for (name, value) in headers.iter().filter(|(_, value)| !value.is_empty()) {
            request = request.header(*name, *value);
        }
        let request = request.body(body.map_or_else(Body::empty, Body::from)).unwrap();
        let response = self.router.clone().oneshot(request).await.unwrap();
        let (parts, body) = response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let text = String::from_utf8_lossy(&body).into_owned();
        let body = serde_json::from_slice(&body).unwrap_or(Value::Null);
        TestResponse { status: parts.status.as_u16(), headers: parts.headers, text, body }
    }

    /// Sends a request with this token, in the newest microversion.
    pub(super) async fn send_as(&self, token: &str, line: &str, body: Value) -> TestResponse {
        let body = (!body.is_null()).then(|| body.to_string());
        self.send(token, "latest", line, body, &[]).await
    }

    pub(super) async fn admin(&self, line: &str, body: Value) -> TestResponse {
        self.send_as("admin:admin", line, body).await
    }

    /// Sends a request that must succeed.
    pub(super) async fn ok(&self, line: &str, body: Value) -> Value {
        let answer = self.admin(line, body).await;
        assert!((200..300).contains(&answer.status), "{line}: {answer:?}");
        answer.body
    }

    /// Sends a request that must fail. Returns its status and error code.
    pub(super) async fn code(&self, line: &str, body: Value) -> String {
        let answer = self.admin(line, body).await;
        let code = answer.body["errors"][0]["code"].as_str().unwrap_or("no code");
        format!("{} {code}", answer.status)
    }

    /// Creates a custom trait, bypassing the router.
    pub(super) async fn create_trait(&self, name: &str) {
        let until = self.world.now() + std::time::Duration::from_secs(10);
        let now = self.world.wall();
        self.placement
            .decide(until, |reader, txn| catalog::create(reader, CatalogKind::Trait, name, now, txn))
            .await
            .unwrap();
    }
}
