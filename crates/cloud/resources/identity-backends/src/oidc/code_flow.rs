//! Browser logins: the authorization code flow with PKCE.
//!
//! The state, the nonce and the PKCE verifier are hashes of one secret, which only the browser stores. So any process can finish
//! a login, and an unfinished one costs the cell nothing.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};

use super::claims::{self, Claims, Recipients, get_text};
use super::error::{OidcError, Outage, Refusal};
use super::provider::{Provider, describe_denial};

/// The URI to register at a provider. Each has its own, so that one cannot obtain another's codes (RFC 9700, mix-up attacks).
pub fn redirect_uri(public_url: &str, provider_id: &str) -> String {
    format!("{public_url}/identity/v3/auth/OS-FEDERATION/callback/{provider_id}")
}

/// The URL at which a browser starts a login, without its query. Stored ids need no escaping.
pub fn start_url(public_url: &str, provider_id: &str, protocol: &str) -> String {
    format!("{public_url}/identity/v3/auth/OS-FEDERATION/identity_providers/{provider_id}/protocols/{protocol}/websso")
}

/// The `scope` parameter of a login. Browsers and command lines must use the same, or a person's groups would alternate.
pub(crate) fn join_scopes(configured: &[String]) -> String {
    let mut scopes = vec!["openid", "profile", "email"];
    scopes.retain(|scope| configured.iter().all(|own| own != scope));
    scopes.extend(configured.iter().map(String::as_str));
    scopes.join(" ")
}

/// The parameters with which a provider sends the browser back.
#[derive(Clone, Copy)]
pub struct CodeResponse<'a> {
    /// The authorization code.
    pub code: Option<&'a str>,
    /// The issuer, if the provider names it.
    pub issuer: Option<&'a str>,
    /// The code of an error.
    pub error: Option<&'a str>,
    /// Its description.
    pub error_description: Option<&'a str>,
}

/// One browser login.
pub struct CodeFlow<'a> {
    /// The provider.
    pub provider: &'a Provider,
    /// The URL at which browsers reach the API.
    pub public_url: &'a str,
    /// An unguessable text that the browser stores during the login.
    pub secret: &'a str,
}

impl CodeFlow<'_> {
    /// The `state` parameter of the login with this secret. The caller of [`CodeFlow::finish`] must compare it.
    pub fn derive_state(secret: &str) -> String {
        hash(&format!("state {secret}"))
    }

    fn derive_nonce(&self) -> String {
        hash(&format!("nonce {}", self.secret))
    }

    fn derive_verifier(&self) -> String {
        hash(&format!("verifier {}", self.secret))
    }

    /// Returns the provider's URL to which the browser is sent.
    pub async fn start(&self) -> Result<String, OidcError> {
        let config = &self.provider.config;
        let client_id = self.require_client()?;
        let discovery = self.provider.discover().await?;
        let endpoint = discovery.metadata.authorization_endpoint.as_deref();
        let endpoint = endpoint.ok_or(Outage::MissingEndpoint("authorization_endpoint"))?;
        let mut url = self.provider.transport.parse_url(endpoint)?;
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", client_id)
            .append_pair("redirect_uri", &redirect_uri(self.public_url, &config.id))
            .append_pair("scope", &join_scopes(&config.scopes))
            .append_pair("state", &CodeFlow::derive_state(self.secret))
            .append_pair("nonce", &self.derive_nonce())
            .append_pair("code_challenge", &hash(&self.derive_verifier()))
            .append_pair("code_challenge_method", "S256");
        Ok(url.into())
    }

    /// Redeems the code, and returns the user's verified claims.
    pub async fn finish(&self, response: CodeResponse<'_>) -> Result<Claims, OidcError> {
        let client_id = self.require_client()?;
        let discovery = self.provider.discover().await?;
        if response.issuer.is_some() {
            claims::check_issuer(response.issuer, &discovery.metadata.issuer)?;
        }
        let Some(code) = response.code.filter(|_| response.error.is_none()) else {
            return Err(describe_denial(response.error.unwrap_or("no code"), response.error_description).into());
        };
        let redirect_uri = redirect_uri(self.public_url, &self.provider.config.id);
        let verifier = self.derive_verifier();
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri.as_str()),
            ("code_verifier", verifier.as_str()),
        ];
        let tokens = self.provider.request_tokens(&form).await?;
        let id_token = get_text(&tokens, "id_token").ok_or(Refusal::NoIdToken)?;
        let mut claims = self.provider.verify_jwt(id_token).await?;
        Recipients::of(&claims).check_id_token(client_id)?;
        if get_text(&claims, "nonce") != Some(self.derive_nonce().as_str()) {
            return Err(Refusal::Nonce.into());
        }
        // Okta, GitLab and others put names and groups only into the user info.
        if let Some(access_token) = get_text(&tokens, "access_token") {
            claims = self.provider.add_user_info(claims, access_token).await?;
        }
        claims::check_user(&claims)?;
        Ok(claims)
    }

    fn require_client(&self) -> Result<&str, Refusal> {
        Some(self.provider.config.client_id.as_str()).filter(|id| !id.is_empty()).ok_or(Refusal::NoClient)
    }
}

fn hash(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}
