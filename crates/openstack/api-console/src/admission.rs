//! Admission control for the console's own routes. Forwarded requests are admitted by their API.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use api::admit::{Slot, flow_for};
use api::serve::ClientAddress;
use api_admission::{Class, Flow, Refusal, RetryState};
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};

use crate::Console;
use crate::error::ConsoleError;

/// Runs a request when its flow's turn has come.
pub(crate) async fn layer(State(console): State<Arc<Console>>, request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
    if route.starts_with("/console/api/") {
        return next.run(request).await;
    }
    let is_gateway = route.starts_with(rpc::gateway::PREFIX);
    // Files are served from memory. The other routes wait for a body, a coordinator or an API, and hold no slot meanwhile.
    let is_file = route == "/console/{asset}" || !route.starts_with("/console");
    let class = if is_file && !is_gateway { Class::Read } else { Class::Transfer };
    let client = request.extensions().get::<ClientAddress>().map(|client| client.0);
    let retry = request.extensions().get::<RetryState>().cloned();
    let token = console.token_in(request.headers());
    let verified = match token {
        Some(token) => Some(console.identity.authenticate(&token).await),
        None => None,
    };
    let flow = match &verified {
        // An operator must not queue behind the project that causes an overload.
        Some(Ok(caller)) if caller.operator.is_some() => Flow::SystemAdministrator(caller.user_id.to_string()),
        Some(_) | None => flow_for(client, verified.as_ref().map(|result| result.as_deref())),
    };
    match Slot::acquire(&console.admission, &flow, class, retry.as_ref()).await {
        Ok(mut slot) => {
            let response = slot.run(&console.world, &AtomicBool::new(false), pin!(next.run(request))).await;
            slot.finish(response.status(), 0);
            response
        }
        Err(refusal) => refused(refusal),
    }
}

fn refused(refusal: Refusal) -> Response {
    let status =
        if refusal.is_callers_fault() { StatusCode::TOO_MANY_REQUESTS } else { StatusCode::SERVICE_UNAVAILABLE };
    let retry_after = [(header::RETRY_AFTER, refusal.retry_after.as_secs().to_string())];
    (retry_after, ConsoleError(status, refusal.message)).into_response()
}
