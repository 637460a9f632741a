//! Resolves a mapping's result to a user and its rights. It only reads, so a login and its preview cannot disagree.

use std::collections::BTreeSet;

use auth::{DomainId, ProjectId, RoleId};
use config::keys;
use store::{DecodeError, Reader, Record, Revision};

use super::PERSONAL_PREFIX;
use super::error::{FederationError, Refusal};
use crate::check::{self, LONG_NAME_CHARS_MAX, NAME_CHARS_MAX};
use crate::index::{PROJECTS, Term, USERS};
use crate::mapping::{DomainRef, MappedIdentity};
use crate::ops::federated_ids::UNIQUE_ID_BYTES_MAX;
use crate::privilege::is_bootstrap_name;
use crate::record::{
    Actor, Domain, FederatedId, Group, IdentityProvider, MappedRight, NameOf, Project, Role, Source, User,
};
use crate::remove::CascadeDelete;
use crate::service::Identity;
use crate::{external, operator_access, spelling};

/// Maximum groups and roles per user, so that its authorization fits into one value.
const RIGHTS_MAX: usize = 1500;
/// The digits of its id that distinguish a user whose name is taken.
const SUFFIX_DIGITS: usize = 8;

/// A mapping's result, with its provider.
#[derive(Clone, Copy)]
pub(super) struct Resolver<'a> {
    pub(super) identity: &'a Identity,
    pub(super) provider: &'a IdentityProvider,
    pub(super) mapped: &'a MappedIdentity,
}

/// The stored user that the claims identify.
pub(super) struct LinkedUser {
    pub(super) user: User,
    pub(super) revision: Revision,
    /// The spelling under which it was found.
    pub(super) unique_id: String,
}

/// The groups and roles that a login gives.
#[derive(Default)]
pub(super) struct ResolvedRights {
    pub(super) rights: BTreeSet<MappedRight>,
    pub(super) new_projects: Vec<Project>,
    /// Names of groups that do not exist, and are skipped as in Keystone.
    pub(super) unknown_groups: Vec<String>,
}

impl Resolver<'_> {
    /// The user of a rule with the type `local`. As in Keystone, the rule's groups and projects do not apply to it.
    pub(super) fn find_local_user(self, reader: &Reader<'_>) -> Result<User, FederationError> {
        let mapped = &self.mapped.user;
        // As in Keystone, a name with its domain takes precedence: the id may be the provider's.
        let user = match mapped.id.as_ref().filter(|_| mapped.name.is_none() || mapped.domain.is_none()) {
            Some(id) => find_live::<User>(reader, id)?.ok_or_else(|| missing("local user", id))?,
            None => {
                let domain = self.require_domain(reader, mapped.domain.as_ref())?;
                let name = mapped.display_name();
                find_named::<User>(reader, NameOf::User, domain.as_str(), name)?
                    .ok_or_else(|| missing("local user", name))?
            }
        };
        if user.is_federated() {
            return Err(Refusal::NotLocal(user.name).into());
        }
        check_enabled(reader, &user)?;
        self.check_operator(reader, Actor::User(user.id.clone()), &user.name)?;
        Ok(user)
    }

    /// Finds a federated user by its id at the provider, and never by its name.
    pub(super) fn find_linked_user(self, reader: &Reader<'_>) -> Result<Option<LinkedUser>, DecodeError> {
        let mapped = &self.mapped.user;
        // Administrators write `anna@corp` for Keystone's `anna%40corp`. With a `%`, that could be another person's id.
        let unquoted = mapped.id.as_ref().or(mapped.name.as_ref()).filter(|id| !id.contains('%'));
        for unique_id in std::iter::once(mapped.unique_id()).chain(unquoted.cloned()) {
            if let Some(id) = NameOf::FederatedUser.find(reader, &self.provider.id, &unique_id)?
                && let Some((user, revision)) = reader.get_by_text::<User>(&id)?
            {
                return Ok(Some(LinkedUser { user, revision, unique_id }));
            }
        }
        self.find_respelled_user(reader)
    }

    /// The only user whose id and name both differ just in case, as an email address may between logins. Opaque ids can differ
    /// in case between people, but their names then differ too.
    fn find_respelled_user(self, reader: &Reader<'_>) -> Result<Option<LinkedUser>, DecodeError> {
        let unique_id = self.mapped.user.unique_id();
        let is_same =
            |id: &&FederatedId| id.provider == self.provider.id && spelling::is_alike(&id.unique_id, &unique_id);
        let mut found = Vec::new();
        for named in reader.by::<User>(USERS, &Term::Name(self.mapped.user.display_name()).text()) {
            let (user, revision) = named?;
            if let Some(unique_id) = user.federated.iter().find(is_same).map(|id| id.unique_id.clone()) {
                found.push(LinkedUser { user, revision, unique_id });
            }
        }
        Ok(found.pop().filter(|_| found.is_empty()))
    }

    /// The user that a first login creates, without its name.
    pub(super) fn derive_user(self, reader: &Reader<'_>) -> Result<User, FederationError> {
        let domain = self.require_domain(reader, self.mapped.user.domain.as_ref())?;
        let id = external::user_id(&domain, &self.mapped.user.unique_id());
        Ok(User { source: Source::Provider, ..User::minimal(id, domain, String::new()) })
    }

    /// The federated user as it is after the login.
    pub(super) fn resolve_user(
        self,
        reader: &Reader<'_>,
        linked: Option<&LinkedUser>,
    ) -> Result<User, FederationError> {
        let mut user = match linked {
            Some(linked) => linked.user.clone(),
            None => self.admit_user(reader)?,
        };
        check_enabled(reader, &user)?;
        self.check_operator(reader, Actor::User(user.id.clone()), &user.name)?;
        // A user that an administrator has created retains its name.
        if user.source == Source::Provider {
            user.name = choose_name(reader, &user, self.mapped.user.display_name())?;
        }
        if let Some(email) = &self.mapped.user.email {
            user.email = make_printable(email, LONG_NAME_CHARS_MAX);
        }
        Ok(user)
    }

    fn admit_user(self, reader: &Reader<'_>) -> Result<User, FederationError> {
        let unique_id = self.mapped.user.unique_id();
        if unique_id.len() > UNIQUE_ID_BYTES_MAX {
            return Err(Refusal::BadValue { field: "user id", max: UNIQUE_ID_BYTES_MAX }.into());
        }
        let user = self.derive_user(reader)?;
        if find_live::<User>(reader, user.id.as_str())?.is_some() {
            return Err(Refusal::IdTaken(unique_id).into());
        }
        if self.count_users(reader) >= self.records_max() {
            return Err(Refusal::Limit("users of this identity provider").into());
        }
        Ok(user)
    }

    pub(super) fn count_users(self, reader: &Reader<'_>) -> usize {
        reader.count_by(USERS, &Term::Provider(&self.provider.id).text())
    }

    /// The limits of the store apply only to requests with a token, so logins have their own.
    pub(super) fn records_max(self) -> usize {
        usize::try_from(self.identity.settings.get(&keys::FEDERATED_USERS_MAX)).unwrap_or(usize::MAX)
    }

    pub(super) fn resolve_rights(self, reader: &Reader<'_>) -> Result<ResolvedRights, FederationError> {
        let mut resolved = ResolvedRights::default();
        let mut groups = Vec::new();
        for id in &self.mapped.group_ids {
            groups.push(find_live::<Group>(reader, id)?.ok_or_else(|| missing("group", id))?);
        }
        for named in &self.mapped.group_names {
            let domain = self.require_domain(reader, Some(&named.domain))?;
            match find_named::<Group>(reader, NameOf::Group, domain.as_str(), &named.name)? {
                Some(group) => groups.push(group),
                None => resolved.unknown_groups.push(named.name.clone()),
            }
        }
        for group in groups {
            self.check_operator(reader, Actor::Group(group.id.clone()), &group.name)?;
            resolved.rights.insert(MappedRight::Group(group.id));
        }
        for mapped in &self.mapped.projects {
            let domain = self.require_domain(reader, mapped.domain.as_ref())?;
            let project = self.resolve_project(reader, &domain, &mapped.name, &mut resolved.new_projects)?;
            for name in &mapped.roles {
                let role = require_role(reader, &domain, name)?;
                resolved.rights.extend(project.clone().map(|project| MappedRight::Role(project, role)));
            }
        }
        if resolved.rights.len() > RIGHTS_MAX {
            return Err(Refusal::TooManyRights(RIGHTS_MAX).into());
        }
        Ok(resolved)
    }

    /// Any administrator can add a provider, and must not become an operator that way.
    fn check_operator(self, reader: &Reader<'_>, actor: Actor, name: &str) -> Result<(), FederationError> {
        if operator_access::may_map(reader, self.provider, &actor)? {
            Ok(())
        } else {
            Err(Refusal::Operator(name.to_owned()).into())
        }
    }

    /// Adds the project to `new` unless it exists. `None`: it is being deleted.
    fn resolve_project(
        self,
        reader: &Reader<'_>,
        domain: &DomainId,
        name: &str,
        new: &mut Vec<Project>,
    ) -> Result<Option<ProjectId>, FederationError> {
        // A personal project is named after a claim whose case may distinguish two people.
        let is_personal = |project: &Project| {
            project.name.starts_with(PERSONAL_PREFIX) && project.id == external::project_id(domain, &project.name)
        };
        let stored = spelling::find_record::<Project>(reader, NameOf::Project, domain.as_str(), name)?;
        if let Some(project) = stored.filter(|project| project.name == name || !is_personal(project)) {
            return Ok((!project.deleting()).then_some(project.id));
        }
        if let Some(project) = new.iter().find(|it| it.domain == *domain && spelling::is_alike(&it.name, name)) {
            return Ok(Some(project.id.clone()));
        }
        check::name(name, NAME_CHARS_MAX)
            .map_err(|_| Refusal::BadValue { field: "project name", max: NAME_CHARS_MAX })?;
        if reader.count_by(PROJECTS, &Term::Domain(domain.as_str()).text()) + new.len() >= self.records_max() {
            return Err(Refusal::Limit("projects in the domain").into());
        }
        let mut id = external::project_id(domain, name);
        // A renamed project retains the derived id, and is no longer the one that the mapping names.
        if reader.entry(&Project::key_of(&id)).is_some() {
            id = ProjectId::random(&self.identity.world);
        }
        new.push(Project::minimal(id.clone(), domain.clone(), name.to_owned()));
        Ok(Some(id))
    }

    fn require_domain(self, reader: &Reader<'_>, reference: Option<&DomainRef>) -> Result<DomainId, FederationError> {
        let id = match reference {
            None => self.provider.domain.to_string(),
            Some(DomainRef::Id(id)) => id.clone(),
            Some(DomainRef::Name(name)) => NameOf::domain(reader, name)?.ok_or_else(|| missing("domain", name))?,
        };
        Ok(find_live::<Domain>(reader, &id)?.ok_or_else(|| missing("domain", &id))?.id)
    }
}

/// The mapped name, or else that name with a part of the id: a login never takes another user's name.
fn choose_name(reader: &Reader<'_>, user: &User, mapped: &str) -> Result<String, FederationError> {
    let name = make_printable(mapped, LONG_NAME_CHARS_MAX - SUFFIX_DIGITS - 1);
    if name.trim().is_empty() {
        return Err(Refusal::BadValue { field: "user name", max: LONG_NAME_CHARS_MAX }.into());
    }
    for candidate in [name.clone(), format!("{name}-{:.SUFFIX_DIGITS$}", user.id.as_str())] {
        let holder = NameOf::User.find(reader, user.domain.as_str(), &candidate)?;
        // The next start would make the holder of the bootstrap name an administrator.
        if holder.is_none_or(|holder| holder == user.id.as_str()) && !is_bootstrap_name(&user.domain, &candidate) {
            return Ok(candidate);
        }
    }
    Err(Refusal::NameTaken(name).into())
}

/// People often choose these values themselves, and administrators read them in terminals.
fn make_printable(text: &str, chars_max: usize) -> String {
    text.chars().take(chars_max).map(|it| if it.is_control() { char::REPLACEMENT_CHARACTER } else { it }).collect()
}

fn check_enabled(reader: &Reader<'_>, user: &User) -> Result<(), FederationError> {
    let domain = find_live::<Domain>(reader, user.domain.as_str())?;
    let domain = domain.ok_or_else(|| missing("domain", user.domain.as_str()))?;
    if !domain.enabled {
        return Err(Refusal::Disabled { kind: "domain", name: domain.name }.into());
    }
    if !user.enabled {
        return Err(Refusal::Disabled { kind: "user", name: user.name.clone() }.into());
    }
    Ok(())
}

/// A global role, or else one of the project's domain.
fn require_role(reader: &Reader<'_>, domain: &DomainId, name: &str) -> Result<RoleId, FederationError> {
    for owner in [None, Some(domain)] {
        if let Some(role) = find_named::<Role>(reader, NameOf::Role, Role::name_scope(owner), name)? {
            return Ok(role.id);
        }
    }
    Err(missing("role", name).into())
}

fn find_live<R: CascadeDelete>(reader: &Reader<'_>, id: &str) -> Result<Option<R>, DecodeError> {
    Ok(reader.get_by_text::<R>(id)?.map(|(record, _)| record).filter(|record| !record.deleting()))
}

fn find_named<R: CascadeDelete>(
    reader: &Reader<'_>,
    kind: NameOf,
    scope: &str,
    name: &str,
) -> Result<Option<R>, DecodeError> {
    Ok(spelling::find_record::<R>(reader, kind, scope, name)?.filter(|record| !record.deleting()))
}

fn missing(kind: &'static str, name: &str) -> Refusal {
    Refusal::Missing { kind, name: make_printable(name, LONG_NAME_CHARS_MAX) }
}
