//! Single migrations from full hosts to emptier ones. A host's *load* is the allocated share of its vCPUs or of its
//! memory, whichever is greater.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Demand, Destination, Plan};
use crate::hosts::{HostNo, MAIN};
use crate::policy::{Policy, Weigher};
use crate::request::GroupPolicy;

/// A host whose load is at least this share of another's gets none of its servers: the gain is not worth a migration.
const BALANCED_RATIO: f64 = 0.8;
/// The number of the emptiest hosts that are compared for a server.
const HOSTS_COMPARED: usize = 8;
/// The classes that count for the load. They have the first numbers in every table.
const CLASSES: [&str; 2] = [MAIN[0], MAIN[1]];

/// A host's allocated and total amounts of [`CLASSES`].
#[derive(Clone, Copy)]
struct Usage {
    used: [f64; 2],
    size: [f64; 2],
}

impl Usage {
    fn load(self) -> f64 {
        self.used.iter().zip(self.size).map(|(used, size)| used / size.max(1.0)).fold(0.0, f64::max)
    }

    fn with(self, demand: &Demand) -> Usage {
        self.shift(demand, 1.0)
    }

    fn without(self, demand: &Demand) -> Usage {
        self.shift(demand, -1.0)
    }

    fn shift(mut self, demand: &Demand, sign: f64) -> Usage {
        for (used, class) in self.used.iter_mut().zip(CLASSES) {
            *used += sign * demand.request.resources.get(class).copied().unwrap_or(0) as f64;
        }
        self
    }
}

impl Plan {
    /// The fullest host outside `skipped`, unless all hosts that accept new servers are nearly as full.
    pub fn find_overloaded(&self, skipped: &BTreeSet<HostNo>) -> Option<HostNo> {
        let is_open = |host: &HostNo| {
            let host = self.hosts.host(host.0);
            host.disabled.is_none() && host.absence.is_none() && !host.is_spare
        };
        let loads: Vec<_> = self.hosts.iter().filter(is_open).map(|host| (host, self.usage(host).load())).collect();
        let least = loads.iter().map(|(_, load)| *load).fold(1.0, f64::min);
        let overloaded =
            loads.into_iter().filter(|(host, load)| least < load * BALANCED_RATIO && !skipped.contains(host));
        overloaded.max_by(|one, other| one.1.total_cmp(&other.1)).map(|(host, _)| host)
    }

    /// Assigns the one of `demands` whose migration evens out two hosts best, and returns its position.
    ///
    /// Both hosts end below the source's previous load, so repeated calls never migrate servers back and forth.
    pub fn relieve(&mut self, demands: &[Arc<Demand>]) -> Option<(usize, Destination)> {
        let mut options = Vec::new();
        for (at, demand) in demands.iter().enumerate().filter(|(_, demand)| may_spread(demand)) {
            let source = self.usage(demand.source);
            let spreading = Policy {
                filters: demand.policy.filters.clone(),
                weighers: vec![(Weigher::Groups, 2.0), (Weigher::Spread, 1.0)],
                // A sample could miss the one new host.
                sample: self.hosts.len(),
            };
            for choice in self.find_hosts(demand, &spreading, HOSTS_COMPARED) {
                let target = self.usage(choice.number);
                let peak = source.without(demand).load().max(target.with(demand).load());
                let violates_soft_policy = choice.scores[Weigher::Groups as usize] < 0.0;
                if !violates_soft_policy && target.load() < source.load() * BALANCED_RATIO && peak < source.load() {
                    options.push((peak, at, choice.number));
                }
            }
        }
        let (_, at, host) = options.into_iter().min_by(|one, other| one.0.total_cmp(&other.0))?;
        Some((at, self.push(&demands[at], host)?))
    }

    /// The usage of `host` after all planned migrations.
    fn usage(&self, host: HostNo) -> Usage {
        let capacities = [0, 1].map(|class| self.hosts.capacity(host.0, class));
        let usage = Usage {
            used: capacities.map(|capacity| (capacity.size - capacity.free) as f64),
            size: capacities.map(|capacity| capacity.size as f64),
        };
        let leaving = self.assignments.iter().filter(|assignment| assignment.demand.source == host);
        leaving.fold(usage, |usage, assignment| usage.without(&assignment.demand))
    }
}

/// Whether neither the operator nor the tenant prefers the server to stay close to others.
fn may_spread(demand: &Demand) -> bool {
    demand.policy.weight(Weigher::Pack) <= demand.policy.weight(Weigher::Spread)
        && demand.group.as_ref().is_none_or(|group| group.policy != GroupPolicy::SoftAffinity)
}
