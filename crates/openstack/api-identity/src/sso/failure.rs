//! The failures of a login through a provider, and their reports to the client, the log and the audit log.

use api::audit::{self, Actor};
use api::{Fault, RequestCx};
use http::StatusCode;
use identity::federation::FederationError;
use identity_backends::oidc::OidcError;

use crate::login_audit;
use crate::tokens::login_fault;

/// The most characters of a client's text in a message.
const SHOWN_CHARS_MAX: usize = 200;

#[derive(Debug, thiserror::Error)]
pub(super) enum SsoError {
    #[error("no identity provider has this id and protocol. Check both names")]
    UnknownProvider,
    #[error("the identity provider is disabled. Contact an operator")]
    Disabled,
    #[error("the request has no token. Send the provider's in the header `Authorization: Bearer TOKEN`")]
    NoBearer,
    #[error("the request has no redirect target. Pass the dashboard's URL in the parameter `origin`")]
    NoTarget,
    #[error(
        "the redirect target {:?} is not a trusted dashboard. An operator lists those in identity.trusted_dashboards",
        shorten(.0)
    )]
    UntrustedDashboard(String),
    #[error("the redirect target {:?} is not a path of the console. Start from its login page", shorten(.0))]
    ConsolePath(String),
    #[error("its state is unknown: it was started in another browser, or too long ago. Allow cookies, and start again")]
    State,
    #[error(
        "no rule of the mapping matches the claims, which include no \"groups\". Either the user is in no group, or the \
         provider's client lacks a group mapper or the scope groups"
    )]
    NoGroups,
    #[error(transparent)]
    Oidc(#[from] OidcError),
    #[error(transparent)]
    Federation(Box<FederationError>),
}

impl From<FederationError> for SsoError {
    fn from(error: FederationError) -> SsoError {
        SsoError::Federation(Box::new(error))
    }
}

impl From<identity::Error> for SsoError {
    fn from(error: identity::Error) -> SsoError {
        FederationError::Login(error.into()).into()
    }
}

impl SsoError {
    /// Logs the failure, notes it for the audit log, and returns the client's error.
    pub(super) fn report(self, cx: &RequestCx, provider: &str) -> Fault {
        let provider = shorten(provider);
        let cause = self.to_string();
        let unauthorized = |reason| (StatusCode::UNAUTHORIZED, reason);
        let (status, reason) = match self {
            SsoError::UnknownProvider => (StatusCode::NOT_FOUND, "no such identity provider or protocol"),
            SsoError::Disabled => (StatusCode::FORBIDDEN, "the identity provider is disabled"),
            SsoError::NoTarget => (StatusCode::BAD_REQUEST, "the redirect target is missing"),
            SsoError::NoBearer => unauthorized("it presents no bearer token"),
            SsoError::UntrustedDashboard(_) | SsoError::ConsolePath(_) => {
                unauthorized("the redirect target is not trusted")
            }
            SsoError::NoGroups => unauthorized("no mapping rule yields a user, and the token has no groups"),
            SsoError::State => unauthorized("the state does not belong to the browser"),
            SsoError::Oidc(OidcError::Refused(refusal)) => unauthorized(refusal.reason()),
            SsoError::Oidc(OidcError::Outage(_)) => {
                tracing::warn!(request_id = %cx.request_id, ?provider, %cause, "an identity provider has failed a login");
                return Fault::unavailable(
                    "The identity provider is unavailable. Try again soon, or contact an operator.",
                );
            }
            SsoError::Federation(error) => match *error {
                FederationError::Refused(refusal) => unauthorized(refusal.reason()),
                FederationError::Login(error) => {
                    login_audit::failed(&error);
                    return login_fault(cx, error);
                }
            },
        };
        audit::refuse_login(reason);
        tracing::info!(request_id = %cx.request_id, ?provider, reason, %cause, "a federated login is refused");
        Fault::new(status, format!("The login is refused: {}.", cause.trim_end_matches('.')))
    }
}

/// Marks the current request as a login through `provider`. `user` is empty until the provider has confirmed it.
pub(super) fn begin_audit(provider: &str, user: &str) {
    let credential = format!("identity provider {}", shorten(provider));
    audit::begin_login(login_audit::ACTION, Actor { name: shorten(user), credential, ..Actor::default() });
}

fn shorten(text: &str) -> String {
    text.chars().take(SHOWN_CHARS_MAX).collect()
}
