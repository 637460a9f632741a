//! A user's effective roles: pure reads of grants, groups, implied roles and inherited roles.

use std::collections::{BTreeMap, BTreeSet};

use auth::{GroupId, RoleId, UserId};
use store::{DecodeError, Reader, Record};

use crate::record::{Actor, Grant, Implication, Membership, Project, Role, Target};

/// Roles by id.
pub type Roles = BTreeMap<RoleId, Role>;

/// The groups of `user`.
pub fn groups_of(reader: &Reader<'_>, user: &UserId) -> Result<Vec<GroupId>, DecodeError> {
    let memberships = reader.range(Membership::of(user)).map(|(_, entry)| Membership::decode_entry(entry));
    memberships.map(|found| found.map(|(membership, _)| membership.group)).collect()
}

/// All grants of `user` on any target, direct or through a group.
pub fn grants_of(reader: &Reader<'_>, user: &UserId) -> Result<Vec<Grant>, DecodeError> {
    let mut grants = Vec::new();
    for actor in actors_of(reader, user)? {
        for (_, entry) in reader.range(actor.grants()) {
            grants.push(Grant::decode_entry(entry)?.0);
        }
    }
    Ok(grants)
}

pub(crate) fn actors_of(reader: &Reader<'_>, user: &UserId) -> Result<Vec<Actor>, DecodeError> {
    let groups = groups_of(reader, user)?.into_iter().map(Actor::Group);
    Ok(std::iter::once(Actor::User(user.clone())).chain(groups).collect())
}

/// The grant targets that apply at `target`: itself and, for a project, the inheritable targets of its ancestors and
/// domain.
pub fn sources_of(reader: &Reader<'_>, target: &Target) -> Result<Vec<Target>, DecodeError> {
    let mut sources = vec![target.clone()];
    let Target::Project(id) = target else { return Ok(sources) };
    let mut project = reader.get::<Project>(id)?.map(|(project, _)| project);
    sources.extend(project.iter().map(|project| Target::ProjectsOf(project.domain.clone())));
    // Parents are older than their children, so this terminates.
    while let Some(above) = project.and_then(|project| project.parent) {
        project = reader.get::<Project>(&above)?.map(|(project, _)| project);
        sources.push(Target::ProjectsBelow(above));
    }
    Ok(sources)
}

/// All roles of `user` at `target`, including domain-specific ones: direct, through groups, inherited, and implied.
pub fn all_roles_at(reader: &Reader<'_>, user: &UserId, target: &Target) -> Result<Roles, DecodeError> {
    let (actors, sources) = (actors_of(reader, user)?, sources_of(reader, target)?);
    let mut granted = BTreeSet::new();
    for (actor, source) in actors.iter().flat_map(|actor| sources.iter().map(move |source| (actor, source))) {
        for (_, entry) in reader.range(actor.grants_at(source)) {
            granted.insert(Grant::decode_entry(entry)?.0.role);
        }
    }
    let mut roles = Roles::new();
    for id in closure(reader, granted)? {
        // A role that is being deleted confers no rights.
        if let Some((role, _)) = reader.get::<Role>(&id)?
            && !role.deleting
        {
            roles.insert(id, role);
        }
    }
    Ok(roles)
}

/// The roles of `user` at `target` that confer rights. A domain-specific role counts only through the roles that it
/// implies.
pub fn roles_at(reader: &Reader<'_>, user: &UserId, target: &Target) -> Result<Roles, DecodeError> {
    let mut roles = all_roles_at(reader, user, target)?;
    roles.retain(|_, role| role.domain.is_none());
    Ok(roles)
}

/// `roles` and all roles that they imply.
pub fn closure(reader: &Reader<'_>, roles: BTreeSet<RoleId>) -> Result<BTreeSet<RoleId>, DecodeError> {
    let mut open: Vec<RoleId> = roles.iter().cloned().collect();
    let mut all = roles;
    while let Some(prior) = open.pop() {
        for (_, entry) in reader.range(Implication::of(&prior)) {
            let implied = Implication::decode_entry(entry)?.0.implied;
            if all.insert(implied.clone()) {
                open.push(implied);
            }
        }
    }
    Ok(all)
}
