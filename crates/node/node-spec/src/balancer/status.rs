//! The observed state of a balancer: health and statistics.

use std::collections::{BTreeMap, BTreeSet};

use proto::agent::v1 as message;

use crate::ids::{ListenerId, MemberId};
use crate::message::{DecodeError, Result, bytes, id};

/// The state of a balancer, as its node observes it. The default is a healthy balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalancerHealth {
    /// Why it does not serve.
    pub problem: Option<String>,
    /// The enabled, monitored members that fail their checks.
    pub failed_members: BTreeSet<MemberId>,
}

/// The traffic of a balancer since it was placed on its node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalancerStats {
    /// The traffic of each listener.
    pub listeners: BTreeMap<ListenerId, ListenerStats>,
}

impl BalancerStats {
    /// The sum of all listeners.
    pub fn total(&self) -> ListenerStats {
        self.listeners.values().fold(ListenerStats::default(), |sum, one| sum.plus(*one))
    }
}

/// The traffic of a listener. For UDP, a connection is a flow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerStats {
    /// The open connections.
    pub active_connections: u64,
    /// All accepted connections.
    pub total_connections: u64,
    /// The bytes from clients.
    pub bytes_in: u64,
    /// The bytes to clients.
    pub bytes_out: u64,
    /// The requests that were invalid or incomplete.
    pub request_errors: u64,
}

impl ListenerStats {
    /// The sum of both.
    #[must_use]
    pub fn plus(self, other: ListenerStats) -> ListenerStats {
        ListenerStats {
            active_connections: self.active_connections.saturating_add(other.active_connections),
            total_connections: self.total_connections.saturating_add(other.total_connections),
            bytes_in: self.bytes_in.saturating_add(other.bytes_in),
            bytes_out: self.bytes_out.saturating_add(other.bytes_out),
            request_errors: self.request_errors.saturating_add(other.request_errors),
        }
    }
}

impl From<&BalancerHealth> for message::BalancerHealth {
    fn from(health: &BalancerHealth) -> message::BalancerHealth {
        message::BalancerHealth {
            problem: health.problem.clone().unwrap_or_default(),
            failed_members: health.failed_members.iter().map(|member| bytes(member.as_uuid())).collect(),
        }
    }
}

impl TryFrom<message::BalancerHealth> for BalancerHealth {
    type Error = DecodeError;
    fn try_from(health: message::BalancerHealth) -> Result<BalancerHealth> {
        let failed = health.failed_members.iter().map(|member| id(member).map(MemberId::from_uuid));
        let failed_members = failed.collect::<Result<_>>()?;
        Ok(BalancerHealth { problem: Some(health.problem).filter(|text| !text.is_empty()), failed_members })
    }
}

impl From<&BalancerStats> for message::BalancerStats {
    fn from(stats: &BalancerStats) -> message::BalancerStats {
        let listeners = stats.listeners.iter().map(|(listener, stats)| message::BalancerListenerStats {
            listener: bytes(listener.as_uuid()),
            active_connections: stats.active_connections,
            total_connections: stats.total_connections,
            bytes_in: stats.bytes_in,
            bytes_out: stats.bytes_out,
            request_errors: stats.request_errors,
        });
        message::BalancerStats { listeners: listeners.collect() }
    }
}

impl TryFrom<message::BalancerStats> for BalancerStats {
    type Error = DecodeError;
    fn try_from(stats: message::BalancerStats) -> Result<BalancerStats> {
        let mut listeners = BTreeMap::new();
        for one in stats.listeners {
            let stats = ListenerStats {
                active_connections: one.active_connections,
                total_connections: one.total_connections,
                bytes_in: one.bytes_in,
                bytes_out: one.bytes_out,
                request_errors: one.request_errors,
            };
            listeners.insert(ListenerId::from_uuid(id(&one.listener)?), stats);
        }
        Ok(BalancerStats { listeners })
    }
}
