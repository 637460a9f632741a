//! Load balancers with their listeners, pools, members, health monitors and L7 policies: Octavia's objects, rules and
//! quotas, as pure functions from a [`store::Reader`] to a [`store::Txn`].
//!
//! A [`Balancer`] is one record with all its objects except members, which have one record per pool. So every request
//! is one commit, and the largest balancer is deleted in one. Each change replaces the balancer's record and raises its
//! generation: that orders concurrent requests, and guards the records of the members. Copies of certificates have
//! records of their own ([`tls_file`]).
//!
//! [`decide`] applies a [`Request`] to a [`BalancerTree`]. The node's desired state ([`BalancerTree::spec`]) and the
//! status of each object ([`Statuses`]) are derived from the tree. [`deleted`] saves deleted objects in the recycle bin, and
//! [`restore`] returns them.
//!
//! Out of scope: HTTP and JSON, the choice of a node, and workflows (crates `api-balancer` and `balancer-workflows`).

mod change;
mod choice;
pub mod deleted;
mod error;
pub mod health;
mod id;
pub mod keys;
pub mod limits;
mod model;
pub mod query;
pub mod quota;
pub mod reach;
mod record;
mod request;
mod spec;
mod status;
#[cfg(test)]
mod tests;
pub mod tls;
pub mod tls_file;
mod tree;

pub use change::{AcceptedChange, Draft, decide, remove};
pub use change::{import, restore};
pub use choice::{
    ActionType, Algorithm, Choice, Comparison, HttpMethod, HttpVersion, ListenerProtocol, MonitorType, OperatingStatus,
    PersistenceType, PoolProtocol, Provider, ProvisioningStatus, RuleType,
};
pub use error::BalancerError;
pub use id::{BalancerId, ListenerId, MemberId, MonitorId, ObjectKind, PolicyId, PoolId, RuleId};
pub use model::{
    Action, Balancer, Common, Health, HttpCheck, L7Policy, L7Rule, Listener, Member, MemberSubnet, Monitor,
    Persistence, Pool, PoolMembers, Redirect,
};
pub use node_spec::balancer::Timeouts;
pub use query::indexes;
pub use quota::Quota;
pub use request::{
    Attributes, BalancerUpdate, ListenerUpdate, MemberUpdate, MonitorUpdate, NewBalancer, NewListener, NewMember,
    NewMonitor, NewPolicy, NewPool, NewRule, NewVip, PolicyUpdate, PoolRef, PoolUpdate, Request, RuleUpdate,
};
pub use status::{Status, Statuses};
pub use tree::BalancerTree;

store::tables! {
    /// All tables of this crate.
    pub TABLES: Balancer, PoolMembers, Health, Quota, tls_file::TlsFile
}
