//! Domain-specific configuration. It is stored and returned, but has no effect: all users are stored in this cloud's
//! own records and authenticate against them.

use store::{Reader, Record, Txn};

use super::depend_on_by_text;
use crate::commit::{Decision, require_by_text};
use crate::error::Error;
use crate::record::config::Options;
use crate::record::{Domain, DomainConfig};
use crate::service::Identity;

/// Maximum total size of a domain's options.
const BYTES_MAX: usize = 64 * 1024;

/// Settings that are secrets.
const SECRET: (&str, &str) = ("ldap", "password");

/// The supported options by group, as in Keystone.
pub const KNOWN: &[(&str, &[&str])] = &[
    ("identity", &["driver", "list_limit"]),
    (
        "ldap",
        &[
            "url",
            "user",
            "suffix",
            "query_scope",
            "page_size",
            "alias_dereferencing",
            "debug_level",
            "chase_referrals",
            "user_tree_dn",
            "user_filter",
            "user_objectclass",
            "user_id_attribute",
            "user_name_attribute",
            "user_mail_attribute",
            "user_description_attribute",
            "user_pass_attribute",
            "user_enabled_attribute",
            "user_enabled_invert",
            "user_enabled_mask",
            "user_enabled_default",
            "user_attribute_ignore",
            "user_default_project_id_attribute",
            "user_enabled_emulation",
            "user_enabled_emulation_dn",
            "user_enabled_emulation_use_group_config",
            "user_additional_attribute_mapping",
            "group_tree_dn",
            "group_filter",
            "group_objectclass",
            "group_id_attribute",
            "group_name_attribute",
            "group_members_are_ids",
            "group_member_attribute",
            "group_desc_attribute",
            "group_attribute_ignore",
            "group_additional_attribute_mapping",
            "tls_cacertfile",
            "tls_cacertdir",
            "use_tls",
            "tls_req_cert",
            "use_pool",
            "pool_size",
            "pool_retry_max",
            "pool_retry_delay",
            "pool_connection_timeout",
            "pool_connection_lifetime",
            "use_auth_pool",
            "auth_pool_size",
            "auth_pool_connection_lifetime",
        ],
    ),
];

/// Selects a domain's options: all, one group, or a single option.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConfigSelector<'a> {
    /// Only this group.
    pub group: Option<&'a str>,
    /// Only this one of the group.
    pub name: Option<&'a str>,
}

impl ConfigSelector<'_> {
    fn has(&self, (group, name): &(String, String)) -> bool {
        self.group.is_none_or(|wanted| wanted == group) && self.name.is_none_or(|wanted| wanted == name)
    }

    /// Rejects groups and options that Keystone does not support either.
    pub fn check(&self) -> Result<(), Error> {
        let Some(group) = self.group else { return Ok(()) };
        let Some((_, names)) = KNOWN.iter().find(|(known, _)| *known == group) else {
            return Err(invalid(format!("Group {group:.64} is not supported for domain specific configurations")));
        };
        match self.name {
            Some(name) if !names.contains(&name) && (group, name) != SECRET => Err(invalid(format!(
                "Option {name:.64} in group {group} is not supported for domain specific configurations"
            ))),
            Some(_) | None => Ok(()),
        }
    }

    fn missing(&self, domain: &str) -> Error {
        let subject = match (self.group, self.name) {
            (Some(group), Some(name)) => format!("option {name} in group {group}"),
            (Some(group), None) => format!("group {group}"),
            (None, _) => "any options".to_owned(),
        };
        Error::not_found("domain configuration", format!("{subject} of domain {domain}"))
    }
}

impl Identity {
    /// Settings of a domain, without secrets. Fails if there are none.
    pub async fn domain_config(&self, domain: &str, part: ConfigSelector<'_>) -> Result<Options, Error> {
        part.check()?;
        self.query(|reader| {
            require_by_text::<Domain>(reader, "domain", domain)?;
            let mut options = of(reader, domain)?.map(|(config, _)| config.options).unwrap_or_default();
            options.retain(|key, value| part.has(key) && !value.is_empty());
            if options.is_empty() { Err(part.missing(domain)) } else { Ok(options) }
        })
        .await
    }

    /// Replaces a domain's options. Returns whether it had none.
    pub async fn set_domain_config(&self, domain: &str, options: &Options) -> Result<bool, Error> {
        let options = checked(options)?;
        self.change(|reader| {
            let mut txn = Txn::new();
            let domain = depend_on_by_text::<Domain>(reader, &mut txn, domain)?.id;
            let found = of(reader, domain.as_str())?;
            let config = DomainConfig { domain, options: options.clone() };
            match &found {
                Some((_, revision)) => txn.replace(config.key(), *revision, config.encode()),
                None => txn.create(config.key(), config.encode()),
            };
            Decision::plain(txn, found.is_none())
        })
        .await
    }

    /// Updates some of a domain's options. A selected group or option must exist.
    pub async fn update_domain_config(
        &self,
        domain: &str,
        part: ConfigSelector<'_>,
        options: &Options,
    ) -> Result<(), Error> {
        part.check()?;
        if let Some((group, name)) = options.keys().find(|key| !part.has(key)) {
            return Err(invalid(format!(
                "the request changes {group:.64}/{name:.64} as well, which its path does not name"
            )));
        }
        let options = checked(options)?;
        self.change(|reader| {
            let mut txn = Txn::new();
            let record = depend_on_by_text::<Domain>(reader, &mut txn, domain)?;
            let found = of(reader, domain)?;
            let before = found.as_ref().map(|(config, _)| config.options.clone()).unwrap_or_default();
            if part.group.is_some() && !before.keys().any(|key| part.has(key)) {
                return Err(part.missing(domain));
            }
            let mut after = before;
            after.extend(options.clone());
            let config = DomainConfig { domain: record.id, options: checked(&after)? };
            match found {
                Some((_, revision)) => txn.replace(config.key(), revision, config.encode()),
                None => txn.create(config.key(), config.encode()),
            };
            Decision::plain(txn, ())
        })
        .await
    }

    /// Deletes a domain's options. A selected group or option must exist.
    pub async fn delete_domain_config(&self, domain: &str, part: ConfigSelector<'_>) -> Result<(), Error> {
        part.check()?;
        self.change(|reader| {
            require_by_text::<Domain>(reader, "domain", domain)?;
            let found = of(reader, domain)?;
            let Some((mut config, revision)) =
                found.filter(|(config, _)| config.options.keys().any(|key| part.has(key)))
            else {
                return if part.group.is_some() { Err(part.missing(domain)) } else { Decision::nothing(()) };
            };
            config.options.retain(|key, _| !part.has(key));
            let mut txn = Txn::new();
            if config.options.is_empty() {
                txn.remove(config.key(), revision);
            } else {
                txn.replace(config.key(), revision, config.encode());
            }
            Decision::plain(txn, ())
        })
        .await
    }
}

fn of(reader: &Reader<'_>, domain: &str) -> Result<Option<(DomainConfig, store::Revision)>, store::DecodeError> {
    reader.get_by_text::<DomainConfig>(&domain)
}

fn invalid(reason: String) -> Error {
    Error::Refused(format!("Invalid domain specific configuration: {reason}."))
}

/// Validates options for storage and blanks the secrets.
fn checked(options: &Options) -> Result<Options, Error> {
    if options.is_empty() {
        return Err(invalid("No options specified".to_owned()));
    }
    for (group, name) in options.keys() {
        ConfigSelector { group: Some(group), name: Some(name) }.check()?;
    }
    if options.values().map(String::len).sum::<usize>() > BYTES_MAX {
        return Err(invalid(format!("all options of a domain have at most {BYTES_MAX} bytes")));
    }
    let mut options = options.clone();
    if let Some(secret) = options.get_mut(&(SECRET.0.to_owned(), SECRET.1.to_owned())) {
        secret.clear();
    }
    Ok(options)
}
