//! Resolves the users, projects, domains and application credentials of a login, by id or by name.

use auth::{DomainId, ProjectId, UserId};
use store::{DecodeError, Reader, Record};

use super::{DomainRef, Ref};
use crate::record::{ApplicationCredential, Domain, NameOf, Project, User};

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
    let id = match reference {
        Ref::Id(id) => Some(id.clone()),
        Ref::Name(name, within) => match domain(reader, within)? {
            Some(domain) => kind.find(reader, domain.as_str(), name)?,
            None => None,
        },
    };
    Ok(id.map(|id| reader.get_by_text::<R>(&id)).transpose()?.flatten().map(|(record, _)| record))
}

pub(super) fn user(reader: &Reader<'_>, reference: &Ref<DomainRef>) -> Result<Option<User>, DecodeError> {
    find(reader, NameOf::User, reference)
}

pub(super) fn project(reader: &Reader<'_>, reference: &Ref<DomainRef>) -> Result<Option<ProjectId>, DecodeError> {
    Ok(find::<Project>(reader, NameOf::Project, reference)?.map(|project| project.id))
}

pub(super) fn credential(
    reader: &Reader<'_>,
    reference: &Ref<Ref<DomainRef>>,
) -> Result<Option<ApplicationCredential>, DecodeError> {
    let id = match reference {
        Ref::Id(id) => Some(id.clone()),
        Ref::Name(name, owner) => match user(reader, owner)? {
            Some(user) => NameOf::ApplicationCredential.find(reader, user.id.as_str(), name)?,
            None => None,
        },
    };
    Ok(id.map(|id| reader.get::<ApplicationCredential>(&id)).transpose()?.flatten().map(|(found, _)| found))
}
