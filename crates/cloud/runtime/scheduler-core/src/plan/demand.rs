//! The input of a plan: the requirements of each server that leaves its host.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::hosts::HostNo;
use crate::input::Id;
use crate::policy::Policy;
use crate::request::{Group, GroupPolicy, Request};

/// Hosts that are unsuitable for a reason that the table does not know, each with that reason.
pub type Obstacles = BTreeMap<HostNo, String>;

/// A server that needs another host.
#[derive(Clone, Debug)]
pub struct Demand {
    /// The server.
    pub id: Id,
    /// The host that it leaves.
    pub source: HostNo,
    /// Its requirements, without its server group.
    pub request: Request,
    /// The policy of its zone.
    pub policy: Arc<Policy>,
    /// Whether it precedes all servers without priority when capacity is short.
    pub has_priority: bool,
    /// Its server group. The members of one group share the allocation.
    pub group: Option<Arc<GroupRule>>,
    /// The servers of its hint `different_host`.
    pub apart_from: Vec<Id>,
    /// The servers of its hint `same_host`.
    pub beside: Vec<Id>,
    /// Further hosts that it cannot use. Servers with the same requirement share a list.
    pub obstacles: Vec<Arc<Obstacles>>,
}

impl Demand {
    pub(super) fn excluded_hosts(&self) -> impl Iterator<Item = HostNo> {
        self.obstacles.iter().flat_map(|obstacles| obstacles.keys().copied()).chain([self.source])
    }

    /// Whether both have the same requirements, so that swapping their hosts gains nothing.
    pub(super) fn is_like(&self, other: &Demand) -> bool {
        let requirements = |it: &Demand| Request { subject: 0, image: String::new(), ..it.request.clone() };
        self.source == other.source
            && self.has_priority == other.has_priority
            && self.group.as_ref().map(Arc::as_ptr) == other.group.as_ref().map(Arc::as_ptr)
            && self.obstacles == other.obstacles
            && requirements(self) == requirements(other)
    }
}

/// A server group before any migration of the plan.
#[derive(Clone, Debug)]
pub struct GroupRule {
    /// Its policy.
    pub policy: GroupPolicy,
    /// For anti-affinity: the maximum number of members per host.
    pub max_per_host: u32,
    /// The number of members on each host.
    pub members: BTreeMap<String, u32>,
}

impl GroupRule {
    /// The group as a member on `source` sees it, once other members have arrived on the hosts `arrivals`.
    pub(super) fn resolve(&self, source: &str, arrivals: impl Iterator<Item = String>) -> Group {
        let mut members = self.members.clone();
        if let Some(count) = members.get_mut(source) {
            *count = count.saturating_sub(1);
        }
        for host in arrivals {
            *members.entry(host).or_default() += 1;
        }
        let entries = |count: u32| match self.policy {
            GroupPolicy::AntiAffinity => usize::from(count >= self.max_per_host),
            GroupPolicy::Affinity | GroupPolicy::SoftAffinity | GroupPolicy::SoftAntiAffinity => count as usize,
        };
        let hosts = members.into_iter().flat_map(|(host, count)| std::iter::repeat_n(host, entries(count)));
        Group { policy: self.policy, hosts: hosts.collect() }
    }
}
