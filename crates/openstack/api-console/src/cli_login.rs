//! The server side of `mainstay login`: the confirmation page requests a code, and the command exchanges it for a token.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use http::{StatusCode, header};
use identity::login::LoginError;
use identity::login::code::{LoginCodes, is_challenge};
use serde::Deserialize;
use serde_json::json;

use crate::error::ConsoleError;
use crate::visitor::{OperatorLogin, Visitor};
use crate::{Console, audit, gate};

pub(crate) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/console/cli-login/code", post(create_code))
        .route("/console/cli-login/token", post(redeem_code))
}

#[derive(Deserialize)]
struct CodeRequest {
    challenge: String,
}

#[derive(Deserialize)]
struct TokenRequest {
    code: String,
    verifier: String,
}

async fn create_code(
    State(console): State<Arc<Console>>,
    visitor: Visitor,
    Json(CodeRequest { challenge }): Json<CodeRequest>,
) -> Result<Response, ConsoleError> {
    // The emergency login must stay in its browser, also if the user `admin` has the role.
    if !matches!(visitor.operator, Some(OperatorLogin::Named(_))) {
        return Err(ConsoleError::forbidden(
            "`mainstay login` needs your own account, with the operator role. `mainstay operator add` grants it.",
        ));
    }
    if !is_challenge(&challenge) {
        return Err(ConsoleError::bad_request("This address is incomplete. Copy all of it from the terminal."));
    }
    let code =
        LoginCodes(&console.identity).create(&visitor.token, &challenge).await.map_err(ConsoleError::unavailable)?;
    world::origin::acts_on("command-line login");
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(json!({ "code": code }))).into_response())
}

async fn redeem_code(
    State(console): State<Arc<Console>>,
    Json(TokenRequest { code, verifier }): Json<TokenRequest>,
) -> Result<Response, ConsoleError> {
    api::audit::begin_login("login command line", api::audit::Actor::default());
    let (token, verified) = LoginCodes(&console.identity).redeem(&code, &verifier).await.map_err(refuse)?;
    let visitor = Visitor::with(&console, Some(token)).await?;
    api::audit::accept_login(audit::actor_of(&visitor));
    let headers = [(gate::NEW_TOKEN, visitor.token.as_str()), ("cache-control", "no-store")];
    Ok((headers, Json(json!({ "expires_at": api::time::rfc3339(verified.claims.expires) }))).into_response())
}

fn refuse(error: LoginError) -> ConsoleError {
    let reason = if let LoginError::Refused(reason) | LoginError::Forbidden(reason) = error {
        reason
    } else if matches!(error, LoginError::Incomplete(_) | LoginError::PasswordExpired(_)) {
        "the browser must log in again"
    } else {
        return ConsoleError::unavailable(error);
    };
    api::audit::refuse_login(reason);
    ConsoleError(StatusCode::UNAUTHORIZED, format!("The login was refused: {reason}. Run `mainstay login` again."))
}
