//! Logins through an identity provider: with a bearer token here, and with a [`browser`].
//!
//! Keystone leaves OpenID Connect to its web server. Here `identity_backends::oidc` verifies the claims, and
//! `identity::federation` issues the token.

mod browser;
mod failure;
mod page;
pub mod pending;

use std::sync::Arc;

use api::{Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, RequestCx, Routes};
use axum::extract::State;
use config::Settings;
use http::header::AUTHORIZATION;
use http::{HeaderMap, StatusCode};
use identity::federation::{Assertion, Federation, FederationError, Refusal};
use identity::mapping::MappingError;
use identity::record::IdentityProvider;
use identity::{Identity, VerifiedToken};
use identity_backends::oidc::{Registry, find_browser_protocol};
use serde_json::Value;
use store::{CommitHook, Hookable};

use self::failure::{SsoError, begin_audit};
use crate::login_audit;
use crate::tokens::{token_response, with_token};

const BEARER_PATH: &str = "/OS-FEDERATION/identity_providers/{idp_id}/protocols/{protocol_id}/auth";

/// The state of [`sso_routes`].
#[derive(Clone)]
pub struct SingleSignOn {
    /// Issues the tokens.
    pub identity: Arc<Identity>,
    /// The clients of the providers.
    pub providers: Arc<Registry>,
    /// Names the trusted dashboards.
    pub settings: Arc<Settings>,
    /// Builds the `Set-Cookie` value that opens a console session with a token.
    pub console_cookie: Arc<dyn Fn(&str) -> String + Send + Sync>,
}

impl Hookable for SingleSignOn {
    /// A login is never recorded under an idempotency key: its replay would hand out the token without authentication.
    fn with_commit_hook(&self, _: Option<&Arc<dyn CommitHook>>) -> SingleSignOn {
        self.clone()
    }
}

/// The logins through identity providers: for `/identity/v3`.
pub fn sso_routes() -> Routes<SingleSignOn> {
    Routes::new(Dialect::Keystone)
        .get(BEARER_PATH, log_in_with_bearer)
        .post(BEARER_PATH, log_in_with_bearer, Repeat::harmless().open())
        .merge(browser::routes())
}

impl SingleSignOn {
    /// The enabled provider with this id and protocol.
    async fn find_provider(&self, id: &str, protocol: &str) -> Result<IdentityProvider, SsoError> {
        let record = match self.identity.get::<IdentityProvider>(IdentityProvider::KIND, id).await {
            Err(identity::Error::NotFound { .. }) => return Err(SsoError::UnknownProvider),
            found => found?,
        };
        if !record.protocols.contains_key(protocol) {
            return Err(SsoError::UnknownProvider);
        }
        if record.is_active() { Ok(record) } else { Err(SsoError::Disabled) }
    }

    /// Issues an unscoped token for verified claims.
    async fn issue(&self, assertion: Assertion<'_>) -> Result<(String, Arc<VerifiedToken>), SsoError> {
        // A refusal by the mapping then names the person.
        let name = ["preferred_username", "email", "sub"].iter().find_map(|name| assertion.claims.get(*name)?.as_str());
        begin_audit(&assertion.provider.id, name.unwrap_or_default());
        // The tokens of CI platforms never have groups.
        let lacks_groups =
            find_browser_protocol(assertion.provider).is_some() && !assertion.claims.contains_key("groups");
        let (token, verified) = match Box::pin(Federation::new(&self.identity).login(assertion)).await {
            Err(FederationError::Refused(Refusal::Mapping(MappingError::NoMatch))) if lacks_groups => {
                return Err(SsoError::NoGroups);
            }
            issued => issued?,
        };
        login_audit::accepted(&verified.caller);
        Ok((token, verified))
    }
}

struct BearerParams;

impl Parameters for BearerParams {
    const ALL: &'static [Param] = &[Param {
        is_header: true,
        ..Param::new("Authorization", "`Bearer`, and an access token or ID token of the provider.")
    }];
}

async fn log_in_with_bearer(
    State(sso): State<SingleSignOn>,
    cx: RequestCx,
    Path((provider_id, protocol)): Path<(String, String)>,
    headers: HeaderMap,
    _: QueryParams<BearerParams>,
) -> Result<(StatusCode, HeaderMap, Json<Value>), Fault> {
    begin_audit(&provider_id, "");
    let login = async {
        let bearer = find_bearer(&headers).ok_or(SsoError::NoBearer)?;
        let record = sso.find_provider(&provider_id, &protocol).await?;
        let provider = sso.providers.open(&record)?;
        let claims = provider.verify_bearer(bearer).await?;
        // Only access tokens have a scope.
        let is_partial = !claims.contains_key("scope");
        sso.issue(Assertion { provider: &record, protocol: &protocol, claims: &claims, is_partial }).await
    };
    let (token, verified) = login.await.map_err(|error| error.report(&cx, &provider_id))?;
    let (headers, body) = token_response(&sso.identity, &cx, &verified, &[]).await?;
    Ok((StatusCode::CREATED, with_token(headers, &token)?, Json(body)))
}

fn find_bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.trim().split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
}
