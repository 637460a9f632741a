//! The search for an assignment. Each stage runs only if the previous one has stranded a server: greedy by the
//! configured policy, greedy by best fit, and backtracking within a budget.

use std::cmp::Reverse;
use std::sync::Arc;

use super::{Demand, Destination, Plan};
use crate::hosts::{HostNo, MAIN};
use crate::policy::{Policy, Weigher};

/// A server with this many eligible hosts counts as unconstrained. Backtracking tries no more for one server.
const HOSTS_TRIED_MAX: usize = 8;
/// Backtracking revises only its last choices, which does not help with more servers than this.
const BACKTRACKED_MAX: usize = 32;
/// The steps of one search. Large cells get fewer, because a forecast searches once for each host.
const STEPS_MAX: usize = 4000;
const STEPS_PER_CELL: usize = 64_000;

/// The host of each server, in search order.
type Solution = Vec<Option<HostNo>>;

/// The cost of stranding `demand`. One server with priority outweighs any number of others.
fn weigh(demand: &Demand) -> u64 {
    if demand.has_priority { 1 << 32 } else { 1 }
}

fn cost_of(demands: &[&Arc<Demand>], solution: &[Option<HostNo>]) -> u64 {
    demands.iter().zip(solution).filter(|(_, host)| host.is_none()).map(|(demand, _)| weigh(demand)).sum()
}

fn best_fit(demand: &Demand) -> Policy {
    Policy { weighers: vec![(Weigher::Groups, 2.0), (Weigher::Pack, 1.0)], ..Policy::clone(&demand.policy) }
}

impl Plan {
    /// Assigns as many of `demands` as it can, and returns the destination of each. Earlier ones win ties.
    ///
    /// A server without a destination fits on no host beside the others.
    pub fn assign(&mut self, demands: &[Arc<Demand>]) -> Vec<Option<Destination>> {
        let mut destinations = self.assign_together(demands);
        if demands.iter().all(|demand| demand.apart_from.is_empty()) {
            return destinations;
        }
        // A hint binds only its own server. So a server that it names may still follow, rather than be stranded.
        let stranded: Vec<usize> = (0..demands.len()).filter(|at| destinations[*at].is_none()).collect();
        let rest: Vec<Arc<Demand>> = stranded.iter().map(|at| Arc::clone(&demands[*at])).collect();
        self.completed = self.assignments.len();
        for (at, destination) in stranded.into_iter().zip(self.assign_together(&rest)) {
            destinations[at] = destination;
        }
        self.completed = 0;
        destinations
    }

    fn assign_together(&mut self, demands: &[Arc<Demand>]) -> Vec<Option<Destination>> {
        let order = self.order(demands);
        let ordered: Vec<&Arc<Demand>> = order.iter().map(|at| &demands[*at]).collect();
        let solution = self.solve(&ordered);
        let mut destinations = vec![None; demands.len()];
        for (at, host) in order.iter().zip(solution) {
            destinations[*at] = host.and_then(|host| self.push(&demands[*at], host));
        }
        // A search that ran out of steps may have skipped a server that still fits.
        for at in order {
            if destinations[at].is_none()
                && let Some(choice) = self.find_hosts(&demands[at], &demands[at].policy, 1).pop()
            {
                destinations[at] = self.push(&demands[at], choice.number);
            }
        }
        destinations
    }

    /// The positions of the demands that may fit at all: by priority, then the most constrained, then the largest.
    fn order(&self, demands: &[Arc<Demand>]) -> Vec<usize> {
        let mut ranked = Vec::new();
        let mut followers = Vec::new();
        for (at, demand) in demands.iter().enumerate() {
            // Its hosts depend on those of the servers that it names.
            if !demand.beside.is_empty() {
                followers.push(at);
                continue;
            }
            let counting =
                Policy { filters: demand.policy.filters.clone(), weighers: Vec::new(), sample: HOSTS_TRIED_MAX };
            let eligible = self.find_hosts(demand, &counting, HOSTS_TRIED_MAX).len();
            let [vcpus, memory, disk] = MAIN.map(|class| demand.request.resources.get(class).copied());
            let size = (demand.request.groups.len(), memory, vcpus, disk);
            if eligible > 0 {
                ranked.push((!demand.has_priority, eligible, Reverse(size), at));
            }
        }
        ranked.sort_unstable();
        ranked.into_iter().map(|(.., at)| at).chain(followers).collect()
    }

    fn solve(&mut self, demands: &[&Arc<Demand>]) -> Solution {
        let preferred = self.try_greedy(demands, |demand| Policy::clone(&demand.policy));
        if cost_of(demands, &preferred) == 0 {
            return preferred;
        }
        let packed = self.try_greedy(demands, best_fit);
        let best = std::cmp::min_by_key(preferred, packed, |solution| cost_of(demands, solution));
        if demands.len() > BACKTRACKED_MAX {
            return best;
        }
        // A hint distinguishes the server that it names from equal ones.
        let has_hints = demands.iter().any(|demand| !demand.apart_from.is_empty() || !demand.beside.is_empty());
        let is_repeat = |at: usize| at > 0 && !has_hints && demands[at].is_like(demands[at - 1]);
        let mut search = Backtracking {
            demands,
            repeats: (0..demands.len()).map(is_repeat).collect(),
            steps_left: STEPS_MAX.min(STEPS_PER_CELL / self.hosts.len().max(1)),
            current: Vec::new(),
            best_cost: cost_of(demands, &best),
            best,
        };
        search.descend(self, 0);
        search.best
    }

    /// The result of giving each server in turn its best host. The plan is unchanged afterwards.
    fn try_greedy(&mut self, demands: &[&Arc<Demand>], policy_of: fn(&Demand) -> Policy) -> Solution {
        let before = self.assignments.len();
        let mut solution = Vec::with_capacity(demands.len());
        for demand in demands {
            let host = self.find_hosts(demand, &policy_of(demand), 1).pop().map(|choice| choice.number);
            solution.push(host.filter(|host| self.push(demand, *host).is_some()));
        }
        self.truncate(before);
        solution
    }
}

/// A depth-first branch-and-bound search.
struct Backtracking<'a> {
    demands: &'a [&'a Arc<Demand>],
    /// Whether each server is like the previous one.
    repeats: Vec<bool>,
    steps_left: usize,
    current: Solution,
    best: Solution,
    best_cost: u64,
}

impl Backtracking<'_> {
    /// Tries the completions of `current`, whose stranded servers have this `cost`.
    fn descend(&mut self, plan: &mut Plan, cost: u64) {
        if cost >= self.best_cost || self.steps_left == 0 {
            return;
        }
        self.steps_left -= 1;
        let at = self.current.len();
        let Some(demand) = self.demands.get(at).copied() else {
            self.best.clone_from(&self.current);
            self.best_cost = cost;
            return;
        };
        let before = plan.assignments.len();
        for choice in plan.find_hosts(demand, &best_fit(demand), HOSTS_TRIED_MAX) {
            // Equal servers get ascending hosts, and are stranded last: any other order is a permutation of that.
            let is_permutation = self.repeats[at] && self.current[at - 1].is_none_or(|last| choice.number < last);
            if !is_permutation && plan.push(demand, choice.number).is_some() {
                self.current.push(Some(choice.number));
                self.descend(plan, cost);
                self.current.pop();
                plan.truncate(before);
            }
        }
        self.current.push(None);
        self.descend(plan, cost + weigh(demand));
        self.current.pop();
    }
}
