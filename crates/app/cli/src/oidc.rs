//! Fetches a person's tokens from an OpenID Connect provider, as keystoneauth's plugins do. The cell verifies them.

use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use api_client::https::{ApiResponse, Trust, is_untrusted};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use identity::login::code::derive_challenge;
use ring::rand::{SecureRandom, SystemRandom};
use serde::Deserialize;
use serde_json::Value;
use telemetry::problems::printable;
use url::Url;
use url::form_urlencoded::byte_serialize;

/// The default interval of polls, and its increase after `slow_down` (RFC 8628).
const POLL_STEP: Duration = Duration::from_secs(5);
/// The longest wait for a person, whatever the provider allows.
const DEVICE_WAIT_MAX: Duration = Duration::from_secs(1800);

/// A client that is registered at a provider. Endpoints that are not given are discovered.
pub struct Client {
    pub discovery_url: Option<String>,
    pub token_url: Option<String>,
    pub device_url: Option<String>,
    pub id: String,
    pub secret: Option<String>,
    pub scope: String,
}

pub enum Grant {
    Device,
    Password { user: String, password: String, otp: Option<OneTimePassword> },
    ClientCredentials,
    Code { code: String, redirect_uri: String },
}

/// A second factor in a password grant. Providers differ in the name of its field.
pub struct OneTimePassword {
    pub field: String,
    pub value: String,
}

#[derive(Deserialize)]
pub struct Tokens {
    pub access_token: Option<String>,
    pub id_token: Option<String>,
}

/// A new PKCE verifier (RFC 7636).
pub fn generate_verifier() -> anyhow::Result<String> {
    let mut bytes = [0; 32];
    SystemRandom::new().fill(&mut bytes).map_err(|_| anyhow!("the system provides no random numbers"))?;
    Ok(BASE64_URL_SAFE_NO_PAD.encode(bytes))
}

impl Client {
    pub fn fetch_tokens(&self, trust: &Trust, grant: &Grant) -> anyhow::Result<Tokens> {
        let url = self.find_endpoint(trust, self.token_url.as_deref(), "token_endpoint")?;
        let scope = ("scope", self.scope.as_str());
        let response = match grant {
            Grant::Device => self.authorize_device(trust, &url)?,
            Grant::Password { user, password, otp } => {
                let mut form = vec![
                    ("grant_type", "password"),
                    scope,
                    ("username", user.as_str()),
                    ("password", password.as_str()),
                ];
                form.extend(otp.iter().map(|otp| (otp.field.as_str(), otp.value.as_str())));
                self.post(trust, &url, &form)?
            }
            Grant::ClientCredentials => self.post(trust, &url, &[("grant_type", "client_credentials"), scope])?,
            Grant::Code { code, redirect_uri } => {
                let form = [
                    ("grant_type", "authorization_code"),
                    ("code", code.as_str()),
                    ("redirect_uri", redirect_uri.as_str()),
                ];
                self.post(trust, &url, &form)?
            }
        };
        // The parser's error could quote a token.
        serde_json::from_value(accept(response, &url)?).map_err(|_| anyhow!("{url} has returned no tokens"))
    }

    fn find_endpoint(&self, trust: &Trust, given: Option<&str>, name: &str) -> anyhow::Result<Url> {
        if let Some(given) = given {
            return parse_url(given);
        }
        let url = parse_url(self.discovery_url.as_deref().context("discovery_endpoint is not set")?)?;
        let response = trust.create_agent(&url)?.get(url.as_str()).call().map_err(|error| explain(error, &url))?;
        let metadata = ApiResponse::read(response)?;
        ensure!(
            metadata.body["issuer"].is_string(),
            "{url} is no discovery document (HTTP {}): use the issuer, followed by /.well-known/openid-configuration",
            metadata.status
        );
        parse_url(metadata.body[name].as_str().with_context(|| format!("{url} names no {name}: use another flow"))?)
    }

    fn post(&self, trust: &Trust, url: &Url, form: &[(&str, &str)]) -> anyhow::Result<ApiResponse> {
        let mut request = trust.create_agent(url)?.post(url.as_str()).header("accept", "application/json");
        let mut form = form.to_vec();
        if let Some(secret) = &self.secret {
            let encoded = [&self.id, secret].map(|part| byte_serialize(part.as_bytes()).collect::<String>());
            request = request.header("authorization", format!("Basic {}", BASE64_STANDARD.encode(encoded.join(":"))));
        } else if form.iter().all(|(name, _)| *name != "client_id") {
            form.push(("client_id", self.id.as_str()));
        }
        ApiResponse::read(request.send_form(form).map_err(|error| explain(error, url))?)
    }

    /// Shows the code, and returns the first final response of the token endpoint.
    fn authorize_device(&self, trust: &Trust, token_url: &Url) -> anyhow::Result<ApiResponse> {
        let url = self.find_endpoint(trust, self.device_url.as_deref(), "device_authorization_endpoint")?;
        // Some providers demand PKCE here, and the others ignore it.
        let verifier = generate_verifier()?;
        let challenge = derive_challenge(&verifier);
        let form = [
            ("client_id", self.id.as_str()),
            ("scope", self.scope.as_str()),
            ("code_challenge", challenge.as_str()),
            ("code_challenge_method", "S256"),
        ];
        let started = accept(self.post(trust, &url, &form)?, &url)?;
        let read_text = |name: &str| started[name].as_str().with_context(|| format!("{url} has returned no {name}"));
        // Google's provider has the name of an early draft.
        let page = read_text("verification_uri_complete")
            .or(read_text("verification_url"))
            .or(read_text("verification_uri"))?;
        eprintln!("To log in, open {} and use the code {}", printable(page), printable(read_text("user_code")?));
        let form = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
            ("device_code", read_text("device_code")?),
            ("code_verifier", verifier.as_str()),
        ];
        let mut interval = read_seconds(&started["interval"]).unwrap_or(POLL_STEP);
        let lifetime = read_seconds(&started["expires_in"]).unwrap_or(DEVICE_WAIT_MAX);
        let start = steps::now();
        while start.elapsed() < lifetime {
            #[expect(clippy::disallowed_methods, reason = "a command waits in real time")]
            std::thread::sleep(interval);
            let response = self.post(trust, token_url, &form)?;
            match response.body["error"].as_str() {
                Some("authorization_pending") => {}
                Some("slow_down") => interval += POLL_STEP,
                _ => return Ok(response),
            }
        }
        bail!("the code has expired: run the command again")
    }
}

/// Some providers send numbers as text.
fn read_seconds(value: &Value) -> Option<Duration> {
    let seconds = value.as_u64().or_else(|| value.as_str()?.parse().ok())?;
    Some(Duration::from_secs(seconds.max(1)).min(DEVICE_WAIT_MAX))
}

fn parse_url(text: &str) -> anyhow::Result<Url> {
    text.parse().with_context(|| format!("the identity provider's endpoint {text:?} is not a URL"))
}

fn accept(response: ApiResponse, url: &Url) -> anyhow::Result<Value> {
    if let Some(error) = response.body["error"].as_str() {
        let description = response.body["error_description"].as_str().unwrap_or("no description");
        bail!("the identity provider has refused the login: {} ({})", printable(description), printable(error));
    }
    ensure!(response.status == 200, "the identity provider has responded with HTTP {} at {url}", response.status);
    Ok(response.body)
}

fn explain(error: ureq::Error, url: &Url) -> anyhow::Error {
    let error = error.into_io();
    if is_untrusted(&error) {
        return anyhow!("the certificate of {url} is not trusted: add its CA to the cacert file, or set SSL_CERT_FILE");
    }
    anyhow!("cannot reach the identity provider at {url}: {error}")
}
