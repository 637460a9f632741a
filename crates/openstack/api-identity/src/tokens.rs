//! `/auth`: tokens and their catalog. The available scopes are in [`scopes`].

mod body;
mod receipt;
mod request;
mod scopes;

use std::sync::Arc;

use api::extract::TOKEN_BYTES_MAX;
use api::{Body, Caller, Dialect, Fault, Json, Param, Parameters, QueryParams, Repeat, RequestCx, Routes};
use auth::AuthError;
use axum::extract::State;
use http::header::{AGE, WARNING};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use identity::login::{LoginError, Proof};
use identity::token::TokenScope;
use identity::{Identity, VerifiedToken};
use serde_json::{Value, json};
use store::Staleness;
use world::Wall;

use crate::field_types::Envelope;
use crate::params::{get, is_on};
use crate::resource::base;
use crate::{Call, Cloud, login_audit, policy};

pub(crate) const SUBJECT: HeaderName = HeaderName::from_static("x-subject-token");
const ACCESS_RULES: &str = "OpenStack-Identity-Access-Rules";
const REFUSED: &str = "The request you have made requires authentication.";

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .post("/auth/tokens", issue, Repeat::harmless().open())
        .get("/auth/tokens", show)
        .delete("/auth/tokens", revoke)
        .get("/auth/catalog", catalog)
        .merge(scopes::routes())
}

const SUBJECT_TOKEN: Param =
    Param { is_header: true, ..Param::new("X-Subject-Token", "The token to validate or revoke.") };
const NO_CATALOG: Param = Param::new("nocatalog", "Omits the catalog.");

/// Parameters of token issuance.
struct Issue;

impl Parameters for Issue {
    const ALL: &'static [Param] = &[NO_CATALOG, receipt::PARAM];
}

/// Parameters of token validation.
struct Validation;

impl Parameters for Validation {
    const ALL: &'static [Param] = &[
        SUBJECT_TOKEN,
        NO_CATALOG,
        Param::new("allow_expired", "Also accepts a token that expired within the last 48 hours."),
        Param {
            is_header: true,
            ..Param::new(
                ACCESS_RULES,
                "`1`: the service enforces access rules. Without it, tokens with access rules are not found.",
            )
        },
    ];
}

/// Parameters of token revocation.
struct Subject;

impl Parameters for Subject {
    const ALL: &'static [Param] = &[SUBJECT_TOKEN];
}

type TokenResponse = (StatusCode, HeaderMap, Json<Value>);

/// The RFC 7234 headers of a possibly stale response: its age in seconds, and a warning that revalidation failed.
fn staleness_headers(stale: Option<&Staleness>, now: Wall) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if let Some(stale) = stale {
        headers.insert(AGE, HeaderValue::from(now.apparent_since(stale.as_of).as_secs()));
        headers.insert(WARNING, HeaderValue::from_static("111 mainstay \"Revalidation Failed\""));
    }
    headers
}

pub(crate) fn with_token(mut headers: HeaderMap, token: &str) -> Result<HeaderMap, Fault> {
    let value = HeaderValue::from_str(token).map_err(|_| Fault::bad_request("The token is not text."))?;
    headers.insert(SUBJECT, value);
    Ok(headers)
}

async fn issue(
    State(cloud): Cloud,
    cx: RequestCx,
    headers: HeaderMap,
    params: QueryParams<Issue>,
    Body(request): Body<Envelope<request::Request>>,
) -> Result<TokenResponse, Fault> {
    let (mut proofs, scope) = request.read(&cx)?;
    proofs.extend(receipt::sent(&headers).map(Proof::Receipt));
    login_audit::begin(&proofs);
    let (token, verified) = match cloud.login(&proofs, &scope).await.inspect_err(login_audit::failed) {
        Ok(issued) => issued,
        Err(LoginError::Incomplete(receipt)) => return receipt::response(&receipt),
        Err(error) => {
            let is_refused = matches!(error, LoginError::Refused(_));
            let fault = login_fault(&cx, error);
            if is_refused && has_invalid_token(&cloud, &proofs).await {
                return Err(Fault::not_found("The token is invalid, revoked or expired. Log in again."));
            }
            return Err(fault);
        }
    };
    login_audit::accepted(&verified.caller);
    let (headers, body) = token_response(&cloud, &cx, &verified, &params.pairs).await?;
    Ok((StatusCode::CREATED, with_token(headers, &token)?, Json(body)))
}

/// Whether a login presents an invalid token, to which Keystone responds with 404.
async fn has_invalid_token(cloud: &Identity, proofs: &[Proof]) -> bool {
    for proof in proofs {
        if let Proof::Token(token) = proof
            && matches!(cloud.inspect(token).await, Err(AuthError::Invalid(_)))
        {
            return true;
        }
    }
    false
}

/// Maps a login error. The client gets few details; the log has the full reason.
pub(crate) fn login_fault(cx: &RequestCx, error: LoginError) -> Fault {
    tracing::info!(request_id = %cx.request_id, %error, "no token was issued");
    match error {
        LoginError::Refused(_) | LoginError::Incomplete(_) => Fault::unauthorized(REFUSED),
        // Only a client that knows the password sees this. Horizon then prompts for a new one.
        LoginError::PasswordExpired(_) => Fault::unauthorized(error.to_string()),
        LoginError::NoAccessKey => Fault::not_found(error.to_string()),
        LoginError::Forbidden(why) => Fault::forbidden(why),
        LoginError::Busy(_) => Fault::unavailable("Too many logins at the moment. Try again soon."),
        LoginError::DirectoryUnavailable => {
            Fault::unavailable("The directory of this domain cannot check passwords at the moment. Try again soon.")
        }
        // The cause is logged for the operator.
        LoginError::NoKey(_) | LoginError::Unavailable(_) => {
            Fault::unavailable("No token can be issued at the moment. Try again soon.")
        }
        LoginError::TrustUse(error) => error.into(),
        LoginError::Read(error) => error.into(),
        LoginError::Damaged(error) => error.into(),
    }
}

pub(crate) async fn token_response(
    cloud: &Identity,
    cx: &RequestCx,
    verified: &VerifiedToken,
    pairs: &[(String, String)],
) -> Result<(HeaderMap, Value), Fault> {
    if verified.claims.scope == TokenScope::Unscoped || get(pairs, "nocatalog").is_some() {
        return Ok((HeaderMap::new(), body::token(verified, None)));
    }
    let (catalog, stale) = cloud.catalog(&verified.caller).await?;
    Ok((
        staleness_headers(stale.as_ref(), cloud.world().wall()),
        body::token(verified, Some((&catalog, &cx.platform.public_url))),
    ))
}

fn no_subject() -> Fault {
    Fault::not_found("Could not find token in the header X-Subject-Token.")
}

/// The subject token, which only its owner and administrators may inspect. `allow_expired` also accepts an expired one.
async fn subject(
    caller: &Caller,
    cloud: &Identity,
    headers: &HeaderMap,
    allow_expired: bool,
) -> Result<(String, Arc<VerifiedToken>), Fault> {
    let subject = headers.get(SUBJECT).and_then(|value| value.to_str().ok()).unwrap_or("");
    if subject.is_empty() || subject.len() > TOKEN_BYTES_MAX {
        return Err(no_subject());
    }
    let verified = match cloud.inspect(subject).await {
        Err(AuthError::Invalid(_)) if allow_expired => cloud.inspect_expired(subject).await,
        verified => verified,
    };
    let verified = match verified {
        Ok(verified) => verified,
        Err(AuthError::Invalid(_)) => return Err(no_subject()),
        Err(error @ AuthError::Unavailable(_)) => return Err(error.into()),
    };
    let own = verified.caller.user_id == caller.user_id || caller.has_role("service");
    if !own {
        policy::admin(caller, "validate_token")?;
    }
    Ok((subject.to_owned(), verified))
}

/// Whether the calling service enforces access rules. One that ignores them would permit everything.
pub(crate) fn enforces_access_rules(headers: &HeaderMap) -> bool {
    let version = headers.get(ACCESS_RULES).and_then(|value| value.to_str().ok()?.trim().parse::<f32>().ok());
    version.is_some_and(|version| version >= 1.0)
}

async fn show(
    Call { caller, cx, cloud }: Call,
    headers: HeaderMap,
    params: QueryParams<Validation>,
) -> Result<TokenResponse, Fault> {
    let allow_expired = is_on(&params.pairs, "allow_expired");
    let (token, verified) = subject(&caller, &cloud, &headers, allow_expired).await?;
    if !verified.caller.access_rules.is_empty() && !enforces_access_rules(&headers) {
        return Err(no_subject());
    }
    let (headers, body) = token_response(&cloud, &cx, &verified, &params.pairs).await?;
    Ok((StatusCode::OK, with_token(headers, &token)?, Json(body)))
}

async fn revoke(
    Call { caller, cloud, .. }: Call,
    headers: HeaderMap,
    _: QueryParams<Subject>,
) -> Result<StatusCode, Fault> {
    let (_, verified) = subject(&caller, &cloud, &headers, false).await?;
    policy::revokes(&caller, &verified.caller)?;
    cloud.revoke(&verified).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn catalog(Call { caller, cx, cloud }: Call) -> Result<(HeaderMap, Json<Value>), Fault> {
    if caller.project.is_none() && caller.domain.is_none() && !caller.is_system() {
        return Err(Fault::forbidden("This token has no scope, so there is no catalog for it."));
    }
    let (catalog, stale) = cloud.catalog(&caller).await?;
    let links = json!({ "self": format!("{}/auth/catalog", base(&cx)) });
    let body = json!({ "catalog": body::catalog(&catalog, &cx.platform.public_url), "links": links });
    Ok((staleness_headers(stale.as_ref(), cloud.world().wall()), Json(body)))
}
