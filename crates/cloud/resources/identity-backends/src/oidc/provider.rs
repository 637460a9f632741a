//! The client of one provider: bearer tokens, and the calls that browser logins share with them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::StatusCode;
use identity::Identity;
use identity::ops::providers::Providers;
use identity::record::IdentityProvider;
use serde_json::Value;
use world::World;

use super::claims::{self, Claims, Recipients, get_text};
use super::discovery::{Discovery, DiscoveryCache, Metadata};
use super::error::{OidcError, Outage, Refusal, quote};
use super::jwt::{Jwt, unverified_claims};
use super::transport::{Call, Reply, Transport, encode_basic};
use crate::wait_limit::WaitLimit;

/// A provider's settings, with the decrypted secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ProviderConfig {
    /// The identity provider's id.
    pub id: String,
    /// The issuer's URL.
    pub issuer: String,
    /// The cell's client; empty for a CI platform.
    pub client_id: String,
    /// Its secret; empty for a public client.
    pub client_secret: String,
    /// The audiences of bearer tokens, besides the client.
    pub audiences: Vec<String>,
    /// The provider's CAs as PEM; empty: the system's.
    pub ca: String,
    /// The additional scopes of browser logins.
    pub scopes: Vec<String>,
}

impl ProviderConfig {
    /// Reads the settings of a stored provider.
    pub fn load(identity: &Identity, record: &IdentityProvider) -> Result<ProviderConfig, OidcError> {
        let settings = record.oidc.clone().ok_or(Refusal::NotConfigured)?;
        let client_secret = Providers::new(identity).decrypt_secret(record);
        Ok(ProviderConfig {
            id: record.id.clone(),
            issuer: settings.issuer,
            client_id: settings.client_id,
            client_secret: client_secret.map_err(|error| Outage::Secret(Box::new(error)))?,
            audiences: settings.audiences,
            ca: settings.ca,
            scopes: settings.scopes,
        })
    }

    fn list_audiences(&self) -> Vec<&str> {
        self.audiences.iter().chain([&self.client_id]).map(String::as_str).filter(|it| !it.is_empty()).collect()
    }
}

/// The client of one provider.
pub struct Provider {
    pub(super) config: ProviderConfig,
    pub(super) transport: Transport,
    cache: DiscoveryCache,
    waiting: WaitLimit,
    /// Whether the token endpoint has refused the client at the last call.
    is_client_refused: AtomicBool,
    /// The redirect URI of the last code that was redeemed, for the check of a refused client.
    redirect_uri: parking_lot::Mutex<String>,
}

impl Provider {
    /// A client with an empty cache. It makes no request.
    pub fn new(world: &World, config: ProviderConfig) -> Result<Provider, OidcError> {
        let allows_loopback_http = config.issuer.starts_with("http://");
        let transport = Transport { world: world.clone(), ca: config.ca.clone(), allows_loopback_http };
        transport.parse_url(&config.issuer)?;
        let cache = DiscoveryCache::new(transport.clone(), &config.issuer);
        Ok(Provider {
            config,
            transport,
            cache,
            waiting: WaitLimit::default(),
            is_client_refused: AtomicBool::new(false),
            redirect_uri: parking_lot::Mutex::default(),
        })
    }

    /// The provider's metadata and keys, from the cache if possible.
    pub async fn discover(&self) -> Result<Arc<Discovery>, OidcError> {
        let discovery = match self.cache.get().filter(|discovery| !discovery.keys.is_empty()) {
            Some(discovery) => discovery,
            None => self.refresh().await?,
        };
        if discovery.keys.is_empty() { Err(Outage::NoKeys.into()) } else { Ok(discovery) }
    }

    async fn refresh(&self) -> Result<Arc<Discovery>, Outage> {
        let _permit = self.waiting.enter()?;
        Box::pin(self.cache.refresh_limited()).await
    }

    /// Verifies an access token or an ID token, and returns its claims.
    pub async fn verify_bearer(&self, token: &str) -> Result<Claims, OidcError> {
        // Okta's organisation server issues access tokens to itself, and does not publish their key.
        let is_private = |claims: Claims| claims.contains_key("cid") && claims.get("aud") == claims.get("iss");
        let is_opaque = unverified_claims(token).is_none_or(is_private);
        let mut claims = if is_opaque { self.introspect(token).await? } else { self.verify_jwt(token).await? };
        Recipients::of(&claims).check_bearer(&self.config.list_audiences(), &self.config.issuer)?;
        // Its groups may be only in the user info. Without them, this login would end the memberships of a browser login.
        let has_user_info = get_text(&claims, "scope").is_some_and(|scopes| scopes.split(' ').any(|it| it == "openid"));
        if has_user_info && !is_opaque && !claims.contains_key("groups") {
            claims = self.add_user_info(claims, token).await?;
        }
        claims::check_user(&claims)?;
        Ok(claims)
    }

    /// Adds the claims of the user info that a verified token lacks.
    pub(super) async fn add_user_info(&self, claims: Claims, access_token: &str) -> Result<Claims, OidcError> {
        let discovery = self.discover().await?;
        let Some(user) = self.fetch_user_info(&discovery.metadata, access_token).await? else { return Ok(claims) };
        // Keycloak's lightweight access tokens have no subject.
        if claims.contains_key("sub") && user.get("sub") != claims.get("sub") {
            return Err(Refusal::Subject.into());
        }
        Ok(user.into_iter().chain(claims).collect())
    }

    /// Checks the issuer, signature, type and time of a JWT. The caller checks its audience.
    pub(super) async fn verify_jwt(&self, token: &str) -> Result<Claims, OidcError> {
        let jwt = Jwt::parse(token)?;
        let discovery = self.discover().await?;
        // Before the signature, which would report another provider's token as an unknown key.
        claims::check_issuer(get_text(&jwt.claims, "iss"), &discovery.metadata.issuer)?;
        // A new key may have no id, or that of its predecessor. So any failure can be a rotation.
        if jwt.verify(&discovery.keys).is_err() {
            jwt.verify(&self.refresh().await?.keys)?;
        }
        claims::check_type(&jwt.claims)?;
        claims::check_time(&jwt.claims, self.transport.world.time())?;
        Ok(jwt.claims)
    }

    /// Lets the provider verify an opaque token. The user info alone would not show the client that it was issued to.
    async fn introspect(&self, token: &str) -> Result<Claims, OidcError> {
        if self.config.client_secret.is_empty() {
            return Err(Refusal::Malformed.into());
        }
        let discovery = self.discover().await?;
        let metadata = &discovery.metadata;
        let url = metadata.introspection_endpoint.as_deref().ok_or(Refusal::Malformed)?;
        let reply = self.post(metadata, url, &[("token", token), ("token_type_hint", "access_token")]).await?;
        let mut claims: Claims = reply.decode("the description of a token")?;
        if claims.get("active") != Some(&Value::Bool(true)) {
            return Err(Refusal::Inactive.into());
        }
        let issuer = claims.entry("iss").or_insert_with(|| metadata.issuer.clone().into());
        claims::check_issuer(issuer.as_str(), &metadata.issuer)?;
        claims::check_type(&claims)?;
        if claims.contains_key("exp") {
            claims::check_time(&claims, self.transport.world.time())?;
        }
        // A refresh token is active too, but gets no user info.
        let mut user = self.fetch_user_info(metadata, token).await?.ok_or(Refusal::Inactive)?;
        // The user info has the subject of ID tokens, which Okta's introspection lacks. It must not supply a recipient.
        user.retain(|name, _| !["iss", "aud", "azp", "client_id"].contains(&name.as_str()));
        claims.extend(user);
        Ok(claims)
    }

    /// `None`: the provider has no user info for this token. A failure is an error, since the user would seem to have no groups.
    async fn fetch_user_info(&self, metadata: &Metadata, token: &str) -> Result<Option<Claims>, Outage> {
        let Some(url) = &metadata.userinfo_endpoint else { return Ok(None) };
        let reply = self.send(Call { url, authorization: Some(format!("Bearer {token}")), form: None }).await?;
        if [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&reply.status) {
            return Ok(None);
        }
        // It may be a JWT, which TLS has already authenticated. JSON is never read as one: users choose some of its text.
        let signed = str::from_utf8(&reply.body).ok().filter(|text| reply.status.is_success() && !text.contains('{'));
        match signed.and_then(unverified_claims) {
            Some(claims) => Ok(Some(claims)),
            None => reply.decode("the claims of a user").map(Some),
        }
    }

    /// Checks the client id and secret, by redeeming a code that does not exist. Authentik reports an unknown
    /// `redirect_uri` as an invalid client.
    pub async fn check_client(&self, redirect_uri: &str) -> Result<(), OidcError> {
        let form = [("grant_type", "authorization_code"), ("code", "check"), ("redirect_uri", redirect_uri)];
        match self.request_tokens(&form).await {
            Ok(_) | Err(OidcError::Refused(_)) => Ok(()),
            Err(outage @ OidcError::Outage(_)) => Err(outage),
        }
    }

    /// Calls the token endpoint, and returns its response unless that is an OAuth error.
    pub(super) async fn request_tokens(&self, form: &[(&str, &str)]) -> Result<Claims, OidcError> {
        let discovery = self.discover().await?;
        let url = discovery.metadata.token_endpoint.as_deref().ok_or(Outage::MissingEndpoint("token_endpoint"))?;
        if let Some((_, uri)) = form.iter().find(|(name, _)| *name == "redirect_uri") {
            (*uri).clone_into(&mut self.redirect_uri.lock());
        }
        let reply = self.post(&discovery.metadata, url, form).await?;
        let body: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        let code = body["error"].as_str();
        // Keycloak reports a wrong secret as `unauthorized_client`.
        let is_refused = code == Some("invalid_client")
            || (reply.status == StatusCode::UNAUTHORIZED && code != Some("invalid_grant"));
        self.is_client_refused.store(is_refused, Ordering::Relaxed);
        if is_refused {
            return Err(Outage::ClientRefused.into());
        }
        match code.filter(|_| reply.status.is_client_error() && reply.status != StatusCode::TOO_MANY_REQUESTS) {
            Some(code) => Err(describe_denial(code, body["error_description"].as_str()).into()),
            None => Ok(reply.decode("a token response")?),
        }
    }

    /// Posts a form as the cell's client.
    async fn post(&self, metadata: &Metadata, url: &str, form: &[(&str, &str)]) -> Result<Reply, Outage> {
        let ProviderConfig { client_id, client_secret, .. } = &self.config;
        let supports = |method: &str| metadata.token_endpoint_auth_methods_supported.iter().any(|it| it == method);
        let mut pairs = form.to_vec();
        let mut authorization = None;
        if client_secret.is_empty() {
            pairs.push(("client_id", client_id.as_str()));
        } else if supports("client_secret_post") && !supports("client_secret_basic") {
            pairs.extend([("client_id", client_id.as_str()), ("client_secret", client_secret.as_str())]);
        } else {
            let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
            authorization = Some(encode_basic(&format!("{}:{}", encode(client_id), encode(client_secret))));
        }
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
        self.send(Call { url, authorization, form: Some(form) }).await
    }

    async fn send(&self, call: Call<'_>) -> Result<Reply, Outage> {
        let _permit = self.waiting.enter()?;
        Box::pin(self.transport.send(call)).await
    }

    /// Fetches the keys again, and updates the result of [`Provider::find_outage`].
    pub(super) async fn probe(&self) {
        // Only a refused client is checked, because each check is an error in the provider's log.
        if self.cache.refresh().await.is_ok() && self.is_client_refused.load(Ordering::Relaxed) {
            let redirect_uri = self.redirect_uri.lock().clone();
            let _recorded_in_the_flag = self.check_client(&redirect_uri).await;
        }
    }

    /// The failure that the last requests have shown.
    pub(super) fn find_outage(&self) -> Option<Outage> {
        self.cache.find_outage().or(self.is_client_refused.load(Ordering::Relaxed).then_some(Outage::ClientRefused))
    }
}

/// The refusal for an OAuth error.
pub(super) fn describe_denial(code: &str, description: Option<&str>) -> Refusal {
    Refusal::Denied(quote(description.map_or_else(|| code.to_owned(), |text| format!("{code}: {text}"))))
}
