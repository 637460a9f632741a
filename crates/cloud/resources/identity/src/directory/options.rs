//! The options of the group `ldap` as text, with Keystone's defaults.

use std::collections::BTreeMap;

use secrets::Subject;
use serde_json::Value;

use crate::error::Error;
use crate::record::DomainConfig;
use crate::record::config::{LDAP, Options};
use crate::service::Identity;

/// The option with the bind password.
pub(crate) const PASSWORD: &str = "password";

/// The option that makes the members of a member group members too.
pub const NESTING: &str = "group_ad_nesting";

/// The options that decide which certificates a server may present.
const TRUST_OPTIONS: [&str; 3] = ["tls_cacert", "tls_cacertfile", "tls_cacertdir"];

/// Keystone's defaults, so that its settings yield the same names and ids. Only the last one is Mainstay's.
const DEFAULTS: &[(&str, &str)] = &[
    ("query_scope", "one"),
    ("alias_dereferencing", "default"),
    ("user_objectclass", "inetOrgPerson"),
    ("user_id_attribute", "cn"),
    ("user_name_attribute", "sn"),
    ("user_mail_attribute", "mail"),
    ("user_description_attribute", "description"),
    ("user_enabled_attribute", "enabled"),
    ("user_enabled_default", "True"),
    ("group_objectclass", "groupOfNames"),
    ("group_id_attribute", "cn"),
    ("group_name_attribute", "ou"),
    ("group_member_attribute", "member"),
    ("group_desc_attribute", "description"),
    ("tls_req_cert", "demand"),
    ("sync_interval", "60s"),
];

/// The settings of a directory cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// A value is malformed, or cannot be obeyed.
    #[error("the LDAP option {option} cannot be {value:?}: {fix}")]
    Invalid {
        /// The option's name.
        option: String,
        /// Its value.
        value: String,
        /// The acceptable values.
        fix: &'static str,
    },
    /// A required option has no value.
    #[error("the LDAP option {0} is missing: set it")]
    Missing(&'static str),
    /// A URL is malformed.
    #[error(
        "the LDAP option url is invalid: write ldaps://HOST[:PORT] or ldap://HOST[:PORT], with commas between servers"
    )]
    Url,
    /// The CAs include a secret.
    #[error("the CA (tls_cacert) contains a private key: include only certificates")]
    PrivateKey,
    /// Passwords would cross the network in the clear.
    #[error("{0} is not encrypted: use ldaps://, or set the LDAP option use_tls for StartTLS")]
    Unencrypted(String),
    /// The stored password would reach a server that its owner did not choose.
    #[error("the stored bind password is not sent to a new server or with a new CA: give the password again")]
    PasswordNeeded,
}

impl From<SettingsError> for Error {
    fn from(error: SettingsError) -> Error {
        Error::Refused(format!("Invalid domain specific configuration: {error}."))
    }
}

/// The options of the group `ldap` by name. It can contain the bind password, so it has no `Debug`.
#[derive(Clone, Default)]
pub struct LdapOptions(pub BTreeMap<String, String>);

impl LdapOptions {
    /// The LDAP options among a domain's options.
    pub fn from_options(options: &Options) -> LdapOptions {
        let mut ldap = LdapOptions::default();
        for ((_, name), json) in options.iter().filter(|((group, _), _)| group == LDAP) {
            ldap.set(name, to_text(&serde_json::from_str(json).unwrap_or_default()));
        }
        ldap.0.retain(|_, value| !value.is_empty());
        ldap
    }

    /// The stored options of a domain, with the default of the release that stored them.
    pub fn from_config(config: &DomainConfig) -> LdapOptions {
        let mut options = LdapOptions::from_options(&config.options);
        if config.nests_by_default {
            options.0.entry(NESTING.to_owned()).or_insert_with(|| true.to_string());
        }
        options
    }

    /// The options of a domain that uses this directory.
    pub fn to_options(&self) -> Options {
        let option =
            |group: &str, name: &str, text: &str| ((group.to_owned(), name.to_owned()), Value::from(text).to_string());
        let ldap = self.0.iter().map(|(name, text)| option(LDAP, name, text));
        ldap.chain([option("identity", "driver", LDAP)]).collect()
    }

    /// The stored options with `changes` applied, and with the decrypted password.
    pub fn load(identity: &Identity, config: &DomainConfig, changes: &LdapOptions) -> Result<LdapOptions, Error> {
        let stored = LdapOptions::from_config(config);
        let mut options = stored.clone();
        options.0.extend(changes.0.clone());
        if let Some(encrypted) = config.encrypted_password.as_ref().filter(|_| !changes.0.contains_key(PASSWORD)) {
            options.check_same_recipients(&stored)?;
            options
                .set(PASSWORD, identity.vault.decrypt_for(Subject::BindPassword(config.domain.as_str()), encrypted)?);
        }
        options.0.retain(|_, value| !value.is_empty());
        Ok(options)
    }

    /// The option's value without surrounding white space, or its default. Empty: it has neither.
    pub fn get(&self, name: &str) -> &str {
        let value = self.0.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
        let default = || DEFAULTS.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
        value.or_else(default).unwrap_or_default()
    }

    /// Sets an option. An empty value selects its default.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        self.0.insert(name.to_owned(), value.into());
    }

    /// The bind password, with any white space that it has.
    pub(crate) fn password(&self) -> &str {
        self.0.get(PASSWORD).map_or("", String::as_str)
    }

    /// The items of a list, which commas or white space separate.
    pub(super) fn split(&self, name: &str) -> Vec<&str> {
        self.get(name).split([',', ' ', '\t', '\r', '\n']).filter(|item| !item.is_empty()).collect()
    }

    /// Fails unless every server that these options accept was also accepted by `before`.
    pub(crate) fn check_same_recipients(&self, before: &LdapOptions) -> Result<(), SettingsError> {
        let known = before.split("url");
        let is_same = self.split("url").iter().all(|url| known.contains(url))
            && TRUST_OPTIONS.iter().all(|name| self.get(name) == before.get(name));
        if is_same { Ok(()) } else { Err(SettingsError::PasswordNeeded) }
    }
}

/// A value as Keystone's configuration files would have it.
fn to_text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(to_text).collect::<Vec<_>>().join(","),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}
