//! Whether a change of projects, roles or groups affects a user in a project. Only the key is examined, so deletions
//! are covered too.

use auth::{GroupId, ProjectId, UserId};
use store::{DecodeError, Key, Reader, Record};

use crate::record::{Actor, Grant, Membership, Project, Target};
use crate::rights::{actors_of, all_roles_at, grants_of, sources_of};

/// Whether the record with `key` affects the projects of `user` or the members of `project`.
pub fn concerns(reader: &Reader<'_>, key: &Key, user: &UserId, project: &ProjectId) -> Result<bool, DecodeError> {
    let text = key.to_text();
    let targets = || sources_of(reader, &Target::Project(project.clone()));
    if let Some(id) = text.strip_prefix(Grant::TABLE) {
        let after_actor = id.splitn(3, '/').nth(2).unwrap_or_default();
        let affects_project = targets()?.iter().any(|target| after_actor.starts_with(&format!("{}/", target.part())));
        return Ok(affects_project || actors_of(reader, user)?.iter().any(|actor| actor.grants().contains(key)));
    }
    if let Some(id) = text.strip_prefix(Membership::TABLE) {
        let Some(Ok(group)) = id.split('/').nth(1).map(str::parse::<GroupId>) else { return Ok(false) };
        let group = Actor::Group(group);
        let affects_project = targets()?.iter().any(|target| reader.range(group.grants_at(target)).next().is_some());
        return Ok(affects_project || Membership::of(user).contains(key));
    }
    let Some(Ok(other)) = text.strip_prefix(Project::TABLE).map(str::parse::<ProjectId>) else { return Ok(false) };
    if reader.entry(key).is_none() {
        // Its role assignments were deleted with it and are reported separately. Its inherited roles can no longer be
        // determined.
        return Ok(grants_of(reader, user)?.iter().any(|grant| grant.target.is_inherited()));
    }
    Ok(!all_roles_at(reader, user, &Target::Project(other))?.is_empty())
}
