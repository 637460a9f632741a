//! Settings that are not stored yet: their defaults from the server's own description, and their check.

use identity::directory::LdapOptions;

use super::directories::Directories;
use super::entry::{Entry, GUID, PERMANENT_IDS};
use super::error::{LdapError, ServerError, code};
use super::person::{ACCOUNT_CONTROL, ACCOUNT_DISABLED};
use super::protocol::Search;
use super::session::{PAGE_TIMEOUT, Session, parse_settings};

const CAPABILITIES: &str = "supportedCapabilities";
/// The capability of a domain controller.
const ACTIVE_DIRECTORY: &str = "1.2.840.113556.1.4.800";
const DEFAULT_BASE: &str = "defaultNamingContext";
const BASES: &str = "namingContexts";
const USER_CLASSES: &str = "inetOrgPerson,posixAccount";

/// Complete settings for a server.
pub struct Detection {
    /// The kind of server.
    pub product: &'static str,
    /// The given options, and the detected ones.
    pub options: LdapOptions,
}

impl Detection {
    fn propose(&mut self, defaults: &[(&str, &str)]) {
        for (name, value) in defaults {
            if self.options.0.get(*name).is_none_or(String::is_empty) {
                self.options.set(name, *value);
            }
        }
    }

    fn propose_active_directory(&mut self) {
        self.product = "Active Directory";
        if !self.options.0.contains_key("user_enabled_attribute") {
            self.propose(&[
                ("user_enabled_attribute", ACCOUNT_CONTROL),
                ("user_enabled_mask", &ACCOUNT_DISABLED.to_string()),
            ]);
        }
        self.propose(&[
            ("user_objectclass", "user"),
            ("user_id_attribute", GUID),
            ("user_name_attribute", "sAMAccountName"),
            ("group_objectclass", "group"),
            ("group_id_attribute", GUID),
        ]);
    }

    /// Chooses the attributes that the users in `sample` have.
    fn propose_from_sample(&mut self, sample: &[Entry]) {
        let is_present = |name: &&str| sample.iter().any(|entry| !entry.values(name).is_empty());
        let name = Some("uid").filter(is_present).unwrap_or("cn");
        let id = PERMANENT_IDS.into_iter().find(is_present);
        self.propose(&[
            ("user_name_attribute", name),
            ("user_id_attribute", id.unwrap_or(name)),
            ("group_id_attribute", id.unwrap_or("cn")),
            ("group_objectclass", "groupOfNames,groupOfUniqueNames,groupOfMembers,posixGroup"),
            ("group_member_attribute", "member,uniqueMember,memberUid"),
        ]);
    }
}

impl Directories {
    /// Adds the options that `given` lacks. It needs the URL, and the bind account and the CA if the server does.
    pub async fn detect(&self, given: &LdapOptions) -> Result<Detection, LdapError> {
        let mut detection = Detection { product: "LDAP", options: given.clone() };
        if given.get("url").to_ascii_lowercase().contains("ldap://") {
            detection.propose(&[("use_tls", "true")]);
        }
        let root = self.read_root(&detection.options).await?;
        let base = choose_base(given, &root)?;
        detection.propose(&[("suffix", &base), ("query_scope", "sub"), ("group_name_attribute", "cn")]);
        if root.text("ipaDomainLevel").is_some() && base.to_ascii_lowercase().starts_with("dc=") {
            // FreeIPA repeats its users and groups below `cn=compat`.
            detection.product = "FreeIPA";
            detection.propose(&[
                ("user_tree_dn", &format!("cn=users,cn=accounts,{base}")),
                ("group_tree_dn", &format!("cn=groups,cn=accounts,{base}")),
            ]);
        } else if root.texts("objectClass").any(|class| class == "OpenLDAProotDSE") {
            detection.product = "OpenLDAP";
        }
        detection.propose(&[("user_tree_dn", &base), ("group_tree_dn", &base)]);
        if root.texts(CAPABILITIES).any(|capability| capability == ACTIVE_DIRECTORY) {
            detection.propose_active_directory();
            return Ok(detection);
        }
        detection.propose(&[("user_objectclass", USER_CLASSES)]);
        let settings = parse_settings(&detection.options)?;
        let mut failover = self.begin_failover(&settings);
        let sample = failover.run(PAGE_TIMEOUT, |mut session| async move {
            let mut search = session.select_users();
            search.attributes.extend(PERMANENT_IDS.map(str::to_owned));
            read_sample(&mut session, search).await
        });
        detection.propose_from_sample(&sample.await?);
        Ok(detection)
    }

    /// The root DSE; empty if the server hides it.
    async fn read_root(&self, options: &LdapOptions) -> Result<Entry, LdapError> {
        let mut options = options.clone();
        // Valid settings have a base, which this search does not use.
        options.set("user_tree_dn", "dc=unknown");
        let settings = parse_settings(&options)?;
        let mut failover = self.begin_failover(&settings);
        let root = failover.run(PAGE_TIMEOUT, |mut session| async move {
            let search = Search::of_entry("", &[CAPABILITIES, DEFAULT_BASE, BASES, "objectClass", "ipaDomainLevel"]);
            session.list_if_present(search).await
        });
        Ok(root.await?.pop().unwrap_or_default())
    }

    /// Tries every server. Fails unless one of them works and has a usable user; otherwise returns warnings.
    pub async fn check(&self, options: &LdapOptions) -> Result<Vec<String>, LdapError> {
        let settings = parse_settings(options)?;
        let mut failover = self.begin_failover(&settings);
        let survey = failover.run(PAGE_TIMEOUT, take_survey).await?;
        while failover.has_more() {
            let _noted_in_failures = failover.run(PAGE_TIMEOUT, take_survey).await;
        }
        if !survey.has_users {
            let users = settings.users.clone();
            let mut attributes = vec![users.name, users.id];
            attributes.dedup();
            return Err(LdapError::NoUsers { base: users.tree, filter: users.filter, attributes });
        }
        let mut warnings: Vec<_> = failover.failures.iter().map(ToString::to_string).collect();
        let rule = &settings.enabled;
        let disables_by_default = rule.mask == 0 && world::boolean::is_true(&rule.default) == rule.is_inverted;
        if let Some(attribute) = rule.attribute.as_ref().filter(|_| disables_by_default) {
            warnings.push(format!(
                "every user without the attribute {attribute} is disabled. To enable them, set user_enabled_default={}",
                !rule.is_inverted
            ));
        }
        if !survey.has_groups {
            let groups = &settings.groups;
            warnings.push(format!(
                "no group below {:?} matches {:?}. Check the base and the filter",
                groups.tree, groups.filter
            ));
        }
        Ok(warnings)
    }
}

fn choose_base(given: &LdapOptions, root: &Entry) -> Result<String, LdapError> {
    let chosen = Some(given.get("suffix")).filter(|base| !base.is_empty()).or_else(|| root.text(DEFAULT_BASE));
    if let Some(base) = chosen {
        return Ok(base.to_owned());
    }
    // Bases such as `cn=accesslog` and `cn=changelog` are the server's own.
    let is_data = |base: &&str| !base.is_empty() && !base.to_ascii_lowercase().starts_with("cn=");
    let bases: Vec<_> = root.texts(BASES).filter(is_data).map(str::to_owned).collect();
    <[String; 1]>::try_from(bases).map(|[only]| only).map_err(LdapError::NoBase)
}

/// The first page that has entries.
async fn read_sample(session: &mut Session<'_>, mut search: Search) -> Result<Vec<Entry>, ServerError> {
    loop {
        let page = session.read_page(&search).await?;
        if !page.entries.is_empty() || page.cookie.is_empty() {
            return Ok(page.entries);
        }
        search.cookie = page.cookie;
    }
}

struct Survey {
    has_users: bool,
    has_groups: bool,
}

async fn take_survey(mut session: Session<'_>) -> Result<Survey, ServerError> {
    let schema = &session.settings.users;
    let usable = session.select_users().restrict(&format!("({}=*)", schema.name));
    let users = read_sample(&mut session, usable).await?;
    let has_users = users.iter().any(|it| it.read_name(&schema.name).is_ok() && it.read_local_id(&schema.id).is_ok());
    let groups = session.select_groups();
    match read_sample(&mut session, groups).await {
        Ok(groups) => Ok(Survey { has_users, has_groups: !groups.is_empty() }),
        Err(ServerError::Search { code: code::NO_SUCH_OBJECT, .. }) => Ok(Survey { has_users, has_groups: false }),
        Err(error) => Err(error),
    }
}
