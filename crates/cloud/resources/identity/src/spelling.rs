//! Names in another letter case, which Keystone's usual databases match. An exact match always takes precedence.

use std::collections::BTreeSet;

use store::{DecodeError, Reader, Record};

use crate::index::{CREDENTIALS_BY_USER, GROUPS, PROJECTS, ROLES, Term, USERS};
use crate::record::{ApplicationCredential, Domain, Group, NameOf, Project, Role, User};

/// Whether two names differ at most in case. Both directions are compared, since the Kelvin sign becomes a `k` in lower case.
pub fn is_alike(one: &str, other: &str) -> bool {
    one.to_lowercase() == other.to_lowercase() && one.to_uppercase() == other.to_uppercase()
}

/// The stored spelling of `name`, if there is exactly one. Without a `scope` it searches all domains, and the global roles.
pub fn find(reader: &Reader<'_>, kind: NameOf, scope: Option<&str>, name: &str) -> Result<Option<String>, DecodeError> {
    let term = Term::Name(name).text();
    let is_in_scope = |domain: &auth::DomainId| scope.is_none_or(|scope| scope == domain.as_str());
    let mut names = match kind {
        NameOf::Project => collect(reader, PROJECTS, &term, |it: Project| is_in_scope(&it.domain).then_some(it.name))?,
        NameOf::User => collect(reader, USERS, &term, |it: User| is_in_scope(&it.domain).then_some(it.name))?,
        NameOf::Group => collect(reader, GROUPS, &term, |it: Group| is_in_scope(&it.domain).then_some(it.name))?,
        NameOf::Role => {
            collect(reader, ROLES, &Term::Domain(scope.unwrap_or_default()).text(), |it: Role| Some(it.name))?
        }
        NameOf::ApplicationCredential => {
            collect(reader, CREDENTIALS_BY_USER, scope.unwrap_or_default(), |it: ApplicationCredential| Some(it.name))?
        }
        NameOf::Domain => {
            let domain = NameOf::domain(reader, name)?.map(|id| reader.get_by_text::<Domain>(&id)).transpose()?;
            return Ok(domain.flatten().map(|(domain, _)| domain.name));
        }
        NameOf::RegisteredLimit | NameOf::FederatedUser => BTreeSet::new(),
    };
    names.retain(|stored| is_alike(stored, name));
    Ok(names.pop_first().filter(|_| names.is_empty()))
}

/// The record that has `name` within `scope`, or else the only one that has it in another case.
pub fn find_record<R: Record>(
    reader: &Reader<'_>,
    kind: NameOf,
    scope: &str,
    name: &str,
) -> Result<Option<R>, DecodeError> {
    if let Some(exact) = kind.find_record(reader, scope, name)? {
        return Ok(Some(exact));
    }
    find(reader, kind, Some(scope), name)?.map_or(Ok(None), |stored| kind.find_record(reader, scope, &stored))
}

fn collect<R: Record>(
    reader: &Reader<'_>,
    index: &'static str,
    term: &str,
    select: impl Fn(R) -> Option<String>,
) -> Result<BTreeSet<String>, DecodeError> {
    reader.by::<R>(index, term).filter_map(|found| found.map(|(record, _)| select(record)).transpose()).collect()
}
