//! Why something about networks cannot be done.

use std::net::IpAddr;

use store::{CommitError, DecodeError, ReadError, Undecided};

use crate::name::NetworkId;
use crate::pool::PoolError;
use crate::quota::Resource;
use crate::router::RoutingError;

/// What kind of thing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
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
    /// A router.
    Router,
    /// A floating IP.
    FloatingIp,
    /// A subnet pool.
    SubnetPool,
    /// An address scope.
    AddressScope,
    /// An availability zone.
    Zone,
    /// The agent of a node.
    Agent,
    /// A policy that shares something.
    Policy,
    /// Who provides a network service.
    ServiceProvider,
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Kind::Network => "network",
            Kind::Subnet => "subnet",
            Kind::Port => "port",
            Kind::SecurityGroup => "security group",
            Kind::SecurityRule => "security group rule",
            Kind::Router => "router",
            Kind::FloatingIp => "floating IP",
            Kind::SubnetPool => "subnet pool",
            Kind::AddressScope => "address scope",
            Kind::Zone => "availability zone",
            Kind::Agent => "agent",
            Kind::Policy => "RBAC policy",
            Kind::ServiceProvider => "service provider",
        })
    }
}

/// Why not. The texts are for tenants.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NetError {
    /// There is none, or none that the caller may see.
    #[error("the {kind} {id} could not be found")]
    NotFound {
        /// What was looked for.
        kind: Kind,
        /// Its id.
        id: String,
    },
    /// What was asked for makes no sense.
    #[error("{0}")]
    Invalid(String),
    /// The caller may not do this.
    #[error("{0}")]
    Forbidden(String),
    /// Not built yet.
    #[error("{0} is not supported by this cloud")]
    Unsupported(String),
    /// It has been changed since the caller saw it.
    #[error("Constrained to {expected}, but current revision is {current}")]
    Changed {
        /// The revision that the caller has seen.
        expected: u64,
        /// The revision that it has.
        current: u64,
    },
    /// It is in use.
    #[error("the {kind} {id} is in use: {by}")]
    InUse {
        /// What it is.
        kind: Kind,
        /// Its id.
        id: String,
        /// Who uses it.
        by: String,
    },
    /// Somebody has this address.
    #[error("the address {0} is in use")]
    AddressInUse(IpAddr),
    /// Somebody has this hardware address on the network.
    #[error("the hardware address {0} is in use on this network")]
    MacInUse(String),
    /// No address is left.
    #[error("no more addresses are free: {0}")]
    NoAddress(String),
    /// Every subnet of the network is for ports of other kinds.
    #[error("no subnet of the network {network} has addresses for ports whose device_owner is '{device_owner}'")]
    NoSubnetFor {
        /// The network.
        network: NetworkId,
        /// What is behind the port.
        device_owner: String,
    },
    /// Ranges overlap.
    #[error("{0}")]
    Overlap(String),
    /// The gateway's address lies in a pool.
    #[error("the gateway {gateway} lies in the allocation pool {pool}")]
    GatewayInPool {
        /// The gateway.
        gateway: IpAddr,
        /// The pool, as first-last.
        pool: String,
    },
    /// A router has the gateway's address.
    #[error("the gateway {gateway} is in use by the port {port}")]
    GatewayInUse {
        /// The gateway.
        gateway: IpAddr,
        /// The router's port.
        port: String,
    },
    /// The same rule is there already.
    #[error("the security group has this rule already; its id is {0}")]
    RuleExists(String),
    /// The same is shared with the same project already.
    #[error("an RBAC policy with these values exists already")]
    PolicyExists,
    /// What may not be done to a default group.
    #[error("{0}")]
    DefaultGroup(String),
    /// Groups or address pairs on a port without port security.
    #[error("{0}")]
    PortSecurity(String),
    /// What subnet pools and address scopes do not permit.
    #[error(transparent)]
    Pool(#[from] PoolError),
    /// What routing does not permit.
    #[error(transparent)]
    Routing(#[from] RoutingError),
    /// Several networks could be meant.
    #[error("several networks could be meant: name one")]
    AmbiguousNetwork,
    /// The project has as many as it may have.
    #[error("Quota exceeded for resources: ['{}']", .0.name())]
    OverQuota(Resource),
    /// One of several things that were asked for at once stands against all of them.
    #[error("Item {number} of {count}: {error}")]
    Item {
        /// Which, from 1.
        number: usize,
        /// How many were asked for.
        count: usize,
        /// What is wrong with it.
        error: Box<NetError>,
    },
    /// Not now; the same may be asked again.
    #[error("{0}")]
    Busy(String),
    /// A stored record cannot be understood.
    #[error("a stored record cannot be read")]
    Damaged(#[from] DecodeError),
    /// A defect of this program: the store refused the form of a transaction.
    #[error("the change could not be written: {0}")]
    Refused(String),
}

impl NetError {
    pub(crate) fn missing(kind: Kind, id: &impl ToString) -> NetError {
        NetError::NotFound { kind, id: id.to_string() }
    }

    /// The same, said of one of `count` things, if its cause lies in what was asked for.
    pub(crate) fn of_item(self, position: usize, count: usize) -> NetError {
        let is_ours = matches!(self, NetError::Busy(_) | NetError::Damaged(_) | NetError::Refused(_));
        if is_ours || count == 1 { self } else { NetError::Item { number: position + 1, count, error: Box::new(self) } }
    }

    pub(crate) fn in_use(kind: Kind, id: &impl ToString, by: impl Into<String>) -> NetError {
        NetError::InUse { kind, id: id.to_string(), by: by.into() }
    }

    /// What a commit's failure means to the tenant. A conflict that was not resolved by deciding again is `Busy`.
    pub fn of_commit(error: CommitError) -> NetError {
        match error {
            CommitError::Conflict { key, .. } => {
                NetError::Busy(format!("others keep changing the same thing ({key}); try again"))
            }
            CommitError::OverLimit { key, delta, .. } => match Resource::of_use_key(&key) {
                Some(resource) if delta > 0 => NetError::OverQuota(resource),
                Some(_) | None => NetError::Refused(format!("the counter {key} would go below zero")),
            },
            CommitError::NotNow { reason } => {
                tracing::warn!(reason, "a request could not be committed");
                NetError::Busy(store::UNWRITABLE.into())
            }
            CommitError::Unknown { reason } => {
                tracing::warn!(reason, "a request could not be decided");
                NetError::Busy(store::UNDECIDED.into())
            }
            CommitError::Invalid(error) => NetError::Invalid(error.refusal()),
        }
    }
}

impl From<Undecided> for NetError {
    fn from(undecided: Undecided) -> NetError {
        match undecided {
            Undecided::Unreadable(error) => error.into(),
            Undecided::Contended(_) => NetError::Busy(undecided.to_string()),
            Undecided::Refused(error) => NetError::of_commit(error),
            Undecided::Unknown(reason) => NetError::of_commit(CommitError::Unknown { reason }),
        }
    }
}

impl From<ReadError> for NetError {
    fn from(error: ReadError) -> NetError {
        tracing::warn!(%error, "a request could not read the store");
        NetError::Busy(error.for_tenants().into())
    }
}
