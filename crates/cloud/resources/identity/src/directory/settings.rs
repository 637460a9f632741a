//! The validated settings of a directory. Pure.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::options::{LdapOptions, NESTING, SettingsError};

/// A login may try each server in turn.
const SERVERS_MAX: usize = 8;
/// OpenLDAP's default size limit, and half of Active Directory's largest page.
const PAGE_SIZE_DEFAULT: u32 = 500;
/// Parsers of filters recurse, so the depth needs a limit.
const FILTER_DEPTH_MAX: i32 = 32;
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// Two passes must fit into the five minutes within which a disabled user loses access.
const INTERVALS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(120);

/// The address of a server. Every connection is encrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerUrl {
    /// The name or address, without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// Whether TLS begins with StartTLS.
    pub starts_plain: bool,
}

impl ServerUrl {
    fn parse(url: &str) -> Option<ServerUrl> {
        let url = url.to_ascii_lowercase();
        let (scheme, address) = url.trim_end_matches('/').split_once("://")?;
        let default_port = match scheme {
            "ldap" => 389,
            "ldaps" => 636,
            _ => return None,
        };
        let explicit = address.rsplit_once(':').filter(|_| !address.ends_with(']'));
        let port = explicit.map_or(Some(default_port), |(_, port)| port.parse().ok())?;
        let host = explicit.map_or(address, |(host, _)| host);
        let host = match host.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']')?.parse::<std::net::Ipv6Addr>().ok()?.to_string(),
            None => is_identifier(host).then(|| host.to_owned())?,
        };
        Some(ServerUrl { host, port, starts_plain: scheme == "ldap" })
    }
}

impl std::fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ServerUrl { host, port, starts_plain } = self;
        let scheme = if *starts_plain { "ldap" } else { "ldaps" };
        if host.contains(':') { write!(f, "{scheme}://[{host}]:{port}") } else { write!(f, "{scheme}://{host}:{port}") }
    }
}

/// When a server dereferences aliases (RFC 4511, 4.5.1.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aliases {
    /// Never.
    Never,
    /// Below the base.
    Searching,
    /// At the base.
    Finding,
    /// At the base and below it.
    Always,
}

/// The location and the attributes of users, or of groups.
#[derive(Clone, Debug)]
pub struct EntrySchema {
    /// The base of searches.
    pub tree: String,
    /// The filter that selects them, with their object classes.
    pub filter: String,
    /// The attribute from which the id is derived.
    pub id: String,
    /// The attribute with the name.
    pub name: String,
    /// The attribute with the description, unless it is ignored.
    pub description: Option<String>,
}

/// Keystone's rule for the attribute that enables a user.
#[derive(Clone, Debug)]
pub struct EnabledRule {
    /// The attribute, unless it is ignored.
    pub attribute: Option<String>,
    /// The bits that disable a user; 0: the attribute is a boolean.
    pub mask: u32,
    /// Whether a true boolean disables the user.
    pub is_inverted: bool,
    /// The value for entries without the attribute.
    pub default: String,
    /// The group whose members are the enabled users. It replaces the attribute.
    pub group: Option<EnablingGroup>,
}

/// The group of Keystone's `user_enabled_emulation`.
#[derive(Clone, Debug)]
pub struct EnablingGroup {
    /// Its DN.
    pub dn: String,
    /// The attributes with its members.
    pub member_attributes: Vec<String>,
    /// Whether these are ids of users, and not DNs.
    pub members_are_ids: bool,
}

/// The settings of a directory. They contain the bind password, so they have no `Debug`.
#[derive(Clone)]
pub struct LdapSettings {
    /// The servers in order of preference; at least one.
    pub servers: Vec<ServerUrl>,
    /// The account that searches; empty: anonymous.
    pub bind_dn: String,
    /// Its password.
    pub bind_password: String,
    /// Trusted CAs as PEM text, or empty.
    pub ca: String,
    /// The files and directories with further CAs.
    pub ca_paths: Vec<String>,
    /// The directory's base, or empty.
    pub suffix: String,
    /// Whether searches descend below the direct children of a tree.
    pub is_subtree: bool,
    /// The treatment of aliases.
    pub aliases: Aliases,
    /// The entries in a page.
    pub page_size: u32,
    /// The time that a server has for a connection, and again for a login.
    pub timeout: Duration,

    /// The users.
    pub users: EntrySchema,
    /// The attribute with a user's email address, unless it is ignored.
    pub mail: Option<String>,
    /// The attribute that enables a user.
    pub enabled: EnabledRule,
    /// The groups.
    pub groups: EntrySchema,
    /// The attributes with a group's members.
    pub member_attributes: Vec<String>,
    /// Whether members are ids of users, and not DNs.
    pub members_are_ids: bool,
    /// Whether the members of a member group are members too.
    pub is_nested: bool,
}

impl LdapSettings {
    /// Validates `options`. [`SettingsError::Invalid`] precedes the errors of incomplete settings.
    pub fn parse(options: &LdapOptions) -> Result<LdapSettings, SettingsError> {
        let parser = Parser(options);
        parser.refuse_unsupported()?;
        options.parse_interval()?;
        let aliases = [
            ("default", Aliases::Never),
            ("never", Aliases::Never),
            ("searching", Aliases::Searching),
            ("finding", Aliases::Finding),
            ("always", Aliases::Always),
        ];
        let scopes = [("one", false), ("onelevel", false), ("sub", true), ("subtree", true)];
        let ca_paths = ["tls_cacertfile", "tls_cacertdir"].map(|name| options.get(name).to_owned());
        let users = parser.parse_schema("user", "ou=Users", "user_description_attribute")?;
        let settings = LdapSettings {
            bind_dn: options.get("user").to_owned(),
            bind_password: options.password().to_owned(),
            ca: options.get("tls_cacert").to_owned(),
            ca_paths: ca_paths.into_iter().filter(|path| !path.is_empty()).collect(),
            suffix: options.get("suffix").to_owned(),
            is_subtree: parser.choose("query_scope", &scopes, "use one or sub")?,
            aliases: parser.choose("alias_dereferencing", &aliases, "use never, searching, finding or always")?,
            page_size: Some(parser.parse_number("page_size")?).filter(|size| *size > 0).unwrap_or(PAGE_SIZE_DEFAULT),
            timeout: parser.parse_timeout()?,
            mail: parser.parse_unless_ignored("user", "email", "user_mail_attribute")?,
            enabled: parser.parse_enabled_rule(&users.tree)?,
            users,
            groups: parser.parse_schema("group", "ou=UserGroups", "group_desc_attribute")?,
            member_attributes: parser.parse_identifiers("group_member_attribute")?,
            members_are_ids: parser.parse_flag("group_members_are_ids")?,
            is_nested: parser.parse_flag(NESTING)?,
            servers: parser.parse_servers()?,
        };
        if settings.users.tree.is_empty() {
            return Err(SettingsError::Missing("user_tree_dn"));
        }
        // Servers treat a name without a password as an anonymous bind, which sees a part of the entries at best.
        if !settings.bind_dn.is_empty() && settings.bind_password.is_empty() {
            return Err(SettingsError::Missing("password"));
        }
        Ok(settings)
    }
}

impl LdapOptions {
    /// The pause between two synchronizations.
    pub fn parse_interval(&self) -> Result<Duration, SettingsError> {
        let interval = world::duration::parse_or_seconds(self.get("sync_interval")).ok();
        let interval = interval.filter(|interval| INTERVALS.contains(interval));
        interval.ok_or_else(|| Parser(self).reject("sync_interval", "use a duration from 1s to 2m"))
    }
}

/// Whether `text` can name a host, an attribute or an object class. It then has no meaning in a filter's syntax.
fn is_identifier(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

struct Parser<'a>(&'a LdapOptions);

impl Parser<'_> {
    fn reject(&self, option: &str, fix: &'static str) -> SettingsError {
        SettingsError::Invalid { option: option.to_owned(), value: format!("{:.64}", self.0.get(option)), fix }
    }

    fn refuse_unsupported(&self) -> Result<(), SettingsError> {
        if self.parse_flag("chase_referrals")? {
            let fix = "referrals are not followed. Use the global catalog, or one domain per directory";
            return Err(self.reject("chase_referrals", fix));
        }
        // Responses show this option.
        if self.0.get("tls_cacert").contains("PRIVATE KEY-----") {
            return Err(SettingsError::PrivateKey);
        }
        let fix = "certificates are always verified. Use demand, and give the CA in tls_cacert or tls_cacertfile";
        self.choose("tls_req_cert", &[("demand", ()), ("hard", ())], fix)
    }

    fn choose<T: Copy>(&self, option: &str, choices: &[(&str, T)], fix: &'static str) -> Result<T, SettingsError> {
        let chosen = choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(self.0.get(option)));
        chosen.map(|(_, value)| *value).ok_or_else(|| self.reject(option, fix))
    }

    fn parse_flag(&self, option: &str) -> Result<bool, SettingsError> {
        match self.0.get(option) {
            "" => Ok(false),
            text => world::boolean::parse(text).ok_or_else(|| self.reject(option, "use true or false")),
        }
    }

    fn parse_number(&self, option: &str) -> Result<u32, SettingsError> {
        let number = match self.0.get(option) {
            "" => Some(0),
            text => world::number::parse_count(text).ok().and_then(|number| u32::try_from(number).ok()),
        };
        number.ok_or_else(|| self.reject(option, "use a whole number"))
    }

    fn parse_enabled_rule(&self, user_tree: &str) -> Result<EnabledRule, SettingsError> {
        let attribute = self.parse_unless_ignored("user", "enabled", "user_enabled_attribute")?;
        let mut group = None;
        if self.parse_flag("user_enabled_emulation")? && attribute.is_some() {
            let is_like_others = self.parse_flag("user_enabled_emulation_use_group_config")?;
            group = Some(EnablingGroup {
                dn: match self.0.get("user_enabled_emulation_dn") {
                    "" => format!("cn=enabled_users,{user_tree}"),
                    dn => dn.to_owned(),
                },
                member_attributes: match is_like_others {
                    true => self.parse_identifiers("group_member_attribute")?,
                    false => vec!["member".to_owned()],
                },
                members_are_ids: is_like_others && self.parse_flag("group_members_are_ids")?,
            });
        }
        Ok(EnabledRule {
            attribute: attribute.filter(|_| group.is_none()),
            mask: self.parse_number("user_enabled_mask")?,
            is_inverted: self.parse_flag("user_enabled_invert")?,
            default: self.0.get("user_enabled_default").to_owned(),
            group,
        })
    }

    fn parse_timeout(&self) -> Result<Duration, SettingsError> {
        // Keystone waits for ever with -1.
        let is_set = |option: &&str| !["", "0", "-1"].contains(&self.0.get(option));
        let Some(option) = ["connection_timeout", "pool_connection_timeout"].into_iter().find(is_set) else {
            return Ok(TIMEOUT_DEFAULT);
        };
        let timeout = world::duration::parse_or_seconds(self.0.get(option)).ok();
        // Keystone's longer waits would only delay the next server.
        let timeout = timeout.filter(|timeout| !timeout.is_zero()).map(|timeout| timeout.min(TIMEOUT_MAX));
        timeout.ok_or_else(|| self.reject(option, "use a duration such as 5s"))
    }

    fn parse_identifiers(&self, option: &str) -> Result<Vec<String>, SettingsError> {
        let names = self.0.split(option);
        if names.is_empty() || !names.iter().copied().all(is_identifier) {
            return Err(self.reject(option, "use names from the directory's schema, with commas between them"));
        }
        Ok(names.into_iter().map(str::to_owned).collect())
    }

    fn parse_attribute(&self, option: &str) -> Result<String, SettingsError> {
        let name = self.0.get(option);
        is_identifier(name).then(|| name.to_owned()).ok_or_else(|| self.reject(option, "use the name of one attribute"))
    }

    fn parse_unless_ignored(&self, kind: &str, field: &str, option: &str) -> Result<Option<String>, SettingsError> {
        let is_ignored = self.0.split(&format!("{kind}_attribute_ignore")).contains(&field);
        (!is_ignored).then(|| self.parse_attribute(option)).transpose()
    }

    fn check_depth(&self, option: &str) -> Result<&str, SettingsError> {
        // Keystone's files permit quotes around a value.
        let filter = self.0.get(option).trim_matches(['"', '\'']);
        if filter.contains("%s") || filter.contains("%u") || filter.contains("{0}") || filter.contains("%(") {
            return Err(self.reject(option, "omit the placeholder for the name, which is searched by its attribute"));
        }
        let mut depth = 0;
        for character in filter.chars() {
            depth += i32::from(character == '(') - i32::from(character == ')');
            if !(0..=FILTER_DEPTH_MAX).contains(&depth) {
                break;
            }
        }
        if depth == 0 { Ok(filter) } else { Err(self.reject(option, "close each parenthesis, and nest at most 32")) }
    }

    fn parse_schema(&self, kind: &str, default_unit: &str, description: &str) -> Result<EntrySchema, SettingsError> {
        let classes = self.parse_identifiers(&format!("{kind}_objectclass"))?;
        let classes: Vec<_> = classes.iter().map(|class| match_class(class)).collect();
        let classes = if classes.len() == 1 { classes.concat() } else { format!("(|{})", classes.concat()) };
        let suffix = self.0.get("suffix");
        Ok(EntrySchema {
            tree: match self.0.get(&format!("{kind}_tree_dn")) {
                "" if !suffix.is_empty() => format!("{default_unit},{suffix}"),
                tree => tree.to_owned(),
            },
            filter: match self.check_depth(&format!("{kind}_filter"))? {
                "" => classes,
                filter if filter.starts_with('(') => format!("(&{classes}{})", remove_layout(filter)),
                filter => format!("(&{classes}({}))", remove_layout(filter)),
            },
            id: self.parse_attribute(&format!("{kind}_id_attribute"))?,
            name: self.parse_attribute(&format!("{kind}_name_attribute"))?,
            description: self.parse_unless_ignored(kind, "description", description)?,
        })
    }

    fn parse_servers(&self) -> Result<Vec<ServerUrl>, SettingsError> {
        let uses_starttls = self.parse_flag("use_tls")?;
        let servers: Option<Vec<_>> = self.0.split("url").into_iter().map(ServerUrl::parse).collect();
        let servers = servers.ok_or(SettingsError::Url)?;
        if let Some(plain) = servers.iter().find(|server| server.starts_plain && !uses_starttls) {
            return Err(SettingsError::Unencrypted(plain.to_string()));
        }
        match servers.len() {
            0 => Err(SettingsError::Missing("url")),
            1..=SERVERS_MAX => Ok(servers),
            _ => Err(self.reject("url", "name at most 8 servers")),
        }
    }
}

fn match_class(class: &str) -> String {
    let filter = format!("(objectClass={class})");
    // In Active Directory, `computer` is a subclass of `user`, and every user may create computers.
    if class.eq_ignore_ascii_case("user") { format!("(&{filter}(!(objectClass=computer)))") } else { filter }
}

/// Removes the white space between the parts of a filter, which `ldapsearch` accepts. Values have their parentheses
/// escaped, so none is changed.
fn remove_layout(filter: &str) -> String {
    let opened = filter.split('(').map(str::trim).collect::<Vec<_>>().join("(");
    opened.split(')').map(str::trim_start).collect::<Vec<_>>().join(")")
}
