//! Admission as a client of a site sees it.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use async_trait::async_trait;
use axum::Router;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::header::RETRY_AFTER;
use http_body_util::BodyExt;
use serde_json::Value;
use tower::ServiceExt;

use super::*;
use crate::{Authenticator, Caller, Json, Platform, Repeat, Routes, Site};

/// Accepts every token as the id of a project, and counts its calls.
#[derive(Default)]
struct Tokens(AtomicUsize);

#[async_trait]
impl Authenticator for Tokens {
    async fn authenticate(&self, token: &str) -> Result<Arc<auth::Caller>, AuthError> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(Arc::new(auth::Caller::for_test("user", token, &["member"])))
    }
}

async fn site(tokens: &Arc<Tokens>) -> Router {
    let world = world_sim::world();
    let view = store::View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
    let admission = Admission::new(&world, &Default::default(), None);
    let platform = Platform {
        public_url: "https://here:1".into(),
        ..crate::fixture::platform(&world, &view, Arc::clone(tokens) as Arc<dyn Authenticator>)
    };
    let wait_for_node = async |cx: RequestCx| {
        cx.release_slot();
        std::future::pending::<()>().await
    };
    let routes = Routes::<()>::new(Dialect::Nova)
        .post("/echo", async |_caller: Caller, Json(body): Json<Value>| Json(body), Repeat::harmless())
        .post("/hang", std::future::pending::<()>, Repeat::harmless())
        .post("/node", wait_for_node, Repeat::harmless());
    Site::new(&platform).admitted(&admission).nest("/compute", routes, ()).build().0
}

fn post(site: &Router, path: &str, token: &str, body: Body) -> BoxFuture<'static, Response> {
    let request = Request::post(format!("/compute{path}")).header("x-auth-token", token).header(CONTENT_LENGTH, "2");
    Box::pin(site.clone().oneshot(request.body(body).unwrap()).map(Result::unwrap))
}

/// Starts requests, none of which may end at once.
fn start(count: usize, request: impl Fn() -> BoxFuture<'static, Response>) -> Vec<BoxFuture<'static, Response>> {
    let mut requests: Vec<_> = (0..count).map(|_| request()).collect();
    assert!(requests.iter_mut().all(|request| request.now_or_never().is_none()));
    requests
}

#[test]
fn refusal_has_the_dialect_and_keeps_the_connection() {
    world_sim::run(async {
        let tokens = Arc::default();
        let site = site(&tokens).await;
        let mut waiting = Vec::new();
        let refused = loop {
            let mut request = post(&site, "/hang", "busy", "{}".into());
            match request.as_mut().now_or_never() {
                Some(response) => break response,
                None => waiting.push(request),
            }
        };
        assert!(waiting.len() > 256);
        assert_eq!(refused.status(), StatusCode::TOO_MANY_REQUESTS);
        assert!(refused.headers().contains_key(RETRY_AFTER));
        let body: Value = serde_json::from_slice(&refused.into_body().collect().await.unwrap().to_bytes()).unwrap();
        assert!(body["overLimit"]["message"].as_str().unwrap().starts_with("This project has more change requests"));

        let before = tokens.0.load(Ordering::Relaxed);
        assert_eq!(post(&site, "/echo", "quiet", "{}".into()).now_or_never().unwrap().status(), StatusCode::OK);
        assert_eq!(tokens.0.load(Ordering::Relaxed), before + 1, "the token is verified once");
    });
}

#[test]
fn slow_bodies_and_nodes_hold_no_slot() {
    world_sim::run(async {
        let site = site(&Arc::default()).await;
        let stalled = || Body::from_stream(futures_util::stream::pending::<std::io::Result<Bytes>>());
        let _bodies = start(100, || post(&site, "/echo", "busy", stalled()));
        let _nodes = start(100, || post(&site, "/node", "busy", "{}".into()));
        assert_eq!(post(&site, "/echo", "busy", "{}".into()).now_or_never().unwrap().status(), StatusCode::OK);
    });
}

#[test]
fn routes_have_their_classes() {
    let (member, admin) = (Flow::Project("a".into()), Flow::Administrator("a".into()));
    let anonymous = flow_for(None, None);
    for (dialect, method, route, flow, class) in [
        (Dialect::Nova, Method::POST, "/compute/v2.1/servers", &admin, Class::Create),
        (Dialect::Nova, Method::POST, "/compute/v2.1/servers", &anonymous, Class::Read),
        (Dialect::Nova, Method::GET, "/compute/v2.1/servers", &member, Class::Read),
        (Dialect::Nova, Method::POST, "/compute/v2.1/servers/{id}/action", &member, Class::Create),
        (Dialect::Nova, Method::POST, "/compute/v2.1/servers/{id}/action", &admin, Class::Change),
        (Dialect::Nova, Method::DELETE, "/compute/v2.1/servers/{id}", &member, Class::Delete),
        (Dialect::Neutron, Method::POST, "/network/v2.0/ports", &member, Class::Change),
        (Dialect::Octavia, Method::POST, "/load-balancer/v2/lbaas/listeners", &member, Class::Create),
        (Dialect::Glance, Method::GET, "/image/v2/images/{id}/file", &member, Class::Transfer),
        (Dialect::Keystone, Method::POST, "/identity/v3/users", &admin, Class::Login),
    ] {
        assert_eq!(class_of(dialect, &method, route, flow), class, "{method} {route} {flow:?}");
    }
}
