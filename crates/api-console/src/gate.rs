//! The way of pages to the OpenStack APIs: the same requests as any client's, with the token of the cookie.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use http::{HeaderValue, StatusCode, header};
use serde_json::Value;
use tower::ServiceExt;

use crate::Console;
use crate::refusal::Refusal;
use crate::visitor::{FromPage, Visitor};

const PREFIX: &str = "/console/api";
const TOKEN: &str = "x-auth-token";
/// More than an API says of one thing.
const SHOWN_BYTES_MAX: usize = 4 << 20;
/// Where the identity API puts a new token.
pub(crate) const NEW_TOKEN: &str = "x-subject-token";

/// What the APIs answer to `request`.
pub(crate) async fn call(console: &Console, request: Request) -> Response {
    // Without what our own routes have noted in it: the parts of their paths would count as the API's.
    let (mut parts, body) = request.into_parts();
    parts.extensions.clear();
    let Ok(response) = console.site.clone().oneshot(Request::from_parts(parts, body)).await;
    response
}

/// Any method of `/console/api/{path}`.
pub(crate) async fn pass(
    State(console): State<Arc<Console>>,
    FromPage(token): FromPage,
    mut request: Request,
) -> Result<Response, Refusal> {
    let token = token.and_then(|token| HeaderValue::try_from(token).ok()).ok_or_else(Refusal::logged_out)?;
    let behind = request.uri().path_and_query().and_then(|whole| whole.as_str().strip_prefix(PREFIX)?.parse().ok());
    *request.uri_mut() = behind.ok_or_else(|| Refusal(StatusCode::NOT_FOUND, "No API has this path.".to_owned()))?;
    request.headers_mut().insert(TOKEN, token);
    let mut response = call(&console, request).await;
    response.headers_mut().remove(NEW_TOKEN);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Refuses unless the visitor may `GET` the thing with this id in `collection`.
pub(crate) async fn sees(console: &Console, visitor: &Visitor, collection: &str, id: &str) -> Result<(), Refusal> {
    let unknown = || Refusal(StatusCode::NOT_FOUND, format!("You have nothing with the id {id:.64}. Choose another."));
    let request = Request::get(format!("{collection}/{id}")).header(TOKEN, &visitor.token).body(Body::empty());
    let response = call(console, request.map_err(|_| unknown())?).await;
    if response.status().is_server_error() {
        return Err(Refusal::not_now(response.status()));
    }
    // A success is not enough: the API has other routes there, and a coordinator takes what is no id for anybody's name.
    let body = axum::body::to_bytes(response.into_body(), SHOWN_BYTES_MAX).await.unwrap_or_default();
    let shown: Value = serde_json::from_slice(&body).unwrap_or_default();
    let is_it = [&shown, &shown["server"], &shown["flavor"]].iter().any(|thing| thing["id"] == id);
    is_it.then_some(()).ok_or_else(unknown)
}
