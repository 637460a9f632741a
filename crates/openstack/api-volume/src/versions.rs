//! Version discovery.

use api::{Json, RequestCx};
use http::StatusCode;
use serde_json::{Value, json};

use crate::{VERSION_MAX, VERSION_MIN};

fn body(cx: &RequestCx) -> Json<Value> {
    Json(json!({ "versions": [{
        "id": "v3.0",
        "status": "CURRENT",
        "version": VERSION_MAX.to_string(),
        "min_version": VERSION_MIN.to_string(),
        "updated": "2020-04-23T00:00:00Z",
        "links": [{ "rel": "self", "href": format!("{}/volume/v3/", cx.platform.public_url) }],
        "media-types": [{ "base": "application/json", "type": "application/vnd.openstack.volume+json;version=3" }],
    }] }))
}

/// `GET /volume`: the versions, with status 300.
pub(crate) async fn choose(cx: RequestCx) -> (StatusCode, Json<Value>) {
    (StatusCode::MULTIPLE_CHOICES, body(&cx))
}

/// `GET /volume/v3`: the same, with status 200.
pub(crate) async fn all(cx: RequestCx) -> Json<Value> {
    body(&cx)
}
