//! The user, groups and roles that a login would have, for the commands that test a set-up.

use std::collections::BTreeSet;

use auth::{DomainId, GroupId, ProjectId, UserId};
use store::{DecodeError, Key, Reader, Record};

use super::error::FederationError;
use super::resolve::{ResolvedRights, Resolver};
use crate::mapping::UserType;
use crate::record::{Actor, Authorization, Domain, Grant, Group, MappedRight, Project, Role, Target, User};
use crate::rights;

/// The state after a login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preview {
    /// The user.
    pub user: User,
    /// Whether the login creates it.
    pub is_new: bool,
    /// All of its groups, also those that an administrator has added it to.
    pub groups: Vec<Group>,
    /// The mapped names of groups that do not exist.
    pub unknown_groups: Vec<String>,
    /// The names of the projects that the login creates.
    pub new_projects: Vec<String>,
    /// Its role assignments on enabled targets, without implied roles.
    pub roles: Vec<PreviewRole>,
}

/// A role assignment, with names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreviewRole {
    /// The name of the role.
    pub role: String,
    /// Its scope.
    pub target: Target,
    /// That scope in words, such as `project corp/web`.
    pub target_name: String,
    /// The name of the group that has the role; `None`: the user itself has it.
    pub group: Option<String>,
}

pub(super) fn build(reader: &Reader<'_>, resolver: Resolver<'_>) -> Result<Preview, FederationError> {
    let mut resolved = ResolvedRights::default();
    let user = match resolver.mapped.user.kind {
        UserType::Local => resolver.find_local_user(reader)?,
        UserType::Ephemeral => {
            resolved = resolver.resolve_rights(reader)?;
            resolver.resolve_user(reader, resolver.find_linked_user(reader)?.as_ref())?
        }
    };
    // The login replaces the rights of the previous one.
    let previous = reader.get::<Authorization>(&user.id)?.map(|(it, _)| it.rights).unwrap_or_default();
    let mut group_ids: BTreeSet<GroupId> = rights::groups_of(reader, &user.id)?.into_iter().collect();
    group_ids.retain(|group| !previous.contains(&MappedRight::Group(group.clone())));
    let previous: BTreeSet<Key> = previous.iter().map(|right| right.key(&user.id)).collect();
    let actor = Actor::User(user.id.clone());
    let mut grants = read_grants(reader, &actor)?;
    grants.retain(|grant| !previous.contains(&grant.key()));
    for right in resolved.rights {
        match right {
            MappedRight::Group(group) => group_ids.insert(group),
            MappedRight::Role(project, role) => {
                grants.insert(Grant { actor: actor.clone(), target: Target::Project(project), role })
            }
        };
    }
    let mut groups = Vec::new();
    for id in &group_ids {
        groups.extend(reader.get::<Group>(id)?.map(|(group, _)| group));
    }
    Ok(Preview {
        is_new: reader.entry(&user.key()).is_none(),
        roles: describe_roles(reader, grants, &groups, &resolved.new_projects)?,
        user,
        groups,
        unknown_groups: resolved.unknown_groups,
        new_projects: resolved.new_projects.into_iter().map(|project| project.name).collect(),
    })
}

/// The role assignments of `user` itself and of `groups`, on enabled targets.
pub fn preview_roles(reader: &Reader<'_>, user: &UserId, groups: &[Group]) -> Result<Vec<PreviewRole>, DecodeError> {
    describe_roles(reader, read_grants(reader, &Actor::User(user.clone()))?, groups, &[])
}

fn read_grants(reader: &Reader<'_>, actor: &Actor) -> Result<BTreeSet<Grant>, DecodeError> {
    reader.range(actor.grants()).map(|(_, entry)| Ok(Grant::decode_entry(entry)?.0)).collect()
}

fn describe_roles(
    reader: &Reader<'_>,
    direct: BTreeSet<Grant>,
    groups: &[Group],
    new_projects: &[Project],
) -> Result<Vec<PreviewRole>, DecodeError> {
    let mut roles = Vec::new();
    let mut describe = |grants: BTreeSet<Grant>, group: Option<&String>| -> Result<(), DecodeError> {
        for grant in grants {
            if let Some((role, _)) = reader.get::<Role>(&grant.role)?
                && let Some(target_name) = describe_target(reader, &grant.target, new_projects)?
            {
                roles.push(PreviewRole { role: role.name, target: grant.target, target_name, group: group.cloned() });
            }
        }
        Ok(())
    };
    describe(direct, None)?;
    for group in groups {
        describe(read_grants(reader, &Actor::Group(group.id.clone()))?, Some(&group.name))?;
    }
    Ok(roles)
}

/// `None`: no token can have this scope.
fn describe_target(
    reader: &Reader<'_>,
    target: &Target,
    new_projects: &[Project],
) -> Result<Option<String>, DecodeError> {
    let name_domain = |id: &DomainId| -> Result<Option<String>, DecodeError> {
        Ok(reader.get::<Domain>(id)?.filter(|(domain, _)| domain.enabled).map(|(domain, _)| domain.name))
    };
    let name_project = |id: &ProjectId| -> Result<Option<String>, DecodeError> {
        let stored = reader.get::<Project>(id)?.map(|(project, _)| project);
        let found = stored.iter().chain(new_projects).find(|project| project.id == *id && project.enabled);
        let Some(project) = found else { return Ok(None) };
        Ok(name_domain(&project.domain)?.map(|domain| format!("{domain}/{}", project.name)))
    };
    Ok(match target {
        Target::Project(id) => name_project(id)?.map(|name| format!("project {name}")),
        Target::ProjectsBelow(id) => name_project(id)?.map(|name| format!("projects below {name}")),
        Target::Domain(id) => name_domain(id)?.map(|name| format!("domain {name}")),
        Target::ProjectsOf(id) => name_domain(id)?.map(|name| format!("projects of domain {name}")),
        Target::System => Some("the system".to_owned()),
    })
}
