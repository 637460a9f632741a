//! The clients of all providers in one process, and the task that refreshes their keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use identity::Identity;
use identity::record::IdentityProvider;
use parking_lot::Mutex;
use store::{Record, Revision, View};

use super::error::OidcError;
use super::provider::{Provider, ProviderConfig};

/// The interval at which keys are fetched. A provider does not announce that it has withdrawn one.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The usual id of the protocol.
pub(crate) const PROTOCOL: &str = "openid";

/// The protocol with which the console logs in, if the provider offers browser logins.
pub fn find_browser_protocol(record: &IdentityProvider) -> Option<&str> {
    let has_client = record.oidc.as_ref().is_some_and(|settings| !settings.client_id.is_empty());
    let (id, _) = record.protocols.get_key_value(PROTOCOL).or_else(|| record.protocols.first_key_value())?;
    (has_client && record.is_active()).then_some(id.as_str())
}

/// The clients of all providers.
pub struct Registry {
    identity: Arc<Identity>,
    clients: Mutex<BTreeMap<String, Arc<Provider>>>,
}

impl Registry {
    /// An empty registry. Spawn [`Registry::maintain`] for it.
    pub fn new(identity: &Arc<Identity>) -> Arc<Registry> {
        Arc::new(Registry { identity: Arc::clone(identity), clients: Mutex::default() })
    }

    /// The client for the settings in `record`. Changed settings get a new one, without the old keys.
    pub fn open(&self, record: &IdentityProvider) -> Result<Arc<Provider>, OidcError> {
        let config = ProviderConfig::load(&self.identity, record)?;
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(&record.id).filter(|client| client.config == config) {
            return Ok(Arc::clone(client));
        }
        let client = Arc::new(Provider::new(self.identity.world(), config)?);
        clients.insert(record.id.clone(), Arc::clone(&client));
        Ok(client)
    }

    /// A message for each provider that fails.
    pub fn list_problems(&self) -> Vec<String> {
        let clients = self.clients.lock();
        clients.iter().filter_map(|(id, it)| Some(format!("identity provider {id:?}: {}", it.find_outage()?))).collect()
    }

    /// Refreshes the keys periodically, and when a provider changes. It is idle in a cell without providers.
    pub async fn maintain(self: Arc<Self>, view: Arc<View>) {
        // Waits for the load without requesting it, which the process does when it is ready.
        view.changed(&[IdentityProvider::TABLE], Revision::ZERO).await;
        loop {
            let seen = view.revision();
            let is_idle = self.refresh().await == Ok(0);
            let changed = view.changed(&[IdentityProvider::TABLE], seen);
            if is_idle {
                changed.await;
            } else {
                let _changed_or_due = self.identity.world().timeout(REFRESH_INTERVAL, changed).await;
            }
        }
    }

    /// Fetches the keys of all enabled providers, drops the other clients, and returns the number of those providers.
    pub async fn refresh(&self) -> Result<usize, identity::Error> {
        let mut records = self.identity.all::<IdentityProvider>().await?;
        records.retain(|record| record.is_active() && record.oidc.is_some());
        self.clients.lock().retain(|id, _| records.iter().any(|record| record.id == *id));
        let mut probes = Vec::new();
        for record in &records {
            match self.open(record) {
                Ok(client) => probes.push(async move { client.probe().await }),
                Err(error) => tracing::warn!(provider = ?record.id, %error, "an identity provider cannot be used"),
            }
        }
        join_all(probes).await;
        Ok(records.len())
    }
}
