//! The marks of external users and groups, and the authorization of a federated user.

use std::collections::BTreeSet;

use auth::{GroupId, ProjectId, RoleId, UserId};
use bytes::Bytes;
use proto::identity::state::v1 as stored;
use store::{About, AuditClass, Key, Record, RecordLimit, Redaction, WrittenBy};
use world::Wall;

use super::{Actor, Grant, Membership, NameOf, Target, id};

/// The system that created and maintains a user or group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Source {
    /// The identity API.
    #[default]
    Local,
    /// The LDAP directory of its domain.
    Directory,
    /// Logins through an identity provider.
    Provider,
}

impl Source {
    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Source::Local => "local",
            Source::Directory => "ldap",
            Source::Provider => "federation",
        }
    }

    pub(super) fn to_stored(self) -> i32 {
        i32::from(match self {
            Source::Local => stored::Source::Unspecified,
            Source::Directory => stored::Source::Directory,
            Source::Provider => stored::Source::Provider,
        })
    }

    /// An unknown source is an error: as a local user, it would escape that source's checks.
    pub(super) fn from_stored(number: i32) -> Result<Source, prost::UnknownEnumValue> {
        Ok(match stored::Source::try_from(number)? {
            stored::Source::Unspecified => Source::Local,
            stored::Source::Directory => Source::Directory,
            stored::Source::Provider => Source::Provider,
        })
    }
}

/// A user's id at an identity provider.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FederatedId {
    /// The identity provider.
    pub provider: String,
    /// Its protocol.
    pub protocol: String,
    /// The user id that the mapping yields.
    pub unique_id: String,
}

impl FederatedId {
    /// The key that maps it to its user. All protocols of a provider share it, as they share the derived user id.
    pub(crate) fn claim_key(&self) -> Key {
        NameOf::FederatedUser.key(&self.provider, &self.unique_id)
    }

    pub(super) fn to_stored(&self) -> stored::FederatedId {
        let FederatedId { provider, protocol, unique_id } = self.clone();
        stored::FederatedId { provider_id: provider, protocol_id: protocol, unique_id }
    }

    pub(super) fn from_stored(stored: stored::FederatedId) -> FederatedId {
        FederatedId { provider: stored.provider_id, protocol: stored.protocol_id, unique_id: stored.unique_id }
    }
}

/// The identity provider through which a user has logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FederatedLogin {
    /// The identity provider.
    pub provider: String,
    /// Its protocol.
    pub protocol: String,
    /// The provider's generation at that time.
    pub generation: u64,
}

impl FederatedLogin {
    /// The index term of the authorizations that such logins have given to `subject`.
    pub(crate) fn subject_term(&self, subject: &str) -> String {
        format!("{}/{}/{subject}", self.provider, self.protocol)
    }

    pub(crate) fn to_stored(&self) -> stored::FederatedLogin {
        let FederatedLogin { provider, protocol, generation } = self.clone();
        stored::FederatedLogin { provider_id: provider, protocol_id: protocol, generation }
    }

    pub(crate) fn from_stored(stored: stored::FederatedLogin) -> FederatedLogin {
        FederatedLogin { provider: stored.provider_id, protocol: stored.protocol_id, generation: stored.generation }
    }
}

/// A membership or role assignment that a mapping gives to a user.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MappedRight {
    /// The membership in a group.
    Group(GroupId),
    /// A role on a project.
    Role(ProjectId, RoleId),
}

impl MappedRight {
    /// The key of its record.
    pub(crate) fn key(&self, user: &UserId) -> Key {
        match self {
            MappedRight::Group(group) => Membership { user: user.clone(), group: group.clone() }.key(),
            MappedRight::Role(project, role) => build_grant(user, project, role).key(),
        }
    }

    /// The value of its record.
    pub(crate) fn encode(&self, user: &UserId) -> Bytes {
        match self {
            MappedRight::Group(group) => Membership { user: user.clone(), group: group.clone() }.encode(),
            MappedRight::Role(project, role) => build_grant(user, project, role).encode(),
        }
    }
}

fn build_grant(user: &UserId, project: &ProjectId, role: &RoleId) -> Grant {
    Grant { actor: Actor::User(user.clone()), target: Target::Project(project.clone()), role: role.clone() }
}

/// The last login of a federated user, on which all of its access depends. It is deleted with the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorization {
    /// The user.
    pub user: UserId,
    /// The identity provider.
    pub login: FederatedLogin,
    /// The user's id at that provider.
    pub unique_id: String,
    /// The claim `sub`, which identifies the user even if no rule matches any more.
    pub subject: String,
    /// The time of the login.
    pub verified: Wall,
    /// When it expires; `None`: it was withdrawn, or is incomplete.
    pub expires: Option<Wall>,
    /// The token key of the process whose clock gave those times.
    pub token_key: [u8; 4],
    /// The records that logins have created, and that a later login may therefore delete.
    pub rights: BTreeSet<MappedRight>,
}

impl Authorization {
    /// The groups to which logins have added the user.
    pub fn groups(&self) -> impl Iterator<Item = &GroupId> {
        self.rights.iter().filter_map(|right| match right {
            MappedRight::Group(group) => Some(group),
            MappedRight::Role(..) => None,
        })
    }
}

impl Record for Authorization {
    const TABLE: &'static str = "authorization/";
    const ABOUT: About<Authorization> =
        About::new("authorization of a federated user", WrittenBy::Api, RecordLimit::Parent("one per user"))
            .with_redaction(Redaction::Withheld)
            .with_audit_class(AuditClass::Bookkeeping);
    type Stored = stored::Authorization;
    type Id = UserId;

    fn id(&self) -> String {
        self.user.to_string()
    }
    fn to_stored(&self) -> stored::Authorization {
        let roles = self.rights.iter().filter_map(|right| match right {
            MappedRight::Group(_) => None,
            MappedRight::Role(project, role) => {
                Some(stored::MappedRole { project_id: project.to_string(), role_id: role.to_string() })
            }
        });
        stored::Authorization {
            user_id: self.user.to_string(),
            login: Some(self.login.to_stored()),
            unique_id: self.unique_id.clone(),
            subject: self.subject.clone(),
            verified_micros: self.verified.as_micros(),
            expires_micros: self.expires.map_or(0, Wall::as_micros),
            key_id: u32::from_be_bytes(self.token_key),
            group_ids: self.groups().map(GroupId::to_string).collect(),
            roles: roles.collect(),
        }
    }
    fn from_stored(stored: stored::Authorization) -> Result<Authorization, String> {
        let mut rights = BTreeSet::new();
        for group in &stored.group_ids {
            rights.insert(MappedRight::Group(id(group)?));
        }
        for role in &stored.roles {
            rights.insert(MappedRight::Role(id(&role.project_id)?, id(&role.role_id)?));
        }
        Ok(Authorization {
            user: id(&stored.user_id)?,
            login: FederatedLogin::from_stored(stored.login.ok_or("it has no identity provider")?),
            unique_id: stored.unique_id,
            subject: stored.subject,
            verified: Wall::from_micros(stored.verified_micros),
            expires: (stored.expires_micros > 0).then(|| Wall::from_micros(stored.expires_micros)),
            token_key: stored.key_id.to_be_bytes(),
            rights,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authorization_round_trips() {
        let role = MappedRight::Role("p".parse().unwrap(), "r".parse().unwrap());
        let authorization = Authorization {
            user: "u".parse().unwrap(),
            login: FederatedLogin { provider: "corp".into(), protocol: "openid".into(), generation: 7 },
            unique_id: "anna".into(),
            subject: "1234".into(),
            verified: Wall::from_micros(1),
            expires: Some(Wall::from_micros(2)),
            token_key: [1, 2, 3, 4],
            rights: [MappedRight::Group("g".parse().unwrap()), role].into(),
        };
        assert_eq!(Authorization::decode(&authorization.encode()), Ok(authorization));
    }
}
