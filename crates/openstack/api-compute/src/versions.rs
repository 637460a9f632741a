//! API version discovery.

use api::{Caller, Fault, Json, Path, RequestCx};
use serde_json::{Value, json};

use crate::{VERSION_MAX, VERSION_MIN};

fn describe_v2_0(cx: &RequestCx) -> Value {
    json!({
        "id": "v2.0",
        "status": "DEPRECATED",
        "version": "",
        "min_version": "",
        "updated": "2025-07-04T12:00:00Z",
        "links": [{ "rel": "self", "href": format!("{}/compute/v2/", cx.platform.public_url) }],
    })
}

fn describe_v2_1(cx: &RequestCx) -> Value {
    json!({
        "id": "v2.1",
        "status": "CURRENT",
        "version": VERSION_MAX.to_string(),
        "min_version": VERSION_MIN.to_string(),
        "updated": "2013-07-23T11:33:21Z",
        "links": [{ "rel": "self", "href": format!("{}/compute/v2.1/", cx.platform.public_url) }],
    })
}

fn render_detail(mut version: Value, media_version: &str) -> Json<Value> {
    let media_type = format!("application/vnd.openstack.compute+json;version={media_version}");
    version["media-types"] = json!([{ "base": "application/json", "type": media_type }]);
    Json(json!({ "version": version }))
}

/// `GET /compute`
pub(crate) async fn all(cx: RequestCx) -> Json<Value> {
    // Nova's order, which Tempest requires.
    Json(json!({ "versions": [describe_v2_0(&cx), describe_v2_1(&cx)] }))
}

/// `GET /compute/v2.1`, and `GET /compute/v2`
pub(crate) async fn show_requested(cx: RequestCx) -> Json<Value> {
    if cx.legacy.is_v2_0 { render_detail(describe_v2_0(&cx), "2") } else { render_detail(describe_v2_1(&cx), "2.1") }
}

/// `GET /compute/v2.1/versions/{id}`
pub(crate) async fn show(cx: RequestCx, _caller: Caller, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    match id.as_str() {
        "v2.0" => Ok(render_detail(describe_v2_0(&cx), "2")),
        "v2.1" => Ok(render_detail(describe_v2_1(&cx), "2.1")),
        _ => Err(Fault::not_found(format!("Version {id:.64} could not be found. This API has v2.0 and v2.1."))),
    }
}
