//! The holders of the operator role, by the names that people use. Pure.

use std::collections::BTreeSet;

use auth::DomainId;
use store::{DecodeError, Reader};

use crate::error::Error;
use crate::index::{GROUPS, Term, USERS};
use crate::record::{Actor, Domain, Group, NameOf, OperatorRole, User};

/// A user or a group, as an operator names it.
#[derive(Clone, Debug, Default)]
pub struct HolderName {
    /// Its name, `NAME@DOMAIN`, or its id.
    pub name: String,
    /// The name or id of its domain; empty: any.
    pub domain: String,
    /// Whether it is a group.
    pub is_group: bool,
}

/// A role with the names of its holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The record.
    pub role: OperatorRole,
    /// The holder's name.
    pub name: String,
    /// The name of the holder's domain.
    pub domain: String,
}

/// The attributes that users and groups share.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Holder {
    actor: Actor,
    name: String,
    domain: DomainId,
}

impl From<User> for Holder {
    fn from(user: User) -> Holder {
        Holder { actor: Actor::User(user.id), name: user.name, domain: user.domain }
    }
}

impl From<Group> for Holder {
    fn from(group: Group) -> Holder {
        Holder { actor: Actor::Group(group.id), name: group.name, domain: group.domain }
    }
}

impl Holder {
    fn name_domain(&self, reader: &Reader<'_>) -> Result<String, DecodeError> {
        Ok(reader.get::<Domain>(&self.domain)?.map_or_else(|| self.domain.to_string(), |(domain, _)| domain.name))
    }
}

impl Assignment {
    pub(super) fn describe(reader: &Reader<'_>, role: OperatorRole) -> Result<Assignment, DecodeError> {
        let holder = match &role.holder {
            Actor::User(id) => reader.get::<User>(id)?.map(|(user, _)| Holder::from(user)),
            Actor::Group(id) => reader.get::<Group>(id)?.map(|(group, _)| Holder::from(group)),
        };
        let domain = holder.as_ref().map(|holder| holder.name_domain(reader)).transpose()?.unwrap_or_default();
        Ok(Assignment { role, name: holder.map(|holder| holder.name).unwrap_or_default(), domain })
    }
}

impl HolderName {
    /// The only user or group that it can mean. No reading of a name is preferred: an administrator could create a user
    /// that shadows the intended one.
    pub(super) fn resolve(&self, reader: &Reader<'_>) -> Result<Actor, Error> {
        let name = self.name.trim();
        if let Some(holder) = self.find_by_id(reader, name)? {
            return Ok(holder);
        }
        let mut found = self.find_by_name(reader, name, self.domain.trim())?;
        if self.domain.is_empty()
            && let Some((short_name, domain)) = name.rsplit_once('@')
        {
            found.extend(self.find_by_name(reader, short_name, domain)?);
        }
        if found.len() > 1 {
            let describe = |holder: &Holder| Ok(format!("{} in {:?}", holder.actor.id(), holder.name_domain(reader)?));
            let choices = found.iter().take(10).map(describe).collect::<Result<Vec<_>, DecodeError>>()?.join(", ");
            return Err(Error::Invalid(format!("{name:?} is ambiguous: {choices}. Add --domain, or use the id")));
        }
        let location = if self.domain.is_empty() { String::new() } else { format!(" in the domain {:?}", self.domain) };
        found.pop_first().map(|holder| holder.actor).ok_or_else(|| {
            Error::Invalid(match self.is_group {
                true => format!("there is no group {name:?}{location}. `openstack group list` shows the groups"),
                false => format!(
                    "there is no user {name:?}{location}. Write NAME or NAME@DOMAIN in the exact letter case. \
                 A provider's user exists after its first login, and a group needs \
                 --group"
                ),
            })
        })
    }

    fn find_by_id(&self, reader: &Reader<'_>, id: &str) -> Result<Option<Actor>, DecodeError> {
        Ok(match self.is_group {
            true => reader.get_by_text::<Group>(&id)?.map(|(group, _)| Actor::Group(group.id)),
            false => reader.get_by_text::<User>(&id)?.map(|(user, _)| Actor::User(user.id)),
        })
    }

    fn find_by_name(&self, reader: &Reader<'_>, name: &str, domain: &str) -> Result<BTreeSet<Holder>, DecodeError> {
        let term = Term::Name(name).text();
        let found: Result<BTreeSet<Holder>, DecodeError> = match self.is_group {
            true => reader.by::<Group>(GROUPS, &term).map(|group| Ok(Holder::from(group?.0))).collect(),
            false => reader.by::<User>(USERS, &term).map(|user| Ok(Holder::from(user?.0))).collect(),
        };
        let mut found = found?;
        if !domain.is_empty() {
            let named = NameOf::domain(reader, domain)?;
            found.retain(|holder| [Some(domain), named.as_deref()].contains(&Some(holder.domain.as_str())));
        }
        let has_exact = found.iter().any(|holder| holder.name == name);
        found.retain(
            |holder| if has_exact { holder.name == name } else { crate::spelling::is_alike(&holder.name, name) },
        );
        Ok(found)
    }
}
