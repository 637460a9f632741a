//! A provider's metadata and signing keys, and their cache.
//!
//! Each fetch replaces all keys, so a withdrawn key stops working. Any client can cause a fetch with a forged token, so
//! fetches run one at a time, and their rate is limited.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use world::Mono;

use super::error::{Outage, quote};
use super::jwt::PublicKey;
use super::transport::Transport;

/// How long keys are used while they cannot be fetched again.
const AGE_MAX: Duration = Duration::from_secs(3600);
/// The sustained interval between fetches.
const FETCH_INTERVAL: Duration = Duration::from_secs(5);
/// The fetches that may follow each other at once after a quiet period.
const FETCH_BURST: u32 = 8;

/// The parts of a provider's discovery document that are used. CI platforms publish only the first two.
#[derive(Clone, Debug, Deserialize)]
pub struct Metadata {
    /// The claim `iss` of its tokens.
    pub issuer: String,
    /// The URL of its keys.
    pub jwks_uri: String,
    /// The URL at which browsers log in.
    pub authorization_endpoint: Option<String>,
    /// The URL at which codes are redeemed.
    pub token_endpoint: Option<String>,
    /// The URL of a user's claims.
    pub userinfo_endpoint: Option<String>,
    /// The URL at which opaque tokens are verified.
    pub introspection_endpoint: Option<String>,
    /// The ways in which a client may present its secret.
    #[serde(default)]
    pub token_endpoint_auth_methods_supported: Vec<String>,
}

/// The public description of a provider.
#[derive(Debug)]
pub struct Discovery {
    /// Its discovery document.
    pub metadata: Metadata,
    pub(super) keys: Vec<PublicKey>,
    fetched: Mono,
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

#[derive(Default)]
struct CacheState {
    /// The result of the last successful fetch.
    discovery: Option<Arc<Discovery>>,
    /// The result of the last fetch.
    last_result: Option<Result<Arc<Discovery>, Outage>>,
    finished_fetches: u64,
}

pub(super) struct DiscoveryCache {
    transport: Transport,
    issuer: String,
    state: Mutex<CacheState>,
    /// When a whole burst of fetches is allowed again. It is locked during a fetch.
    refilled: tokio::sync::Mutex<Mono>,
}

impl DiscoveryCache {
    pub(super) fn new(transport: Transport, issuer: &str) -> DiscoveryCache {
        // People add or drop the slash. Tokens must match the provider's own spelling.
        let issuer = issuer.trim_end_matches('/').to_owned();
        DiscoveryCache { transport, issuer, state: Mutex::default(), refilled: tokio::sync::Mutex::default() }
    }

    /// The cached description, unless it is too old.
    pub(super) fn get(&self) -> Option<Arc<Discovery>> {
        let now = self.transport.world.now();
        self.state.lock().discovery.clone().filter(|discovery| now.since(discovery.fetched) < AGE_MAX)
    }

    /// The reason why the last fetch gave no usable keys.
    pub(super) fn find_outage(&self) -> Option<Outage> {
        match self.state.lock().last_result.as_ref()? {
            Ok(discovery) => discovery.keys.is_empty().then_some(Outage::NoKeys),
            Err(outage) => Some(outage.clone()),
        }
    }

    /// Fetches for a login. Concurrent callers share one fetch. Above the rate limit, the last result is returned.
    pub(super) async fn refresh_limited(&self) -> Result<Arc<Discovery>, Outage> {
        let seen = self.state.lock().finished_fetches;
        let mut refilled = self.refilled.lock().await;
        let now = self.transport.world.now();
        let is_limited = refilled.since(now) > FETCH_INTERVAL * (FETCH_BURST - 1);
        let is_shared = self.state.lock().finished_fetches != seen;
        let last_result = self.state.lock().last_result.clone();
        if let Some(result) = last_result.filter(|_| is_limited || is_shared) {
            return result;
        }
        // Charged first, because a client that disconnects cancels the fetch.
        *refilled = now.max(*refilled) + FETCH_INTERVAL;
        self.store(self.fetch().await)
    }

    /// Fetches regardless of the rate limit, so that cancelled logins cannot keep a withdrawn key in use.
    pub(super) async fn refresh(&self) -> Result<Arc<Discovery>, Outage> {
        let _fetching = self.refilled.lock().await;
        self.store(self.fetch().await)
    }

    fn store(&self, result: Result<Discovery, Outage>) -> Result<Arc<Discovery>, Outage> {
        let result = result.map(Arc::new);
        let mut state = self.state.lock();
        if let Ok(discovery) = &result {
            state.discovery = Some(Arc::clone(discovery));
        }
        state.last_result = Some(result.clone());
        state.finished_fetches += 1;
        result
    }

    async fn fetch(&self) -> Result<Discovery, Outage> {
        let url = format!("{}/.well-known/openid-configuration", self.issuer);
        let metadata: Metadata = self.transport.get(&url).await?.decode("an OpenID Connect discovery document")?;
        if metadata.issuer.trim_end_matches('/') != self.issuer {
            return Err(Outage::IssuerMismatch {
                found: quote(metadata.issuer),
                expected: quote(self.issuer.as_str()),
            });
        }
        let set: KeySet = self.transport.get(&metadata.jwks_uri).await?.decode("a JSON web key set")?;
        Ok(Discovery { metadata, keys: PublicKey::parse_set(&set.keys), fetched: self.transport.world.now() })
    }
}
