//! Networks, subnets, ports, security groups and routers: their records, their access rules, and the state that nodes
//! derive from them.
//!
//! All decisions are pure functions from a [`store::Reader`] to a [`store::Txn`]: each reads one state, checks the
//! rules, and returns preconditions and changes. Two shells use these functions: [`Networks`], which commits networking
//! API requests, and the server workflow, which includes [`server_ports`] in its own manifest, so that capacity,
//! addresses and ports are claimed atomically.
//!
//! How races are resolved:
//!  - IP and MAC addresses are keys that must be absent (`addr/<subnet>/<ip>`, `mac/<network>/<mac>`), chosen from the
//!    view minus this process's in-flight picks ([`picks`]). An address derived from a port's MAC address (SLAAC) needs
//!    no key, since the MAC address is unique.
//!  - Each change of a network's ports updates the counter `net-use/<network>`, and each change of a project's ports
//!    updates its port quota counter. A deletion that found no user of a network, subnet or group requires that
//!    counter's revision, so a concurrently created port forces a retry. Port creations never conflict.
//!  - A new rule that refers to an address group updates the rule quota counter of that group's project, which the
//!    group's deletion and unsharing require to be unchanged.
//!  - Each change of sharing writes the shared resource's record ([`policy`]). A port on another project's network
//!    requires that record to be unchanged, so it is never created on a network that is no longer shared.
//!  - Subnet changes on one network are serialised through the network's record, and interface changes on one router
//!    through the router's. Floating IPs update the router's counter `fip-use/<router>` and write their associated
//!    port: see [`floating`].
//!  - Subnets of one pool are serialised through its counter `pool-use/<pool>`, which each of them updates, and pools
//!    of one address scope through `scope-use/<scope>`.
//!  - Each assignment of a QoS policy updates its counter `qos-use/<policy>`, whose revision a deletion requires.
//!  - The subports of a trunk are serialised through the record of its parent port: see [`trunk`].
//!  - The VNI of a network or router ([`segment`]) is a key that must be absent.
//!
//! Out of scope: HTTP, JSON and node devices (crates `api-network` and `node-net`).

pub mod address;
pub mod address_group;
pub mod affected;
pub mod balancer;
mod bootstrap;
mod cloud;
pub mod deleted;
pub mod domain;
mod error;
pub mod floating;
pub mod group;
pub mod import;
mod index;
pub mod keys;
mod kind;
mod ledger;
mod name;
pub mod network;
pub mod node;
pub mod picks;
pub mod plan;
pub mod policy;
pub mod pool;
pub mod port;
pub mod provider_ports;
pub mod qos;
pub mod quota;
pub mod reach;
mod record;
mod reservation;
pub mod restore;
pub mod router;
pub mod router_nodes;
pub mod scope;
pub mod search;
pub mod segment;
mod server;
pub mod sharing;
mod standard;
pub mod subnet;
#[cfg(test)]
mod tests;
pub mod trunk;
pub mod usage;

pub use address_group::AddressGroup;
pub use bootstrap::{SHARED_NETWORK, free_ranges};
pub use cloud::Networks;
pub use error::{
    DefaultGroupError, GroupError, InputError, NetError, PoolError, PortError, PortSecurityError, RoutingError,
    TrunkError,
};
pub use floating::FloatingIp;
pub use group::{Remote, RuleDirection, SecurityGroup, SecurityRule};
pub use index::indexes;
pub use kind::NetResourceKind;
pub use ledger::NetworkQuotas;
pub use name::{
    AddressGroupId, AddressScopeId, FloatingIpId, ForwardingId, GroupId, Mac, NetworkId, PolicyId, PortId, ProjectId,
    QosPolicyId, QosRuleId, RouterId, RuleId, SubnetId, SubnetPoolId, TrunkId,
};
pub use network::{Network, Provider};
pub use picks::{Picks, RequestPicks};
pub use plan::{Plan, Requester};
pub use policy::Policy;
pub use pool::SubnetPool;
pub use port::{AllowedPair, BalancerPortRole, FixedIp, Holder, Port};
pub use qos::QosPolicy;
pub use router::Router;
pub use router_nodes::RouterNodes;
pub use scope::AddressScope;
pub use segment::Segment;
pub use server::{
    PortRequest, PortSecurity, ReleasedPorts, ServerNeeds, additional_port, bind_ports, cached_ports_of,
    check_requests, claim_ports, default_network, delete_detached_port, port_ids_of, ports_of, release_port,
    release_ports, rename_ports, return_ports, server_ports, touch_other_ports,
};
pub use standard::{FINISHED_TAG, ImportState, NO_PROJECT, OwnedResource, Right, Standard};
pub use subnet::{Ipv6Mode, Subnet};
pub use trunk::Trunk;

/// The prefixes of this crate's keys that hold only a mark or an id. Bundles and recordings show them unredacted.
pub const CLAIMS: &[&str] =
    &["addr/", "mac/", "net-default/", "net-shared/", "physnet/", "pool-default/", "segment-number/", "sg-default/"];

store::tables! {
    /// All tables of this crate.
    pub TABLES: Network, Subnet, Port, SecurityGroup, AddressGroup, Router, FloatingIp, Policy, SubnetPool, AddressScope,
        Segment, RouterNodes, QosPolicy, Trunk, quota::Quota, quota::DefaultQuota
}
