//! The versions of the API.

use api::{Json, Microversion, RequestCx, time};
use axum::response::{IntoResponse, Response};
use http::HeaderValue;
use http::header::{CACHE_CONTROL, LAST_MODIFIED};
use serde_json::json;

use crate::{VERSION_MAX, VERSION_MIN};

/// `GET /placement/`: without a token.
pub(crate) async fn root(cx: RequestCx, version: Microversion) -> Response {
    let versions = json!({ "versions": [{
        "id": "v1.0",
        "max_version": VERSION_MAX.to_string(),
        "min_version": VERSION_MIN.to_string(),
        "status": "CURRENT",
        "links": [{ "rel": "self", "href": "" }],
    }] });
    let mut response = Json(versions).into_response();
    if version.at_least(1, 15) {
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        if let Ok(now) = HeaderValue::from_str(&time::http_date(cx.platform.world.wall())) {
            response.headers_mut().insert(LAST_MODIFIED, now);
        }
    }
    response
}
