//! Roles, role assignments and group memberships.

use proto::identity::state::v1 as stored;
use store::{
    About, AuditRank, AuditSummary, KeyRange, OwnerField, OwnerKind, Record, RecordLimit, Redaction, WrittenBy, audit,
};

use super::keystone_events;

use super::{Extra, id, optional, text_of};
use auth::{DomainId, GroupId, ProjectId, RoleId, UserId};

/// A named set of rights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Role {
    /// Its id.
    pub id: RoleId,
    /// Unique within its domain, or among the global roles.
    pub name: String,
    /// The description.
    pub description: String,
    /// The owning domain of a domain-specific role.
    pub domain: Option<DomainId>,
    /// Its deletion has begun.
    pub deleting: bool,
    /// Extra attributes.
    pub extra: Extra,
    /// The `immutable` option, if set: it blocks updates and deletion.
    pub immutable: Option<bool>,
}

impl Role {
    /// A global role without optional attributes.
    pub(crate) fn global(id: RoleId, name: &str) -> Role {
        Role {
            id,
            name: name.to_owned(),
            description: String::new(),
            domain: None,
            deleting: false,
            extra: Extra::default(),
            immutable: None,
        }
    }

    /// The scope in which the name is unique.
    pub fn name_scope(domain: Option<&DomainId>) -> &str {
        domain.map_or("", DomainId::as_str)
    }
}

impl Record for Role {
    const TABLE: &'static str = "role/";
    const ABOUT: About<Role> = About::<Self>::new("role", WrittenBy::Api, RecordLimit::Operators)
        .with_events(keystone_events("identity.role", &[("name", |it| Some(it.name.clone()))]))
        .with_redaction(Redaction::Withheld)
        .audited(AuditRank(230), |stored| AuditSummary::named(stored.name));
    type Stored = stored::Role;
    type Id = RoleId;

    fn id(&self) -> String {
        self.id.to_string()
    }
    fn to_stored(&self) -> stored::Role {
        let Role { id, name, description, domain, deleting, extra, immutable } = self.clone();
        let (id, domain_id, extra_json) = (id.to_string(), text_of(&domain), extra.to_stored());
        stored::Role { id, name, description, domain_id, deleting, extra_json, immutable }
    }
    fn from_stored(stored: stored::Role) -> Result<Role, String> {
        let stored::Role { id: text, name, description, domain_id, deleting, extra_json, immutable } = stored;
        let (id, domain, extra) = (id(&text)?, optional(&domain_id)?, Extra::from_stored(extra_json));
        Ok(Role { id, name, description, domain, deleting, extra, immutable })
    }
}

/// The role `prior` implies the role `implied`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Implication {
    /// The implying role.
    pub prior: RoleId,
    /// The implied role.
    pub implied: RoleId,
}

impl Implication {
    /// The direct implications of `prior`.
    pub fn of(prior: &RoleId) -> KeyRange {
        KeyRange::prefix(format!("{}{prior}/", Implication::TABLE).as_bytes())
    }
}

impl Record for Implication {
    const TABLE: &'static str = "role-implies/";
    const ABOUT: About<Implication> = About::<Self>::new("implied role", WrittenBy::Api, RecordLimit::Operators)
        .with_redaction(Redaction::Withheld)
        .audited(AuditRank(260), |stored| {
            AuditSummary::default().and(Role::TABLE, stored.prior_id).and(Role::TABLE, stored.implied_id)
        });
    type Stored = stored::Implication;
    type Id = str;

    fn id(&self) -> String {
        format!("{}/{}", self.prior, self.implied)
    }
    fn to_stored(&self) -> stored::Implication {
        stored::Implication { prior_id: self.prior.to_string(), implied_id: self.implied.to_string() }
    }
    fn from_stored(stored: stored::Implication) -> Result<Implication, String> {
        Ok(Implication { prior: id(&stored.prior_id)?, implied: id(&stored.implied_id)? })
    }
}

/// The holder of a role assignment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Actor {
    /// A user.
    User(UserId),
    /// All users of a group.
    Group(GroupId),
}

/// The scope of a role assignment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// In a project.
    Project(ProjectId),
    /// In a domain itself (not in its projects).
    Domain(DomainId),
    /// In all projects of a domain, including future ones, but not in the domain itself.
    ProjectsOf(DomainId),
    /// In all projects below a project, including future ones, but not in the project itself.
    ProjectsBelow(ProjectId),
    /// On the system.
    System,
}

impl Actor {
    pub(super) fn from_stored(user_id: &str, group_id: &str) -> Result<Actor, String> {
        match (optional(user_id)?, optional(group_id)?) {
            (Some(user), None) => Ok(Actor::User(user)),
            (None, Some(group)) => Ok(Actor::Group(group)),
            (None, None) | (Some(_), Some(_)) => Err("it needs exactly one of user and group".to_owned()),
        }
    }

    /// `user` or `group`.
    pub fn kind(&self) -> &'static str {
        match self {
            Actor::User(_) => "user",
            Actor::Group(_) => "group",
        }
    }

    /// The id of the user or group.
    pub fn id(&self) -> &str {
        match self {
            Actor::User(id) => id.as_str(),
            Actor::Group(id) => id.as_str(),
        }
    }

    pub(crate) fn part(&self) -> String {
        format!("{}/{}", self.kind(), self.id())
    }

    /// All grants to this actor.
    pub fn grants(&self) -> KeyRange {
        KeyRange::prefix(format!("{}{}/", Grant::TABLE, self.part()).as_bytes())
    }

    /// All grants to this actor at `target`.
    pub fn grants_at(&self, target: &Target) -> KeyRange {
        KeyRange::prefix(format!("{}{}/{}/", Grant::TABLE, self.part(), target.part()).as_bytes())
    }
}

impl Target {
    /// The target as part of a key and as a term of an index.
    pub(crate) fn part(&self) -> String {
        match self {
            Target::Project(id) => format!("project/{id}"),
            Target::Domain(id) => format!("domain/{id}"),
            // Inherited grants have distinct keys, so both kinds can coexist and an earlier release cannot confuse
            // them.
            Target::ProjectsOf(id) => format!("projects-of/{id}"),
            Target::ProjectsBelow(id) => format!("projects-below/{id}"),
            Target::System => "system/all".to_owned(),
        }
    }

    /// Whether this target denotes inheritance by projects.
    pub fn is_inherited(&self) -> bool {
        match self {
            Target::ProjectsOf(_) | Target::ProjectsBelow(_) => true,
            Target::Project(_) | Target::Domain(_) | Target::System => false,
        }
    }

    /// The inheritable form of this target. The system has none.
    #[must_use]
    pub fn inherited(self) -> Target {
        match self {
            Target::Project(id) => Target::ProjectsBelow(id),
            Target::Domain(id) => Target::ProjectsOf(id),
            Target::ProjectsOf(_) | Target::ProjectsBelow(_) | Target::System => self,
        }
    }
}

/// A role assignment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grant {
    /// The user or group.
    pub actor: Actor,
    /// The scope.
    pub target: Target,
    /// The role.
    pub role: RoleId,
}

impl Record for Grant {
    const TABLE: &'static str = "grant/";
    const ABOUT: About<Grant> = About::<Self>::new(
        "role assignment",
        WrittenBy::Api,
        RecordLimit::Bytes(OwnerField::in_key(OwnerKind::User, 1)),
    )
    .with_redaction(Redaction::Withheld)
    .audited(AuditRank(240), |stored| {
        // The entry's name relies on this order: the grantee, the target unless it is the system, and the role.
        let summary = AuditSummary::of(String::new(), stored.project_id.clone());
        let summary = summary.and(audit::USERS, stored.user_id).and(super::Group::TABLE, stored.group_id);
        summary
            .and(audit::PROJECTS, stored.project_id)
            .and(super::Domain::TABLE, stored.domain_id)
            .and(Role::TABLE, stored.role_id)
    });
    type Stored = stored::Grant;
    type Id = str;

    fn id(&self) -> String {
        format!("{}/{}/{}", self.actor.part(), self.target.part(), self.role)
    }
    fn to_stored(&self) -> stored::Grant {
        let (role_id, inherited) = (self.role.to_string(), self.target.is_inherited());
        let mut grant = stored::Grant { role_id, inherited, ..stored::Grant::default() };
        match &self.actor {
            Actor::User(id) => grant.user_id = id.to_string(),
            Actor::Group(id) => grant.group_id = id.to_string(),
        }
        match &self.target {
            Target::Project(id) | Target::ProjectsBelow(id) => grant.project_id = id.to_string(),
            Target::Domain(id) | Target::ProjectsOf(id) => grant.domain_id = id.to_string(),
            Target::System => {}
        }
        grant
    }
    fn from_stored(stored: stored::Grant) -> Result<Grant, String> {
        let actor = Actor::from_stored(&stored.user_id, &stored.group_id)?;
        let target = match (optional(&stored.project_id)?, optional(&stored.domain_id)?) {
            (Some(project), None) => Target::Project(project),
            (None, Some(domain)) => Target::Domain(domain),
            (None, None) => Target::System,
            (Some(_), Some(_)) => return Err("it is for a project and for a domain".to_owned()),
        };
        let target = if stored.inherited { target.inherited() } else { target };
        Ok(Grant { actor, target, role: id(&stored.role_id)? })
    }
}

/// A user is in a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The user.
    pub user: UserId,
    /// The group.
    pub group: GroupId,
}

impl Membership {
    /// All groups of `user`.
    pub fn of(user: &UserId) -> KeyRange {
        KeyRange::prefix(format!("{}{user}/", Membership::TABLE).as_bytes())
    }
}

impl Record for Membership {
    const TABLE: &'static str = "membership/";
    const ABOUT: About<Membership> =
        About::<Self>::new("membership", WrittenBy::Api, RecordLimit::Bytes(OwnerField::user(&[1])))
            .with_redaction(Redaction::Withheld)
            .audited(AuditRank(250), |stored| {
                AuditSummary::default().and(audit::USERS, stored.user_id).and(super::Group::TABLE, stored.group_id)
            });
    type Stored = stored::Membership;
    type Id = str;

    fn id(&self) -> String {
        format!("{}/{}", self.user, self.group)
    }
    fn to_stored(&self) -> stored::Membership {
        stored::Membership { user_id: self.user.to_string(), group_id: self.group.to_string() }
    }
    fn from_stored(stored: stored::Membership) -> Result<Membership, String> {
        Ok(Membership { user: id(&stored.user_id)?, group: id(&stored.group_id)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grant_round_trips() {
        let (project, domain): (ProjectId, DomainId) = ("x".parse().unwrap(), "x".parse().unwrap());
        let targets = [
            Target::Project(project.clone()),
            Target::Domain(domain.clone()),
            Target::ProjectsBelow(project),
            Target::ProjectsOf(domain),
            Target::System,
        ];
        let grant = |target| Grant { actor: Actor::User("u".parse().unwrap()), target, role: "r".parse().unwrap() };
        let grants = targets.map(grant);
        for grant in &grants {
            assert_eq!(Grant::decode(&grant.encode()).as_ref(), Ok(grant));
            assert_eq!(grants.iter().filter(|other| other.key() == grant.key()).count(), 1, "{grant:?}");
        }
    }
}
