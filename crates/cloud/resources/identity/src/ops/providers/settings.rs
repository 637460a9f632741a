//! Changes to an identity provider's settings, and their validation. Pure.

use std::collections::BTreeSet;

use url::{Host, Url};

use crate::check::{self, LONG_NAME_CHARS_MAX, NAME_CHARS_MAX};
use crate::error::Error;
use crate::record::{IdentityProvider, OidcSettings};

/// The most protocols, remote ids, audiences or scopes of a provider. With the other limits, its record fits the store.
const ITEMS_MAX: usize = 64;
/// The longest remote id, issuer, client id, audience or scope.
const ITEM_BYTES_MAX: usize = LONG_NAME_CHARS_MAX;
/// The largest bundle of CAs.
const CA_BYTES_MAX: usize = 64 << 10;

/// Changes to an identity provider; `None` leaves a field unchanged.
#[derive(Clone, Default)]
pub struct ProviderPatch {
    /// Whether its logins are accepted. A new provider is disabled by default.
    pub enabled: Option<bool>,
    /// The description.
    pub description: Option<String>,
    /// The accepted issuers.
    pub remote_ids: Option<Vec<String>>,
    /// The minutes for which a login authorizes its user.
    pub authorization_ttl: Option<Option<u32>>,
    /// `Some(None)` removes the OpenID Connect settings.
    pub oidc: Option<Option<OidcPatch>>,
}

/// Changes to [`OidcSettings`]; `None` leaves a field unchanged.
#[derive(Clone, Default)]
pub struct OidcPatch {
    /// The issuer's URL.
    pub issuer: Option<String>,
    /// The client's id.
    pub client_id: Option<String>,
    /// The client's secret in plain text. An empty one removes it.
    pub client_secret: Option<String>,
    /// The accepted audiences, besides the client.
    pub audiences: Option<Vec<String>>,
    /// The trusted CAs as PEM.
    pub ca: Option<String>,
    /// Additional scopes to request.
    pub scopes: Option<Vec<String>>,
}

/// Changes to a protocol.
#[derive(Clone, Debug)]
pub struct ProtocolPatch {
    /// The mapping's id.
    pub mapping: String,
    /// The claim that is compared with the remote ids; `None` leaves it unchanged.
    pub remote_id_attribute: Option<Option<String>>,
}

pub(super) fn invalid(field: &str, problem: &str) -> Error {
    Error::Invalid(format!("Invalid input for field '{field}': {problem}."))
}

/// Validates the id of a provider or a protocol, which becomes a segment of login URLs.
pub(super) fn check_id(id: &str) -> Result<(), Error> {
    let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    // Clients remove the segments `.` and `..` from a URL.
    if is_plain && id.len() <= NAME_CHARS_MAX && !matches!(id, "" | "." | "..") {
        return Ok(());
    }
    Err(invalid("id", &format!("use 1 to {NAME_CHARS_MAX} ASCII letters, digits, '-', '_' or '.'")))
}

pub(super) fn check_provider(provider: &IdentityProvider) -> Result<(), Error> {
    check::text("description", &provider.description)?;
    check_list("remote_ids", &provider.remote_ids)?;
    if provider.protocols.len() > ITEMS_MAX {
        return Err(Error::Invalid(format!("An identity provider has at most {ITEMS_MAX} protocols. Delete one.")));
    }
    for attribute in provider.protocols.values().filter_map(|protocol| protocol.remote_id_attribute.as_deref()) {
        check_item("remote_id_attribute", attribute)?;
    }
    provider.oidc.as_ref().map_or(Ok(()), check_oidc)
}

fn check_oidc(oidc: &OidcSettings) -> Result<(), Error> {
    check_issuer(&oidc.issuer)?;
    check_list("oidc/audiences", &oidc.audiences)?;
    check_list("oidc/scopes", &oidc.scopes)?;
    if !oidc.client_id.is_empty() {
        check_item("oidc/client_id", &oidc.client_id)?;
    } else if oidc.audiences.is_empty() {
        // Otherwise a token for any other service of this issuer would be a login.
        return Err(invalid("oidc", "tokens need an audience. Set client_id, or audiences"));
    } else if !oidc.encrypted_secret.is_empty() {
        return Err(invalid("oidc/client_secret", "a secret needs a client. Set client_id, or remove the secret"));
    }
    if oidc.ca.len() > CA_BYTES_MAX {
        return Err(invalid("oidc/ca_certificate", "it exceeds 64 KiB. Include only the CA of the provider"));
    }
    // Responses and bundles show this field.
    if oidc.ca.contains("PRIVATE KEY-----") {
        return Err(invalid("oidc/ca_certificate", "it contains a private key. Include only certificates"));
    }
    if !oidc.ca.is_empty() && !oidc.ca.contains("-----BEGIN CERTIFICATE-----") {
        return Err(invalid("oidc/ca_certificate", "it contains no certificate. Use the content of a PEM file"));
    }
    Ok(())
}

fn check_issuer(issuer: &str) -> Result<(), Error> {
    const FIELD: &str = "oidc/issuer";
    let url = Url::parse(issuer).map_err(|_| invalid(FIELD, "it must be a URL, such as https://sso.example.com"))?;
    check_item(FIELD, issuer)?;
    let is_loopback = url.host().is_some_and(|host| match host {
        Host::Domain(name) => name == "localhost",
        Host::Ipv4(address) => address.is_loopback(),
        Host::Ipv6(address) => address.is_loopback(),
    });
    let is_confidential = issuer.starts_with("https://") || (issuer.starts_with("http://") && is_loopback);
    if !is_confidential {
        return Err(invalid(FIELD, "it must begin with https://, since the signing keys are fetched from it"));
    }
    if !url.username().is_empty() || url.password().or(url.query()).or(url.fragment()).is_some() {
        return Err(invalid(FIELD, "it must have no user, query or fragment"));
    }
    if url.path().contains("/.well-known/") {
        return Err(invalid(FIELD, "it names the discovery document. Omit /.well-known/openid-configuration"));
    }
    Ok(())
}

fn check_list(field: &str, items: &[String]) -> Result<(), Error> {
    if items.len() > ITEMS_MAX {
        return Err(invalid(field, &format!("it has more than {ITEMS_MAX} entries")));
    }
    if items.iter().collect::<BTreeSet<_>>().len() < items.len() {
        return Err(invalid(field, "it has non-unique entries"));
    }
    items.iter().try_for_each(|item| check_item(field, item))
}

fn check_item(field: &str, item: &str) -> Result<(), Error> {
    if (1..=ITEM_BYTES_MAX).contains(&item.len()) && item.trim() == item && !item.contains(char::is_control) {
        return Ok(());
    }
    Err(invalid(field, &format!("use 1 to {ITEM_BYTES_MAX} printable bytes, without spaces at the ends")))
}
