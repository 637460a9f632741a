//! The user's own account: its password and second factor, and the domains that the login page offers.
//!
//! A change revokes the session's token, so its response replaces the cookie.

use std::sync::Arc;

use auth::UserId;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use http::{StatusCode, header};
use identity::login::account::{Account, AccountError, NewDevice};
use identity::record::options::{IGNORE_EXPIRY, LOCK_PASSWORD};
use identity::record::{Domain, DomainConfig};
use proto::operator::v1::ListProvidersRequest;
use serde::Deserialize;
use serde_json::json;
use store::Reader;

use crate::error::ConsoleError;
use crate::visitor::{FromPage, Visitor};
use crate::{Console, gate};

pub(crate) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/console/domains", get(list_domains))
        .route("/console/account", get(show))
        .route("/console/account/password", post(change_password))
        .route("/console/account/expired-password", post(change_expired_password))
        .route("/console/account/second-factor", put(enrol_second_factor).delete(remove_second_factor))
        .route("/console/account/recovery-codes", post(replace_recovery_codes))
}

#[derive(Deserialize)]
struct PasswordChange {
    password: String,
    new_password: String,
}

#[derive(Deserialize)]
struct ExpiredPasswordChange {
    user_id: String,
    password: String,
    new_password: String,
}

#[derive(Deserialize)]
struct Enrolment {
    password: String,
    secret: String,
    passcode: String,
}

#[derive(Deserialize)]
struct Confirmation {
    password: String,
}

impl From<AccountError> for ConsoleError {
    fn from(error: AccountError) -> ConsoleError {
        let status = match error {
            // Not 401, which means that the session has ended.
            AccountError::NotLocalLogin | AccountError::WrongPassword => StatusCode::FORBIDDEN,
            AccountError::InvalidSecret | AccountError::WrongPasscode => StatusCode::BAD_REQUEST,
            AccountError::NotRenewed(_) => StatusCode::UNAUTHORIZED,
            AccountError::Change(cause) => return cause.into(),
        };
        ConsoleError(status, error.to_string())
    }
}

impl From<identity::Error> for ConsoleError {
    fn from(error: identity::Error) -> ConsoleError {
        let fault = api::Fault::from(error);
        ConsoleError(fault.status, fault.message.clone())
    }
}

/// `GET /console/domains`: the domains with a directory. Other domains may be customers, whose names are not public.
async fn list_domains(State(console): State<Arc<Console>>, _: FromPage) -> Result<Response, ConsoleError> {
    let names = console.identity.query(find_directory_domains).await?;
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(json!({ "domains": names }))).into_response())
}

fn find_directory_domains(reader: &Reader<'_>) -> Result<Vec<String>, identity::Error> {
    let mut names = Vec::new();
    for found in reader.all::<DomainConfig>() {
        let (config, _) = found?;
        let domain = reader.get::<Domain>(&config.domain)?.filter(|(domain, _)| domain.enabled && config.is_active());
        names.extend(domain.map(|(domain, _)| domain.name));
    }
    names.sort();
    Ok(names)
}

/// `GET /console/account`
async fn show(State(console): State<Arc<Console>>, visitor: Visitor) -> Result<Response, ConsoleError> {
    let session = console.identity.inspect(&visitor.token).await?;
    let status = Account::new(&console.identity, &session).read_status().await?;
    let user = &status.user;
    let expires = user.password_expires.filter(|_| !user.options.is_on(IGNORE_EXPIRY));
    let mut account = json!({
        "source": user.source.as_str(),
        "is_changeable": status.is_changeable,
        "is_password_locked": user.options.is_on(LOCK_PASSWORD),
        "password_expires_at": expires.map(api::time::iso_micro),
        "has_second_factor": status.has_second_factor,
        "is_second_factor_required": status.is_second_factor_required,
        "recovery_codes": status.recovery_codes,
    });
    if let Some(login) = &session.claims.federation {
        let request = ListProvidersRequest { name: login.provider.clone() };
        let listed = console.setup.sso.list(&request).await;
        let listed = listed.map_err(|error| ConsoleError::unavailable_to_tenant("Your account", &error.into()))?;
        // Only these settings are public.
        let client = listed.providers.first().and_then(|provider| provider.device_client.as_ref());
        account["provider"] = json!({ "id": login.provider, "protocol": login.protocol, "client": client });
    }
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(account)).into_response())
}

/// `POST /console/account/password`
async fn change_password(
    State(console): State<Arc<Console>>,
    visitor: Visitor,
    Json(change): Json<PasswordChange>,
) -> Result<Response, ConsoleError> {
    let session = console.identity.inspect(&visitor.token).await?;
    let token =
        Account::new(&console.identity, &session).change_password(&change.password, &change.new_password).await?;
    Ok(replace_cookie(&console, &token))
}

/// `POST /console/account/expired-password`. It starts no session: the login that follows checks the second factor.
async fn change_expired_password(
    State(console): State<Arc<Console>>,
    _: FromPage,
    Json(change): Json<ExpiredPasswordChange>,
) -> Result<Response, ConsoleError> {
    let invalid = || ConsoleError::bad_request("The user id is invalid. Log in again.");
    // The id becomes a part of a path.
    let user: UserId = change.user_id.parse().map_err(|_| invalid())?;
    let body = json!({ "user": { "original_password": change.password, "password": change.new_password } });
    let request = Request::post(format!("/identity/v3/users/{user}/password"))
        .header(header::CONTENT_TYPE, "application/json")
        .body(Body::from(body.to_string()))
        .map_err(|_| invalid())?;
    Ok(gate::call(&console, request).await)
}

/// `PUT /console/account/second-factor`. The page generates the secret, so no response contains it.
async fn enrol_second_factor(
    State(console): State<Arc<Console>>,
    visitor: Visitor,
    Json(enrolment): Json<Enrolment>,
) -> Result<Response, ConsoleError> {
    let session = console.identity.inspect(&visitor.token).await?;
    let device = NewDevice { secret: &enrolment.secret, passcode: &enrolment.passcode };
    let token = Account::new(&console.identity, &session).enrol_second_factor(&enrolment.password, device).await?;
    Ok(replace_cookie(&console, &token))
}

/// `DELETE /console/account/second-factor`
async fn remove_second_factor(
    State(console): State<Arc<Console>>,
    visitor: Visitor,
    Json(confirmation): Json<Confirmation>,
) -> Result<Response, ConsoleError> {
    let session = console.identity.inspect(&visitor.token).await?;
    let token = Account::new(&console.identity, &session).remove_second_factor(&confirmation.password).await?;
    Ok(replace_cookie(&console, &token))
}

/// `POST /console/account/recovery-codes`
async fn replace_recovery_codes(
    State(console): State<Arc<Console>>,
    visitor: Visitor,
    Json(confirmation): Json<Confirmation>,
) -> Result<Response, ConsoleError> {
    let session = console.identity.inspect(&visitor.token).await?;
    let codes = Account::new(&console.identity, &session).replace_recovery_codes(&confirmation.password).await?;
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(json!({ "codes": codes }))).into_response())
}

fn replace_cookie(console: &Console, token: &str) -> Response {
    (StatusCode::NO_CONTENT, [(header::SET_COOKIE, console.cookie(Some(token)))]).into_response()
}
