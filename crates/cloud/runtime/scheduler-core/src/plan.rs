//! Destinations for many servers together, on a private table.
//!
//! Deciding one server at a time strands a large server whose only host a small one has taken. A [`Plan`] therefore
//! assigns the most constrained and largest servers first, and searches for a better assignment if some remain.
//! [`Plan::relieve`] chooses single migrations that even out the hosts.
//!
//! A server's capacity on its source is never reused: it is released only some time after the migration.

mod assign;
mod balance;
mod demand;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use crate::decide::{Choice, rank};
use crate::explain::{Refusals, explain};
use crate::hosts::{HostAllocation, HostNo, Hosts};
use crate::input::Id;
use crate::policy::Policy;
use crate::request::Request;
use crate::search::Search;

pub use demand::{Demand, GroupRule, Obstacles};

/// A server's planned host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    /// The host's name.
    pub host: Arc<str>,
    /// The provider of each request group.
    pub providers: Vec<Id>,
    /// Whether it has to migrate after the others, because the hint `different_host` of one of them would otherwise fail.
    pub is_deferred: bool,
}

/// A table of hosts, and the servers that were assigned to them so far.
pub struct Plan {
    hosts: Hosts,
    /// A stack, so that a search can undo its latest choices.
    assignments: Vec<Assignment>,
    /// The positions in that stack of the few servers that constrain others through a group or a hint.
    constraining: Vec<usize>,
    /// The number of assignments that count as completed, so that their hints no longer apply.
    completed: usize,
}

struct Assignment {
    demand: Arc<Demand>,
    host: HostNo,
    resources: HostAllocation,
    groups: Option<HostAllocation>,
}

impl Plan {
    /// A plan without assignments.
    pub fn new(hosts: Hosts) -> Plan {
        Plan { hosts, assignments: Vec::new(), constraining: Vec::new(), completed: 0 }
    }

    /// The table, with the assignments allocated.
    pub fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    /// Undoes all assignments.
    pub fn clear(&mut self) {
        self.truncate(0);
    }

    /// Why the hosts reject `demand` beside the assigned servers. Its source and its obstacles count as tried.
    pub fn explain(&self, demand: &Demand) -> Refusals {
        let mut request = self.resolve(demand);
        request.excluded.extend(demand.excluded_hosts().map(|host| self.hosts.name(host).to_string()));
        explain(&self.hosts, &demand.policy, &request)
    }

    /// The request of `demand`, with the constraints that follow from the assigned servers.
    fn resolve(&self, demand: &Demand) -> Request {
        let mut request = demand.request.clone();
        let host_of = |other: &Assignment| self.hosts.name(other.host).to_string();
        let constraining =
            |from: usize| self.constraining.iter().filter(move |at| **at >= from).map(|at| &self.assignments[*at]);
        if let Some(group) = &demand.group {
            let is_member = |other: &&Assignment| other.demand.group.as_ref().is_some_and(|it| Arc::ptr_eq(it, group));
            let arrivals = constraining(0).filter(is_member).map(host_of);
            request.group = Some(group.resolve(self.hosts.name(demand.source), arrivals));
        }
        // Migrations run in any order, so `different_host` has to hold in both directions.
        let avoiding = constraining(self.completed).filter(|other| other.demand.apart_from.contains(&demand.id));
        request.different_host.extend(avoiding.map(host_of));
        let planned_host = |id: &Id| self.assignments.iter().find(|other| other.demand.id == *id).map(host_of);
        request.different_host.extend(demand.apart_from.iter().filter_map(planned_host));
        if let Some(same_host) = &mut request.same_host {
            same_host.extend(demand.beside.iter().filter_map(planned_host));
        }
        request
    }

    /// Up to `limit` hosts for `demand`, best first. Spare hosts come last, so that they stay free if possible.
    fn find_hosts(&self, demand: &Demand, policy: &Policy, limit: usize) -> Vec<Choice> {
        let find = |request: &Request| match Search::new(&self.hosts, policy, request) {
            Some(search) => rank(&self.hosts, policy, request, search.without(demand.excluded_hosts())).choices,
            None => Vec::new(),
        };
        let mut request = Request { limit, may_use_spare: false, ..self.resolve(demand) };
        let mut choices = find(&request);
        if choices.len() < limit && demand.request.may_use_spare {
            request.may_use_spare = true;
            choices.extend(find(&request).into_iter().filter(|choice| self.hosts.host(choice.number.0).is_spare));
            choices.truncate(limit);
        }
        choices
    }

    /// Assigns `demand` to `host`, unless it lacks the capacity.
    fn push(&mut self, demand: &Arc<Demand>, host: HostNo) -> Option<Destination> {
        let amounts = self.hosts.amounts(&demand.request.resources).ok()?;
        let resources = self.hosts.allocate(host, &amounts)?;
        let mut groups = None;
        if !demand.request.groups.is_empty() {
            groups = self.hosts.allocate_groups(host, &demand.request.groups);
            if groups.is_none() {
                self.hosts.release(&resources);
                return None;
            }
        }
        let providers = groups.as_ref().map(|groups| self.hosts.providers_of(groups)).unwrap_or_default();
        if demand.group.is_some() || !demand.apart_from.is_empty() {
            self.constraining.push(self.assignments.len());
        }
        self.assignments.push(Assignment { demand: Arc::clone(demand), host, resources, groups });
        Some(Destination { host: Arc::clone(self.hosts.name(host)), providers, is_deferred: self.completed > 0 })
    }

    /// Undoes all assignments but the first `count`.
    fn truncate(&mut self, count: usize) {
        for undone in self.assignments.drain(count..) {
            self.hosts.release(&undone.resources);
            if let Some(groups) = &undone.groups {
                self.hosts.release(groups);
            }
        }
        self.constraining.truncate(self.constraining.partition_point(|at| *at < count));
    }
}
