//! Domain-specific configuration. With the driver `ldap`, it names the [directory](crate::directory) of the domain's users.
//!
//! Keystone's clients build it one option at a time, so incomplete settings are stored. `mainstay status` names them.

use auth::DomainId;
use proto::release::Format;
use secrets::Subject;
use store::{Reader, Record, Txn};

use super::depend_on_by_text;
use crate::commit::{Decision, require_by_text};
use crate::directory::options::PASSWORD;
use crate::directory::{LdapOptions, LdapSettings, SettingsError, former_users};
use crate::error::Error;
use crate::record::config::{LDAP, Options};
use crate::record::{Domain, DomainConfig};
use crate::service::Identity;

/// Maximum total size of a domain's options.
const BYTES_MAX: usize = 64 * 1024;

/// Further options of the group `ldap`: three of Keystone's files that its API lacks, and two of Mainstay's.
const EXTENSIONS: [&str; 5] =
    ["connection_timeout", "group_ad_nesting", "randomize_urls", "sync_interval", "tls_cacert"];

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
        let is_unlisted = |name: &str| group == LDAP && (name == PASSWORD || EXTENSIONS.contains(&name));
        match self.name {
            Some(name) if !names.contains(&name) && !is_unlisted(name) => Err(invalid(format!(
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
        check_options(options)?;
        former_users::disable(self, domain).await?;
        self.change(|reader| {
            let mut edit = ConfigEdit::begin(self, reader, domain)?;
            let is_new = edit.revision.is_none();
            // A program that repeats its request must not change who has access.
            let nests_by_default = edit.config.nests_by_default;
            edit.config = DomainConfig { nests_by_default, ..empty_config(edit.config.domain) };
            edit.finish(options, is_new)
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
        check_options(options)?;
        former_users::disable(self, domain).await?;
        self.change(|reader| {
            let edit = ConfigEdit::begin(self, reader, domain)?;
            if part.group.is_some() && !edit.config.options.keys().any(|key| part.has(key)) {
                return Err(part.missing(domain));
            }
            edit.finish(options, ())
        })
        .await
    }

    /// Deletes a domain's options. A selected group or option must exist.
    pub async fn delete_domain_config(&self, domain: &str, part: ConfigSelector<'_>) -> Result<(), Error> {
        part.check()?;
        self.change(|reader| {
            let mut edit = ConfigEdit::begin(self, reader, domain)?;
            if !edit.config.options.keys().any(|key| part.has(key)) {
                return if part.group.is_some() { Err(part.missing(domain)) } else { Decision::nothing(()) };
            }
            edit.config.options.retain(|key, _| !part.has(key));
            edit.finish(&Options::new(), ())
        })
        .await
    }
}

fn empty_config(domain: DomainId) -> DomainConfig {
    DomainConfig {
        domain,
        options: Options::new(),
        is_effective: false,
        encrypted_password: None,
        nests_by_default: true,
    }
}

/// A change of a domain's options, on one state.
struct ConfigEdit<'a> {
    identity: &'a Identity,
    reader: &'a Reader<'a>,
    txn: Txn,
    /// The LDAP options for which the stored password was given.
    before: LdapOptions,
    /// The part of the stored record that remains.
    config: DomainConfig,
    revision: Option<store::Revision>,
}

impl<'a> ConfigEdit<'a> {
    fn begin(identity: &'a Identity, reader: &'a Reader<'a>, domain: &str) -> Result<ConfigEdit<'a>, Error> {
        let mut txn = Txn::new();
        let id = depend_on_by_text::<Domain>(reader, &mut txn, domain)?.id;
        let (config, revision) = of(reader, domain)?.unzip();
        let mut config = config.unwrap_or_else(|| empty_config(id));
        if !config.is_active() && store_format::mark::has_format(reader, Format::V5) {
            config.nests_by_default = false;
        }
        Ok(ConfigEdit { identity, reader, txn, before: LdapOptions::from_options(&config.options), config, revision })
    }

    fn finish<T>(mut self, added: &Options, outcome: T) -> Result<Decision<T>, Error> {
        // An update must not activate the options that it does not name.
        let is_dormant = self.config.is_dormant();
        self.config.options.extend(added.clone());
        self.config.is_effective = !is_dormant && self.config.mentions_ldap();
        self.store_password()?;
        if self.config.is_active() {
            check_settings(&self.config)?;
        }
        let ConfigEdit { mut txn, config, revision, .. } = self;
        check_size(&config.options)?;
        match revision {
            Some(revision) if config.options.is_empty() => txn.remove(config.key(), revision),
            Some(revision) => txn.replace(config.key(), revision, config.encode()),
            None => txn.create(config.key(), config.encode()),
        };
        // The tokens of a directory's users are valid only while it is active.
        Decision::rights("a domain's configuration was changed", txn, outcome)
    }

    /// Moves a new password from the options into the vault.
    fn store_password(&mut self) -> Result<(), Error> {
        let config = &mut self.config;
        let ldap = LdapOptions::from_options(&config.options);
        let given = config.options.get_mut(&(LDAP.to_owned(), PASSWORD.to_owned())).map(std::mem::take);
        let is_unchanged = given.is_some_and(|json| json.is_empty());
        if is_unchanged && config.encrypted_password.is_some() {
            ldap.check_same_recipients(&self.before)?;
        } else if config.is_effective && !ldap.password().is_empty() {
            let Identity { vault, world, .. } = self.identity;
            let subject = Subject::BindPassword(config.domain.as_str());
            config.encrypted_password =
                Some(vault.encrypt(world, (self.reader, &mut self.txn), subject, ldap.password())?);
        } else {
            config.encrypted_password = None;
        }
        Ok(())
    }
}

/// Refuses the values that cannot be obeyed.
fn check_settings(config: &DomainConfig) -> Result<(), SettingsError> {
    match LdapSettings::parse(&LdapOptions::from_options(&config.options)) {
        Ok(_) | Err(SettingsError::Missing(_)) => Ok(()),
        // Keystone stores any URL, and Tempest relies on that. Such a server is never contacted.
        Err(SettingsError::Url | SettingsError::Unencrypted(_)) if config.encrypted_password.is_none() => Ok(()),
        Err(error) => Err(error),
    }
}

fn of(reader: &Reader<'_>, domain: &str) -> Result<Option<(DomainConfig, store::Revision)>, store::DecodeError> {
    reader.get_by_text::<DomainConfig>(&domain)
}

fn invalid(reason: String) -> Error {
    Error::Refused(format!("Invalid domain specific configuration: {reason}."))
}

/// Validates the options of a request.
fn check_options(options: &Options) -> Result<(), Error> {
    if options.is_empty() {
        return Err(invalid("No options specified".to_owned()));
    }
    for (group, name) in options.keys() {
        ConfigSelector { group: Some(group), name: Some(name) }.check()?;
    }
    check_size(options)
}

fn check_size(options: &Options) -> Result<(), Error> {
    if options.values().map(String::len).sum::<usize>() > BYTES_MAX {
        return Err(invalid(format!("all options of a domain have at most {BYTES_MAX} bytes")));
    }
    Ok(())
}
