//! The stored records of one provider, and their description.

use std::collections::BTreeMap;
use std::time::Duration;

use auth::GroupId;
use identity::external::group_id;
use identity::record::{IdentityProvider, Mapping, OidcSettings};
use proto::operator::v1 as wire;
use store::Reader;

use crate::oidc::{PROTOCOL, redirect_uri};
use crate::setup::access::{describe_access, read_domain_name};
use crate::setup::error::SetupError;
use crate::setup::policy::Policy;
use crate::setup::snippets::Cloud;

/// The path of the discovery document below the issuer.
pub(super) const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// A provider, whose set-up may be incomplete.
pub(super) struct ProviderState {
    pub(super) record: IdentityProvider,
    /// The id of the protocol that logins use.
    pub(super) protocol: Option<String>,
    /// That protocol's mapping. Without a protocol, the one with the provider's name.
    pub(super) mapping: Option<Mapping>,
    /// The mapping's settings, if it is generated.
    pub(super) policy: Option<Policy>,
}

impl ProviderState {
    pub(super) fn find(reader: &Reader<'_>, name: &str) -> Result<Option<ProviderState>, SetupError> {
        let Some((record, _)) = reader.get::<IdentityProvider>(name)? else { return Ok(None) };
        let protocol = record.protocols.get_key_value(PROTOCOL).or_else(|| record.protocols.first_key_value());
        let mapping_id = protocol.map_or(name, |(_, protocol)| protocol.mapping.as_str());
        let mapping = reader.get::<Mapping>(mapping_id)?.map(|(mapping, _)| mapping);
        let own = mapping.as_ref().filter(|mapping| mapping.id == name);
        let policy = own.and_then(|mapping| Policy::read(mapping, &record.domain));
        Ok(Some(ProviderState { protocol: protocol.map(|(id, _)| id.clone()), record, mapping, policy }))
    }

    pub(super) fn require(reader: &Reader<'_>, name: &str) -> Result<ProviderState, SetupError> {
        ProviderState::find(reader, name)?.ok_or_else(|| SetupError::UnknownProvider(name.to_owned()))
    }

    /// The provider's names of the generated groups, whose records may have shorter ones.
    pub(super) fn list_group_names(&self) -> BTreeMap<GroupId, String> {
        let names = self.policy.iter().flat_map(|policy| &policy.groups);
        names.map(|name| (group_id(&self.record.domain, name), name.clone())).collect()
    }

    pub(super) fn describe(
        &self,
        reader: &Reader<'_>,
        cloud: &Cloud,
        default_lifetime: Duration,
    ) -> Result<wire::SsoProvider, SetupError> {
        let record = &self.record;
        let oidc = record.oidc.clone().unwrap_or_default();
        let minutes = record.authorization_ttl.filter(|minutes| *minutes > 0);
        let mut provider = wire::SsoProvider {
            name: record.id.clone(),
            description: record.description.clone(),
            enabled: record.is_active(),
            domain_id: record.domain.to_string(),
            domain: read_domain_name(reader, &record.domain)?,
            device_client: (!oidc.client_id.is_empty()).then(|| describe_device_client(&oidc)),
            issuer: oidc.issuer,
            client_id: oidc.client_id,
            has_client_secret: !oidc.encrypted_secret.is_empty(),
            has_ca_certificates: !oidc.ca.is_empty(),
            audiences: oidc.audiences,
            scopes: oidc.scopes,
            protocol: self.protocol.clone().unwrap_or_default(),
            mapping: self.mapping.as_ref().map(|mapping| mapping.id.clone()).unwrap_or_default(),
            has_custom_mapping: self.mapping.is_some() && self.policy.is_none(),
            lifetime_seconds: minutes.map_or(default_lifetime.as_secs(), |minutes| u64::from(minutes) * 60),
            access: Some(describe_access(reader, &record.domain, &self.list_group_names())?),
            ..wire::SsoProvider::default()
        };
        if let Some(policy) = self.policy.clone() {
            provider.user_claim = policy.user_claim;
            provider.groups_claim = policy.groups_claim;
            provider.personal_project_claim = policy.project_claim;
            provider.personal_project_role = policy.personal_role;
            for (claim, values) in policy.conditions {
                provider
                    .conditions
                    .extend(values.into_iter().map(|value| wire::ClaimCondition { claim: claim.clone(), value }));
            }
        }
        provider.clouds_yaml = cloud.format_provider_entry(&provider);
        if !provider.client_id.is_empty() {
            provider.redirect_uri = redirect_uri(&cloud.public_url, &record.id);
            provider.horizon_settings = cloud.format_horizon_settings(&provider);
        }
        Ok(provider)
    }
}

/// The providers whose access tokens the cell cannot verify: Entra ID in all its clouds, and Auth0.
const ID_TOKEN_DOMAINS: [&str; 6] =
    ["microsoftonline.com", "microsoftonline.us", "microsoftonline.cn", "windows.net", "ciamlogin.com", "auth0.com"];

/// The cell's secret should not be on every laptop, so the first further audience is taken for a public client.
fn describe_device_client(oidc: &OidcSettings) -> wire::DeviceClient {
    // An audience such as `api://default` names no client.
    let public = oidc.audiences.iter().find(|audience| !audience.contains("://") && **audience != oidc.client_id);
    let host = oidc.issuer.split('/').nth(2).unwrap_or_default().to_ascii_lowercase();
    let needs_browser = host == "accounts.google.com";
    let needs_id_token =
        needs_browser || ID_TOKEN_DOMAINS.iter().any(|domain| host == *domain || host.ends_with(&format!(".{domain}")));
    // 5.2 has added the device flow, and 5.12 its scopes and Entra ID's responses.
    let keystoneauth = match (needs_browser, needs_id_token || !oidc.scopes.is_empty()) {
        (true, _) => "5.17",
        (false, true) => "5.12",
        (false, false) => "5.2",
    };
    wire::DeviceClient {
        needs_id_token,
        needs_browser,
        keystoneauth: keystoneauth.to_owned(),
        id: public.unwrap_or(&oidc.client_id).clone(),
        needs_secret: public.is_none() && !oidc.encrypted_secret.is_empty(),
        discovery_url: format!("{}{DISCOVERY_PATH}", oidc.issuer.trim_end_matches('/')),
        scope: crate::oidc::join_scopes(&oidc.scopes),
        ca_certificates: oidc.ca.clone(),
    }
}

/// Another provider that uses the mapping with this provider's name.
pub(super) fn find_other_user(reader: &Reader<'_>, name: &str) -> Result<Option<String>, SetupError> {
    for found in reader.all::<IdentityProvider>() {
        let other = found?.0;
        if other.id != name && other.protocols.values().any(|protocol| protocol.mapping == name) {
            return Ok(Some(other.id));
        }
    }
    Ok(None)
}
