//! Errors of networking operations.

mod group;
mod input;
mod pool;
mod port;
mod routing;
mod trunk;

use std::net::IpAddr;

use node_spec::{Failure, failure};
use store::{CommitError, DecideError, DecodeError, ReadError};

pub use self::group::{DefaultGroupError, GroupError};
pub use self::input::InputError;
pub use self::pool::PoolError;
pub use self::port::{PortError, PortSecurityError};
pub use self::routing::RoutingError;
pub use self::trunk::TrunkError;
use crate::kind::{NetResourceKind, Resource};
use crate::name::NetworkId;

/// A networking error. The messages are for tenants.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NetError {
    /// The resource does not exist, or the caller may not see it.
    #[error("the {kind} {id} could not be found")]
    NotFound {
        /// The resource type.
        kind: NetResourceKind,
        /// Its id.
        id: String,
    },
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The request is invalid, for a reason with its own name.
    #[error(transparent)]
    Input(#[from] InputError),
    /// The caller may not do this.
    #[error("{0}")]
    Forbidden(String),
    /// Not implemented.
    #[error("{0} is not supported by this cloud")]
    Unsupported(String),
    /// The resource has changed since the caller read it.
    #[error("Constrained to {expected}, but current revision is {current}")]
    Changed {
        /// The revision that the caller expects.
        expected: u64,
        /// The current revision.
        current: u64,
    },
    /// The resource is in use.
    #[error("the {kind} {id} is in use: {by}")]
    InUse {
        /// The resource type.
        kind: NetResourceKind,
        /// Its id.
        id: String,
        /// A description of its user.
        by: String,
    },
    /// The IP address is already allocated.
    #[error("the address {0} is in use")]
    AddressInUse(IpAddr),
    /// The MAC address is already in use on the network.
    #[error("the MAC address {0} is in use on this network")]
    MacInUse(String),
    /// No address is left.
    #[error("no more addresses are free: {0}")]
    NoAddress(String),
    /// No subnet's service types match the port's device owner.
    #[error("no subnet of the network {network} has addresses for ports whose device_owner is '{device_owner}'")]
    NoSubnetFor {
        /// The network.
        network: NetworkId,
        /// The port's device owner.
        device_owner: String,
    },
    /// Ranges overlap.
    #[error("{0}")]
    Overlap(String),
    /// The gateway's address lies in a pool.
    #[error("Gateway ip {gateway} conflicts with allocation pool {pool}. Exclude it from the pool.")]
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
    /// An identical rule exists.
    #[error("the security group has this rule already; its id is {0}")]
    RuleExists(String),
    /// An identical RBAC policy exists.
    #[error("an RBAC policy with these values exists already")]
    PolicyExists,
    /// A QoS policy has a rule of the same type and direction.
    #[error("The QoS policy has the rule {0} of the same type and direction. Change or delete that rule.")]
    QosRuleExists(String),
    /// A QoS policy's minimum bandwidth would exceed its limit in the same direction.
    #[error("The minimum bandwidth of {min_kbps} kbit/s exceeds the policy's limit of {max_kbps} kbit/s.")]
    QosRatesConflict {
        /// The minimum.
        min_kbps: u32,
        /// The limit.
        max_kbps: u32,
    },
    /// A minimum bandwidth rule would apply to a port or a network.
    #[error(
        "Rule minimum_bandwidth is not supported by {user}: this cloud cannot guarantee bandwidth. Use a QoS policy \
         without such a rule."
    )]
    QosRuleNotSupported {
        /// The user's resource type.
        kind: NetResourceKind,
        /// A description of the user.
        user: String,
    },
    /// The project has a default QoS policy.
    #[error("A default QoS policy exists for project {0}. Clear its is_default first.")]
    DefaultQosPolicyExists(String),
    /// An operation that is not allowed on a default group.
    #[error("{0}")]
    DefaultGroup(DefaultGroupError),
    /// Groups or address pairs on a port without port security.
    #[error("{0}")]
    PortSecurity(PortSecurityError),
    /// The port's device forbids the request.
    #[error(transparent)]
    Port(#[from] PortError),
    /// A network that other projects use was to become private.
    #[error(
        "Unable to reconfigure sharing settings for network {0}. Multiple projects are using it. Delete their ports \
         first."
    )]
    SharingNeeded(NetworkId),
    /// A bulk request exceeds one transaction.
    #[error("{requested} items were requested, but only {fit} fit into one request: split it.")]
    BulkTooLarge {
        /// The number of its items.
        requested: usize,
        /// The number of first items that fit: at least one.
        fit: usize,
    },
    /// A security group or address group error.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// A subnet pool or address scope error.
    #[error(transparent)]
    Pool(#[from] PoolError),
    /// A routing error.
    #[error(transparent)]
    Routing(#[from] RoutingError),
    /// A trunk error.
    #[error(transparent)]
    Trunk(#[from] TrunkError),
    /// Several networks match.
    #[error("multiple possible networks found: specify one")]
    AmbiguousNetwork,
    /// The project's quota is exhausted.
    #[error("Quota exceeded for resources: ['{}']", .0.name())]
    OverQuota(Resource),
    /// A limit on stored records would be exceeded.
    #[error("{0}")]
    RecordLimit(String),
    /// One item of a bulk request failed, which fails the whole request.
    #[error("Item {number} of {count}: {error}")]
    Item {
        /// Its position, starting at 1.
        number: usize,
        /// The number of items in the request.
        count: usize,
        /// The item's error.
        error: Box<NetError>,
    },
    /// A temporary failure; the request may be retried.
    #[error("{0}")]
    Busy(String),
    /// A stored record cannot be decoded.
    #[error("a stored record cannot be read")]
    Damaged(#[from] DecodeError),
    /// An internal error: the store rejected the transaction as malformed.
    #[error("the change could not be written: {0}")]
    Refused(String),
}

impl NetError {
    pub(crate) fn missing(kind: NetResourceKind, id: &impl ToString) -> NetError {
        NetError::NotFound { kind, id: id.to_string() }
    }

    /// Attributes the error to one of `count` items, if the request caused it.
    pub(crate) fn of_item(self, position: usize, count: usize) -> NetError {
        let is_internal = matches!(self, NetError::Busy(_) | NetError::Damaged(_) | NetError::Refused(_));
        if is_internal || count == 1 {
            self
        } else {
            NetError::Item { number: position + 1, count, error: Box::new(self) }
        }
    }

    pub(crate) fn in_use(kind: NetResourceKind, id: &impl ToString, by: impl Into<String>) -> NetError {
        NetError::InUse { kind, id: id.to_string(), by: by.into() }
    }

    /// Maps a commit failure to a tenant error. A conflict that retries did not resolve becomes `Busy`.
    pub fn of_commit(error: CommitError) -> NetError {
        match error {
            CommitError::Conflict { key, .. } => {
                NetError::Busy(format!("too many concurrent changes to {key}; try again"))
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
                tracing::warn!(reason, "the outcome of a request's commit is unknown");
                NetError::Busy(store::UNDECIDED.into())
            }
            CommitError::Invalid(error) => NetError::Invalid(error.refusal()),
        }
    }
}

impl From<DecideError> for NetError {
    fn from(undecided: DecideError) -> NetError {
        match undecided {
            DecideError::Unreadable(error) => error.into(),
            DecideError::Contended(_) => NetError::Busy(undecided.to_string()),
            DecideError::Refused(error) => NetError::of_commit(error),
            DecideError::RecordLimit(text) => NetError::RecordLimit(text),
            DecideError::Unknown(reason) => NetError::of_commit(CommitError::Unknown { reason }),
        }
    }
}

impl From<ReadError> for NetError {
    fn from(error: ReadError) -> NetError {
        tracing::warn!(%error, "a request could not read the store");
        NetError::Busy(error.for_tenants().into())
    }
}

impl From<NetError> for Failure {
    fn from(error: NetError) -> Failure {
        match &error {
            NetError::NotFound { kind: NetResourceKind::Network, id } => failure!(NetworkNotFound(id), "{error}"),
            NetError::NotFound { kind: NetResourceKind::Port, id } => failure!(PortNotFound(id), "{error}"),
            NetError::NotFound { kind: NetResourceKind::Subnet, id } => failure!(SubnetNotFound(id), "{error}"),
            NetError::NotFound { kind: NetResourceKind::SecurityGroup, id } => {
                failure!(SecurityGroupNotFound(id), "{error}")
            }
            NetError::InUse { kind: NetResourceKind::Port, id, .. } => failure!(PortInUse(id), "{error}"),
            NetError::AddressInUse(address) => failure!(AddressInUse(address), "{error}"),
            NetError::MacInUse(mac) => failure!(MacInUse(mac), "{error}"),
            NetError::NoAddress(_) => failure!(NoFreeAddress, "{error}"),
            NetError::NoSubnetFor { network, .. } => failure!(NoSubnetForPort(network), "{error}"),
            NetError::OverQuota(_) | NetError::RecordLimit(_) => failure!(QuotaExceeded, "{error}"),
            NetError::Item { error: item, .. } => Failure::from(NetError::clone(item)).reworded(error.to_string()),
            NetError::NotFound { .. }
            | NetError::Invalid(_)
            | NetError::Input(_)
            | NetError::Forbidden(_)
            | NetError::Unsupported(_)
            | NetError::Changed { .. }
            | NetError::InUse { .. }
            | NetError::Overlap(_)
            | NetError::GatewayInPool { .. }
            | NetError::GatewayInUse { .. }
            | NetError::RuleExists(_)
            | NetError::PolicyExists
            | NetError::QosRuleExists(_)
            | NetError::QosRatesConflict { .. }
            | NetError::QosRuleNotSupported { .. }
            | NetError::DefaultQosPolicyExists(_)
            | NetError::DefaultGroup(_)
            | NetError::PortSecurity(_)
            | NetError::Port(_)
            | NetError::SharingNeeded(_)
            | NetError::BulkTooLarge { .. }
            | NetError::Group(_)
            | NetError::Pool(_)
            | NetError::Routing(_)
            | NetError::Trunk(_)
            | NetError::AmbiguousNetwork
            | NetError::Busy(_)
            | NetError::Damaged(_)
            | NetError::Refused(_) => error.to_string().into(),
        }
    }
}
