//! The set-up of OpenID Connect providers.
//!
//! `state` reads a provider's records, `settings` checks the provider, `plan` changes the records, and `diagnosis`
//! explains a login.

mod diagnosis;
mod plan;
mod settings;
mod state;

use std::sync::Arc;

use identity::Identity;
use identity::federation::default_lifetime;
use identity::ops::mappings::Mappings;
use identity::ops::providers::{ProviderPatch, Providers};
use identity::record::IdentityProvider;
use proto::operator::v1 as wire;

use self::plan::ProviderPlan;
use self::settings::CheckedSettings;
use self::state::{ProviderState, find_other_user};
use super::access::{ChangeLog, ignore_missing, query};
use super::error::SetupError;
use super::snippets::{Cloud, PublicUrlSource};
use crate::oidc::redirect_uri;

/// How often a request is planned while concurrent requests change its records.
const ATTEMPTS_MAX: usize = 16;

/// The operations of `mainstay sso`.
#[derive(Clone)]
pub struct SsoSetup {
    pub(super) identity: Arc<Identity>,
    pub(super) public_url: PublicUrlSource,
}

impl SsoSetup {
    /// Creates or changes a provider.
    pub async fn put(&self, request: &wire::PutProviderRequest) -> Result<wire::PutProviderResponse, SetupError> {
        let mut log = ChangeLog::default();
        for attempt in 1.. {
            match Box::pin(self.attempt_put(request, &mut log)).await {
                Ok(()) => break,
                Err(SetupError::Conflict) if attempt < ATTEMPTS_MAX => log.warnings.clear(),
                Err(error) => return Err(error),
            }
        }
        let provider = self.list(&wire::ListProvidersRequest { name: request.name.clone() }).await?.providers.pop();
        Ok(wire::PutProviderResponse { provider, changes: log.changes, warnings: log.warnings })
    }

    async fn attempt_put(&self, request: &wire::PutProviderRequest, log: &mut ChangeLog) -> Result<(), SetupError> {
        let identity = &*self.identity;
        let state = query(identity, |reader| ProviderState::find(reader, &request.name)).await?;
        let stored = state.as_ref().map(|state| &state.record);
        match stored {
            None if !request.create => return Err(SetupError::UnknownProvider(request.name.clone())),
            Some(record) if record.deleting => return Err(SetupError::Removing(request.name.clone())),
            None | Some(_) => {}
        }
        let settings = Box::pin(CheckedSettings::check(self, stored, request)).await?;
        let plan = query(identity, |reader| ProviderPlan::new(reader, state.as_ref(), request, &settings)).await?;
        Box::pin(plan.apply(identity, log)).await
    }

    /// Describes one provider or all, without contacting them.
    pub async fn list(&self, request: &wire::ListProvidersRequest) -> Result<wire::ListProvidersResponse, SetupError> {
        let cloud = Cloud { public_url: (self.public_url)(), region: self.identity.region() };
        let lifetime = default_lifetime(&self.identity);
        let providers = query(&self.identity, |reader| {
            let describe = |name: &str| ProviderState::require(reader, name)?.describe(reader, &cloud, lifetime);
            match request.name.as_str() {
                "" => reader.all::<IdentityProvider>().map(|found| describe(&found?.0.id)).collect(),
                name => Ok(vec![describe(name)?]),
            }
        })
        .await?;
        Ok(wire::ListProvidersResponse { providers, redirect_uri: redirect_uri(&cloud.public_url, "") })
    }

    /// Removes a provider with its users, and with its mapping and groups if they were generated.
    pub async fn remove(
        &self,
        request: &wire::RemoveProviderRequest,
    ) -> Result<wire::RemoveProviderResponse, SetupError> {
        let identity = &*self.identity;
        let name = &request.name;
        let state = query(identity, |reader| ProviderState::require(reader, name)).await?;
        let other_user = query(identity, |reader| find_other_user(reader, name)).await?;
        let providers = Providers::new(identity);
        // Access ends with the first commit. The provider is deleted with the last, so that a repetition finds it.
        if state.record.is_active() {
            providers.update(name, &ProviderPatch { enabled: Some(false), ..ProviderPatch::default() }).await?;
        }
        let mut changes = Vec::new();
        if state.policy.is_some() && other_user.is_none() {
            for (id, group) in state.list_group_names() {
                ignore_missing(Box::pin(identity.delete_group(id.as_str())).await)?;
                changes.push(format!("deleted the group {group}"));
            }
            ignore_missing(Mappings::new(identity).delete(name).await)?;
        }
        Box::pin(providers.delete(name)).await?;
        changes.push(format!("removed the identity provider {name} and its users; the domain and its projects remain"));
        Ok(wire::RemoveProviderResponse { changes })
    }

    /// Explains the login with a token or claims, and changes nothing.
    pub async fn test(&self, request: &wire::TestProviderRequest) -> Result<wire::TestProviderResponse, SetupError> {
        let state = query(&self.identity, |reader| ProviderState::require(reader, &request.name)).await?;
        let report = Box::pin(diagnosis::explain_login(self, &state, request)).await?;
        Ok(wire::TestProviderResponse { report: Some(report) })
    }
}
