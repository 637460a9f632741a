//! The idempotency conformance suite for `POST`s. Each family's tests run it over their own route table.
//!
//! The absence of side effects is checked in the store: only the records of [`idempotency`] may be written.
//!
//! # Panics
//! These test helpers panic if a guarantee is violated.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use http_body_util::BodyExt;
use idempotency::IdempotencyRecord;
use serde_json::Value;
use store::{Key, KeyRange, Record, Revision, Txn, View};
use tower::ServiceExt;
use world::Wall;

use crate::once::{KEY, REPLAYED};
use crate::routes::Route;

/// One request of a family.
pub struct Case {
    /// The path, from the router's root.
    pub path: String,
    /// The caller's token; empty: none.
    pub token: String,
    /// Further headers.
    pub headers: Vec<(&'static str, String)>,
    /// The request body.
    pub body: Value,
    /// The JSON pointer to the created resource's id in the response; empty: none to compare.
    pub id: &'static str,
}

/// A family under test, with its state.
pub struct Family {
    /// Its router.
    pub router: Router,
    /// Its view.
    pub view: Arc<View>,
}

struct TestResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

impl TestResponse {
    fn replayed(&self) -> bool {
        self.headers.contains_key(REPLAYED)
    }

    fn at(&self, pointer: &str) -> Value {
        let body: Value = serde_json::from_slice(&self.body).unwrap_or(Value::Null);
        body.pointer(pointer).cloned().unwrap_or(Value::Null)
    }
}

impl Family {
    /// Sends a case with its key. Returns the status, and whether the response was replayed.
    pub async fn repeat(&self, case: &Case) -> (u16, bool) {
        let answer = self.send(case, &key_of(case), &case.body).await;
        (answer.status.as_u16(), answer.replayed())
    }

    async fn send(&self, case: &Case, key: &str, body: &Value) -> TestResponse {
        let mut request = Request::builder().method("POST").uri(&case.path).header("content-type", "application/json");
        request = request.header(KEY, key.as_bytes());
        if !case.token.is_empty() {
            request = request.header("x-auth-token", &case.token);
        }
        for (name, value) in &case.headers {
            request = request.header(*name, value);
        }
        let request = request.body(Body::from(body.to_string())).expect("a case is a request");
        let response = self.router.clone().oneshot(request).await.expect("a router never fails");
        let (parts, body) = response.into_parts();
        let body = body.collect().await.expect("a response body is readable").to_bytes();
        TestResponse { status: parts.status, headers: parts.headers, body }
    }

    /// Every key with its revision, except the idempotency records.
    async fn written(&self) -> BTreeMap<Key, Revision> {
        let read = |reader: &store::Reader<'_>| {
            let all = reader.range(KeyRange::all()).filter(|(key, _)| !key.as_bytes().starts_with(b"once/"));
            all.map(|(key, entry)| (key.clone(), entry.modified)).collect()
        };
        self.view.read(read).await.expect("the view is readable")
    }

    /// Simulates a crash an hour ago between the two commits: the request is recorded, but its response is not.
    async fn lose_responses(&self) {
        let record = self.view.read(|reader| {
            let record = reader.range(IdempotencyRecord::all()).map(|(key, entry)| (key.clone(), entry.clone()));
            record.collect::<Vec<_>>()
        });
        for (key, entry) in record.await.expect("the view is readable") {
            let (record, revision) = IdempotencyRecord::decode_entry(&entry).expect("it was written here");
            let at = Wall::from_micros(record.at.as_micros().saturating_sub(3_600_000_000));
            let lost = IdempotencyRecord { answer: Bytes::new(), at, ..record };
            let mut txn = Txn::new();
            txn.replace(key, revision, lost.encode());
            self.view.store().commit(txn).await.expect("there is no concurrent writer");
        }
    }
}

/// The idempotency key of a case.
fn key_of(case: &Case) -> String {
    let all: String = format!("key of {} {}", case.path, case.body);
    all.chars().take(idempotency::KEY_CHARS_MAX).collect()
}

/// Checks that a case takes effect once and is replayed identically, even if its response was lost.
pub async fn assert_idempotent(family: &Family, case: &Case) {
    let (key, path) = (key_of(case), &case.path);
    let key = key.as_str();
    let first = family.send(case, key, &case.body).await;
    assert!(!first.replayed(), "POST {path}: the first response must not be a replay");
    assert!(!first.status.is_server_error() || first.status == 501, "POST {path}: {:?}", first.body);
    let written = family.written().await;
    let again = family.send(case, key, &case.body).await;
    assert_eq!(again.status, first.status, "POST {path}: {:?}, then {:?}", first.body, again.body);
    assert_eq!(family.written().await, written, "POST {path} takes effect twice");
    if !again.replayed() {
        // Refused, or without effect.
        return;
    }
    assert_eq!(again.body, first.body, "POST {path}: a replayed response must be identical");
    let headers = |answer: &TestResponse| {
        let per_attempt = ["x-openstack-request-id", "x-compute-request-id", "idempotency-replayed"];
        let mut headers = answer.headers.clone();
        per_attempt.iter().for_each(|name| drop(headers.remove(*name)));
        headers
    };
    assert_eq!(headers(&again), headers(&first), "POST {path}");

    let mut other = case.body.clone();
    other["another"] = Value::from("request");
    let refused = family.send(case, key, &other).await;
    assert_eq!(refused.status, 422, "POST {path}: {:?}", refused.body);

    family.lose_responses().await;
    let written = family.written().await;
    let rebuilt = family.send(case, key, &case.body).await;
    assert!(rebuilt.replayed(), "POST {path}: {:?}", rebuilt.body);
    assert_eq!(rebuilt.status, first.status, "POST {path}: {:?}", rebuilt.body);
    assert_eq!(rebuilt.at(case.id), first.at(case.id), "POST {path}: {:?} after {:?}", rebuilt.body, first.body);
    assert!(case.id.is_empty() || !rebuilt.at(case.id).is_null(), "POST {path}: {:?}", rebuilt.body);
    assert_eq!(family.written().await, written, "POST {path} takes effect twice after its response was lost");
    let record = family.send(case, key, &case.body).await;
    assert_eq!(record.body, rebuilt.body, "POST {path}: the rebuilt response must be stored");
}

/// The `POST` routes of a table that no case covers.
pub fn without_case<'a>(routes: &'a [Route], paths: &[String]) -> Vec<&'a str> {
    let fits = |route: &str, path: &str| {
        let (route, path): (Vec<_>, Vec<_>) = (route.split('/').collect(), path.split('/').collect());
        route.len() == path.len()
            && route.iter().zip(path).all(|(part, actual)| part.starts_with('{') || *part == actual)
    };
    let path_of = |path: &str| path.split('?').next().unwrap_or_default().to_owned();
    let posts = routes.iter().filter(|route| route.method == http::Method::POST).map(|route| route.path.as_str());
    posts.filter(|route| !paths.iter().any(|path| fits(route, &path_of(path)))).collect()
}
