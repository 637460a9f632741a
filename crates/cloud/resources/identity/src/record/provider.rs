//! Identity providers with their protocols, and mappings.

use std::collections::BTreeMap;

use auth::DomainId;
use proto::identity::state::v1 as stored;
use serde_json::Value;
use store::{About, AuditRank, AuditSummary, Reader, Record, RecordLimit, Redaction, Revision, WrittenBy};

use crate::error::Error;
use crate::mapping::{Claims, RuleError, Rules, SchemaVersion};

/// A service that authenticates users. It is deleted on request, or with its domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityProvider {
    /// Its id, which needs no escaping in a URL.
    pub id: String,
    /// The default domain of its users and their projects.
    pub domain: DomainId,
    /// Whether its logins are accepted.
    pub enabled: bool,
    /// The description.
    pub description: String,
    /// The accepted issuers, unique among providers.
    pub remote_ids: Vec<String>,
    /// The minutes for which a login authorizes its user; `None` or 0: the cell's default.
    pub authorization_ttl: Option<u32>,
    /// Its protocols, by id.
    pub protocols: BTreeMap<String, Protocol>,
    /// `None`: it accepts no login.
    pub oidc: Option<OidcSettings>,
    /// Its deletion has begun.
    pub deleting: bool,
    /// A new one ends all earlier logins. It is random, because a counter would restart when the id is reused.
    pub generation: u64,
}

/// Connects an identity provider to a mapping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// The mapping's id. As in Keystone, that mapping can be deleted.
    pub mapping: String,
    /// The claim that is compared with the provider's remote ids; `None`: `iss`.
    pub remote_id_attribute: Option<String>,
}

/// The OpenID Connect settings of an identity provider.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OidcSettings {
    /// The issuer's URL.
    pub issuer: String,
    /// Empty: only bearer tokens are accepted.
    pub client_id: String,
    /// The client's secret, encrypted by the vault. Empty: none.
    pub encrypted_secret: String,
    /// The accepted audiences, besides the client.
    pub audiences: Vec<String>,
    /// The trusted CAs as PEM. Empty: the system's.
    pub ca: String,
    /// Additional scopes to request.
    pub scopes: Vec<String>,
}

impl Protocol {
    /// The resource name in error messages.
    pub const KIND: &'static str = "federation protocol";
}

impl IdentityProvider {
    /// The resource name in error messages.
    pub const KIND: &'static str = "identity provider";

    /// Whether its logins count.
    pub fn is_active(&self) -> bool {
        self.enabled && !self.deleting
    }

    /// The protocol with this id.
    pub fn find_protocol(&self, id: &str) -> Result<&Protocol, Error> {
        self.protocols.get(id).ok_or_else(|| Error::not_found(Protocol::KIND, id))
    }

    /// The mapping of a protocol.
    pub fn find_mapping(&self, reader: &Reader<'_>, protocol: &str) -> Result<(Mapping, Revision), Error> {
        let id = self.find_protocol(protocol)?.mapping.as_str();
        reader.get::<Mapping>(id)?.ok_or_else(|| Error::not_found(Mapping::KIND, id))
    }

    /// Whether the claims name one of its remote ids, if it has any.
    pub fn accepts_remote_id(&self, protocol: &str, claims: &Claims) -> bool {
        let attribute = self.protocols.get(protocol).and_then(|protocol| protocol.remote_id_attribute.as_deref());
        let claimed = claims.find_single(attribute.unwrap_or("iss"));
        self.remote_ids.is_empty() || self.remote_ids.iter().any(|id| Some(id.as_str()) == claimed.as_deref())
    }

    /// The encrypted secret of its client, if it has one.
    pub fn encrypted_secret(&self) -> Option<&str> {
        self.oidc.as_ref().map(|oidc| oidc.encrypted_secret.as_str()).filter(|secret| !secret.is_empty())
    }
}

impl Record for IdentityProvider {
    const TABLE: &'static str = "identity-provider/";
    const ABOUT: About<IdentityProvider> =
        About::<Self>::new("identity provider", WrittenBy::Api, RecordLimit::Operators)
            .with_redaction(Redaction::Included)
            .audited(AuditRank(184), |_| AuditSummary::default());
    type Stored = stored::IdentityProvider;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }
    fn to_stored(&self) -> stored::IdentityProvider {
        let protocols = self.protocols.clone().into_iter().map(|(id, Protocol { mapping, remote_id_attribute })| {
            stored::FederationProtocol { id, mapping, remote_id_attribute }
        });
        let oidc =
            self.oidc.clone().map(|OidcSettings { issuer, client_id, encrypted_secret, audiences, ca, scopes }| {
                stored::OidcSettings { issuer, client_id, encrypted_secret, audiences, ca, scopes }
            });
        stored::IdentityProvider {
            id: self.id.clone(),
            domain: self.domain.to_string(),
            enabled: self.enabled,
            description: self.description.clone(),
            remote_ids: self.remote_ids.clone(),
            authorization_ttl: self.authorization_ttl,
            protocols: protocols.collect(),
            oidc,
            deleting: self.deleting,
            generation: self.generation,
        }
    }
    fn from_stored(stored: stored::IdentityProvider) -> Result<IdentityProvider, String> {
        let protocols = stored.protocols.into_iter().map(|protocol| {
            (protocol.id, Protocol { mapping: protocol.mapping, remote_id_attribute: protocol.remote_id_attribute })
        });
        let oidc =
            stored.oidc.map(|stored::OidcSettings { issuer, client_id, encrypted_secret, audiences, ca, scopes }| {
                OidcSettings { issuer, client_id, encrypted_secret, audiences, ca, scopes }
            });
        Ok(IdentityProvider {
            id: stored.id,
            domain: super::id(&stored.domain)?,
            enabled: stored.enabled,
            description: stored.description,
            remote_ids: stored.remote_ids,
            authorization_ttl: stored.authorization_ttl,
            protocols: protocols.collect(),
            oidc,
            deleting: stored.deleting,
            generation: stored.generation,
        })
    }
}

/// Rules that turn claims into a user, groups and projects. It is deleted only on request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mapping {
    /// Its id.
    pub id: String,
    /// The rules in Keystone's syntax.
    pub rules_json: String,
    /// The version of that syntax.
    pub schema_version: SchemaVersion,
}

impl Mapping {
    /// The resource name in error messages.
    pub const KIND: &'static str = "mapping";

    /// A mapping whose rules are not validated yet.
    pub fn new(id: &str, rules: &Value, schema_version: SchemaVersion) -> Mapping {
        Mapping { id: id.to_owned(), rules_json: rules.to_string(), schema_version }
    }

    /// The rules; null if they are damaged or redacted.
    pub fn rules(&self) -> Value {
        serde_json::from_str(&self.rules_json).unwrap_or_default()
    }

    /// Validates the rules. That can take milliseconds, so call it outside a read of the view.
    pub fn compile(&self) -> Result<Rules, RuleError> {
        Rules::parse(&self.rules(), self.schema_version)
    }
}

impl Record for Mapping {
    const TABLE: &'static str = "identity-mapping/";
    const ABOUT: About<Mapping> = About::<Self>::new("mapping", WrittenBy::Api, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(186), |_| AuditSummary::default());
    type Stored = stored::FederationMapping;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }
    fn to_stored(&self) -> stored::FederationMapping {
        stored::FederationMapping {
            id: self.id.clone(),
            rules_json: self.rules_json.clone(),
            schema_version: self.schema_version.as_str().to_owned(),
        }
    }
    fn from_stored(stored: stored::FederationMapping) -> Result<Mapping, String> {
        let schema_version = stored.schema_version.parse::<SchemaVersion>().map_err(|error| error.to_string())?;
        Ok(Mapping { id: stored.id, rules_json: stored.rules_json, schema_version })
    }
}
