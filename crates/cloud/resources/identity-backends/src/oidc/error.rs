//! The causes for which a login through a provider fails.

use serde_json::Value;

use crate::tls::TlsError;
use crate::wait_limit::TooManyWaiting;

/// The most characters of a token's or a provider's text in a message.
const QUOTED_CHARS_MAX: usize = 300;

/// A login has not produced verified claims.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OidcError {
    /// A retry would fail too.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The provider cannot be used now.
    #[error(transparent)]
    Outage(#[from] Outage),
}

/// A token or a browser's request is not accepted. The message is fit for its sender.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants")]
pub enum Refusal {
    #[error("the identity provider has no OpenID Connect settings. An operator adds them with `mainstay sso set`")]
    NotConfigured,
    #[error("the identity provider has no client for browser logins. Send its token to the API instead")]
    NoClient,
    #[error("the token is not a signed JWT. Send the ID token (access_token_type: id_token in clouds.yaml)")]
    Malformed,
    #[error(
        "the token's algorithm {0} is not accepted. Let the provider sign with RS256, RS384, RS512, PS256, PS384, \
         PS512, ES256, ES384 or EdDSA"
    )]
    Algorithm(String),
    #[error("the token's algorithm {0} is not that of its signing key. Fetch a new token")]
    KeyAlgorithm(String),
    #[error("the provider publishes no signing key with the id {0}. Fetch a new token")]
    UnknownKey(String),
    #[error("the token's signature is invalid. Fetch a new token")]
    Signature,
    #[error(
        "the token's issuer is {found}, not {expected}. Choose the matching identity provider, or send the ID token \
         (access_token_type: id_token in clouds.yaml)"
    )]
    Issuer { found: String, expected: String },
    #[error(
        "the token's audience is {found} and its client {client}, but one of {expected:?} is required. Request that \
         audience, or add an audience mapper at the provider"
    )]
    Audience { found: String, client: String, expected: Vec<String> },
    #[error("the token expired {0} s ago. Fetch a new one, or check the clocks")]
    Expired(u64),
    #[error("the token becomes valid in {0} s. Check the clocks of the provider and the cell")]
    NotYetValid(u64),
    #[error("the token has no valid claim {0:?}. Add it at the provider")]
    MissingClaim(&'static str),
    #[error("the token's type is not accepted ({0}). Send a bearer access token or an ID token")]
    TokenType(String),
    #[error("the provider does not accept the token as an active access token. Fetch a new one, with the scope openid")]
    Inactive,
    #[error("the provider has sent no ID token. Allow the scope openid for the client")]
    NoIdToken,
    #[error("the ID token's nonce belongs to another login. Start the login again")]
    Nonce,
    #[error("the provider's user info describes another subject than the token. Check the provider's mappers")]
    Subject,
    #[error(
        "the provider has omitted the user's groups, because there are too many. In Entra ID, limit the groups claim \
         to the groups that are assigned to the application"
    )]
    GroupOverage,
    #[error("the provider has denied the login: {0}")]
    Denied(String),
}

impl Refusal {
    /// The cause without its values, for the audit log.
    pub fn reason(&self) -> &'static str {
        match self {
            Refusal::NotConfigured => "the identity provider has no OpenID Connect settings",
            Refusal::NoClient => "the identity provider has no client for browser logins",
            Refusal::Malformed => "the token is malformed",
            Refusal::Algorithm(_) | Refusal::KeyAlgorithm(_) => "the token has a wrong algorithm",
            Refusal::UnknownKey(_) => "the token's signing key is unknown",
            Refusal::Signature => "the token has a wrong signature",
            Refusal::Issuer { .. } => "the token has a wrong issuer",
            Refusal::Audience { .. } => "the token has a wrong audience",
            Refusal::Expired(_) => "the token has expired",
            Refusal::NotYetValid(_) => "the token is not valid yet",
            Refusal::MissingClaim(_) => "the token lacks a required claim",
            Refusal::TokenType(_) => "the token has a wrong type",
            Refusal::Inactive => "the token is not active",
            Refusal::NoIdToken => "the provider has sent no ID token",
            Refusal::Nonce => "the token has a wrong nonce",
            Refusal::Subject => "the user info has a wrong subject",
            Refusal::GroupOverage => "the provider has omitted the user's groups",
            Refusal::Denied(_) => "the provider has denied the login",
        }
    }
}

/// The provider or its settings fail. The message names internal addresses, and is only for operators.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants")]
pub enum Outage {
    #[error("cannot reach {url}: {cause}. Check the provider, the network and https_proxy")]
    Unreachable { url: String, cause: String },
    #[error("the certificate of {url} is not trusted: {cause}. For a private CA, use --ca-file")]
    Certificate { url: String, cause: String },
    #[error("{url} responds with status {status}. Check the issuer's URL and the provider")]
    Status { url: String, status: u16 },
    #[error("the response of {url} is not {expected}. Check the issuer's URL")]
    Response { url: String, expected: &'static str },
    #[error("{0} is not an https URL. Correct it at the provider")]
    InsecureUrl(String),
    #[error("the provider calls itself {found}, not {expected}. Use that URL as the issuer")]
    IssuerMismatch { found: String, expected: String },
    #[error("the provider announces no {0}, which browser logins need. Remove the client id for a CI platform")]
    MissingEndpoint(&'static str),
    #[error("the provider publishes no supported signing key. Give it an RSA, P-256, P-384 or Ed25519 key")]
    NoKeys,
    #[error("the provider refuses the client id or the client secret. Check --client-id and --client-secret-file")]
    ClientRefused,
    #[error("cannot decrypt the client secret: {0}")]
    Secret(Box<identity::Error>),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Busy(#[from] TooManyWaiting),
}

/// An untrusted value as short JSON that is safe in logs and terminals.
pub(super) fn quote(value: impl Into<Value>) -> String {
    let json = value.into().to_string();
    telemetry::problems::printable(&format!("{json:.QUOTED_CHARS_MAX$}"))
}
