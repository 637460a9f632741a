//! Settings for clients, ready to paste. Pure.

use std::sync::Arc;

use identity::region::RegionName;
use proto::operator::v1 as wire;
use serde_json::Value;

/// Returns the API's URL, which changes with the virtual IP.
pub type PublicUrlSource = Arc<dyn Fn() -> String + Send + Sync>;

/// The cell, as clients address it.
pub(super) struct Cloud {
    pub(super) public_url: String,
    pub(super) region: RegionName,
}

/// The parts of an entry in `clouds.yaml` that depend on the login.
struct CloudEntry<'a> {
    name: &'a str,
    domain: &'a str,
    auth_type: &'static str,
    auth: Vec<String>,
    access: Option<&'a wire::GroupAccess>,
}

impl Cloud {
    pub(super) fn format_provider_entry(&self, provider: &wire::SsoProvider) -> String {
        let mut auth =
            vec![format_pair("identity_provider", &provider.name), format_pair("protocol", &provider.protocol)];
        if let Some(version) = provider.device_client.as_ref().map(|client| &client.keystoneauth) {
            auth.push(format!("# Needs keystoneauth {version}; Debian 12 has 5.0, and Debian 13 has 5.10. Older ones need an application credential."));
        }
        let auth_type = if provider.device_client.as_ref().is_some_and(|client| client.needs_browser) {
            auth.push(
                "# First add http://localhost:9990/auth/websso/ to the setting identity.trusted_dashboards.".to_owned(),
            );
            "v3websso"
        } else if let Some(client) = &provider.device_client {
            auth.push(format_pair("discovery_endpoint", &client.discovery_url));
            auth.push(format_pair("openid_scope", &client.scope));
            // keystoneauth 5.10 fails with any value of this option.
            auth.extend(client.needs_id_token.then(|| format_pair("access_token_type", "id_token")));
            auth.push(format_pair("client_id", &client.id));
            if client.needs_secret {
                auth.push("client_secret: SECRET  # or add a public client, with --cli-client-id".to_owned());
            }
            "v3oidcdeviceauthz"
        } else {
            auth.push("# Pass the job's token with --os-access-token.".to_owned());
            "v3oidcaccesstoken"
        };
        self.format_entry(CloudEntry {
            name: &provider.name,
            domain: &provider.domain,
            auth_type,
            auth,
            access: provider.access.as_ref(),
        })
    }

    pub(super) fn format_directory_entry(&self, name: &str, access: &wire::GroupAccess) -> String {
        let auth = vec!["username: USER".to_owned(), format_pair("user_domain_name", name)];
        self.format_entry(CloudEntry { name, domain: name, auth_type: "password", auth, access: Some(access) })
    }

    fn format_entry(&self, mut entry: CloudEntry<'_>) -> String {
        let mut targets =
            entry.access.into_iter().flat_map(|access| &access.grants).map(|grant| grant.project.as_str());
        // Targets in parentheses are not projects.
        if let Some(project) = targets.find(|target| !target.starts_with('(')) {
            let qualified = project.split_once('/');
            entry.auth.push(format_pair("project_name", qualified.map_or(project, |(_, name)| name)));
            entry.auth.push(format_pair("project_domain_name", qualified.map_or(entry.domain, |(domain, _)| domain)));
        }
        format!(
            "clouds:\n  {}:\n    region_name: {}\n    auth_type: {}\n    auth:\n      auth_url: {}\n      {}\n",
            quote(entry.name),
            quote(self.region.as_str()),
            entry.auth_type,
            self.quote_auth_url(),
            entry.auth.join("\n      "),
        )
    }

    pub(super) fn format_horizon_settings(&self, provider: &wire::SsoProvider) -> String {
        let name = quote(&provider.name);
        let label = if provider.description.is_empty() { name.clone() } else { quote(&provider.description) };
        let protocol = quote(&provider.protocol);
        let url = self.quote_auth_url();
        format!(
            "# First: mainstay config set identity.trusted_dashboards https://HORIZON/auth/websso/\n\
             OPENSTACK_KEYSTONE_URL = {url}\n\
             WEBSSO_ENABLED = True\n\
             WEBSSO_USE_HTTP_REFERER = False\n\
             WEBSSO_CHOICES = (({name}, {label}), (\"credentials\", \"Password\"))\n\
             WEBSSO_IDP_MAPPING = {{{name}: ({name}, {protocol})}}\n\
             WEBSSO_INITIAL_CHOICE = {name}\n"
        )
    }

    fn quote_auth_url(&self) -> String {
        quote(&format!("{}/identity/v3", self.public_url))
    }
}

fn format_pair(key: &str, value: &str) -> String {
    format!("{key}: {}", quote(value))
}

/// A JSON string is also one in YAML and in Python.
fn quote(text: &str) -> String {
    Value::from(text).to_string()
}
