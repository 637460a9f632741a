//! A service's users, with their project or domain and their role.
//!
//! An existing user counts as the service's only if it has the role already. Otherwise a person with that name would gain
//! the role, or be deleted with the service.

use auth::{DomainId, ProjectId, RoleId, UserId};
use store::{Reader, Record};

use super::draft::{Draft, NeighbourError};
use super::passwords::PasswordPlan;
use crate::error::Error;
use crate::external::has_directory;
use crate::index::{Term, USERS};
use crate::ops::domains::insert_domain;
use crate::ops::{claim, depend_on_by_text};
use crate::record::{Actor, Domain, Extra, Grant, Membership, NameOf, Project, Role, Source, Target, User};
use crate::service::Identity;

/// The project of services' users, in the default domain.
pub const SERVICE_PROJECT: &str = "service";
const DEFAULT_DOMAIN: &str = "default";

/// A domain in which a service creates users of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StackDomain {
    /// The domain's name.
    pub name: &'static str,
    /// The name of its administrator.
    pub admin: &'static str,
    /// The role that the service grants to its users.
    pub role: &'static str,
}

/// A user that a service logs in as.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServiceAccount<'a> {
    /// The user with this name, which has the role `service`.
    Service(&'a str),
    /// The administrator of this domain.
    DomainAdmin(StackDomain),
}

impl<'a> ServiceAccount<'a> {
    pub(super) fn user_name(self) -> &'a str {
        match self {
            ServiceAccount::Service(name) => name,
            ServiceAccount::DomainAdmin(domain) => domain.admin,
        }
    }

    fn role_name(self) -> &'static str {
        match self {
            ServiceAccount::Service(_) => "service",
            ServiceAccount::DomainAdmin(_) => "admin",
        }
    }

    pub(super) fn find_user(self, reader: &Reader<'_>) -> Result<Option<User>, Error> {
        let domain = match self {
            ServiceAccount::Service(_) => Some(DEFAULT_DOMAIN.to_owned()),
            ServiceAccount::DomainAdmin(domain) => NameOf::domain(reader, domain.name)?,
        };
        let Some(domain) = domain else { return Ok(None) };
        Ok(NameOf::User.find_record(reader, &domain, self.user_name())?)
    }

    /// The stored grant that makes `user` this account.
    fn find_grant(self, reader: &Reader<'_>, user: &User) -> Result<Option<Grant>, Error> {
        let target = match self {
            ServiceAccount::Service(_) => NameOf::Project
                .find_record::<Project>(reader, DEFAULT_DOMAIN, SERVICE_PROJECT)?
                .map(|project| Target::Project(project.id)),
            ServiceAccount::DomainAdmin(_) => Some(Target::Domain(user.domain.clone())),
        };
        let role = NameOf::Role.find_record::<Role>(reader, "", self.role_name())?;
        let actor = Actor::User(user.id.clone());
        let grant = target.zip(role).map(|(target, role)| Grant { actor, target, role: role.id });
        Ok(grant.filter(|grant| reader.entry(&grant.key()).is_some()))
    }

    fn refuse_name(self) -> NeighbourError {
        match self {
            ServiceAccount::Service(name) => NeighbourError::UserTaken(name.to_owned()),
            ServiceAccount::DomainAdmin(domain) => {
                NeighbourError::DomainTaken { domain: domain.name, admin: domain.admin }
            }
        }
    }

    pub(super) fn plan(self, draft: &mut Draft<'_>, password: &PasswordPlan) -> Result<(), NeighbourError> {
        if let ServiceAccount::DomainAdmin(domain) = self {
            plan_role(draft, domain.role)?;
        }
        let stored = self.find_user(draft.reader)?;
        let mut user = match stored.clone() {
            Some(user) if user.deleting => return Err(NeighbourError::Removing(user.name)),
            Some(user) if user.source == Source::Directory => return Err(NeighbourError::DirectoryDomain(user.name)),
            Some(user) if user.is_federated() || self.find_grant(draft.reader, &user)?.is_none() => {
                return Err(self.refuse_name());
            }
            Some(user) => user,
            None => self.plan_user(draft)?,
        };
        draft.check_enabled(user.enabled, "user", user.id.as_str());
        password.apply(draft, &mut user)?;
        if stored.as_ref() == Some(&user) {
            depend_on_by_text::<User>(draft.reader, &mut draft.txn, user.id.as_str())?;
        } else {
            draft.put(&user);
        }
        Ok(())
    }

    /// Plans a new user's name and role. The caller stores the user.
    fn plan_user(self, draft: &mut Draft<'_>) -> Result<User, NeighbourError> {
        let name = self.user_name();
        let domain = match self {
            ServiceAccount::Service(_) => depend_on_by_text::<Domain>(draft.reader, &mut draft.txn, DEFAULT_DOMAIN)?.id,
            ServiceAccount::DomainAdmin(domain) => plan_domain(draft, domain)?.ok_or_else(|| self.refuse_name())?,
        };
        if has_directory(draft.reader, &domain)? {
            return Err(NeighbourError::DirectoryDomain(name.to_owned()));
        }
        let target = match self {
            ServiceAccount::Service(_) => Target::Project(plan_project(draft, &domain)?),
            ServiceAccount::DomainAdmin(_) => Target::Domain(domain.clone()),
        };
        let role = plan_role(draft, self.role_name())?;
        let user = User::minimal(UserId::random(&draft.identity.world), domain, name.to_owned());
        claim(draft.reader, &mut draft.txn, (NameOf::User, "user"), (user.domain.as_str(), name), user.id.as_str())?;
        draft.put(&Grant { actor: Actor::User(user.id.clone()), target, role });
        draft.changes.push(format!("created the user {name}"));
        Ok(user)
    }

    /// Deletes the user if it is the service's, and describes the change.
    pub(super) async fn remove(self, identity: &Identity) -> Result<Option<String>, Error> {
        let Some(user) = identity.query(|reader| self.find_user(reader)).await? else { return Ok(None) };
        // An interrupted deletion may have removed the grant.
        if !user.deleting {
            let Some(grant) = identity.query(|reader| self.find_grant(reader, &user)).await? else { return Ok(None) };
            if identity.query(|reader| has_other_uses(reader, &user, &grant)).await? {
                identity.revoke_grant(&grant).await?;
                let role = self.role_name();
                return Ok(Some(format!(
                    "revoked the role {role} of {}, which has other rights and remains",
                    user.name
                )));
            }
        }
        identity.delete_user(user.id.as_str()).await?;
        Ok(Some(format!("deleted the user {}", user.name)))
    }
}

/// Whether `user` is in a group, or has a role on another target than that of `own`.
fn has_other_uses(reader: &Reader<'_>, user: &User, own: &Grant) -> Result<bool, Error> {
    for (_, entry) in reader.range(own.actor.grants()) {
        if Grant::decode_entry(entry)?.0.target != own.target {
            return Ok(true);
        }
    }
    Ok(reader.count(Membership::of(&user.id)) > 0)
}

fn plan_project(draft: &mut Draft<'_>, domain: &DomainId) -> Result<ProjectId, Error> {
    if let Some(id) = NameOf::Project.find(draft.reader, domain.as_str(), SERVICE_PROJECT)? {
        let project = depend_on_by_text::<Project>(draft.reader, &mut draft.txn, &id)?;
        draft.check_enabled(project.enabled, "project", &id);
        return Ok(project.id);
    }
    let id = ProjectId::random(&draft.identity.world);
    claim(draft.reader, &mut draft.txn, (NameOf::Project, "project"), (domain.as_str(), SERVICE_PROJECT), id.as_str())?;
    draft.put(&Project::minimal(id.clone(), domain.clone(), SERVICE_PROJECT.to_owned()));
    draft.changes.push(format!("created the project {SERVICE_PROJECT}"));
    Ok(id)
}

/// `None`: the domain may be a tenant's, whose managers would control the users of all stacks.
fn plan_domain(draft: &mut Draft<'_>, wanted: StackDomain) -> Result<Option<DomainId>, Error> {
    const DESCRIPTION: &str = "The users and projects of stacks";
    if let Some(id) = NameOf::domain(draft.reader, wanted.name)? {
        let domain = depend_on_by_text::<Domain>(draft.reader, &mut draft.txn, &id)?;
        draft.check_enabled(domain.enabled, "domain", &id);
        // The users of stacks outlive a removal of the service. Only an administrator can set the description.
        let is_usable =
            domain.description == DESCRIPTION || draft.reader.count_by(USERS, &Term::Domain(&id).text()) == 0;
        return Ok(is_usable.then_some(domain.id));
    }
    let domain = Domain {
        id: DomainId::random(&draft.identity.world),
        name: wanted.name.to_owned(),
        description: DESCRIPTION.to_owned(),
        enabled: true,
        deleting: false,
        tags: Vec::new(),
        extra: Extra::default(),
        immutable: None,
    };
    insert_domain(draft.reader, &mut draft.txn, &domain)?;
    draft.changes.push(format!("created the domain {}", domain.name));
    Ok(Some(domain.id))
}

fn plan_role(draft: &mut Draft<'_>, name: &str) -> Result<RoleId, Error> {
    if let Some(id) = NameOf::Role.find(draft.reader, "", name)? {
        return Ok(depend_on_by_text::<Role>(draft.reader, &mut draft.txn, &id)?.id);
    }
    let role = Role::global(RoleId::random(&draft.identity.world), name);
    claim(draft.reader, &mut draft.txn, (NameOf::Role, "role"), ("", name), role.id.as_str())?;
    draft.put(&role);
    draft.changes.push(format!("created the role {name}"));
    Ok(role.id)
}
