//! Privilege escalation checks for domain managers. Pure reads of role assignments.
//!
//! The role `admin` on a project or on the system administers the whole cloud, as in every OpenStack cloud; on a domain
//! it manages only that domain. So a domain manager must neither assign that role nor take over a user that has it.

use std::collections::BTreeSet;

use auth::{DomainId, ProjectId, RoleId, UserId};
use config::{Settings, keys};
use store::{DecodeError, Reader, Record};

use crate::index::{TRUSTS, TrustTerm};
use crate::record::{Actor, DEFAULT_DOMAIN, Grant, NameOf, Project, Role, Target, Trust, User};
use crate::rights;

/// The role that administers the cloud or, when assigned on a domain, that domain.
pub const ADMIN: &str = "admin";
/// The role that manages a domain.
pub const MANAGER: &str = "manager";
/// The role of the cloud's other services.
pub const SERVICE: &str = "service";
/// The roles that a domain manager may always assign and revoke in the domain.
const MANAGED_ROLES: [&str; 3] = [MANAGER, "member", "reader"];

/// The names of the roles that a domain manager may assign and revoke: the standard ones, and those that the operator
/// has added.
pub(crate) fn managed_roles(settings: &Settings) -> BTreeSet<String> {
    let mut names = settings.get(&keys::DOMAIN_ROLES).into_names();
    names.extend(MANAGED_ROLES.map(str::to_owned));
    names
}

/// Whether this is the bootstrap user or project. Every start creates both if missing, and assigns that user `admin` on
/// that project.
pub fn is_bootstrap_name(domain: &DomainId, name: &str) -> bool {
    domain.as_str() == DEFAULT_DOMAIN && name == ADMIN
}

/// The bootstrap project, which owns the shared network and the first image.
pub(crate) fn bootstrap_project(reader: &Reader<'_>) -> Result<Option<ProjectId>, DecodeError> {
    Ok(NameOf::Project.find(reader, DEFAULT_DOMAIN, ADMIN)?.and_then(|id| id.parse().ok()))
}

/// The targets whose role assignments apply to the bootstrap project.
pub fn bootstrap_project_targets(reader: &Reader<'_>) -> Result<Vec<Target>, DecodeError> {
    match bootstrap_project(reader)? {
        Some(project) => rights::sources_of(reader, &Target::Project(project)),
        None => Ok(Vec::new()),
    }
}

/// Whether `user` is a cloud administrator, regardless of token scope: it has `admin` on the system or on the bootstrap
/// project.
pub(crate) fn administers_cloud(reader: &Reader<'_>, user: &UserId) -> Result<bool, DecodeError> {
    let project = bootstrap_project(reader)?.map(Target::Project);
    for target in std::iter::once(Target::System).chain(project) {
        if rights::roles_at(reader, user, &target)?.values().any(|role| role.name == ADMIN) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a domain manager may assign this role: it must be one of `managed` and imply no broader role.
pub fn is_managed(reader: &Reader<'_>, role: &Role, managed: &BTreeSet<String>) -> Result<bool, DecodeError> {
    let is_named = role.domain.is_none() && managed.contains(&role.name);
    Ok(is_named && !names(reader, [role.id.clone()].into())?.iter().any(|name| name == ADMIN || name == SERVICE))
}

/// Whether `actor` has rights that a manager of `domain` must not gain: over the cloud or the bootstrap project, or any
/// role in another domain or its projects.
pub fn is_privileged_outside(reader: &Reader<'_>, actor: &Actor, domain: &DomainId) -> Result<bool, DecodeError> {
    let grants = match actor {
        Actor::User(user) => rights::grants_of(reader, user)?,
        Actor::Group(_) => {
            let grants = reader.range(actor.grants()).map(|(_, entry)| Ok(Grant::decode_entry(entry)?.0));
            grants.collect::<Result<_, DecodeError>>()?
        }
    };
    let own = bootstrap_project_targets(reader)?;
    for Grant { target, role, .. } in grants {
        let names = names(reader, [role].into())?;
        let has = |name: &str| names.iter().any(|other| other == name);
        let reaches = match &target {
            Target::System => true,
            Target::Domain(other) => other != domain,
            Target::ProjectsOf(other) => other != domain || has(ADMIN) || own.contains(&target),
            Target::Project(project) | Target::ProjectsBelow(project) => {
                is_foreign(reader, project, domain)? || has(ADMIN) || own.contains(&target)
            }
        };
        if reaches || has(SERVICE) {
            return Ok(true);
        }
    }
    match actor {
        Actor::User(user) => has_privileged_trust(reader, user, domain),
        Actor::Group(_) => Ok(false),
    }
}

/// Whether `project` belongs to a domain other than `domain`.
fn is_foreign(reader: &Reader<'_>, project: &ProjectId, domain: &DomainId) -> Result<bool, DecodeError> {
    Ok(reader.get::<Project>(project)?.is_some_and(|(project, _)| project.domain != *domain))
}

/// Whether a trust delegates such rights to `user`, or lets it impersonate a user of another domain.
fn has_privileged_trust(reader: &Reader<'_>, user: &UserId, domain: &DomainId) -> Result<bool, DecodeError> {
    let own = bootstrap_project(reader)?;
    for found in reader.by::<Trust>(TRUSTS, &TrustTerm::Trustee(user).text()) {
        let (trust, _) = found?;
        let impersonated = reader.get::<User>(&trust.trustor)?.filter(|_| trust.impersonation);
        if is_foreign(reader, &trust.project, domain)? || impersonated.is_some_and(|(user, _)| user.domain != *domain) {
            return Ok(true);
        }
        let delegated = names(reader, trust.roles.into_iter().collect())?;
        if own.as_ref() == Some(&trust.project) || delegated.iter().any(|name| name == ADMIN || name == SERVICE) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The names of the global roles among `roles` and the roles that they imply.
pub(crate) fn names(reader: &Reader<'_>, roles: BTreeSet<RoleId>) -> Result<Vec<String>, DecodeError> {
    let mut names = Vec::new();
    for id in rights::closure(reader, roles)? {
        let role = reader.get::<Role>(&id)?.map(|(role, _)| role);
        names.extend(role.filter(|role| role.domain.is_none() && !role.deleting).map(|role| role.name));
    }
    Ok(names)
}
