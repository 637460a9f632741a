//! The version documents. Their form depends on the microversion, which is how clients detect 1.1.

use api::{Json, Microversion, RequestCx};
use http::StatusCode;
use serde_json::{Value, json};

use crate::call::ROOT;

pub(crate) const OLDEST: Microversion = Microversion(1, 0);
/// It adds the consumers of secrets.
pub(crate) const NEWEST: Microversion = Microversion(1, 1);

pub(crate) async fn list_versions(cx: RequestCx) -> (StatusCode, Json<Value>) {
    let all = json!([describe(&cx)]);
    let versions = if cx.microversion == OLDEST { json!({ "values": all }) } else { all };
    (StatusCode::MULTIPLE_CHOICES, Json(json!({ "versions": versions })))
}

pub(crate) async fn show_version(cx: RequestCx) -> Json<Value> {
    Json(json!({ "version": describe(&cx) }))
}

fn describe(cx: &RequestCx) -> Value {
    let links = json!([{ "rel": "self", "href": format!("{}{ROOT}/v1/", cx.platform.public_url) }]);
    if cx.microversion == OLDEST {
        let media_type = json!({ "base": "application/json", "type": "application/vnd.openstack.key-manager-v1+json" });
        return json!({ "id": "v1", "status": "stable", "links": links, "media-types": [media_type] });
    }
    json!({
        "id": "v1",
        "status": "CURRENT",
        "links": links,
        "min_version": OLDEST.to_string(),
        "max_version": NEWEST.to_string(),
    })
}
