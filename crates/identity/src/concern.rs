//! Whether a change of projects, roles or groups concerns a user who works in a project. It is told by the key, which a removal has too.

use store::{DecodeError, Key, Reader, Record};

use crate::name::{GroupId, ProjectId, UserId};
use crate::record::{Actor, Grant, Membership, Project, Target};
use crate::rights::{actors_of, grants_of, held_at, sources_of};

/// Whether the record with `key` has a part in which projects `user` has, or in who is in `project`. No other record has.
pub fn concerns(reader: &Reader<'_>, key: &Key, user: &UserId, project: &ProjectId) -> Result<bool, DecodeError> {
    let text = key.to_text();
    let places = || sources_of(reader, &Target::Project(project.clone()));
    if let Some(id) = text.strip_prefix(Grant::TABLE) {
        let behind_actor = id.splitn(3, '/').nth(2).unwrap_or_default();
        let is_here = places()?.iter().any(|place| behind_actor.starts_with(&format!("{}/", place.part())));
        return Ok(is_here || actors_of(reader, user)?.iter().any(|actor| actor.grants().contains(key)));
    }
    if let Some(id) = text.strip_prefix(Membership::TABLE) {
        let Some(Ok(group)) = id.split('/').nth(1).map(str::parse::<GroupId>) else { return Ok(false) };
        let group = Actor::Group(group);
        let is_here = places()?.iter().any(|place| reader.range(group.grants_at(place)).next().is_some());
        return Ok(is_here || Membership::of(user).contains(key));
    }
    let Some(Ok(other)) = text.strip_prefix(Project::TABLE).map(str::parse::<ProjectId>) else { return Ok(false) };
    if reader.entry(key).is_none() {
        // Roles in it went with it, and that is told. What it inherited cannot be seen any more.
        return Ok(grants_of(reader, user)?.iter().any(|grant| grant.target.is_inherited()));
    }
    Ok(!held_at(reader, user, &Target::Project(other))?.is_empty())
}
