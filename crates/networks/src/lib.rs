//! Networks, subnets, ports, security groups and routers: what they are, who may do what to them, and what a node
//! must do about them.
//!
//! Everything that decides is a plain function from a [`store::Reader`] to a [`store::Txn`]: it reads one state, checks
//! the rules, and says what has to hold and what changes. Two shells use these functions: [`Networks`], which commits
//! what the networking API asks for, and the workflow of a server, which takes [`server_ports`] into its own
//! manifest, so that capacity, addresses and ports are claimed in one commit or not at all.
//!
//! How races are decided:
//!  - Addresses and hardware addresses are keys that must be absent (`addr/<subnet>/<ip>`, `mac/<network>/<mac>`),
//!    chosen from the view minus the picks of this process that are in flight ([`picks`]). An address that is derived
//!    from a port's hardware address (SLAAC) needs no key: it is as unique as that.
//!  - Each change of a network's ports moves the counter `net-use/<network>`, and each change of a project's ports the
//!    counter of its port quota. So a deletion that has found no user of a network, subnet or group names that
//!    counter's revision, and a port made meanwhile makes it decide again. Creating ports conflicts with nothing.
//!  - Each change of what is shared writes the record of the thing ([`policy`]). A port on a network of others requires that record to be
//!    unchanged, so it never comes to a network that is no longer shared.
//!  - Subnets of one network exclude each other through the network's record, interfaces of one router through the
//!    router's. Floating IPs move the router's counter `fip-use/<router>`, and write the port that they lead to: see
//!    [`floating`].
//!  - Subnets of one pool exclude each other through its counter `pool-use/<pool>`, which each of them moves, and pools of one
//!    address scope through `scope-use/<scope>`.
//!
//!  - The number that a network or router has between nodes ([`segment`]) is a key that must be absent.
//!
//! Deliberately absent: HTTP, JSON, and every device of a node (crates `api-network` and `node-net`).

pub mod address;
pub mod affected;
mod bootstrap;
mod cloud;
pub mod domain;
mod error;
pub mod floating;
pub mod group;
pub mod keys;
mod ledger;
mod name;
pub mod network;
pub mod node;
pub mod picks;
pub mod plan;
pub mod policy;
pub mod pool;
pub mod port;
pub mod quota;
pub mod reach;
pub mod router;
pub mod scope;
pub mod seats;
pub mod segment;
mod server;
mod standard;
pub mod subnet;
#[cfg(test)]
mod tests;
pub mod usage;

pub use bootstrap::{SHARED_NETWORK, free_ranges};
pub use cloud::Networks;
pub use error::{Kind, NetError};
pub use floating::FloatingIp;
pub use group::{Remote, RuleDirection, SecurityGroup, SecurityRule};
pub use keys::indexes;
pub use ledger::NetworkQuotas;
pub use name::{
    AddressScopeId, FloatingIpId, GroupId, Mac, NetworkId, PolicyId, PortId, ProjectId, RouterId, RuleId, SubnetId,
    SubnetPoolId,
};
pub use network::{Network, Provider};
pub use picks::{Picked, Picks};
pub use plan::{Plan, Who};
pub use policy::Policy;
pub use pool::{PoolError, SubnetPool};
pub use port::{AllowedPair, FixedIp, Holder, Port};
pub use router::{Router, RoutingError};
pub use scope::AddressScope;
pub use seats::Seats;
pub use segment::Segment;
pub use server::{
    PortRequest, Released, ServerNeeds, bind_ports, check_requests, claim_ports, default_network, further_port,
    ports_of, release_port, release_ports, rename_ports, renew_others, return_ports, server_ports,
};
pub use standard::Standard;
pub use subnet::{Ipv6Mode, Subnet};

store::tables! {
    /// All tables of this crate.
    pub TABLES: Network, Subnet, Port, SecurityGroup, Router, FloatingIp, Policy, SubnetPool, AddressScope, Segment,
        Seats, quota::Quota, quota::DefaultQuota
}
