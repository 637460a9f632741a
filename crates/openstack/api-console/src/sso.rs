//! The identity providers that the login page offers. The identity API performs their logins.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::header;
use identity::record::IdentityProvider;
use identity_backends::oidc::{find_browser_protocol, start_url};
use serde_json::{Value, json};

use crate::Console;
use crate::error::ConsoleError;

/// `GET /console/sso`. The page appends the escaped path to return to.
pub(crate) async fn list_providers(State(console): State<Arc<Console>>) -> Result<Response, ConsoleError> {
    let records = console.identity.all::<IdentityProvider>().await.map_err(ConsoleError::unavailable)?;
    let describe = |record: &IdentityProvider| {
        let url = start_url(&console.public_url, &record.id, find_browser_protocol(record)?);
        Some(json!({ "id": record.id, "description": record.description, "url": format!("{url}?console=") }))
    };
    let providers: Vec<Value> = records.iter().filter_map(describe).collect();
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(json!({ "providers": providers }))).into_response())
}
