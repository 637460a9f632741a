//! The gateway for `mainstay` commands from other machines: authorizes a user's call, and relays it to a process.
//!
//! The token is in a header, never in the cookie, so no page can cause a call. The checks read only this process's view, and
//! therefore work while the store is down. [`rpc::gateway`] defines the encoding.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use auth::OperatorAccess;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::future::{Either, pending, select};
use futures_util::{FutureExt, StreamExt};
use http::{HeaderMap, StatusCode, header};
use rpc::Peers;
use rpc::gateway::{CONTENT_TYPE, Call, Interruption, PREFIX, Relay};
use serde_json::json;

use crate::Console;
use crate::error::ConsoleError;
use crate::streams::{StreamCounts, StreamSlot};
use crate::visitor::{OperatorLogin, Visitor, confirm_rights};

/// The concurrent calls per user and process. A bundle calls many processes at once.
const CALLS_MAX: usize = 256;
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// Provides peers that may call the operator's methods, which the role `api` may not.
pub type OperatorPeers = Box<dyn Fn() -> Result<Arc<dyn Peers>, rpc::Error> + Send + Sync>;

pub(crate) fn routes() -> Router<Arc<Console>> {
    let open = StreamCounts::default();
    let handler = move |State(console): State<Arc<Console>>, request: Request| relay(console, open, request);
    Router::new()
        .route(&format!("{PREFIX}/availability"), get(check_availability))
        .route(&format!("{PREFIX}/session"), get(show_session))
        .route(&format!("{PREFIX}/{{service}}/{{method}}"), post(handler))
}

async fn authenticate(console: &Console, headers: &HeaderMap) -> Result<Visitor, ConsoleError> {
    let visitor = Visitor::with(console, api::extract::token_in(headers).map(str::to_owned)).await?;
    if matches!(visitor.operator, Some(OperatorLogin::Emergency(_))) {
        return Err(ConsoleError::forbidden("An emergency login is only for the console. Log in as a user."));
    }
    visitor.require(OperatorAccess::ReadOnly)?;
    Ok(visitor)
}

/// `GET /operator/v1/availability`. It needs no token: `mainstay login` asks before it opens a browser.
async fn check_availability() -> StatusCode {
    StatusCode::NO_CONTENT
}

/// `GET /operator/v1/session`
async fn show_session(State(console): State<Arc<Console>>, headers: HeaderMap) -> Result<Response, ConsoleError> {
    let visitor = authenticate(&console, &headers).await?;
    let session = json!({
        "cell": console.cell,
        "user": visitor.caller.user_name,
        "domain": visitor.caller.user_domain.1,
        "access": visitor.access().map(OperatorAccess::as_str),
    });
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(session)).into_response())
}

/// `POST /operator/v1/{service}/{method}`
async fn relay(console: Arc<Console>, open: StreamCounts, request: Request) -> Result<Response, ConsoleError> {
    let (head, body) = request.into_parts();
    let call = Call::parse(&head).map_err(|error| ConsoleError::bad_request(error.to_string()))?;
    let origin = world::origin::current().expect("the audit layer gives every route an origin");
    // The entry of a refusal would otherwise show only the route's pattern.
    origin.body_action.get_or_init(|| call.action().to_owned());
    let visitor = authenticate(&console, &head.headers).await?;
    let local = || ConsoleError::forbidden("This command needs the cell's own keys. Run it on a control host.");
    let required = call.required_access().ok_or_else(local)?;
    visitor.require(required)?;

    let too_many =
        || ConsoleError(StatusCode::TOO_MANY_REQUESTS, format!("You have {CALLS_MAX} calls running. End some."));
    let slot = StreamSlot::acquire(&open, visitor.caller.user_id.as_str(), CALLS_MAX).ok_or_else(too_many)?;
    let message = axum::body::to_bytes(body, REQUEST_BYTES_MAX).await;
    let message = message.map_err(|_| ConsoleError::bad_request("The request is incomplete, or larger than 1 MiB."))?;
    // A client can send its body slowly, and lose the role meanwhile.
    authenticate(&console, &head.headers).await?.require(required)?;
    // Read-only calls are exempt: operators must be able to diagnose a cell whose store is down.
    if required == OperatorAccess::Full {
        confirm_rights(&console).await?;
    }

    let interruption = match required {
        OperatorAccess::ReadOnly => wait_for_interruption(Arc::clone(&console), visitor).boxed(),
        // An interrupted change would have an unknown outcome. It may even be the one that revokes the caller's role.
        OperatorAccess::Full => pending().boxed(),
    };
    let peers = (console.operator_peers)()?;
    let frames = call.relay(message, Relay { peers, ring: &console.ring, origin: &origin, interruption });
    let frames = frames.map(move |frame| {
        let _held_until_the_end = &slot;
        Ok::<_, Infallible>(frame)
    });
    // The last header stops proxies from buffering frames.
    let headers = [("content-type", CONTENT_TYPE), ("cache-control", "no-store"), ("x-accel-buffering", "no")];
    Ok((headers, Body::from_stream(frames)).into_response())
}

async fn wait_for_interruption(console: Arc<Console>, visitor: Visitor) -> Interruption {
    let mut stopping = console.stopping.clone();
    match select(pin!(stopping.changed()), pin!(visitor.session_ended(&console))).await {
        Either::Left(_) => Interruption::Stopping,
        Either::Right(_) => Interruption::AccessEnded,
    }
}
