//! Login and logout. The identity API authenticates; its token is stored in the cookie and never exposed to scripts.

use std::sync::Arc;

use auth::{AuthError, OperatorAccess};
use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use identity::login::LoginError;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::ConsoleError;
use crate::visitor::{FromPage, OperatorLogin, Visitor};
use crate::{Console, audit, elevation, gate};

/// The credentials of a login.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Login {
    /// An `identity` object, as the identity API accepts it.
    Identity(Value),
    /// Rescopes the current login to the project with this id.
    Project(String),
    /// An operator's ticket.
    Ticket(String),
}

fn session_response(console: &Console, visitor: &Visitor) -> impl IntoResponse + use<> {
    let Visitor { caller, operator, .. } = visitor;
    let actor = audit::actor_of(visitor);
    let project = elevation::find_project(console, visitor).map(|it| json!({ "id": it.id.as_str(), "name": it.name }));
    let session = json!({
        "user": { "id": caller.user_id.as_str(), "name": caller.user_name, "domain": caller.user_domain.1 },
        "project": project,
        "roles": caller.roles,
        "operator": operator.is_some().then_some(actor.name),
        "operator_role": visitor.access().map(OperatorAccess::as_str),
        "is_emergency": matches!(operator, Some(OperatorLogin::Emergency(_))),
        "unix_user": Some(actor.unix_user).filter(|name| !name.is_empty()),
        "is_credential": caller.application_credential.is_some(),
        "public_url": console.public_url.as_str(),
        "region": console.identity.region().as_str(),
    });
    ([(header::CACHE_CONTROL, "no-store")], Json(session))
}

/// `GET /console/session`
pub(crate) async fn show(State(console): State<Arc<Console>>, visitor: Visitor) -> Response {
    session_response(&console, &visitor).into_response()
}

/// `POST /console/session`
pub(crate) async fn begin(
    State(console): State<Arc<Console>>,
    FromPage(before): FromPage,
    Json(login): Json<Login>,
) -> Result<Response, Response> {
    api::audit::begin_login("console session web", api::audit::Actor::default());
    let token = match login {
        Login::Identity(identity) => issue_token(&console, &json!({ "identity": identity })).await?,
        Login::Project(id) => {
            let identity = json!({ "methods": ["token"], "token": { "id": before.as_deref().unwrap_or_default() } });
            let auth = json!({ "identity": identity, "scope": { "project": { "id": id } } });
            match issue_token(&console, &auth).await {
                // The identity API's response to an invalid token.
                Err(refusal) if refusal.status() == StatusCode::NOT_FOUND => {
                    return Err(ConsoleError::logged_out().into_response());
                }
                issued => issued?,
            }
        }
        Login::Ticket(ticket) => console.identity.login_operator(&ticket).await.map_err(ticket_error)?,
    };
    let visitor = Visitor::with(&console, Some(token)).await.map_err(IntoResponse::into_response)?;
    api::audit::accept_login(audit::actor_of(&visitor));
    // The revocation lets other tabs notice that the login has changed.
    if let Err(ConsoleError(_, reason)) = revoke(&console, before).await {
        tracing::warn!(reason, "the token of an earlier login in the console stays valid until it expires");
    }
    Ok(([(header::SET_COOKIE, console.cookie(Some(&visitor.token)))], session_response(&console, &visitor))
        .into_response())
}

/// `DELETE /console/session`
pub(crate) async fn end(
    State(console): State<Arc<Console>>,
    FromPage(token): FromPage,
) -> Result<Response, ConsoleError> {
    // This sets the actor. An invalid token needs no revocation.
    let _valid_or_not = Visitor::with(&console, token.clone()).await;
    revoke(&console, token).await?;
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, console.cookie(None))]).into_response())
}

/// The token that the identity API issues for `auth`, or its error response.
async fn issue_token(console: &Console, auth: &Value) -> Result<String, Response> {
    let request = Request::post("/identity/v3/auth/tokens?nocatalog").header(header::CONTENT_TYPE, "application/json");
    let request = request.body(Body::from(json!({ "auth": auth }).to_string())).expect("its head is constant");
    let response = gate::call(console, request).await;
    let token = response.headers().get(gate::NEW_TOKEN).and_then(|token| token.to_str().ok()).map(str::to_owned);
    token.ok_or(response)
}

fn ticket_error(error: LoginError) -> Response {
    let why = if let LoginError::Refused(why) | LoginError::Forbidden(why) = error {
        api::audit::refuse_login("the operator's login URL is invalid, used or expired");
        why.to_owned()
    } else if matches!(error, LoginError::Incomplete(_) | LoginError::PasswordExpired(_)) {
        format!("operators act as the user admin, and {error}")
    } else {
        return ConsoleError::unavailable(error).into_response();
    };
    let text = format!("This login URL was rejected: {why}. `mainstay console login` prints a new one.");
    ConsoleError(StatusCode::UNAUTHORIZED, text).into_response()
}

async fn revoke(console: &Console, token: Option<String>) -> Result<(), ConsoleError> {
    match console.identity.inspect_for_logout(&token.unwrap_or_default()).await {
        Ok(verified) => console.identity.revoke(&verified).await.map_err(ConsoleError::unavailable),
        Err(AuthError::Invalid(_)) => Ok(()),
        Err(AuthError::Unavailable(reason)) => Err(ConsoleError::unavailable(reason)),
    }
}
