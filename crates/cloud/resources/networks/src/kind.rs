//! The types of networking resources, for error messages and for quotas.

use store::Key;

use crate::name::ProjectId;

/// The type of a networking resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetResourceKind {
    /// A network.
    Network,
    /// A subnet.
    Subnet,
    /// A port.
    Port,
    /// A security group.
    SecurityGroup,
    /// A rule of a security group.
    SecurityRule,
    /// An address group.
    AddressGroup,
    /// A router.
    Router,
    /// A floating IP.
    FloatingIp,
    /// A subnet pool.
    SubnetPool,
    /// An address scope.
    AddressScope,
    /// A port forwarding of a floating IP.
    PortForwarding,
    /// A QoS policy.
    QosPolicy,
    /// A rule of a QoS policy.
    QosRule,
    /// A trunk.
    Trunk,
    /// An availability zone.
    Zone,
    /// The agent of a node.
    Agent,
    /// An RBAC policy.
    Policy,
    /// A service provider.
    ServiceProvider,
}

impl std::fmt::Display for NetResourceKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            NetResourceKind::Network => "network",
            NetResourceKind::Subnet => "subnet",
            NetResourceKind::Port => "port",
            NetResourceKind::SecurityGroup => "security group",
            NetResourceKind::SecurityRule => "security group rule",
            NetResourceKind::AddressGroup => "address group",
            NetResourceKind::Router => "router",
            NetResourceKind::FloatingIp => "floating IP",
            NetResourceKind::SubnetPool => "subnet pool",
            NetResourceKind::AddressScope => "address scope",
            NetResourceKind::PortForwarding => "port forwarding",
            NetResourceKind::QosPolicy => "QoS policy",
            NetResourceKind::QosRule => "QoS rule",
            NetResourceKind::Trunk => "trunk",
            NetResourceKind::Zone => "availability zone",
            NetResourceKind::Agent => "agent",
            NetResourceKind::Policy => "RBAC policy",
            NetResourceKind::ServiceProvider => "service provider",
        })
    }
}

/// A resource with a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// Networks.
    Network,
    /// Subnets.
    Subnet,
    /// Ports.
    Port,
    /// Routers.
    Router,
    /// Security groups, default groups included.
    SecurityGroup,
    /// Rules of security groups.
    SecurityRule,
    /// Floating IPs.
    FloatingIp,
    /// Subnet pools.
    SubnetPool,
    /// RBAC policies. Implicit ones do not count.
    RbacPolicy,
    /// Address scopes. They have no usage counter.
    AddressScope,
    /// Trunks.
    Trunk,
}

impl Resource {
    /// All of them.
    pub const ALL: [Resource; 11] = [
        Resource::Network,
        Resource::Subnet,
        Resource::Port,
        Resource::Router,
        Resource::SecurityGroup,
        Resource::SecurityRule,
        Resource::FloatingIp,
        Resource::SubnetPool,
        Resource::RbacPolicy,
        Resource::AddressScope,
        Resource::Trunk,
    ];

    /// Its name in the API and in keys. Persisted.
    pub const fn name(self) -> &'static str {
        match self {
            Resource::Network => "network",
            Resource::Subnet => "subnet",
            Resource::Port => "port",
            Resource::Router => "router",
            Resource::SecurityGroup => "security_group",
            Resource::SecurityRule => "security_group_rule",
            Resource::FloatingIp => "floatingip",
            Resource::SubnetPool => "subnetpool",
            Resource::RbacPolicy => "rbac_policy",
            Resource::AddressScope => "address_scope",
            Resource::Trunk => "trunk",
        }
    }

    /// Whether it was added after the first release: see `later_limits` of the stored message.
    pub(crate) const fn is_later(self) -> bool {
        match self {
            Resource::Network
            | Resource::Subnet
            | Resource::Port
            | Resource::Router
            | Resource::SecurityGroup
            | Resource::SecurityRule => false,
            Resource::FloatingIp
            | Resource::SubnetPool
            | Resource::RbacPolicy
            | Resource::AddressScope
            | Resource::Trunk => true,
        }
    }

    /// The resource with this name.
    pub fn named(name: &str) -> Option<Resource> {
        Resource::ALL.into_iter().find(|resource| resource.name() == name)
    }

    /// The built-in default limit.
    pub const fn default_limit(self) -> Option<u64> {
        match self {
            Resource::Network | Resource::Subnet | Resource::SecurityRule => Some(100),
            Resource::Port => Some(500),
            Resource::Router | Resource::SecurityGroup | Resource::RbacPolicy => Some(10),
            Resource::FloatingIp => Some(50),
            Resource::SubnetPool | Resource::AddressScope | Resource::Trunk => None,
        }
    }

    /// The usage counter of `project`.
    pub fn use_key(self, project: &ProjectId) -> Key {
        Key::from(format!("quota-use/{project}/{}", self.name()))
    }

    /// The resource of a [`Resource::use_key`] counter.
    pub fn of_use_key(key: &Key) -> Option<Resource> {
        let text = key.to_text();
        text.strip_prefix("quota-use/")?.rsplit_once('/').and_then(|(_, name)| Resource::named(name))
    }
}
