//! Responses that a browser saves as a file.

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::header;
use world::Wall;

/// `name` must not contain users' text.
pub(super) fn file(name: &str, content_type: &str, body: Body) -> Response {
    let headers = [
        (header::CONTENT_TYPE, content_type.to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
        (header::CACHE_CONTROL, "no-store".to_owned()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
    ];
    (headers, body).into_response()
}

/// A time as a part of a file name: `20261225T143000Z`.
pub(super) fn time_in_name(time: Wall) -> String {
    let text = audit_archive::json::timestamp(time.as_micros()).replace(['-', ':'], "");
    format!("{}Z", text.split('.').next().unwrap_or_default())
}
