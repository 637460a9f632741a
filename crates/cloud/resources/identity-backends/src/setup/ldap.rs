//! The set-up of LDAP directories. A directory has the name of its domain.

use std::collections::BTreeMap;
use std::sync::Arc;

use auth::GroupId;
use identity::Identity;
use identity::directory::LdapOptions;
use identity::federation::preview_roles;
use identity::index::{GROUPS, Term, USERS};
use identity::operators::Operators;
use identity::ops::configs::ConfigSelector;
use identity::ops::providers::provider_domain_id;
use identity::record::{
    Actor, Domain, DomainConfig, Extra, Group, IdentityProvider, NameOf, OperatorRole, Source, User,
};
use proto::operator::v1 as wire;
use store::{Reader, Record};

use super::access::{AccessRequest, ChangeLog, describe_access, find_domain, ignore_missing, list_groups, query};
use super::error::SetupError;
use super::identities::{self, Proposal};
use super::policy::EVERYONE;
use super::report::{LoginOutcome, to_problem};
use super::snippets::{Cloud, PublicUrlSource};
use crate::ldap::{Directories, SyncMode};

/// The operations of `mainstay ldap`.
#[derive(Clone)]
pub struct LdapSetup {
    pub(super) identity: Arc<Identity>,
    pub(super) directories: Arc<Directories>,
    pub(super) public_url: PublicUrlSource,
}

/// A domain with an active directory.
struct Directory {
    domain: Domain,
    config: DomainConfig,
}

/// A directory's options after a request.
struct CheckedOptions {
    options: LdapOptions,
    is_changed: bool,
}

impl LdapSetup {
    /// Creates or changes a directory.
    pub async fn put(&self, request: &wire::PutDirectoryRequest) -> Result<wire::PutDirectoryResponse, SetupError> {
        let identity = &*self.identity;
        let mut log = ChangeLog::default();
        let domain = query(identity, |reader| choose_domain(reader, request)).await?;
        let checked = Box::pin(self.check_options(&domain, request, &mut log)).await?;
        let groups = Box::pin(self.resolve_groups(&domain, &checked.options, request)).await?;
        let access = AccessRequest {
            domain: &domain.id,
            domain_name: &domain.name,
            provider: None,
            groups: &groups,
            add: request.add.as_ref(),
            remove: request.remove.as_ref(),
        };
        let plan = query(identity, |reader| access.plan(reader)).await?;
        plan.refuse_foreign_members(identity, &domain.id).await?;

        if query(identity, |reader| Ok(reader.entry(&domain.key()).is_none())).await? {
            identity.create_domain(domain.clone()).await?;
            log.changes.push(format!("created the domain {}", domain.name));
        }
        if checked.is_changed {
            identity.set_domain_config(domain.id.as_str(), &checked.options.to_options()).await?;
            log.changes.push("stored the directory's settings".to_owned());
        }
        let lacks_group =
            query(identity, |reader| Ok(groups.values().any(|id| reader.entry(&Group::key_of(id)).is_none()))).await?;
        if request.create || checked.is_changed || lacks_group {
            let report =
                self.directories.synchronize(&domain.id, SyncMode::Guarded).await.map_err(SetupError::FirstSync)?;
            if checked.is_changed || report.counts.total() > 0 {
                log.changes.push(format!("synchronised {} users and {} groups", report.users, report.groups));
            }
            log.warnings.extend([report.problems, report.skipped].concat());
        }
        Box::pin(plan.apply(identity, &mut log)).await?;
        let directory = self.list(&wire::ListDirectoriesRequest { name: domain.name.clone() }).await?.directories.pop();
        Ok(wire::PutDirectoryResponse { directory, changes: log.changes, warnings: log.warnings })
    }

    /// Contacts the directory only about new options, so that rights can be revoked while it is down.
    async fn check_options(
        &self,
        domain: &Domain,
        request: &wire::PutDirectoryRequest,
        log: &mut ChangeLog,
    ) -> Result<CheckedOptions, SetupError> {
        let mut changes = collect_options(request, log)?;
        let stored = query(&self.identity, |reader| Ok(reader.get::<DomainConfig>(&domain.id)?)).await?;
        // Detection is only for a new directory: other attributes would give its users other ids.
        let stored = stored.filter(|(config, _)| config.is_active());
        let is_detected = stored.is_none();
        let options = if let Some((config, _)) = stored {
            let before = LdapOptions::load(&self.identity, &config, &LdapOptions::default())?;
            let known = list_urls(&before);
            if request.create && !list_urls(&changes).iter().any(|url| known.contains(url)) {
                return Err(SetupError::NameTaken {
                    name: domain.name.clone(),
                    server: known.join(", "),
                    command: "ldap",
                });
            }
            add_dependent_options(&before, &mut changes);
            let options = LdapOptions::load(&self.identity, &config, &changes)?;
            if options.0 == before.0 {
                return Ok(CheckedOptions { options, is_changed: false });
            }
            options
        } else {
            if changes.get("url").is_empty() {
                return Err(SetupError::Missing("the server (--url)"));
            }
            if changes.get("user").is_empty() && !changes.get("password").is_empty() {
                return Err(SetupError::Missing("the account of the bind password (--bind-dn)"));
            }
            let detection = self.directories.detect(&changes).await?;
            log.changes.push(format!("detected {}", detection.product));
            detection.options
        };
        log.warnings.extend(self.directories.check(&options).await?);
        let proposal = Proposal { domain: &domain.id, given: &changes, is_detected, options };
        Ok(CheckedOptions { options: identities::retain(self, proposal, log).await?, is_changed: true })
    }

    async fn resolve_groups(
        &self,
        domain: &Domain,
        options: &LdapOptions,
        request: &wire::PutDirectoryRequest,
    ) -> Result<BTreeMap<String, GroupId>, SetupError> {
        let revoked = list_groups(request.remove.as_ref())?;
        let mut groups = BTreeMap::new();
        for name in &list_groups(request.add.as_ref())? | &revoked {
            if name == EVERYONE {
                return Err(SetupError::Missing("the group of a grant (GROUP=ROLE@PROJECT)"));
            }
            let stored = query(&self.identity, |reader| {
                Ok(NameOf::Group.find_record::<Group>(reader, domain.id.as_str(), &name)?)
            })
            .await?;
            // A group that has left the directory can lose rights, but not gain any.
            let group = match stored.filter(|_| revoked.contains(&name)) {
                Some(group) => Some(group),
                None => self.directories.find_group(&domain.id, options, &name).await?,
            };
            let id = group.ok_or_else(|| SetupError::UnknownDirectoryGroup(name.clone()))?.id;
            groups.insert(name, id);
        }
        Ok(groups)
    }

    /// Describes one directory or all, without contacting them.
    pub async fn list(
        &self,
        request: &wire::ListDirectoriesRequest,
    ) -> Result<wire::ListDirectoriesResponse, SetupError> {
        let cloud = Cloud { public_url: (self.public_url)(), region: self.identity.region() };
        let directories = query(&self.identity, |reader| {
            Directory::select(reader, &request.name)?
                .iter()
                .map(|directory| directory.describe(reader, &cloud))
                .collect()
        })
        .await?;
        Ok(wire::ListDirectoriesResponse { directories })
    }

    /// Removes a directory's settings, which ends the access of its users.
    pub async fn remove(
        &self,
        request: &wire::RemoveDirectoryRequest,
    ) -> Result<wire::RemoveDirectoryResponse, SetupError> {
        if request.name.is_empty() {
            return Err(SetupError::Missing("the directory's name"));
        }
        let identity = &*self.identity;
        let domain = self.require_domain(&request.name).await?;
        let mut changes = Vec::new();
        // A later directory with this name must not inherit operators.
        for role in identity.all::<OperatorRole>().await? {
            let holder = query(identity, |reader| find_holder_name(reader, &domain, &role.holder)).await?;
            if let Some(name) = holder {
                Operators::new(identity).remove(&role.holder).await?;
                changes.push(format!("revoked the operator role of {name}"));
            }
        }
        ignore_missing(identity.delete_domain_config(domain.id.as_str(), ConfigSelector::default()).await)?;
        changes.push(format!(
            "removed the directory {}; its users' tokens and credentials have ended; projects and grants remain",
            domain.name
        ));
        Ok(wire::RemoveDirectoryResponse { changes })
    }

    /// Explains a user's login, and changes nothing.
    pub async fn test(&self, request: &wire::TestDirectoryRequest) -> Result<wire::TestDirectoryResponse, SetupError> {
        let domain = self.require_domain(&request.name).await?;
        let diagnosis =
            Box::pin(self.directories.diagnose(&domain.id, &request.user, request.password.as_deref())).await?;
        let search = wire::LoginRule {
            number: 1,
            matched: diagnosis.user.is_some(),
            detail: format!("{} below {} on {}", diagnosis.filter, diagnosis.base, diagnosis.server),
        };
        let attributes = diagnosis.dn.map(|dn| ("dn".to_owned(), dn)).into_iter().chain(diagnosis.attributes);
        let mut report = wire::LoginReport {
            attributes: attributes.map(|(name, value)| wire::LoginAttribute { name, values: vec![value] }).collect(),
            rules: vec![search],
            problems: Vec::from_iter(diagnosis.refusal.map(to_problem)),
            ..wire::LoginReport::default()
        };
        if !domain.enabled {
            report.problems.push(to_problem("the domain is disabled. Enable it with `openstack domain set --enable`"));
        }
        if let Some(user) = &diagnosis.user {
            report = query(&self.identity, |reader| {
                let mut groups = diagnosis.groups.clone();
                for id in identity::rights::groups_of(reader, &user.id)? {
                    let group = reader.get::<Group>(&id)?.map(|(group, _)| group);
                    groups.extend(group.filter(|group| group.source != Source::Directory));
                }
                let roles = preview_roles(reader, &user.id, &groups)?;
                let outcome =
                    LoginOutcome { user, groups: &groups, names: &BTreeMap::new(), roles: &roles, provider: None };
                Ok(outcome.complete(reader, report.clone())?)
            })
            .await?;
        }
        Ok(wire::TestDirectoryResponse { report: Some(report) })
    }

    /// Synchronises a directory now.
    pub async fn sync(&self, request: &wire::SyncDirectoryRequest) -> Result<wire::SyncDirectoryResponse, SetupError> {
        let domain = self.require_domain(&request.name).await?;
        let mode = if request.force { SyncMode::Forced } else { SyncMode::Guarded };
        // The commits come from another task, so the audit log needs an entry of this request.
        world::origin::acts_on(domain.id.as_str());
        let report = self.directories.synchronize(&domain.id, mode).await?;
        Ok(wire::SyncDirectoryResponse {
            users: report.users as u64,
            groups: report.groups as u64,
            changes: report.counts.total() as u64,
            warnings: [report.problems, report.skipped].concat(),
        })
    }

    /// The domain of the named directory, or of the only one.
    async fn require_domain(&self, name: &str) -> Result<Domain, SetupError> {
        let selected = query(&self.identity, |reader| Directory::select(reader, name)).await?;
        match selected.as_slice() {
            [] => Err(SetupError::NoDirectory),
            [only] => Ok(only.domain.clone()),
            all => Err(SetupError::AmbiguousDirectory(all.len())),
        }
    }
}

impl Directory {
    /// The named directory, or all for an empty name.
    fn select(reader: &Reader<'_>, name: &str) -> Result<Vec<Directory>, SetupError> {
        let named = find_domain(reader, name)?;
        let mut selected = Vec::new();
        for found in reader.all::<DomainConfig>() {
            let config = found?.0;
            let Some((domain, _)) = reader.get::<Domain>(&config.domain)? else { continue };
            if config.is_dormant() && named.as_ref() == Some(&domain) {
                return Err(SetupError::DormantDirectory(domain.name));
            }
            if config.is_active() && (name.is_empty() || named.as_ref() == Some(&domain)) {
                selected.push(Directory { domain, config });
            }
        }
        if selected.is_empty() && !name.is_empty() {
            return Err(SetupError::UnknownDirectory(name.to_owned()));
        }
        selected.sort_by(|left, right| left.domain.name.cmp(&right.domain.name));
        Ok(selected)
    }

    fn describe(&self, reader: &Reader<'_>, cloud: &Cloud) -> Result<wire::LdapDirectory, SetupError> {
        let mut options = LdapOptions::from_config(&self.config);
        let urls = list_urls(&options);
        options.0.remove("url");
        let access = describe_access(reader, &self.domain.id, &BTreeMap::new())?;
        let within = Term::Domain(self.domain.id.as_str()).text();
        Ok(wire::LdapDirectory {
            name: self.domain.name.clone(),
            domain_id: self.domain.id.to_string(),
            urls,
            bind_dn: options.0.remove("user").unwrap_or_default(),
            has_ca_certificates: options.0.remove("tls_cacert").is_some(),
            base: options.0.remove("suffix").unwrap_or_default(),
            options: options.0,
            users: reader.count_by(USERS, &within) as u64,
            groups: reader.count_by(GROUPS, &within) as u64,
            clouds_yaml: cloud.format_directory_entry(&self.domain.name, &access),
            access: Some(access),
        })
    }
}

/// The stored domain of a request, or the one to create.
fn choose_domain(reader: &Reader<'_>, request: &wire::PutDirectoryRequest) -> Result<Domain, SetupError> {
    let name = request.name.trim();
    if name.is_empty() {
        return Err(SetupError::Missing("the directory's name"));
    }
    if !request.create {
        Directory::select(reader, name)?;
    }
    if let Some(domain) = find_domain(reader, name)? {
        let is_usable = reader.entry(&DomainConfig::key_of(&domain.id)).is_some() || !has_other_users(reader, &domain)?;
        return if is_usable { Ok(domain) } else { Err(SetupError::DomainTaken(domain.name)) };
    }
    // No provider's name has a slash.
    let id = provider_domain_id(&format!("ldap/{name}"));
    if let Some((renamed, _)) = reader.get::<Domain>(&id)? {
        return Err(SetupError::DomainTaken(renamed.name));
    }
    Ok(Domain {
        id,
        name: name.to_owned(),
        description: format!("Users of the directory {name}"),
        enabled: true,
        deleting: false,
        tags: Vec::new(),
        extra: Extra::default(),
        immutable: None,
    })
}

fn has_other_users(reader: &Reader<'_>, domain: &Domain) -> Result<bool, SetupError> {
    for found in reader.all::<IdentityProvider>() {
        if found?.0.domain == domain.id {
            return Ok(true);
        }
    }
    for found in reader.by::<User>(USERS, &Term::Domain(domain.id.as_str()).text()) {
        if found?.0.source != Source::Directory {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The name of a user or group, if it comes from the domain's directory.
fn find_holder_name(reader: &Reader<'_>, domain: &Domain, holder: &Actor) -> Result<Option<String>, SetupError> {
    let found = match holder {
        Actor::User(id) => reader.get::<User>(id)?.map(|(user, _)| (user.domain, user.source, user.name)),
        Actor::Group(id) => reader.get::<Group>(id)?.map(|(group, _)| (group.domain, group.source, group.name)),
    };
    Ok(found.and_then(|(own, source, name)| (own == domain.id && source == Source::Directory).then_some(name)))
}

/// Whether the option served Keystone's writes to a directory, or its projects and roles in one. Old domain files still have these.
fn is_retired(name: &str) -> bool {
    ["_allow_create", "_allow_update", "_allow_delete", "dumb_member"].iter().any(|suffix| name.ends_with(suffix))
        || ["project_", "tenant_", "role_", "domain_"].iter().any(|prefix| name.starts_with(prefix))
        || ["allow_subtree_delete", "user_domain_id_attribute", "group_domain_id_attribute"].contains(&name)
}

/// The request's settings, under Keystone's names.
fn collect_options(request: &wire::PutDirectoryRequest, log: &mut ChangeLog) -> Result<LdapOptions, SetupError> {
    let mut options = LdapOptions(request.options.clone());
    for (name, _) in options.0.extract_if(.., |name, _| is_retired(name)) {
        log.warnings.push(format!("{name} is ignored: Keystone has removed that option"));
    }
    for name in options.0.keys() {
        ConfigSelector { group: Some("ldap"), name: Some(name) }.check()?;
    }
    let urls: Vec<String> = request.urls.iter().flat_map(|text| split_urls(text)).collect();
    let urls = (!urls.is_empty()).then(|| urls.join(","));
    let fields = [
        ("url", &urls),
        ("user", &request.bind_dn),
        ("password", &request.bind_password),
        ("tls_cacert", &request.ca_certificates),
        ("suffix", &request.base),
    ];
    options.0.extend(fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?))));
    Ok(options)
}

/// Updates the options that were detected from a changed one, unless the request sets them too.
fn add_dependent_options(before: &LdapOptions, changes: &mut LdapOptions) {
    let base = changes.get("suffix").to_owned();
    if !base.is_empty() && base != before.get("suffix") {
        for tree in ["user_tree_dn", "group_tree_dn"] {
            changes.0.entry(tree.to_owned()).or_insert_with(|| base.clone());
        }
    }
    if changes.get("url").contains("ldap://") && !before.get("url").contains("ldap://") {
        changes.0.entry("use_tls".to_owned()).or_insert_with(|| true.to_string());
    }
}

fn list_urls(options: &LdapOptions) -> Vec<String> {
    split_urls(options.get("url")).collect()
}

/// The URLs of a list in one spelling, so that they can be compared.
fn split_urls(text: &str) -> impl Iterator<Item = String> {
    text.split(',').flat_map(str::split_whitespace).map(|url| {
        let scheme = if url.contains("://") { "" } else { "ldaps://" };
        format!("{scheme}{}", url.trim_end_matches('/').to_ascii_lowercase())
    })
}
