//! Assigns, lists and revokes the operator role. The caller has checked that an operator asks.

use std::collections::BTreeSet;
use std::fmt;

use auth::{OperatorAccess, ProjectScope};
use store::{DecodeError, Reader, Record, Txn};

use super::holder::{Assignment, HolderName};
use crate::commit::{Decision, require};
use crate::error::Error;
use crate::index::MEMBERS_BY_GROUP;
use crate::operator_access::{find_role, find_roles, has_any_role};
use crate::ops::depend_on;
use crate::privilege::bootstrap_project;
use crate::record::{
    Actor, DEFAULT_DOMAIN, Domain, Endpoint, Group, IdentityProvider, OperatorRole, Project, Source, User,
};
use crate::service::Identity;

/// A request for an assignment.
#[derive(Clone, Debug)]
pub struct RoleRequest {
    /// The user or group.
    pub holder: HolderName,
    /// The extent of the role.
    pub access: OperatorAccess,
    /// The providers whose logins have it; empty: those of the current assignment, or the holder's own.
    pub providers: BTreeSet<String>,
}

/// An assignment that was stored or removed.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The assignment.
    pub assignment: Assignment,
    /// Facts that the operator should check.
    pub notes: Vec<RoleNote>,
}

/// A consequence of an assignment that is easy to miss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleNote {
    /// The user has not chosen its password.
    ForeignPassword,
    /// The group has this many members.
    Members(usize),
    /// The cell has identity providers, and the role lists none.
    NoProvider,
    /// The user also has the role through this group.
    Inherited(Assignment),
    /// The catalog, which was unprotected until this first assignment, has URLs outside the cell.
    ExternalEndpoints,
}

impl fmt::Display for RoleNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RoleNote::ForeignPassword => {
                f.write_str("an administrator has set the user's password, so the user should change it")
            }
            RoleNote::Members(count) => write!(f, "this includes the group's current members ({count})"),
            RoleNote::NoProvider => {
                f.write_str("single sign-on cannot be used for this role. To allow it, add --provider NAME")
            }
            RoleNote::ExternalEndpoints => f.write_str(
                "clients will send operators' tokens to URLs outside the cell: check `openstack endpoint list`",
            ),
            RoleNote::Inherited(group) => {
                write!(f, "the user is a {} operator through the group {:?}", group.role.access.as_str(), group.name)
            }
        }
    }
}

/// The operations on the operator role.
pub struct Operators<'a>(&'a Identity);

impl<'a> Operators<'a> {
    /// Operations on the records of `identity`.
    pub fn new(identity: &'a Identity) -> Operators<'a> {
        Operators(identity)
    }

    /// All assignments, by domain and name. It also works while the store is unavailable.
    pub async fn list(&self) -> Result<Vec<Assignment>, Error> {
        let read = |reader: &Reader<'_>| -> Result<Vec<Assignment>, DecodeError> {
            reader.all::<OperatorRole>().map(|role| Assignment::describe(reader, role?.0)).collect()
        };
        let mut all = self.0.view.try_read_or_peek(read).await?.0?;
        all.sort_by(|one, other| (&one.domain, &one.name).cmp(&(&other.domain, &other.name)));
        Ok(all)
    }

    /// Stores `role`, in place of its holder's current one.
    pub async fn add(&self, role: &OperatorRole) -> Result<(), Error> {
        self.0.change(|reader| Decision::rights(CHANGED, plan_assignment(reader, role)?, ())).await
    }

    /// As [`Operators::add`], for a holder by name.
    pub async fn add_named(&self, request: &RoleRequest) -> Result<Outcome, Error> {
        let decide = |reader: &Reader<'_>| {
            let holder = request.holder.resolve(reader)?;
            for provider in &request.providers {
                require::<IdentityProvider>(reader, IdentityProvider::KIND, provider)?;
            }
            let providers = match find_role(reader, &holder)? {
                _ if !request.providers.is_empty() => request.providers.clone(),
                Some(current) => current.providers,
                None => find_own_provider(reader, &holder)?.into_iter().collect(),
            };
            let role = OperatorRole { holder, access: request.access, providers };
            let txn = plan_assignment(reader, &role)?;
            let notes = collect_notes(reader, &role)?;
            Decision::rights(CHANGED, txn, Outcome { assignment: Assignment::describe(reader, role)?, notes })
        };
        self.0.change(decide).await
    }

    /// Revokes the role of `holder`. Returns whether it had one.
    pub async fn remove(&self, holder: &Actor) -> Result<bool, Error> {
        Ok(self.take(holder).await?.is_some())
    }

    /// Revokes the role of a holder by name. Fails if it has none, since the name may be the wrong one.
    pub async fn remove_named(&self, name: &HolderName) -> Result<Outcome, Error> {
        let holder = self.0.query(|reader| name.resolve(reader)).await?;
        let notes = self.0.query(|reader| Ok(find_inherited(reader, &holder)?)).await?;
        let Some(assignment) = self.take(&holder).await? else {
            let hint = match notes.first() {
                Some(note) => format!("Remove it from its group: {note}"),
                None => "`mainstay operator list` shows the assignments".to_owned(),
            };
            return Err(Error::Invalid(format!("the operator role is not assigned to {:?}. {hint}", name.name)));
        };
        Ok(Outcome { assignment, notes })
    }

    async fn take(&self, holder: &Actor) -> Result<Option<Assignment>, Error> {
        let decide = |reader: &Reader<'_>| {
            let Some((role, revision)) = reader.get::<OperatorRole>(&holder.part())? else {
                return Decision::nothing(None);
            };
            let mut txn = Txn::new();
            txn.remove(role.key(), revision);
            Decision::rights(CHANGED, txn, Some(Assignment::describe(reader, role)?))
        };
        self.0.change(decide).await
    }

    /// The project `admin`, in which an operator without a project works. It reads only this process's view.
    pub fn find_default_project(&self) -> Result<Option<ProjectScope>, Error> {
        self.0.view.try_peek(|reader| {
            let Some(id) = bootstrap_project(reader)? else { return Ok(None) };
            let (project, _) = require::<Project>(reader, "project", &id)?;
            let (domain, _) = require::<Domain>(reader, "domain", &project.domain)?;
            Ok(Some(ProjectScope { id, name: project.name, domain: (domain.id, domain.name) }))
        })?
    }
}

/// The reason for the new epoch of rights.
const CHANGED: &str = "an operator role was changed";

fn plan_assignment(reader: &Reader<'_>, role: &OperatorRole) -> Result<Txn, Error> {
    let mut txn = Txn::new();
    match reader.get::<OperatorRole>(&role.id())? {
        Some((current, _)) if current == *role => return Ok(txn),
        Some((_, revision)) => txn.replace(role.key(), revision, role.encode()),
        None => txn.create(role.key(), role.encode()),
    };
    // External ids are derived from names, so a role that outlived its holder would pass to a later one.
    match &role.holder {
        Actor::User(id) => check_single_person(&depend_on::<User>(reader, &mut txn, id)?)?,
        Actor::Group(id) => drop(depend_on::<Group>(reader, &mut txn, id)?),
    }
    Ok(txn)
}

/// An administrator can link its own id at a provider to any user that is not an operator yet.
fn check_single_person(user: &User) -> Result<(), Error> {
    let ids: BTreeSet<&String> = user.federated.iter().map(|link| &link.unique_id).collect();
    if ids.len() > 1 {
        return Err(Error::Invalid(format!(
            "several people can log in as the user {:?}: {ids:?}. Remove the others from its attribute `federated`",
            user.name
        )));
    }
    Ok(())
}

/// The provider that `holder` comes from, if there is no doubt about it.
fn find_own_provider(reader: &Reader<'_>, holder: &Actor) -> Result<Option<String>, Error> {
    let mut candidates = BTreeSet::new();
    match holder {
        Actor::User(id) => {
            let (user, _) = require::<User>(reader, "user", id)?;
            if user.source == Source::Provider {
                candidates.extend(user.federated.into_iter().map(|link| link.provider));
            }
        }
        Actor::Group(id) => {
            let (group, _) = require::<Group>(reader, "group", id)?;
            // These domains exist without a provider, so an administrator may have attached its own.
            if group.source == Source::Directory || group.domain.as_str() == DEFAULT_DOMAIN {
                return Ok(None);
            }
            for found in reader.all::<IdentityProvider>() {
                let (provider, _) = found?;
                candidates.extend((provider.domain == group.domain).then_some(provider.id));
            }
        }
    }
    Ok(candidates.pop_first().filter(|_| candidates.is_empty()))
}

fn collect_notes(reader: &Reader<'_>, role: &OperatorRole) -> Result<Vec<RoleNote>, Error> {
    let mut notes = find_inherited(reader, &role.holder)?;
    match &role.holder {
        Actor::User(id) => {
            let (user, _) = require::<User>(reader, "user", id)?;
            notes.extend((user.password_hash.is_some() && !user.chose_password).then_some(RoleNote::ForeignPassword));
        }
        Actor::Group(id) => {
            let count = reader.keys_by(MEMBERS_BY_GROUP, id.as_str()).count();
            notes.extend((count > 0).then_some(RoleNote::Members(count)));
        }
    }
    if role.providers.is_empty() && reader.all::<IdentityProvider>().next().is_some() {
        notes.push(RoleNote::NoProvider);
    }
    if !has_any_role(reader) && reader.all::<Endpoint>().flatten().any(|(endpoint, _)| endpoint.is_external()) {
        notes.push(RoleNote::ExternalEndpoints);
    }
    Ok(notes)
}

fn find_inherited(reader: &Reader<'_>, holder: &Actor) -> Result<Vec<RoleNote>, DecodeError> {
    let Actor::User(user) = holder else { return Ok(Vec::new()) };
    let of_groups = find_roles(reader, user)?.into_iter().filter(|role| role.holder != *holder);
    of_groups.map(|role| Assignment::describe(reader, role).map(RoleNote::Inherited)).collect()
}
