//! The stored record of an RBAC policy.

use std::fmt;
use std::str::FromStr;

use proto::network::state::v1 as pb;
use store::{About, AuditRank, AuditSummary, Events, OwnerField, Record, RecordLimit, Redaction, WrittenBy, audit};
use world::Wall;
use world::ids::uuid::Uuid;

use super::network::Network;
use crate::kind::Resource;
use crate::name::{AddressGroupId, GroupId, NetworkId, PolicyId, ProjectId};
use crate::standard::{bits, parsed, uuid};

/// The shared object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Object {
    /// A network, with its subnets.
    Network(NetworkId),
    /// A security group.
    SecurityGroup(GroupId),
    /// An address group.
    AddressGroup(AddressGroupId),
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Object::Network(id) => id.fmt(f),
            Object::SecurityGroup(id) => id.fmt(f),
            Object::AddressGroup(id) => id.fmt(f),
        }
    }
}

/// The project that it is shared with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// Every project: `*`.
    All,
    /// A single project.
    Project(ProjectId),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::All => f.write_str("*"),
            Target::Project(project) => project.fmt(f),
        }
    }
}

impl FromStr for Target {
    type Err = <ProjectId as FromStr>::Err;

    fn from_str(text: &str) -> Result<Target, Self::Err> {
        match text.trim() {
            "*" => Ok(Target::All),
            project => project.parse().map(Target::Project),
        }
    }
}

/// An RBAC policy: a project shares an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Its id.
    pub id: PolicyId,
    /// The project that created it, which may be an administrator's.
    pub project: ProjectId,
    /// The shared object.
    pub object: Object,
    /// The target project.
    pub target: Target,
    /// Creation time.
    pub created: Wall,
}

/// Maps a network's id to the id of its share-with-all policy, and back. It preserves id order, except for ids that
/// differ only in their last four bytes; listings rely on that.
pub(crate) fn counterpart(id: &Uuid) -> Uuid {
    Uuid::from_u128(id.as_u128() ^ u128::from(u32::MAX))
}

impl Policy {
    /// The implicit policy of a network shared with all projects.
    pub fn of_all(network: &Network) -> Policy {
        Policy {
            id: PolicyId::from_uuid(counterpart(network.id.as_uuid())),
            project: network.standard.project.clone(),
            object: Object::Network(network.id),
            target: Target::All,
            created: network.standard.created,
        }
    }
}

/// Neutron's notification events.
const EVENTS: Events<Policy> = Events {
    kind: "rbac_policy",
    suffixes: ["create.end", "update.end", "delete.end"],
    data: &[
        ("project_id", |it| Some(it.project.to_string())),
        ("object_id", |it| Some(it.object.to_string())),
        ("target_tenant", |it| Some(it.target.to_string())),
    ],
};

impl Record for Policy {
    const TABLE: &'static str = "net-rbac/";
    const ABOUT: About<Policy> = About::<Self>::new(
        "RBAC policy",
        WrittenBy::Both,
        RecordLimit::Quota { name: "rbac_policy", owner: OwnerField::project(&[2]), free_bytes: 512 },
    )
    .with_events(EVENTS)
    .counted(|it| vec![(Resource::RbacPolicy.use_key(&it.project), 1)])
    .with_redaction(Redaction::Included)
    .audited(AuditRank(150), |stored| {
        AuditSummary::of(String::new(), stored.project).and(audit::PROJECTS, stored.target)
    });
    type Stored = pb::Policy;
    type Id = PolicyId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::Policy {
        pb::Policy {
            id: bits(self.id.as_uuid()),
            project: self.project.to_string(),
            object: Some(match self.object {
                Object::Network(id) => pb::policy::Object::Network(bits(id.as_uuid())),
                Object::SecurityGroup(id) => pb::policy::Object::SecurityGroup(bits(id.as_uuid())),
                Object::AddressGroup(id) => pb::policy::Object::AddressGroup(bits(id.as_uuid())),
            }),
            target: match &self.target {
                Target::All => String::new(),
                Target::Project(project) => project.to_string(),
            },
            created_us: self.created.as_micros(),
        }
    }

    fn from_stored(stored: pb::Policy) -> Result<Policy, String> {
        Ok(Policy {
            id: PolicyId::from_uuid(uuid(&stored.id)?),
            project: parsed(&stored.project)?,
            object: match stored.object {
                Some(pb::policy::Object::Network(id)) => Object::Network(NetworkId::from_uuid(uuid(&id)?)),
                Some(pb::policy::Object::SecurityGroup(id)) => Object::SecurityGroup(GroupId::from_uuid(uuid(&id)?)),
                Some(pb::policy::Object::AddressGroup(id)) => {
                    Object::AddressGroup(AddressGroupId::from_uuid(uuid(&id)?))
                }
                None => return Err("its object type is unknown to this release".to_owned()),
            },
            target: if stored.target.is_empty() { Target::All } else { Target::Project(parsed(&stored.target)?) },
            created: Wall::from_micros(stored.created_us),
        })
    }
}
