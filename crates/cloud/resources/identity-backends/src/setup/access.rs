//! The rights of a provider's or a directory's groups: roles on projects, and the operator role.

use std::collections::{BTreeMap, BTreeSet};

use auth::{DomainId, GroupId, OperatorAccess, ProjectId};
use identity::index::{GROUPS, PROJECTS, ROLES, Term};
use identity::operators::{Operators, find_role};
use identity::record::{
    Actor, Authorization, Domain, Grant, Group, NameOf, OperatorRole, Project, Role, Source, Target,
};
use identity::spelling;
use identity::{Identity, external};
use proto::operator::v1 as wire;
use store::{DecodeError, Reader, Record};

use super::error::SetupError;
use super::policy::{EVERYONE, is_uuid};

/// The most characters in the name of a project or a group.
pub(super) const NAME_CHARS_MAX: usize = 64;
/// The role that administers the whole cloud, on whichever project it is assigned.
pub(super) const ADMIN: &str = "admin";

/// The lines of a response.
#[derive(Default)]
pub(super) struct ChangeLog {
    pub(super) changes: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// Runs a query on the newest state.
pub(super) async fn query<T>(
    identity: &Identity,
    read: impl Fn(&Reader<'_>) -> Result<T, SetupError>,
) -> Result<T, SetupError> {
    identity.query(|reader| Ok(read(reader))).await?
}

/// The domain with this name, in any letter case.
pub(super) fn find_domain(reader: &Reader<'_>, name: &str) -> Result<Option<Domain>, DecodeError> {
    let Some(id) = NameOf::domain(reader, name)? else { return Ok(None) };
    Ok(reader.get_by_text::<Domain>(&id)?.map(|(domain, _)| domain))
}

/// The global role with this name, in any case.
pub(super) fn require_role(reader: &Reader<'_>, name: &str) -> Result<Role, SetupError> {
    let lower_case = NameOf::Role.find_record::<Role>(reader, "", &name.trim().to_lowercase())?;
    spelling::find_record(reader, NameOf::Role, "", name.trim())?.or(lower_case).ok_or_else(|| {
        let global = Term::Domain("").text();
        let mut known: Vec<_> = reader.by::<Role>(ROLES, &global).flatten().map(|(role, _)| role.name).collect();
        known.sort();
        SetupError::UnknownRole { name: name.to_owned(), known }
    })
}

/// The validated names of the groups in a request.
pub(super) fn list_groups(access: Option<&wire::GroupAccess>) -> Result<BTreeSet<String>, SetupError> {
    let Some(access) = access else { return Ok(BTreeSet::new()) };
    let operators = access.operators.iter().chain(&access.read_only_operators);
    if operators.clone().any(|name| name.trim() == EVERYONE) {
        return Err(SetupError::GroupName(EVERYONE.to_owned()));
    }
    let validate = |name: &String| match name.trim() {
        name if name.is_empty() || name.contains(char::is_control) => Err(SetupError::GroupName(name.to_owned())),
        name => Ok(name.to_owned()),
    };
    access.grants.iter().map(|grant| &grant.group).chain(operators).map(validate).collect()
}

/// Rights to assign and to revoke.
pub(super) struct AccessRequest<'a> {
    /// The domain of the groups, which may not exist yet.
    pub(super) domain: &'a DomainId,
    pub(super) domain_name: &'a str,
    /// The provider whose logins may use the operator role.
    pub(super) provider: Option<&'a str>,
    /// An id for each name of [`list_groups`].
    pub(super) groups: &'a BTreeMap<String, GroupId>,
    pub(super) add: Option<&'a wire::GroupAccess>,
    pub(super) remove: Option<&'a wire::GroupAccess>,
}

/// The records that an [`AccessRequest`] changes, each with its description.
#[derive(Default)]
pub(super) struct AccessPlan {
    projects: BTreeMap<ProjectId, Project>,
    grants: BTreeMap<Grant, String>,
    revoked_grants: BTreeMap<Grant, String>,
    operators: BTreeMap<String, OperatorRole>,
    revoked_operators: BTreeMap<Actor, String>,
    warnings: BTreeSet<String>,
}

/// A [`wire::GroupGrant`] with its records.
struct ResolvedGrant {
    grant: Grant,
    project: Project,
    is_admin: bool,
    description: String,
}

impl AccessRequest<'_> {
    pub(super) fn plan(&self, reader: &Reader<'_>) -> Result<AccessPlan, SetupError> {
        let mut plan = AccessPlan::default();
        if let Some(remove) = self.remove {
            self.plan_revocations(reader, remove, &mut plan)?;
        }
        if let Some(add) = self.add {
            self.plan_grants(reader, add, &mut plan)?;
            self.plan_operators(reader, add, &mut plan)?;
        }
        Ok(plan)
    }

    /// An unknown name is a typing error, but an absent right may have been revoked by an earlier attempt.
    fn plan_revocations(
        &self,
        reader: &Reader<'_>,
        remove: &wire::GroupAccess,
        plan: &mut AccessPlan,
    ) -> Result<(), SetupError> {
        for requested in &remove.grants {
            let ResolvedGrant { grant, project, description, .. } = self.resolve(reader, requested)?;
            if reader.entry(&project.key()).is_none() {
                return Err(SetupError::UnknownProject(requested.project.clone()));
            }
            if reader.entry(&grant.key()).is_some() {
                plan.revoked_grants.insert(grant, description);
            } else {
                plan.warnings.insert(format!("there is no grant {description} to revoke"));
            }
        }
        for name in remove.operators.iter().chain(&remove.read_only_operators) {
            let holder = self.get_actor(name);
            if find_role(reader, &holder)?.is_some() {
                plan.revoked_operators.insert(holder, name.clone());
            } else {
                plan.warnings.insert(format!("the group {name} has no operator role to revoke"));
            }
        }
        Ok(())
    }

    fn plan_grants(
        &self,
        reader: &Reader<'_>,
        add: &wire::GroupAccess,
        plan: &mut AccessPlan,
    ) -> Result<(), SetupError> {
        for requested in &add.grants {
            let ResolvedGrant { grant, project, is_admin, description } = self.resolve(reader, requested)?;
            if plan.revoked_grants.contains_key(&grant) {
                return Err(SetupError::Contradiction(requested.group.clone()));
            }
            if is_admin {
                plan.warnings.insert(format!("{description} administers all projects. For one project, use member"));
            }
            if reader.entry(&project.key()).is_none() {
                let name = &project.name;
                if reader.count_by(PROJECTS, &Term::Name(name).text()) > 0 {
                    plan.warnings
                        .insert(format!("another domain has a project {name} too. For that one, write DOMAIN/{name}"));
                }
                plan.projects.insert(project.id.clone(), project);
            }
            if reader.entry(&grant.key()).is_none() {
                plan.grants.insert(grant, description);
            }
        }
        Ok(())
    }

    fn plan_operators(
        &self,
        reader: &Reader<'_>,
        add: &wire::GroupAccess,
        plan: &mut AccessPlan,
    ) -> Result<(), SetupError> {
        let full = add.operators.iter().map(|name| (name, OperatorAccess::Full));
        let read_only = add.read_only_operators.iter().map(|name| (name, OperatorAccess::ReadOnly));
        let mut requested = BTreeMap::new();
        for (name, access) in full.chain(read_only) {
            let holder = self.get_actor(name);
            if requested.insert(holder.clone(), access).is_some_and(|other| other != access) {
                return Err(SetupError::Contradiction(name.clone()));
            }
            // Revoking one kind of the role and assigning the other is a replacement.
            plan.revoked_operators.remove(&holder);
            let stored = find_role(reader, &holder)?;
            let mut providers = stored.as_ref().map(|role| role.providers.clone()).unwrap_or_default();
            providers.extend(self.provider.map(str::to_owned));
            let role = OperatorRole { holder, access, providers };
            if stored.as_ref() != Some(&role) {
                plan.operators.insert(name.clone(), role);
            }
        }
        Ok(())
    }

    fn get_actor(&self, group: &str) -> Actor {
        Actor::Group(self.groups[group.trim()].clone())
    }

    fn resolve(&self, reader: &Reader<'_>, requested: &wire::GroupGrant) -> Result<ResolvedGrant, SetupError> {
        let role = require_role(reader, &requested.role)?;
        let project = self.resolve_project(reader, requested.project.trim())?;
        Ok(ResolvedGrant {
            description: format!("{}={}@{}", requested.group, role.name, requested.project),
            is_admin: role.name == ADMIN,
            grant: Grant {
                actor: self.get_actor(&requested.group),
                target: Target::Project(project.id.clone()),
                role: role.id,
            },
            project,
        })
    }

    /// The stored project, or the one to create.
    fn resolve_project(&self, reader: &Reader<'_>, text: &str) -> Result<Project, SetupError> {
        let unknown = || SetupError::UnknownProject(text.to_owned());
        if let Some(project) = spelling::find_record(reader, NameOf::Project, self.domain.as_str(), text)? {
            return Ok(project);
        }
        if let Some((project, _)) = reader.get_by_text::<Project>(&text)? {
            return Ok(project);
        }
        let name = text.split_once('/').map_or(text, |(_, name)| name);
        let domain = match text.split_once('/').filter(|(domain, _)| !domain.eq_ignore_ascii_case(self.domain_name)) {
            Some((domain, _)) => find_domain(reader, domain)?.ok_or_else(unknown)?.id,
            None => self.domain.clone(),
        };
        if let Some(project) = spelling::find_record(reader, NameOf::Project, domain.as_str(), name)? {
            return Ok(project);
        }
        if is_uuid(text) {
            return Err(unknown());
        }
        let is_plain = name.trim() == name && !name.contains(|letter: char| letter == ',' || letter.is_control());
        if !is_plain || !(1..=NAME_CHARS_MAX).contains(&name.chars().count()) {
            return Err(SetupError::ProjectName(name.to_owned()));
        }
        let id = external::project_id(&domain, name);
        match reader.get::<Project>(&id)? {
            Some((renamed, _)) => Err(SetupError::RenamedProject { old: name.to_owned(), new: renamed.name }),
            None => Ok(Project::minimal(id, domain, name.to_owned())),
        }
    }
}

impl AccessPlan {
    /// Whether the group has a stored right that is not revoked.
    pub(super) fn retains_rights(&self, reader: &Reader<'_>, group: &GroupId) -> Result<bool, DecodeError> {
        let holder = Actor::Group(group.clone());
        let revoked = self.revoked_grants.keys().filter(|grant| grant.actor == holder).count();
        let is_operator = find_role(reader, &holder)?.is_some() && !self.revoked_operators.contains_key(&holder);
        Ok(is_operator || reader.count(holder.grants()) > revoked)
    }

    /// Any `admin` can join a group until it has the operator role, and must not get the role with it.
    pub(super) async fn refuse_foreign_members(
        &self,
        identity: &Identity,
        domain: &DomainId,
    ) -> Result<(), SetupError> {
        for (name, role) in &self.operators {
            let Actor::Group(group) = &role.holder else { continue };
            let members = ignore_missing(identity.members(group.as_str()).await)?;
            for user in members {
                let authorization = query(identity, |reader| Ok(reader.get::<Authorization>(&user.id)?)).await?;
                let is_mapped = authorization.is_some_and(|(it, _)| it.groups().any(|mapped| mapped == group));
                if user.domain != *domain || !(is_mapped || user.source == Source::Directory) {
                    return Err(SetupError::ForeignMember { group: name.clone(), user: user.name });
                }
            }
        }
        Ok(())
    }

    /// Applies the plan. The domain and the groups must exist.
    pub(super) async fn apply(&self, identity: &Identity, log: &mut ChangeLog) -> Result<(), SetupError> {
        for (grant, description) in &self.revoked_grants {
            ignore_missing(identity.revoke_grant(grant).await)?;
            log.changes.push(format!("revoked {description}"));
        }
        for project in self.projects.values() {
            identity.create_project(project.clone()).await?;
            log.changes.push(format!("created the project {}", project.name));
        }
        for (grant, description) in &self.grants {
            identity.grant(grant).await?;
            log.changes.push(format!("granted {description}"));
        }
        for (name, role) in &self.operators {
            Operators::new(identity).add(role).await?;
            log.changes.push(format!("granted the {} operator role to {name}", role.access.as_str()));
        }
        // Last, because the caller may need this role to repeat an interrupted request.
        for (holder, name) in &self.revoked_operators {
            Operators::new(identity).remove(holder).await?;
            log.changes.push(format!("revoked the operator role of {name}"));
        }
        log.warnings.extend(self.warnings.clone());
        Ok(())
    }
}

/// Accepts that a record is absent.
pub(super) fn ignore_missing<T: Default>(result: Result<T, identity::Error>) -> Result<T, identity::Error> {
    if matches!(result, Err(identity::Error::NotFound { .. })) { Ok(T::default()) } else { result }
}

/// The rights of a domain's groups, as a request would name them. `names` overrides the names of their records.
pub(super) fn describe_access(
    reader: &Reader<'_>,
    domain: &DomainId,
    names: &BTreeMap<GroupId, String>,
) -> Result<wire::GroupAccess, DecodeError> {
    let mut access = wire::GroupAccess::default();
    for found in reader.by::<Group>(GROUPS, &Term::Domain(domain.as_str()).text()) {
        let group = found?.0;
        let name = names.get(&group.id).unwrap_or(&group.name);
        let holder = Actor::Group(group.id.clone());
        for (_, entry) in reader.range(holder.grants()) {
            let grant = Grant::decode_entry(entry)?.0;
            let Some((role, _)) = reader.get::<Role>(&grant.role)? else { continue };
            let project = describe_target(reader, domain, &grant.target)?;
            access.grants.push(wire::GroupGrant { group: name.clone(), role: role.name, project });
        }
        match find_role(reader, &holder)?.map(|role| role.access) {
            Some(OperatorAccess::Full) => access.operators.push(name.clone()),
            Some(OperatorAccess::ReadOnly) => access.read_only_operators.push(name.clone()),
            None => {}
        }
    }
    access.grants.sort_by_cached_key(|grant| [grant.group.clone(), grant.project.clone(), grant.role.clone()]);
    access.operators.sort();
    access.read_only_operators.sort();
    Ok(access)
}

/// Only `openstack role add` assigns roles on other targets than a project.
fn describe_target(reader: &Reader<'_>, own: &DomainId, target: &Target) -> Result<String, DecodeError> {
    Ok(match target {
        Target::Project(id) => match reader.get::<Project>(id)? {
            Some((project, _)) if project.domain == *own => project.name,
            Some((project, _)) => format!("{}/{}", read_domain_name(reader, &project.domain)?, project.name),
            None => id.to_string(),
        },
        Target::Domain(id) => format!("(domain {})", read_domain_name(reader, id)?),
        Target::ProjectsOf(id) => format!("(all projects of {})", read_domain_name(reader, id)?),
        Target::ProjectsBelow(id) => format!("(all projects below {id})"),
        Target::System => "(system)".to_owned(),
    })
}

/// The domain's name, or its id if it was deleted.
pub(super) fn read_domain_name(reader: &Reader<'_>, id: &DomainId) -> Result<String, DecodeError> {
    Ok(reader.get::<Domain>(id)?.map_or_else(|| id.to_string(), |(domain, _)| domain.name))
}
