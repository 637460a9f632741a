//! Domains, projects, users and groups.

use std::time::Duration;

use proto::identity::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, OwnerField, OwnerKind, Record, RecordLimit, Redaction, WrittenBy};

use super::keystone_events;
use world::Wall;

use super::options::IGNORE_EXPIRY;
use super::{Extra, FederatedId, Source, UserOptions, id, optional, text_of};
use auth::{DomainId, GroupId, ProjectId, UserId};

/// A namespace of users, groups and projects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Domain {
    /// Its id.
    pub id: DomainId,
    /// Unique among domains.
    pub name: String,
    /// The description.
    pub description: String,
    /// Whether logins to it are allowed.
    pub enabled: bool,
    /// Its deletion has begun.
    pub deleting: bool,
    /// User-defined tags.
    pub tags: Vec<String>,
    /// Extra attributes.
    pub extra: Extra,
    /// The `immutable` option, if set: it blocks updates and deletion.
    pub immutable: Option<bool>,
}

impl Record for Domain {
    const TABLE: &'static str = "domain/";
    const ABOUT: About<Domain> = About::<Self>::new("domain", WrittenBy::Api, RecordLimit::Operators)
        .with_events(keystone_events("identity.domain", &[("name", |it| Some(it.name.clone()))]))
        .with_redaction(Redaction::Included)
        .audited(AuditRank(190), |stored| AuditSummary::named(stored.name));
    type Stored = stored::Domain;
    type Id = DomainId;

    fn id(&self) -> String {
        self.id.to_string()
    }
    fn to_stored(&self) -> stored::Domain {
        let Domain { id, name, description, enabled, deleting, tags, extra, immutable } = self.clone();
        let (id, extra_json) = (id.to_string(), extra.to_stored());
        stored::Domain { id, name, description, enabled, deleting, tags, extra_json, immutable }
    }
    fn from_stored(stored: stored::Domain) -> Result<Domain, String> {
        let stored::Domain { id: text, name, description, enabled, deleting, tags, extra_json, immutable } = stored;
        let extra = Extra::from_stored(extra_json);
        Ok(Domain { id: id(&text)?, name, description, enabled, deleting, tags, extra, immutable })
    }
}

/// The owner of resources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Project {
    /// Its id.
    pub id: ProjectId,
    /// The domain that it is in.
    pub domain: DomainId,
    /// Unique within the domain.
    pub name: String,
    /// The description.
    pub description: String,
    /// Whether tokens can be scoped to it.
    pub enabled: bool,
    /// Its deletion has begun.
    pub deleting: bool,
    /// The parent project; `None`: it is directly under its domain.
    pub parent: Option<ProjectId>,
    /// User-defined tags.
    pub tags: Vec<String>,
    /// Extra attributes.
    pub extra: Extra,
    /// The `immutable` option, if set: it blocks updates and deletion.
    pub immutable: Option<bool>,
}

impl Project {
    /// An enabled project without a parent.
    pub fn minimal(id: ProjectId, domain: DomainId, name: String) -> Project {
        Project {
            id,
            domain,
            name,
            description: String::new(),
            enabled: true,
            deleting: false,
            parent: None,
            tags: Vec::new(),
            extra: Extra::default(),
            immutable: None,
        }
    }

    /// The id of its parent: another project, or its domain.
    pub fn parent_id(&self) -> &str {
        self.parent.as_ref().map_or(self.domain.as_str(), ProjectId::as_str)
    }
}

impl Record for Project {
    const TABLE: &'static str = "project/";
    const ABOUT: About<Project> = About::<Self>::new(
        "project",
        WrittenBy::Api,
        RecordLimit::Owners { setting: "limits.projects", kind: OwnerKind::Project, domain: OwnerField::domain(&[2]) },
    )
    .with_events(keystone_events(
        "identity.project",
        &[("name", |it| Some(it.name.clone())), ("domain_id", |it| Some(it.domain.to_string()))],
    ))
    .with_redaction(Redaction::Included)
    .audited(AuditRank(200), |stored| AuditSummary::of(stored.name, stored.id));
    type Stored = stored::Project;
    type Id = ProjectId;

    fn id(&self) -> String {
        self.id.to_string()
    }
    fn to_stored(&self) -> stored::Project {
        let Project { id, domain, name, description, enabled, deleting, parent, tags, extra, immutable } = self.clone();
        let (id, domain_id, parent_id) = (id.to_string(), domain.to_string(), text_of(&parent));
        let extra_json = extra.to_stored();
        stored::Project { id, domain_id, name, description, enabled, deleting, parent_id, tags, extra_json, immutable }
    }
    fn from_stored(stored: stored::Project) -> Result<Project, String> {
        let (id, domain) = (id(&stored.id)?, id(&stored.domain_id)?);
        let (parent, extra) = (optional(&stored.parent_id)?, Extra::from_stored(stored.extra_json));
        let stored::Project { name, description, enabled, deleting, tags, immutable, .. } = stored;
        Ok(Project { id, domain, name, description, enabled, deleting, parent, tags, extra, immutable })
    }
}

/// A person or program that can log in.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    /// Its id.
    pub id: UserId,
    /// The domain that it is in.
    pub domain: DomainId,
    /// Unique within the domain.
    pub name: String,
    /// The description.
    pub description: String,
    /// The email address.
    pub email: String,
    /// Whether it can log in.
    pub enabled: bool,
    /// Its deletion has begun.
    pub deleting: bool,
    /// The project for logins that request no scope.
    pub default_project: Option<ProjectId>,
    /// A PHC string; `None`: password login is impossible.
    pub password_hash: Option<String>,
    /// When the password was set.
    pub password_set: Wall,
    /// Whether the user set the password itself.
    pub chose_password: bool,
    /// When it expires; `None`: never.
    pub password_expires: Option<Wall>,
    /// The hashes of previous passwords that may not be reused yet, latest first.
    pub earlier_hashes: Vec<String>,
    /// Tokens issued before this time are invalid. It never decreases.
    pub tokens_valid_from: Wall,
    /// Rises whenever all of its tokens are revoked. A token is valid only in the generation in which it was issued.
    pub token_generation: u64,
    /// Extra attributes.
    pub extra: Extra,
    /// Password policy exemptions and MFA rules.
    pub options: UserOptions,
    /// The system that created and maintains it.
    pub source: Source,
    /// Its ids at identity providers, sorted.
    pub federated: Vec<FederatedId>,
}

impl User {
    /// An enabled local user without a password.
    pub fn minimal(id: UserId, domain: DomainId, name: String) -> User {
        User {
            id,
            domain,
            name,
            description: String::new(),
            email: String::new(),
            enabled: true,
            deleting: false,
            default_project: None,
            password_hash: None,
            password_set: Wall::default(),
            chose_password: false,
            password_expires: None,
            earlier_hashes: Vec::new(),
            tokens_valid_from: Wall::default(),
            token_generation: 0,
            extra: Extra::default(),
            options: UserOptions::default(),
            source: Source::Local,
            federated: Vec::new(),
        }
    }

    /// Whether it logs in through an identity provider. An administrator may have created it in advance.
    pub fn is_federated(&self) -> bool {
        self.source == Source::Provider || !self.federated.is_empty()
    }

    /// Whether a directory or an identity provider authenticates it. It then has no local password.
    pub fn is_external(&self) -> bool {
        self.source == Source::Directory || self.is_federated()
    }

    /// Whether the password must be changed before the user can log in.
    pub fn password_has_expired(&self, now: Wall) -> bool {
        // A password for the first use only expires when it is set, even if that clock was ahead.
        let has_ended = |end: Wall| end == self.password_set || !now.is_before(end);
        self.password_expires.is_some_and(has_ended) && !self.options.is_on(IGNORE_EXPIRY)
    }

    /// Revokes all of its tokens.
    pub(crate) fn revoke_tokens(&mut self, now: Wall) {
        // A directory's user begins with a generation and no time, and that must rise on any clock too.
        let previous = self.tokens_valid_from.later(Wall::from_micros(self.token_generation));
        // The previous release and its tokens know only this time, so the counter skips ahead to the present.
        self.tokens_valid_from = now.later(previous + Duration::from_micros(1));
        self.token_generation = self.tokens_valid_from.as_micros();
    }
}

impl std::fmt::Debug for User {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "User({} {:?} in {})", self.id, self.name, self.domain)
    }
}

impl Record for User {
    const TABLE: &'static str = "user/";
    const ABOUT: About<User> = About::<Self>::new(
        "user",
        WrittenBy::Api,
        RecordLimit::Owners { setting: "limits.users", kind: OwnerKind::User, domain: OwnerField::domain(&[2]) },
    )
    .with_events(keystone_events(
        "identity.user",
        &[("name", |it| Some(it.name.clone())), ("domain_id", |it| Some(it.domain.to_string()))],
    ))
    .with_redaction(Redaction::Withheld)
    .audited(AuditRank(210), |stored| AuditSummary::named(stored.name));
    const VERSION: u8 = 2;
    type Stored = stored::User;
    type Id = UserId;

    fn id(&self) -> String {
        self.id.to_string()
    }
    fn to_stored(&self) -> stored::User {
        stored::User {
            id: self.id.to_string(),
            domain_id: self.domain.to_string(),
            name: self.name.clone(),
            description: self.description.clone(),
            email: self.email.clone(),
            enabled: self.enabled,
            deleting: self.deleting,
            default_project_id: text_of(&self.default_project),
            password_hash: text_of(&self.password_hash),
            password_set_micros: self.password_set.as_micros(),
            tokens_valid_from_micros: self.tokens_valid_from.as_micros(),
            token_generation: Some(self.token_generation)
                .filter(|generation| *generation != self.tokens_valid_from.as_micros()),
            extra_json: self.extra.to_stored(),
            chose_password: self.chose_password,
            password_expires_micros: self.password_expires.map_or(0, Wall::as_micros),
            earlier_password_hashes: self.earlier_hashes.clone(),
            options: self.options.to_stored(),
            source: self.source.to_stored(),
            federated: self.federated.iter().map(FederatedId::to_stored).collect(),
        }
    }
    fn from_stored(stored: stored::User) -> Result<User, String> {
        Ok(User {
            id: id(&stored.id)?,
            domain: id(&stored.domain_id)?,
            name: stored.name,
            description: stored.description,
            email: stored.email,
            enabled: stored.enabled,
            deleting: stored.deleting,
            default_project: optional(&stored.default_project_id)?,
            password_hash: Some(stored.password_hash).filter(|hash| !hash.is_empty()),
            password_set: Wall::from_micros(stored.password_set_micros),
            tokens_valid_from: Wall::from_micros(stored.tokens_valid_from_micros),
            token_generation: stored.token_generation.unwrap_or(stored.tokens_valid_from_micros),
            chose_password: stored.chose_password,
            password_expires: (stored.password_expires_micros > 0)
                .then(|| Wall::from_micros(stored.password_expires_micros)),
            earlier_hashes: stored.earlier_password_hashes,
            extra: Extra::from_stored(stored.extra_json),
            options: UserOptions::from_stored(stored.options),
            source: Source::from_stored(stored.source).map_err(|error| error.to_string())?,
            federated: stored.federated.into_iter().map(FederatedId::from_stored).collect(),
        })
    }
}

/// A set of users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Its id.
    pub id: GroupId,
    /// The domain that it is in.
    pub domain: DomainId,
    /// Unique within the domain.
    pub name: String,
    /// The description.
    pub description: String,
    /// Its deletion has begun.
    pub deleting: bool,
    /// Extra attributes.
    pub extra: Extra,
    /// The system that created and maintains it.
    pub source: Source,
}

impl Group {
    /// A local group without a description.
    pub fn minimal(id: GroupId, domain: DomainId, name: String) -> Group {
        Group {
            id,
            domain,
            name,
            description: String::new(),
            deleting: false,
            extra: Extra::default(),
            source: Source::Local,
        }
    }
}

impl Record for Group {
    const TABLE: &'static str = "group/";
    const ABOUT: About<Group> = About::<Self>::new(
        "group",
        WrittenBy::Api,
        RecordLimit::Owners { setting: "limits.groups", kind: OwnerKind::User, domain: OwnerField::domain(&[2]) },
    )
    .with_events(keystone_events(
        "identity.group",
        &[("name", |it| Some(it.name.clone())), ("domain_id", |it| Some(it.domain.to_string()))],
    ))
    .with_redaction(Redaction::Withheld)
    .audited(AuditRank(220), |stored| AuditSummary::named(stored.name));
    type Stored = stored::Group;
    type Id = GroupId;

    fn id(&self) -> String {
        self.id.to_string()
    }
    fn to_stored(&self) -> stored::Group {
        stored::Group {
            id: self.id.to_string(),
            domain_id: self.domain.to_string(),
            name: self.name.clone(),
            description: self.description.clone(),
            deleting: self.deleting,
            extra_json: self.extra.to_stored(),
            source: self.source.to_stored(),
        }
    }
    fn from_stored(stored: stored::Group) -> Result<Group, String> {
        Ok(Group {
            id: id(&stored.id)?,
            domain: id(&stored.domain_id)?,
            name: stored.name,
            description: stored.description,
            deleting: stored.deleting,
            extra: Extra::from_stored(stored.extra_json),
            source: Source::from_stored(stored.source).map_err(|error| error.to_string())?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auth_rules_survive_a_round_trip() {
        let stored = stored::User { id: "u".into(), domain_id: "d".into(), ..stored::User::default() };
        let plain = User { chose_password: true, ..User::from_stored(stored).unwrap() };
        let rules = Some(vec![vec!["password".into(), "totp".into()]]);
        let options = UserOptions { rules, ..UserOptions::default() };
        for user in [
            User { options, ..plain.clone() },
            User { password_expires: Some(Wall::from_micros(1)), ..plain.clone() },
            User { earlier_hashes: vec!["hash".into()], ..plain },
        ] {
            assert_eq!(User::decode(&user.encode()), Ok(user));
        }
    }
}
