//! The settings of a request that belong to the provider's own record, checked against the provider.

use identity::ops::providers::{OidcPatch, ProviderPatch};
use identity::record::IdentityProvider;
use proto::operator::v1 as wire;

use super::SsoSetup;
use super::state::DISCOVERY_PATH;
use crate::oidc::{OidcError, Provider, ProviderConfig, redirect_uri};
use crate::setup::error::SetupError;

const LIFETIME_MINUTES_MAX: u32 = 365 * 24 * 60;

/// The change of a provider's record.
pub(super) struct CheckedSettings {
    pub(super) patch: ProviderPatch,
    /// The issuer after the change.
    pub(super) issuer: String,
    pub(super) has_client: bool,
}

impl CheckedSettings {
    /// Contacts the provider only about new connection settings, so that rights can be revoked while it is down.
    pub(super) async fn check(
        setup: &SsoSetup,
        stored: Option<&IdentityProvider>,
        request: &wire::PutProviderRequest,
    ) -> Result<CheckedSettings, SetupError> {
        let identity = &*setup.identity;
        let mut patch = ProviderPatch {
            // A repeated `add` does not enable a provider that was disabled on purpose.
            enabled: request.enabled.or(stored.is_none().then_some(true)),
            description: request.description.clone(),
            authorization_ttl: request.lifetime.as_deref().map(parse_minutes).transpose()?.map(Some),
            ..ProviderPatch::default()
        };
        let before = match stored.filter(|record| record.oidc.is_some()) {
            Some(record) => ProviderConfig::load(identity, record)?,
            None => ProviderConfig { id: request.name.clone(), ..ProviderConfig::default() },
        };
        let mut config = merge(&before, request)?;
        if config != before {
            config.issuer = check_provider(setup, &config).await?;
            patch.oidc = Some(Some(OidcPatch {
                issuer: Some(config.issuer.clone()),
                client_id: Some(config.client_id.clone()),
                client_secret: request.client_secret.is_some().then_some(config.client_secret),
                audiences: Some(config.audiences),
                ca: Some(config.ca),
                scopes: Some(config.scopes),
            }));
        }
        Ok(CheckedSettings { patch, issuer: config.issuer, has_client: !config.client_id.is_empty() })
    }
}

/// Checks the discovery document, the keys and the client. Returns the provider's own spelling of the issuer.
pub(super) async fn check_provider(setup: &SsoSetup, config: &ProviderConfig) -> Result<String, OidcError> {
    let provider = Provider::new(setup.identity.world(), config.clone())?;
    let issuer = provider.discover().await?.metadata.issuer.clone();
    if !config.client_id.is_empty() {
        provider.check_client(&redirect_uri(&(setup.public_url)(), &config.id)).await?;
    }
    Ok(issuer)
}

fn merge(before: &ProviderConfig, request: &wire::PutProviderRequest) -> Result<ProviderConfig, SetupError> {
    let choose = |new: &Option<String>, old: &str| new.as_deref().map_or(old, str::trim).to_owned();
    let issuer = request.issuer.as_deref().map(normalize_issuer);
    let new_issuer = issuer.filter(|issuer| issuer != before.issuer.trim_end_matches('/'));
    if request.create && new_issuer.is_some() && !before.issuer.is_empty() {
        return Err(SetupError::NameTaken {
            name: request.name.clone(),
            server: before.issuer.clone(),
            command: "sso",
        });
    }
    let config = ProviderConfig {
        id: before.id.clone(),
        issuer: choose(&new_issuer, &before.issuer),
        client_id: choose(&request.client_id, &before.client_id),
        client_secret: choose(&request.client_secret, &before.client_secret),
        ca: choose(&request.ca_certificates, &before.ca),
        audiences: choose_list(&request.audiences, &before.audiences),
        scopes: choose_list(&request.scopes, &before.scopes),
    };
    if config.issuer.is_empty() {
        return Err(SetupError::Missing("the issuer (--issuer)"));
    }
    if config.client_id.is_empty() && config.audiences.is_empty() {
        return Err(SetupError::Missing("the client (--client-id), or the audience of a CI platform (--audience),"));
    }
    // The record has this rule too, but the check of the client would already have sent the secret.
    let has_new_server = new_issuer.is_some() || config.ca != before.ca;
    if has_new_server && request.client_secret.is_none() && !before.client_secret.is_empty() {
        return Err(SetupError::SecretNeeded);
    }
    Ok(config)
}

/// The distinct words of `new`, if it has entries. So one empty entry clears the list.
fn choose_list(new: &[String], old: &[String]) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    for word in new.iter().flat_map(|entry| entry.split([',', ' '])) {
        if !word.is_empty() && words.iter().all(|known| known != word) {
            words.push(word.to_owned());
        }
    }
    if new.is_empty() { old.to_vec() } else { words }
}

/// Accepts the URL of the discovery document, a trailing slash, and a missing scheme.
fn normalize_issuer(text: &str) -> String {
    let url = text.split_once(DISCOVERY_PATH).map_or(text, |(issuer, _)| issuer).trim().trim_end_matches('/');
    if url.is_empty() || url.contains("://") { url.to_owned() } else { format!("https://{url}") }
}

fn parse_minutes(text: &str) -> Result<u32, SetupError> {
    let span = world::duration::parse(text).ok().filter(|span| span.as_millis().is_multiple_of(60_000));
    let minutes = span.and_then(|span| u32::try_from(span.as_secs() / 60).ok());
    minutes
        .filter(|minutes| (1..=LIFETIME_MINUTES_MAX).contains(minutes))
        .ok_or_else(|| SetupError::Lifetime(text.to_owned()))
}
