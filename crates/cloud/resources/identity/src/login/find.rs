//! Resolves the users, projects, domains and application credentials of a login, by id or by name.

use auth::{DomainId, ProjectId, UserId};
use store::{DecodeError, Reader, Record};

use super::{DomainRef, Ref};
use crate::external::has_directory;
use crate::record::{ApplicationCredential, Domain, NameOf, Project, Source, User};
use crate::spelling;

pub(super) fn default_project(reader: &Reader<'_>, user: &UserId) -> Result<Option<ProjectId>, DecodeError> {
    Ok(reader.get::<User>(user)?.and_then(|(user, _)| user.default_project))
}

pub(super) fn domain(reader: &Reader<'_>, reference: &DomainRef) -> Result<Option<DomainId>, DecodeError> {
    let id = match reference {
        DomainRef::Id(id) => Some(id.clone()),
        DomainRef::Name(name) => NameOf::domain(reader, name)?,
    };
    let found = id.map(|id| reader.get_by_text::<Domain>(&id)).transpose()?.flatten();
    Ok(found.map(|(domain, _)| domain.id))
}

fn find<R: Record>(reader: &Reader<'_>, kind: NameOf, reference: &Ref<DomainRef>) -> Result<Option<R>, DecodeError> {
    match reference {
        Ref::Id(id) => Ok(reader.get_by_text::<R>(id)?.map(|(record, _)| record)),
        Ref::Name(name, within) => domain(reader, within)?
            .map_or(Ok(None), |domain| spelling::find_record(reader, kind, domain.as_str(), name)),
    }
}

pub(super) fn user(reader: &Reader<'_>, reference: &Ref<DomainRef>) -> Result<Option<User>, DecodeError> {
    let Some(user) = find::<User>(reader, NameOf::User, reference)? else { return Ok(None) };
    // The directory may have a person with the exact name, who has no record yet.
    let is_respelled = matches!(reference, Ref::Name(name, _) if *name != user.name);
    let may_hide_person = is_respelled && user.source != Source::Directory && has_directory(reader, &user.domain)?;
    Ok((!may_hide_person).then_some(user))
}

pub(super) fn project(reader: &Reader<'_>, reference: &Ref<DomainRef>) -> Result<Option<ProjectId>, DecodeError> {
    Ok(find::<Project>(reader, NameOf::Project, reference)?.map(|project| project.id))
}

pub(super) fn credential(
    reader: &Reader<'_>,
    reference: &Ref<Ref<DomainRef>>,
) -> Result<Option<ApplicationCredential>, DecodeError> {
    match reference {
        Ref::Id(id) => Ok(reader.get::<ApplicationCredential>(id)?.map(|(found, _)| found)),
        Ref::Name(name, owner) => user(reader, owner)?.map_or(Ok(None), |user| {
            spelling::find_record(reader, NameOf::ApplicationCredential, user.id.as_str(), name)
        }),
    }
}
