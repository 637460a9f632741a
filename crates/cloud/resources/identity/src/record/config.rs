//! Domain-specific configuration, which can name an LDAP directory.

use std::collections::BTreeMap;

use proto::identity::state::v1 as stored;
use store::{About, Record, RecordLimit, Redaction, WrittenBy};

use super::id;
use auth::DomainId;

/// The group of a directory's options, and the driver that activates them.
pub(crate) const LDAP: &str = "ldap";

/// Options by group and name, as JSON. A stored secret has an empty string.
pub type Options = BTreeMap<(String, String), String>;

/// Settings of a domain for Keystone's drivers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DomainConfig {
    /// The domain. The record is deleted with it.
    pub domain: DomainId,
    /// The settings.
    pub options: Options,
    /// Whether it has LDAP settings that were stored in order to be used. Earlier releases stored them without effect.
    pub is_effective: bool,
    /// The bind password, from the vault.
    pub encrypted_password: Option<String>,
    /// Whether it is from before format 5, which nested groups without the option `group_ad_nesting`.
    pub nests_by_default: bool,
}

impl DomainConfig {
    /// Whether the domain's users come from a directory.
    pub fn is_active(&self) -> bool {
        self.is_effective && self.has_ldap_driver()
    }

    /// Whether it has the LDAP settings of an earlier release, which have no effect until they are replaced.
    pub fn is_dormant(&self) -> bool {
        !self.is_effective && self.mentions_ldap()
    }

    pub(crate) fn mentions_ldap(&self) -> bool {
        self.has_ldap_driver() || self.options.keys().any(|(group, _)| group == LDAP)
    }

    fn has_ldap_driver(&self) -> bool {
        let driver = self.options.get(&("identity".to_owned(), "driver".to_owned()));
        driver.is_some_and(|json| json.trim_matches(['"', ' ']).eq_ignore_ascii_case(LDAP))
    }
}

impl Record for DomainConfig {
    const TABLE: &'static str = "domain-config/";
    const ABOUT: About<DomainConfig> =
        About::new("domain configuration", WrittenBy::Api, RecordLimit::Operators).with_redaction(Redaction::Withheld);
    type Stored = stored::DomainConfig;
    type Id = DomainId;

    fn id(&self) -> String {
        self.domain.to_string()
    }
    fn to_stored(&self) -> stored::DomainConfig {
        let option = |((group, name), value): (&(String, String), &String)| stored::DomainOption {
            group: group.clone(),
            name: name.clone(),
            value_json: value.clone(),
        };
        stored::DomainConfig {
            domain_id: self.domain.to_string(),
            options: self.options.iter().map(option).collect(),
            effective: self.is_effective,
            encrypted_password: self.encrypted_password.clone().unwrap_or_default(),
            nesting_is_optional: !self.nests_by_default,
        }
    }
    fn from_stored(stored: stored::DomainConfig) -> Result<DomainConfig, String> {
        let options = stored.options.into_iter().map(|option| ((option.group, option.name), option.value_json));
        Ok(DomainConfig {
            domain: id(&stored.domain_id)?,
            options: options.collect(),
            is_effective: stored.effective,
            nests_by_default: !stored.nesting_is_optional,
            encrypted_password: Some(stored.encrypted_password).filter(|encrypted| !encrypted.is_empty()),
        })
    }
}
