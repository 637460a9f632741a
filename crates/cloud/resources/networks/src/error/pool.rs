//! Errors of subnet pools and address scopes. Each has its own name in the API.

use ipnet::IpNet;

/// A subnet pool error. The messages are for tenants.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PoolError {
    /// The pool has no prefixes.
    #[error("A subnet pool needs at least one prefix.")]
    NoPrefixes,
    /// Prefixes of both IP versions.
    #[error("The prefixes of a subnet pool must be all IPv4 or all IPv6.")]
    MixedVersions,
    /// Lengths that contradict each other.
    #[error("The prefix lengths of a subnet pool contradict each other: {0}.")]
    Lengths(String),
    /// The prefixes cannot be removed.
    #[error("The prefixes cannot be changed: {0}.")]
    Prefixes(String),
    /// Subnets are allocated from it.
    #[error("The subnet pool cannot be deleted: {0} subnets are allocated from it.")]
    HasSubnets(u64),
    /// The project would exceed the pool's quota.
    #[error("The project would exceed the subnet pool's default_quota of {0}.")]
    Quota(u64),
    /// The range would be too large.
    #[error("A subnet with a prefix length of {length} is too large: the subnet pool permits {min} and longer ones.")]
    TooLarge {
        /// The requested length.
        length: u8,
        /// The pool's minimum.
        min: u8,
    },
    /// The range would be too small.
    #[error("A subnet with a prefix length of {length} is too small: the subnet pool permits {max} and shorter ones.")]
    TooSmall {
        /// The requested length.
        length: u8,
        /// The pool's maximum.
        max: u8,
    },
    /// No range of that length is left.
    #[error("The subnet pool has no free range with a prefix length of {0}.")]
    Exhausted(u8),
    /// This range is not free, or not in the pool.
    #[error("The range {0} is not free in the subnet pool.")]
    NotFree(IpNet),
    /// The network has subnets from another pool, or from none.
    #[error("All subnets of a network with the same IP version must be from the same subnet pool.")]
    Affinity,
    /// The network has subnets of another address scope.
    #[error("All subnets of a network with the same IP version must be in the same address scope.")]
    ScopeAffinity,
    /// Other pools of the scope have some of its addresses.
    #[error(
        "The subnet pools of an address scope must not overlap, and the subnet pool {0} has some of these prefixes."
    )]
    ScopeOverlap(String),
    /// The scope is another project's.
    #[error("Only the owner of the address scope {0} may add subnet pools to it.")]
    ForeignScope(String),
    /// The scope is for the other IP version.
    #[error("The address scope {0} is for subnet pools of the other IP version.")]
    ScopeVersion(String),
    /// The pool is in a scope of another project.
    #[error("The subnet pool is in the address scope {0} of another project: only that project may change it.")]
    InForeignScope(String),
    /// A shared scope stays shared.
    #[error("The address scope {0} is shared and cannot be unshared.")]
    ScopeStaysShared(String),
}
