//! The attributes of both secrets and containers, and the rights that follow from them: Barbican's default policy. Pure.

use std::collections::BTreeSet;

use auth::{Caller, ProjectId, UserId};
use proto::secret::state::v1 as pb;
use store::AuditSummary;
use world::Wall;

use crate::error::{Error, parse_stored};

/// The owner, name, ACL and consumers of a secret or container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The owner.
    pub project: ProjectId,
    /// The user that created it.
    pub creator: UserId,
    /// Its name, which need not be unique.
    pub name: Option<String>,
    /// When it was created.
    pub created: Wall,
    /// When it last changed.
    pub updated: Wall,
    /// `None`: the project's members have access.
    pub acl: Option<Acl>,
    /// In the order of their registration.
    pub consumers: Vec<Consumer>,
}

/// An access control list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acl {
    /// The ids of the users that may read, with a token of any project.
    pub users: BTreeSet<String>,
    /// False: of the project, only the creator and the administrators have access.
    pub project_access: bool,
    /// When it was created.
    pub created: Wall,
    /// When it last changed.
    pub updated: Wall,
}

/// Changes to an ACL; `None` leaves a field unchanged.
#[derive(Clone, Debug)]
pub struct AclPatch {
    /// Replaces [`Acl::users`].
    pub users: Option<BTreeSet<String>>,
    /// Replaces [`Acl::project_access`].
    pub project_access: Option<bool>,
}

/// Identifies a resource that uses a secret or a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerName {
    /// Its service.
    pub service: String,
    /// Its type; empty for the consumer of a container.
    pub resource_type: String,
    /// Its id or URL.
    pub resource: String,
}

/// A registered consumer. Clients check for them before they delete a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer {
    /// The resource.
    pub name: ConsumerName,
    /// The project that registered it.
    pub project: ProjectId,
    /// When it was registered.
    pub created: Wall,
}

/// A class of requests for one secret or container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Changes, and reads of the ACL: for the project.
    Manage,
    /// Reads, and the registration of consumers: also for the users in the ACL.
    Read,
    /// As `Read`, and for the administrators of other projects.
    DescribeSecret,
    /// As `Manage`, and for the administrators of other projects.
    DeleteSecret,
}

/// The project in which `caller` may create and list. Readers may do neither.
pub fn require_member(caller: &Caller) -> Result<&ProjectId, Error> {
    let project = caller.project()?;
    if caller.may_change(project) { Ok(project) } else { Err(Error::Forbidden { needs: "the role member" }) }
}

impl Header {
    pub(crate) fn new(caller: &Caller, name: Option<&str>, now: Wall) -> Result<Header, Error> {
        Ok(Header {
            project: require_member(caller)?.clone(),
            creator: caller.user_id.clone(),
            name: name.map(|name| name.trim().to_owned()),
            created: now,
            updated: now,
            acl: None,
            consumers: Vec::new(),
        })
    }

    pub(crate) fn authorize(&self, caller: &Caller, access: Access) -> Result<(), Error> {
        caller.project()?;
        let is_private = self.acl.as_ref().is_some_and(|acl| !acl.project_access);
        let is_listed = self.acl.as_ref().is_some_and(|acl| acl.users.contains(caller.user_id.as_str()));
        // Unlike in other APIs, an administrator needs a token of this project.
        let is_member = caller.is_in(&self.project) && caller.may_change(&self.project);
        let may_manage = is_member && (!is_private || caller.is_admin() || caller.user_id == self.creator);
        let is_exempt = match access {
            Access::Manage => false,
            Access::Read => is_listed,
            Access::DescribeSecret => is_listed || caller.is_admin(),
            Access::DeleteSecret => caller.is_admin(),
        };
        if may_manage || is_exempt {
            Ok(())
        } else if is_member {
            Err(Error::Forbidden { needs: "the creator's token, because the ACL has turned off project access" })
        } else {
            Err(Error::Forbidden { needs: "the role member in the owning project or, to read, an entry in the ACL" })
        }
    }

    pub(crate) fn patch_acl(&mut self, patch: &AclPatch, now: Wall) {
        let acl =
            self.acl.get_or_insert(Acl { users: BTreeSet::new(), project_access: true, created: now, updated: now });
        if let Some(users) = &patch.users {
            acl.users.clone_from(users);
        }
        acl.project_access = patch.project_access.unwrap_or(acl.project_access);
        acl.updated = now;
    }

    pub(crate) fn add_consumer(&mut self, consumer: Consumer) {
        if self.consumers.iter().all(|other| other.name != consumer.name) {
            self.consumers.push(consumer);
        }
    }

    pub(crate) fn remove_consumer(&mut self, caller: &Caller, name: &ConsumerName) -> Result<(), Error> {
        let position = self.consumers.iter().position(|consumer| consumer.name == *name);
        let position = position.ok_or(Error::PartNotFound("Consumer not found."))?;
        if !caller.is_in(&self.project) && !caller.is_in(&self.consumers[position].project) {
            return Err(Error::Forbidden { needs: "a token of the project that registered the consumer" });
        }
        self.consumers.remove(position);
        Ok(())
    }

    pub(crate) fn summarize(stored: Option<pb::Header>) -> AuditSummary {
        let stored = stored.unwrap_or_default();
        AuditSummary::of(stored.name.unwrap_or_default(), stored.project)
    }

    pub(crate) fn to_stored(&self) -> pb::Header {
        let consumers = self.consumers.iter().map(|consumer| pb::Consumer {
            service: consumer.name.service.clone(),
            resource_type: consumer.name.resource_type.clone(),
            resource: consumer.name.resource.clone(),
            project: consumer.project.to_string(),
            created_us: consumer.created.as_micros(),
        });
        pb::Header {
            project: self.project.to_string(),
            creator: self.creator.to_string(),
            name: self.name.clone(),
            created_us: self.created.as_micros(),
            updated_us: self.updated.as_micros(),
            acl: self.acl.as_ref().map(|acl| pb::Acl {
                users: acl.users.iter().cloned().collect(),
                project_access: acl.project_access,
                created_us: acl.created.as_micros(),
                updated_us: acl.updated.as_micros(),
            }),
            consumers: consumers.collect(),
        }
    }

    pub(crate) fn from_stored(stored: Option<pb::Header>) -> Result<Header, String> {
        let stored = stored.ok_or("it has no header")?;
        let mut consumers = Vec::new();
        for pb::Consumer { service, resource_type, resource, project, created_us } in stored.consumers {
            consumers.push(Consumer {
                name: ConsumerName { service, resource_type, resource },
                project: parse_stored(&project)?,
                created: Wall::from_micros(created_us),
            });
        }
        Ok(Header {
            project: parse_stored(&stored.project)?,
            creator: parse_stored(&stored.creator)?,
            name: stored.name,
            created: Wall::from_micros(stored.created_us),
            updated: Wall::from_micros(stored.updated_us),
            acl: stored.acl.map(|acl| Acl {
                users: acl.users.into_iter().collect(),
                project_access: acl.project_access,
                created: Wall::from_micros(acl.created_us),
                updated: Wall::from_micros(acl.updated_us),
            }),
            consumers,
        })
    }
}
