//! The ids of a balancer's objects, and the kinds of objects.

use std::fmt;

pub use node_spec::balancer::{BalancerId, ListenerId, MemberId, PolicyId, PoolId, RuleId};

world::uuid_id! {
    /// A health monitor, as in the API.
    pub struct MonitorId;
}

/// A kind of object. Each has a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
    /// A load balancer.
    Balancer,
    /// A listener.
    Listener,
    /// A pool.
    Pool,
    /// A member.
    Member,
    /// A health monitor.
    Monitor,
    /// An L7 policy.
    L7Policy,
    /// An L7 rule.
    L7Rule,
}

impl ObjectKind {
    /// All kinds.
    pub const ALL: [ObjectKind; 7] = [
        ObjectKind::Balancer,
        ObjectKind::Listener,
        ObjectKind::Pool,
        ObjectKind::Member,
        ObjectKind::Monitor,
        ObjectKind::L7Policy,
        ObjectKind::L7Rule,
    ];

    /// The name of its quota, in the API and in keys. Persisted.
    pub const fn name(self) -> &'static str {
        match self {
            ObjectKind::Balancer => "load_balancer",
            ObjectKind::Listener => "listener",
            ObjectKind::Pool => "pool",
            ObjectKind::Member => "member",
            ObjectKind::Monitor => "health_monitor",
            ObjectKind::L7Policy => "l7policy",
            ObjectKind::L7Rule => "l7rule",
        }
    }

    /// The kind with this [name](ObjectKind::name).
    pub fn named(name: &str) -> Option<ObjectKind> {
        ObjectKind::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ObjectKind::Balancer => "Load Balancer",
            ObjectKind::Listener => "Listener",
            ObjectKind::Pool => "Pool",
            ObjectKind::Member => "Member",
            ObjectKind::Monitor => "Health Monitor",
            ObjectKind::L7Policy => "L7Policy",
            ObjectKind::L7Rule => "L7Rule",
        })
    }
}
