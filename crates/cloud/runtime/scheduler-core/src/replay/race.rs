//! Several concurrent schedulers, each with a stale view, and one authoritative state that accepts or rejects their
//! claims.
//!
//! They run in rounds: all decide, then all claim, in a seeded random order. A claim tries the candidates in order; one
//! without enough capacity costs an attempt, and if all fail, the decision is repeated in the next round. The
//! schedulers see claims after a delay.

use std::collections::VecDeque;

use crate::{Amounts, HostAllocation, Hosts, Policy, Request, decide};

use crate::replay::rng::SeededRng;

/// The parameters of a race.
#[derive(Clone, Debug)]
pub struct Race {
    /// Schedulers.
    pub schedulers: usize,
    /// How many claims their views lag behind.
    pub lag: usize,
    /// The number of claims to make.
    pub claims: u64,
    /// The number of candidates per decision.
    pub candidates: usize,
    /// The random seed.
    pub seed: u64,
}

/// Conflict counts of a race.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Collisions {
    /// Successful claims.
    pub claims: u64,
    /// Decisions.
    pub decisions: u64,
    /// Candidates that had no capacity left when they were claimed.
    pub tries: u64,
    /// Decisions in which no candidate had capacity left.
    pub lost: u64,
    /// Decisions that found no host.
    pub none: u64,
}

/// Runs a race on `truth`. Each claim releases another, so utilization stays constant; `allocations` are the existing
/// ones.
pub fn race(
    truth: &mut Hosts,
    policy: &Policy,
    requests: &[Request],
    mut allocations: Vec<HostAllocation>,
    race: &Race,
) -> Collisions {
    let mut rng = SeededRng::new(race.seed, "race");
    let mut views: Vec<Hosts> = (0..race.schedulers).map(|_| truth.clone()).collect();
    let amounts: Vec<Amounts> = requests.iter().map(|one| truth.amounts(&one.resources).unwrap_or_default()).collect();
    // Changes to the authoritative state that the views have not seen yet.
    let mut pending: VecDeque<Change> = VecDeque::new();
    let mut collisions = Collisions::default();
    let mut current: Vec<Option<(usize, u64)>> = vec![None; race.schedulers];
    let mut before = None;
    while collisions.claims < race.claims {
        // Time also passes in a round without claims.
        let visible = pending.len().saturating_sub(race.lag).max(usize::from(before == Some(collisions.claims)));
        for change in pending.drain(..visible.min(pending.len())) {
            views.iter_mut().for_each(|view| change.apply(view));
        }
        before = Some(collisions.claims);
        let mut decided: Vec<_> = (0..race.schedulers)
            .map(|scheduler| {
                let (kind, subject) =
                    *current[scheduler].get_or_insert_with(|| (rng.below(requests.len() as u64) as usize, rng.draw()));
                let request = Request { subject, limit: race.candidates, ..requests[kind].clone() };
                (scheduler, kind, decide(&views[scheduler], policy, &request).choices)
            })
            .collect();
        while !decided.is_empty() {
            let index = rng.below(decided.len() as u64) as usize;
            let (scheduler, kind, choices) = decided.swap_remove(index);
            collisions.decisions += 1;
            let mut allocation = None;
            for choice in &choices {
                allocation = truth.allocate(choice.number, &amounts[kind]);
                if allocation.is_some() {
                    break;
                }
                collisions.tries += 1;
            }
            match allocation {
                Some(allocation) => {
                    current[scheduler] = None;
                    collisions.claims += 1;
                    pending.push_back(Change::Allocated(allocation.clone()));
                    allocations.push(allocation);
                    let ended = allocations.swap_remove(rng.below(allocations.len() as u64) as usize);
                    truth.release(&ended);
                    pending.push_back(Change::Released(ended));
                }
                None if choices.is_empty() => {
                    // A different request may fit.
                    current[scheduler] = None;
                    collisions.none += 1;
                }
                None => collisions.lost += 1,
            }
        }
    }
    collisions
}

/// A change to the authoritative state.
enum Change {
    Allocated(HostAllocation),
    Released(HostAllocation),
}

impl Change {
    fn apply(&self, view: &mut Hosts) {
        match self {
            Change::Allocated(allocation) => view.reapply(allocation),
            Change::Released(allocation) => view.release(allocation),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::replay::cell::Cell;

    #[test]
    fn stale_view_costs_retries_but_loses_no_claim() {
        let resources = BTreeMap::from([("VCPU".to_owned(), 4)]);
        let requests = [Request { resources, ..Request::default() }];
        let collide = |schedulers, lag| {
            let mut truth = Cell::common(50).hosts();
            let amounts = truth.amounts(&requests[0].resources).unwrap();
            // Full, except for sixteen slots on as many hosts.
            let hosts: Vec<_> = truth.iter().collect();
            let mut allocations = Vec::new();
            for host in &hosts {
                allocations.extend(std::iter::from_fn(|| truth.allocate(*host, &amounts)));
            }
            for at in 0..16 {
                truth.release(&allocations.swap_remove(at * 90));
            }
            let terms = Race { schedulers, lag, claims: 2000, candidates: 4, seed: 1 };
            let collisions = race(&mut truth, &Policy::default(), &requests, allocations, &terms);
            assert_eq!(hosts.iter().map(|host| truth.times(*host, &amounts)).sum::<u64>(), 16);
            collisions
        };
        let (alone, many, late) = (collide(1, 0), collide(8, 0), collide(8, 8));
        assert_eq!((alone.tries, alone.decisions), (0, 2000));
        assert!(many.tries > 0 && late.tries > many.tries, "{many:?} {late:?}");
        assert_eq!(late, collide(8, 8));
    }
}
