//! Identity's stored records, each with its own table, and the keys that make names unique.
//!
//! The stored form is protobuf; the only conversions between it and these types are in this module's files.

pub mod access;
pub mod access_rule;
pub mod account;
pub mod catalog;
pub mod config;
pub mod consumer;
pub mod credential;
pub mod directory;
pub mod external;
pub mod extra;
pub mod filter;
pub mod import_mark;
pub mod limit;
mod long;
pub mod operator_role;
pub mod options;
pub mod pass;
pub mod provider;
pub mod secret;
pub mod trust;

pub use access::{Actor, Grant, Implication, Membership, Role, Target};
pub use access_rule::AccessRules;
pub use account::{Domain, Group, Project, User};
pub use catalog::{Endpoint, Interface, PUBLIC_ENDPOINT, Region, Service};
pub use config::DomainConfig;
pub use consumer::Consumer;
pub use credential::{FailedLogins, UserCredential};
pub use directory::DirectoryState;
pub use external::{Authorization, FederatedId, FederatedLogin, MappedRight, Source};
pub use extra::Extra;
pub use filter::{EndpointFilter, EndpointGroup, EndpointSelector, ProjectEndpoint};
pub use import_mark::{ImportMark, Provenance};
pub use limit::{Limit, LimitOwner, LimitScope, RegisteredLimit};
pub use operator_role::OperatorRole;
pub use options::UserOptions;
pub use pass::OperatorPass;
pub use provider::{IdentityProvider, Mapping, OidcSettings, Protocol};
pub use secret::{ApplicationCredential, KeyClock, RevokedToken, TokenKey, TokenKeySet};
pub use trust::{Trust, TrustLink};

use crate::index::DOMAINS;
use proto::identity::state::v1 as stored;
use store::{
    About, AuditClass, DecodeError, Events, Fact, Key, Reader, Record, RecordLimit, Redaction, Table, WrittenBy,
};

/// The kinds of names that are unique, each within its scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameOf {
    /// Among all domains.
    Domain,
    /// Within a domain.
    Project,
    /// Within a domain.
    User,
    /// Within a domain.
    Group,
    /// Within a domain, or among the global roles.
    Role,
    /// Per user.
    ApplicationCredential,
    /// The resource name, within a service and a region.
    RegisteredLimit,
    /// A user's id at an identity provider, within that provider.
    FederatedUser,
}

/// The id of the default domain.
pub(crate) const DEFAULT_DOMAIN: &str = "default";

/// Maximum length of a name that appears verbatim in its key.
const NAME_KEY_BYTES_MAX: usize = 384;

/// Keystone-style notifications for changes to a `kind`.
const fn keystone_events<R: 'static>(kind: &'static str, data: &'static [Fact<R>]) -> Events<R> {
    Events { kind, suffixes: ["created", "updated", "deleted"], data }
}

/// The keys that make names unique.
pub const NAMES: &[Table] = &[
    NameOf::Domain.about(),
    NameOf::Project.about(),
    NameOf::User.about(),
    NameOf::Group.about(),
    NameOf::Role.about(),
    NameOf::ApplicationCredential.about(),
    NameOf::RegisteredLimit.about(),
    NameOf::FederatedUser.about(),
];

impl NameOf {
    const fn about(self) -> Table {
        Table::of_keys(self.table(), "claim of a name", WrittenBy::Api, RecordLimit::Parent("one per named record"))
            .with_redaction(Redaction::Withheld)
    }

    const fn table(self) -> &'static str {
        match self {
            NameOf::Domain => "domain-name/",
            NameOf::Project => "project-name/",
            NameOf::User => "user-name/",
            NameOf::Group => "group-name/",
            NameOf::Role => "role-name/",
            NameOf::ApplicationCredential => "application-credential-name/",
            NameOf::RegisteredLimit => "registered-limit-name/",
            NameOf::FederatedUser => "federated-user/",
        }
    }

    /// The key that maps `name` in `scope` to its owner.
    pub fn key(self, scope: &str, name: &str) -> Key {
        Key::from(format!("{}{scope}/{}", self.table(), long::part(name, NAME_KEY_BYTES_MAX)))
    }

    /// The id of the resource named `name` in `scope`.
    pub fn find(self, reader: &Reader<'_>, scope: &str, name: &str) -> Result<Option<String>, DecodeError> {
        let Some(entry) = reader.entry(&self.key(scope, name)) else { return Ok(None) };
        Ok(Some(NameClaim::decode_entry(entry)?.0.id))
    }

    /// The record that has `name` within `scope`.
    pub fn find_record<R: Record>(
        self,
        reader: &Reader<'_>,
        scope: &str,
        name: &str,
    ) -> Result<Option<R>, DecodeError> {
        let Some(id) = self.find(reader, scope, name)? else { return Ok(None) };
        Ok(reader.get_by_text::<R>(&id)?.map(|(record, _)| record))
    }

    /// The id of the domain named `name`, falling back to a case-insensitive match: Keystone's database ignores case,
    /// so clients write `default`.
    pub fn domain(reader: &Reader<'_>, name: &str) -> Result<Option<String>, DecodeError> {
        if let Some(id) = NameOf::Domain.find(reader, "", name)? {
            return Ok(Some(id));
        }
        let lower = name.to_lowercase();
        let alike = reader.by::<Domain>(DOMAINS, &lower);
        let alike = alike.map(|found| Ok(found?.0.id.to_string())).collect::<Result<Vec<_>, DecodeError>>()?;
        // An earlier release allowed names that differ only in case. If several match, only the default domain is
        // accepted.
        let is_match = |id: &String| alike.len() == 1 || id == DEFAULT_DOMAIN;
        Ok(alike.iter().find(|id| is_match(id)).cloned())
    }
}

/// The value stored under a name's key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameClaim {
    /// The name, for humans reading the store.
    pub name: String,
    /// The id of the named resource.
    pub id: String,
}

impl Record for NameClaim {
    // All kinds of names have the same value; their keys come from [`NameOf::key`] and never from here.
    const TABLE: &'static str = "name/";
    const ABOUT: About<NameClaim> =
        About::new("claim of a name", WrittenBy::Api, RecordLimit::Parent("one per named record"))
            .with_redaction(Redaction::Withheld)
            .with_audit_class(AuditClass::Internal);
    type Stored = stored::NameClaim;
    type Id = str;

    fn id(&self) -> String {
        self.name.clone()
    }
    fn to_stored(&self) -> stored::NameClaim {
        stored::NameClaim { name: self.name.clone(), id: self.id.clone() }
    }
    fn from_stored(stored: stored::NameClaim) -> Result<NameClaim, String> {
        Ok(NameClaim { name: stored.name, id: stored.id })
    }
}

/// The record that is rewritten whenever a right may have been revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Epoch {
    /// The reason for the last rewrite.
    pub reason: String,
}

impl Epoch {
    /// The key of the rights epoch.
    pub fn key_of_rights() -> Key {
        Epoch::key_of("rights")
    }

    /// The key of the epoch that is rewritten whenever a new reference blocks deletion of a service, region or project,
    /// or an identity provider claims remote ids.
    pub(crate) fn key_of_links() -> Key {
        Epoch::key_of("links")
    }

    /// The key of the epoch that is rewritten whenever a domain is named or renamed.
    pub(crate) fn key_of_domains() -> Key {
        Epoch::key_of("domains")
    }
}

impl Record for Epoch {
    const TABLE: &'static str = "identity-epoch/";
    const ABOUT: About<Epoch> = About::new("epoch of rights", WrittenBy::Api, RecordLimit::Operators)
        .with_redaction(Redaction::Withheld)
        .with_audit_class(AuditClass::Bookkeeping);
    type Stored = stored::Epoch;
    type Id = str;

    fn id(&self) -> String {
        "rights".to_owned()
    }
    fn to_stored(&self) -> stored::Epoch {
        stored::Epoch { reason: self.reason.clone() }
    }
    fn from_stored(stored: stored::Epoch) -> Result<Epoch, String> {
        Ok(Epoch { reason: stored.reason })
    }
}

/// Parses a stored id.
fn id<T: std::str::FromStr<Err = auth::BadName>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error: auth::BadName| error.to_string())
}

/// Parses an optional id; absence is stored as an empty string.
fn optional<T: std::str::FromStr<Err = auth::BadName>>(text: &str) -> Result<Option<T>, String> {
    if text.is_empty() { Ok(None) } else { id(text).map(Some) }
}

fn text_of<T: ToString>(value: &Option<T>) -> String {
    value.as_ref().map_or_else(String::new, T::to_string)
}
