//! Errors of subnet pools and address scopes. Each has its own name in the API.

use ipnet::IpNet;

/// A subnet pool error. Each message begins with Neutron's, which clients match.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PoolError {
    /// The pool has no prefixes.
    #[error("Empty subnet pool prefix list. Specify at least one prefix.")]
    NoPrefixes,
    /// Prefixes of both IP versions.
    #[error("Cannot mix IPv4 and IPv6 prefixes in a subnet pool.")]
    MixedVersions,
    /// Lengths that contradict each other.
    #[error("Illegal prefix bounds: {0}.")]
    Lengths(String),
    /// The prefixes cannot be removed.
    #[error("Illegal update to prefixes: {0}.")]
    Prefixes(String),
    /// Subnets are allocated from it.
    #[error("Unable to delete subnet pool: Subnet pool has existing allocations. Delete its {0} subnets first.")]
    HasSubnets(u64),
    /// The project would exceed the pool's quota.
    #[error("Per-project subnet pool prefix quota exceeded. The pool's default_quota is {0}.")]
    Quota(u64),
    /// The range would be too large.
    #[error("Unable to allocate subnet with prefix length {length}, minimum allowed prefix is {min}.")]
    TooLarge {
        /// The requested length.
        length: u8,
        /// The pool's minimum.
        min: u8,
    },
    /// The range would be too small.
    #[error("Unable to allocate subnet with prefix length {length}, maximum allowed prefix is {max}.")]
    TooSmall {
        /// The requested length.
        length: u8,
        /// The pool's maximum.
        max: u8,
    },
    /// No range of that length is left.
    #[error("Failed to allocate subnet: the subnet pool has no free range with a prefix length of {0}.")]
    Exhausted(u8),
    /// This range is not free, or not in the pool.
    #[error("Failed to allocate subnet: the range {0} is not free in the subnet pool.")]
    NotFree(IpNet),
    /// The network has subnets from another pool, or from none.
    #[error("Subnets hosted on the same network must be allocated from the same subnet pool, for each IP version.")]
    Affinity,
    /// The network has subnets of another address scope.
    #[error(
        "Subnets of the same address family hosted on the same network must all participate in the same address scope."
    )]
    ScopeAffinity,
    /// Other pools of the scope have some of its addresses.
    #[error(
        "Failed to associate address scope: subnetpools within an address scope must have unique prefixes. The subnet \
         pool {0} has some of these prefixes."
    )]
    ScopeOverlap(String),
    /// The scope is for the other IP version.
    #[error(
        "Illegal subnetpool association: subnetpool cannot associate with address scope {0} because subnetpool \
         ip_version is not that of the scope."
    )]
    ScopeVersion(String),
    /// The pool is in a scope of another project.
    #[error("Illegal subnetpool update : only the owner of its address scope {0} may change it.")]
    InForeignScope(String),
    /// A shared scope stays shared.
    #[error("Unable to update address scope {0} : Shared address scope can't be unshared.")]
    ScopeStaysShared(String),
}
