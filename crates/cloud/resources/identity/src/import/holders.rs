//! Compares the people who have roles on a project in another cloud with those who have them here.

use std::collections::{BTreeMap, BTreeSet};

use auth::{ProjectId, UserId};
use store::{DecodeError, Reader};

use super::access::LEGACY_MEMBER;
use crate::index::{GRANTS_BY_TARGET, MEMBERS_BY_GROUP};
use crate::privilege::{ADMIN, MANAGER, SERVICE};
use crate::record::{Actor, Domain, Grant, IdentityProvider, Membership, Source, Target, User};
use crate::{external, rights};

/// One wrong setting can affect a whole directory.
const DIFFERENCES_MAX: usize = 100;

/// The enabled users with roles on a project of the source.
#[derive(Clone, Debug)]
pub struct RoleHolders {
    /// The project.
    pub project: ProjectId,
    /// The users.
    pub users: BTreeMap<UserId, Holder>,
}

/// A user of the source.
#[derive(Clone, Debug)]
pub struct Holder {
    /// Its name.
    pub name: String,
    /// The names of its effective roles.
    pub roles: BTreeSet<String>,
}

impl RoleHolders {
    /// A sentence for each user whose access differs here. A missing password does not count, since it can be set.
    pub fn list_differences(&self, reader: &Reader<'_>) -> Result<Vec<String>, DecodeError> {
        let target = Target::Project(self.project.clone());
        let mut users = list_candidates(reader, &target)?;
        users.extend(self.users.keys().cloned());
        let mut differences = Vec::new();
        for id in users {
            differences.extend(compare(reader, &target, &id, self.users.get(&id))?);
            if differences.len() == DIFFERENCES_MAX {
                break;
            }
        }
        Ok(differences)
    }
}

/// The users with a grant that applies at `target`.
fn list_candidates(reader: &Reader<'_>, target: &Target) -> Result<BTreeSet<UserId>, DecodeError> {
    let mut users = BTreeSet::new();
    for source in rights::sources_of(reader, target)? {
        for found in reader.by::<Grant>(GRANTS_BY_TARGET, &source.part()) {
            match found?.0.actor {
                Actor::User(user) => users.extend([user]),
                Actor::Group(group) => {
                    for membership in reader.by::<Membership>(MEMBERS_BY_GROUP, group.as_str()) {
                        users.insert(membership?.0.user);
                    }
                }
            }
        }
    }
    Ok(users)
}

fn compare(
    reader: &Reader<'_>,
    target: &Target,
    id: &UserId,
    holder: Option<&Holder>,
) -> Result<Option<String>, DecodeError> {
    let there = normalize(holder.iter().flat_map(|holder| &holder.roles));
    let lose = |cause: &str| {
        holder.filter(|_| !there.is_empty()).map(|it| format!("{} ({id}) loses access: {cause}", it.name))
    };
    let Some((user, _)) = reader.get::<User>(id)? else { return Ok(lose("the cell has no user with that id")) };
    if let Some(obstacle) = find_obstacle(reader, &user)? {
        return Ok(lose(obstacle));
    }
    // A mapping gives its roles at each login.
    if user.source == Source::Provider {
        return Ok(None);
    }
    let roles = rights::roles_at(reader, id, target)?;
    let here = normalize(roles.values().map(|role| &role.name));
    let format = |roles: &BTreeSet<String>| match roles.is_empty() {
        true => "no role".to_owned(),
        false => roles.iter().map(String::as_str).collect::<Vec<_>>().join(", "),
    };
    Ok((here != there)
        .then(|| format!("{} ({id}) has {} in the source, and {} here", user.name, format(&there), format(&here))))
}

/// The reason why `user` cannot log in.
fn find_obstacle(reader: &Reader<'_>, user: &User) -> Result<Option<&'static str>, DecodeError> {
    let mut has_provider = false;
    for id in &user.federated {
        has_provider |=
            reader.get::<IdentityProvider>(&id.provider)?.is_some_and(|(it, _)| it.is_active() && it.oidc.is_some());
    }
    Ok(match user.source {
        Source::Directory if !external::has_directory(reader, &user.domain)? => {
            Some("its domain has no directory. Run `mainstay ldap add`")
        }
        Source::Directory if !user.enabled => {
            Some("the directory shows no enabled entry with its id. Run `mainstay ldap test`")
        }
        Source::Provider if !has_provider => {
            Some("its identity provider accepts no logins here. Run `mainstay sso add`")
        }
        _ if !user.enabled => Some("it is disabled here"),
        _ if reader.get::<Domain>(&user.domain)?.is_none_or(|(domain, _)| !domain.enabled) => {
            Some("its domain is disabled here")
        }
        Source::Local | Source::Directory | Source::Provider => None,
    })
}

/// The roles as an import assigns them, with those that the cell's default roles imply.
fn normalize<'a>(names: impl Iterator<Item = &'a String>) -> BTreeSet<String> {
    let mut roles: BTreeSet<String> = names.map(|name| name.to_lowercase()).collect();
    for (prior, implied) in [(ADMIN, MANAGER), (MANAGER, "member"), (LEGACY_MEMBER, "member"), ("member", "reader")] {
        if roles.contains(prior) {
            roles.insert(implied.to_owned());
        }
    }
    roles.retain(|role| ![ADMIN, SERVICE, LEGACY_MEMBER].contains(&role.as_str()));
    roles
}
