//! Version discovery.

use api::{Json, RequestCx};
use http::StatusCode;
use serde_json::{Value, json};

/// Version and status. Versions after 2.9 add copying between stores, caching and locations, which are not supported.
const VERSIONS: [(&str, &str); 10] = [
    ("v2.9", "CURRENT"),
    ("v2.8", "SUPPORTED"),
    ("v2.7", "SUPPORTED"),
    ("v2.6", "SUPPORTED"),
    ("v2.5", "SUPPORTED"),
    ("v2.4", "SUPPORTED"),
    ("v2.3", "SUPPORTED"),
    ("v2.2", "SUPPORTED"),
    ("v2.1", "SUPPORTED"),
    ("v2.0", "SUPPORTED"),
];

fn body(cx: &RequestCx) -> Json<Value> {
    let link = json!([{ "rel": "self", "href": format!("{}/image/v2/", cx.platform.public_url) }]);
    let version = |(id, status): &(&str, &str)| json!({ "id": id, "status": status, "links": link });
    Json(json!({ "versions": VERSIONS.iter().map(version).collect::<Vec<_>>() }))
}

/// `GET /`: the versions, with status 300.
pub(crate) async fn root(cx: RequestCx) -> (StatusCode, Json<Value>) {
    (StatusCode::MULTIPLE_CHOICES, body(&cx))
}

/// `GET /versions`: the versions, with status 200.
pub(crate) async fn versions(cx: RequestCx) -> Json<Value> {
    body(&cx)
}
