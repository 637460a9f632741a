//! The origin of the console's own requests, and their reports to the audit log. Forwarded requests are logged by their API.

use std::sync::Arc;

use api::audit::{self, Actor};
use auth::Caller;
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::{Method, StatusCode, header};
use servers::{ConsoleTicket, ConsoleType};
use store::request::{REVOKED, RequestState};
use world::origin::ActorType;

use crate::Console;
use crate::error::ConsoleError;
use crate::visitor::{OperatorLogin, Visitor};

/// The header by which a response of an API is recognized.
const REQUEST_ID: &str = "x-openstack-request-id";

/// Runs a request within its origin.
pub(crate) async fn layer(State(console): State<Arc<Console>>, request: Request, next: Next) -> Response {
    let matched = request.extensions().get::<MatchedPath>().cloned();
    let route = matched.as_ref().map_or("", MatchedPath::as_str);
    let request_id = format!("req-{}", world::ids::random_uuid(&console.world));
    let origin = Arc::new(audit::origin_of(&request, route, request_id));
    // Every visit begins with this request, whether or not it has a login.
    let is_probe = route == "/console/session" && request.method() == Method::GET;
    let is_change = !request.method().is_safe();
    let is_guest_socket = route == "/console" && request.headers().contains_key(header::UPGRADE);
    let handled = world::origin::scope(Arc::clone(&origin), async {
        if is_guest_socket {
            audit::begin_login("console session", Actor { credential: "console ticket".into(), ..Actor::default() });
        }
        next.run(request).await
    });
    let state = RequestState::begin();
    let mut response = state.scope(handled).await;
    if state.is_revoked() {
        response = ConsoleError(StatusCode::UNAUTHORIZED, REVOKED.to_owned()).into_response();
    } else if is_change
        && response.status() == StatusCode::SERVICE_UNAVAILABLE
        && let Some(effect) = state.describe_effect()
    {
        response = ConsoleError(StatusCode::SERVICE_UNAVAILABLE, effect.to_owned()).into_response();
    }
    if !is_probe && !response.headers().contains_key(REQUEST_ID) {
        audit::report(&console.audit, &origin, response.status());
    }
    response
}

/// The actor of a logged-in user.
pub(crate) fn actor_of(visitor: &Visitor) -> Actor {
    let user = audit::actor_of(&visitor.caller);
    match &visitor.operator {
        None => user,
        Some(OperatorLogin::Named(_)) => Actor {
            actor_type: ActorType::Operator,
            // Always with the domain, so that a user `admin` differs from the certificate `operator/admin`.
            id: format!("operator/{}@{}", user.name, user.domain),
            user_id: user.id,
            ..user
        },
        // It acts as the user `admin`, who has not asked for anything.
        Some(OperatorLogin::Emergency(pass)) => Actor {
            actor_type: ActorType::Operator,
            id: format!("operator/{}", pass.operator),
            name: pass.operator.clone(),
            domain: String::new(),
            unix_user: pass.unix_user.clone(),
            ..user
        },
    }
}

/// Notes that the current request opens a server's console with `ticket`, which `requester` had asked for.
pub(crate) fn guest_session(ticket: &ConsoleTicket, requester: Option<&Caller>) {
    let action = match ticket.console_type {
        ConsoleType::Screen => "console session vnc",
        ConsoleType::Serial => "console session serial",
    };
    audit::begin_login(action, Actor { credential: "console ticket".into(), ..Actor::default() });
    if let Some(requester) = requester {
        audit::accept_login(audit::actor_of(requester));
    }
    world::origin::acts_on(&ticket.server.to_string());
}
