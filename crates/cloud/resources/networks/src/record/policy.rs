//! The stored record of an RBAC policy.

use std::fmt;
use std::str::FromStr;

use proto::network::state::v1 as pb;
use store::{About, AuditRank, AuditSummary, Events, OwnerField, Record, RecordLimit, Redaction, WrittenBy, audit};
use world::Wall;
use world::ids::uuid::Uuid;

use crate::kind::{NetResourceKind, Resource};
use crate::name::{AddressGroupId, AddressScopeId, GroupId, NetworkId, PolicyId, ProjectId, QosPolicyId, SubnetPoolId};
use crate::standard::{bits, parsed, uuid};

/// The type of an [`Object`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectKind {
    /// A network with its subnets, for ports.
    Network,
    /// A network with its subnets, for gateways and floating IPs.
    ExternalNetwork,
    /// A security group.
    SecurityGroup,
    /// An address group.
    AddressGroup,
    /// A QoS policy.
    QosPolicy,
    /// A subnet pool.
    SubnetPool,
    /// An address scope.
    AddressScope,
}

impl ObjectKind {
    /// The object of this type with `id`.
    pub fn with_id(self, id: Uuid) -> Object {
        match self {
            ObjectKind::Network => Object::Network(NetworkId::from_uuid(id)),
            ObjectKind::ExternalNetwork => Object::ExternalNetwork(NetworkId::from_uuid(id)),
            ObjectKind::SecurityGroup => Object::SecurityGroup(GroupId::from_uuid(id)),
            ObjectKind::AddressGroup => Object::AddressGroup(AddressGroupId::from_uuid(id)),
            ObjectKind::QosPolicy => Object::QosPolicy(QosPolicyId::from_uuid(id)),
            ObjectKind::SubnetPool => Object::SubnetPool(SubnetPoolId::from_uuid(id)),
            ObjectKind::AddressScope => Object::AddressScope(AddressScopeId::from_uuid(id)),
        }
    }

    pub(crate) fn resource(self) -> NetResourceKind {
        match self {
            ObjectKind::Network | ObjectKind::ExternalNetwork => NetResourceKind::Network,
            ObjectKind::SecurityGroup => NetResourceKind::SecurityGroup,
            ObjectKind::AddressGroup => NetResourceKind::AddressGroup,
            ObjectKind::QosPolicy => NetResourceKind::QosPolicy,
            ObjectKind::SubnetPool => NetResourceKind::SubnetPool,
            ObjectKind::AddressScope => NetResourceKind::AddressScope,
        }
    }
}

/// The shared object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Object {
    /// A network with its subnets, for ports.
    Network(NetworkId),
    /// A network with its subnets, for gateways and floating IPs.
    ExternalNetwork(NetworkId),
    /// A security group.
    SecurityGroup(GroupId),
    /// An address group.
    AddressGroup(AddressGroupId),
    /// A QoS policy.
    QosPolicy(QosPolicyId),
    /// A subnet pool.
    SubnetPool(SubnetPoolId),
    /// An address scope.
    AddressScope(AddressScopeId),
}

impl Object {
    /// Its type.
    pub fn kind(self) -> ObjectKind {
        match self {
            Object::Network(_) => ObjectKind::Network,
            Object::ExternalNetwork(_) => ObjectKind::ExternalNetwork,
            Object::SecurityGroup(_) => ObjectKind::SecurityGroup,
            Object::AddressGroup(_) => ObjectKind::AddressGroup,
            Object::QosPolicy(_) => ObjectKind::QosPolicy,
            Object::SubnetPool(_) => ObjectKind::SubnetPool,
            Object::AddressScope(_) => ObjectKind::AddressScope,
        }
    }

    /// Its id.
    pub fn id(self) -> Uuid {
        match self {
            Object::Network(id) | Object::ExternalNetwork(id) => *id.as_uuid(),
            Object::SecurityGroup(id) => *id.as_uuid(),
            Object::AddressGroup(id) => *id.as_uuid(),
            Object::QosPolicy(id) => *id.as_uuid(),
            Object::SubnetPool(id) => *id.as_uuid(),
            Object::AddressScope(id) => *id.as_uuid(),
        }
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.id(), f)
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
                Object::ExternalNetwork(id) => pb::policy::Object::ExternalNetwork(bits(id.as_uuid())),
                Object::SecurityGroup(id) => pb::policy::Object::SecurityGroup(bits(id.as_uuid())),
                Object::AddressGroup(id) => pb::policy::Object::AddressGroup(bits(id.as_uuid())),
                Object::QosPolicy(id) => pb::policy::Object::QosPolicy(bits(id.as_uuid())),
                Object::SubnetPool(id) => pb::policy::Object::SubnetPool(bits(id.as_uuid())),
                Object::AddressScope(id) => pb::policy::Object::AddressScope(bits(id.as_uuid())),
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
                Some(pb::policy::Object::Network(id)) => ObjectKind::Network.with_id(uuid(&id)?),
                Some(pb::policy::Object::ExternalNetwork(id)) => ObjectKind::ExternalNetwork.with_id(uuid(&id)?),
                Some(pb::policy::Object::SecurityGroup(id)) => ObjectKind::SecurityGroup.with_id(uuid(&id)?),
                Some(pb::policy::Object::AddressGroup(id)) => ObjectKind::AddressGroup.with_id(uuid(&id)?),
                Some(pb::policy::Object::QosPolicy(id)) => ObjectKind::QosPolicy.with_id(uuid(&id)?),
                Some(pb::policy::Object::SubnetPool(id)) => ObjectKind::SubnetPool.with_id(uuid(&id)?),
                Some(pb::policy::Object::AddressScope(id)) => ObjectKind::AddressScope.with_id(uuid(&id)?),
                None => return Err("its object type is unknown to this release".to_owned()),
            },
            target: if stored.target.is_empty() { Target::All } else { Target::Project(parsed(&stored.target)?) },
            created: Wall::from_micros(stored.created_us),
        })
    }
}
