//! The proxy from console pages to the OpenStack APIs: ordinary client requests, with the token from the cookie.

use std::sync::Arc;

use api::ElevatedCaller;
use api_admission::RetryState;
use auth::OperatorAccess;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use http::{HeaderValue, StatusCode, header};
use serde_json::Value;
use tower::ServiceExt;

use crate::error::ConsoleError;
use crate::visitor::{FromPage, Visitor};
use crate::{Console, elevation, server_facts};

const PREFIX: &str = "/console/api";
const TOKEN: &str = "x-auth-token";
/// More than any API response for a single resource.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The header in which the identity API returns a new token.
pub(crate) const NEW_TOKEN: &str = "x-subject-token";

/// Forwards `request` to the APIs.
pub(crate) async fn call(console: &Console, request: Request) -> Response {
    forward(console, request, None).await
}

/// Forwards a request of `visitor`, with its rights as an operator if it is one.
async fn call_for(console: &Console, visitor: &Visitor, request: Request) -> Result<Response, ConsoleError> {
    let elevated = elevation::elevate(console, visitor, &request);
    let is_read_only = elevated.is_some() && visitor.access() == Some(OperatorAccess::ReadOnly);
    let hides_user_data = is_read_only && request.uri().path().starts_with(elevation::SERVERS);
    let response = forward(console, request, elevated).await;
    if hides_user_data { elevation::remove_user_data(response).await } else { Ok(response) }
}

async fn forward(console: &Console, request: Request, elevated: Option<ElevatedCaller>) -> Response {
    // Drop the extensions of our own routes, whose path parameters would be mistaken for the API's.
    let (mut parts, body) = request.into_parts();
    let retry = parts.extensions.remove::<RetryState>();
    parts.extensions.clear();
    if let Some(retry) = retry {
        parts.extensions.insert(retry);
    }
    if let Some(elevated) = elevated {
        parts.extensions.insert(elevated);
    }
    let Ok(response) = console.site.clone().oneshot(Request::from_parts(parts, body)).await;
    response
}

/// Any method of `/console/api/{path}`.
pub(crate) async fn proxy(
    State(console): State<Arc<Console>>,
    FromPage(token): FromPage,
    mut request: Request,
) -> Result<Response, ConsoleError> {
    let visitor = Visitor::with(&console, token.clone()).await;
    let token = token.and_then(|token| HeaderValue::try_from(token).ok()).ok_or_else(ConsoleError::logged_out)?;
    let api_uri = request.uri().path_and_query().and_then(|whole| whole.as_str().strip_prefix(PREFIX)?.parse().ok());
    *request.uri_mut() =
        api_uri.ok_or_else(|| ConsoleError(StatusCode::NOT_FOUND, "No API has this path.".to_owned()))?;
    request.headers_mut().insert(TOKEN, token);
    let mut response = match visitor {
        Ok(visitor) if server_facts::is_wanted(request.method(), request.uri()) => {
            let response = call_for(&console, &visitor, request).await?;
            server_facts::add(&console, visitor.operator.is_some(), response).await?
        }
        Ok(visitor) => call_for(&console, &visitor, request).await?,
        // The API reports and logs an invalid token.
        Err(_) => call(&console, request).await,
    };
    response.headers_mut().remove(NEW_TOKEN);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Fails unless the visitor may `GET` the resource with this id in `collection`.
pub(crate) async fn require_visible(
    console: &Console,
    visitor: &Visitor,
    collection: &str,
    id: &str,
) -> Result<(), ConsoleError> {
    let unknown =
        || ConsoleError(StatusCode::NOT_FOUND, format!("You have no resource with the id {id:.64}. Choose another."));
    let request = Request::get(format!("{collection}/{id}")).header(TOKEN, &visitor.token).body(Body::empty());
    let response = call_for(console, visitor, request.map_err(|_| unknown())?).await?;
    if response.status().is_server_error() {
        return Err(ConsoleError::unavailable(response.status()));
    }
    // A success status is not enough: the collection has other routes, and a coordinator resolves a non-id as a name in
    // any project.
    let body = axum::body::to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await.unwrap_or_default();
    let document: Value = serde_json::from_slice(&body).unwrap_or_default();
    let id_matches = [&document, &document["server"], &document["flavor"]].iter().any(|resource| resource["id"] == id);
    id_matches.then_some(()).ok_or_else(unknown)
}
