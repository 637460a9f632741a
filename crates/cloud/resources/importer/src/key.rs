//! The names of imported resources: a kind and an id.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The part of the cloud that owns a kind of resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Area {
    /// Projects, users and roles.
    Identity,
    /// Images.
    Image,
    /// Networks, ports and routers.
    Network,
    /// Volumes and snapshots.
    Volume,
    /// Servers and flavors.
    Compute,
}

macro_rules! kinds {
    ($($kind:ident: $area:ident, $noun:literal;)*) => {
        /// A type of resource. Journals store the names of the variants.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum ItemKind {
            $(#[doc = $noun] $kind,)*
        }

        impl ItemKind {
            /// The part of the cloud that owns it.
            pub const fn area(self) -> Area {
                match self {
                    $(ItemKind::$kind => Area::$area,)*
                }
            }

            /// Its name in messages.
            pub const fn noun(self) -> &'static str {
                match self {
                    $(ItemKind::$kind => $noun,)*
                }
            }
        }
    };
}

kinds! {
    Domain: Identity, "domain";
    Project: Identity, "project";
    ProjectAccess: Identity, "project access";
    User: Identity, "user";
    Group: Identity, "group";
    Membership: Identity, "group membership";
    Role: Identity, "role";
    RoleImplication: Identity, "role implication";
    Assignment: Identity, "role assignment";
    ApplicationCredential: Identity, "application credential";
    Credential: Identity, "credential";
    Mapping: Identity, "mapping";
    IdentityProvider: Identity, "identity provider";
    Listing: Identity, "list of ids";
    Trust: Identity, "trust";
    Limit: Identity, "limit";
    RegisteredLimit: Identity, "registered limit";
    Image: Image, "image";
    ImageMember: Image, "image member";
    DiskCopy: Image, "copy of disk";
    NetworkQuota: Network, "network quota";
    AddressScope: Network, "address scope";
    SubnetPool: Network, "subnet pool";
    QosPolicy: Network, "QoS policy";
    Network: Network, "network";
    Subnet: Network, "subnet";
    AddressGroup: Network, "address group";
    SecurityGroup: Network, "security group";
    SecurityGroupRules: Network, "rules of security group";
    Port: Network, "port";
    Trunk: Network, "trunk";
    Router: Network, "router";
    RouterRoutes: Network, "routes of router";
    FloatingIp: Network, "floating IP";
    AddressRange: Network, "address range";
    SecurityGroupRule: Network, "security group rule";
    PortSecurityGroup: Network, "security group of port";
    PortAddress: Network, "port address";
    HostRoute: Network, "host route";
    RouterRoute: Network, "route";
    Subport: Network, "subport";
    RouterInterface: Network, "router interface";
    RouterGateway: Network, "router gateway";
    FloatingIpAssociation: Network, "floating IP association";
    PortForwarding: Network, "port forwarding";
    RbacPolicy: Network, "RBAC policy";
    QosRule: Network, "QoS rule";
    LoadBalancer: Network, "load balancer";
    Listener: Network, "listener";
    Pool: Network, "pool";
    Member: Network, "pool member";
    HealthMonitor: Network, "health monitor";
    L7Policy: Network, "L7 policy";
    L7Rule: Network, "L7 rule";
    VolumeQuota: Volume, "volume quota";
    VolumeQos: Volume, "volume QoS spec";
    VolumeType: Volume, "volume type";
    Volume: Volume, "volume";
    Snapshot: Volume, "snapshot";
    VolumeBackup: Volume, "volume backup";
    VolumeGroup: Volume, "volume group";
    ComputeQuota: Compute, "compute quota";
    Flavor: Compute, "flavor";
    Aggregate: Compute, "host aggregate";
    KeyPair: Compute, "key pair";
    ServerGroup: Compute, "server group";
    Server: Compute, "server";
    VolumeAttachment: Compute, "volume attachment";
    PortAttachment: Compute, "port attachment";
    Secret: Identity, "secret";
    Container: Identity, "secret container";
    RoleHolders: Identity, "list of role holders";
    DefaultQuota: Compute, "default quota";
}

impl fmt::Display for ItemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.noun())
    }
}

/// Names one resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key {
    /// Its type.
    pub kind: ItemKind,
    /// Its id. A resource without one joins the ids that identify it with `/`.
    pub id: String,
}

impl Key {
    /// The key of the `kind` with this id.
    pub fn new(kind: ItemKind, id: impl fmt::Display) -> Key {
        Key { kind, id: id.to_string() }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Users choose some ids, such as the names of key pairs.
        write!(f, "{} {}", self.kind, self.id.escape_debug())
    }
}
