//! Domain-specific configuration stored for clients.

use std::collections::BTreeMap;

use proto::identity::state::v1 as stored;
use store::{About, Record, RecordLimit, Redaction, WrittenBy};

use super::id;
use auth::DomainId;

/// Options by group and name, as JSON. Secrets are unused here, so they are stored as an empty string.
pub type Options = BTreeMap<(String, String), String>;

/// Settings of a domain for Keystone's drivers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DomainConfig {
    /// The domain. The record is deleted with it.
    pub domain: DomainId,
    /// The settings.
    pub options: Options,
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
        stored::DomainConfig { domain_id: self.domain.to_string(), options: self.options.iter().map(option).collect() }
    }
    fn from_stored(stored: stored::DomainConfig) -> Result<DomainConfig, String> {
        let options = stored.options.into_iter().map(|option| ((option.group, option.name), option.value_json));
        Ok(DomainConfig { domain: id(&stored.domain_id)?, options: options.collect() })
    }
}
