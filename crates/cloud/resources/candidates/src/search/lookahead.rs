//! Lookahead: a counting argument for whether the remaining slots can be filled at all.
//!
//! Eight single-use devices cannot serve nine groups, and trying every permutation would take far too long. So
//! competing slots are matched to providers, each with the most slots that could fit on it: if no such matching exists,
//! the branch has no solution.

use std::collections::BTreeSet;

use scheduler_core::columns::Number;

use super::{Search, Steps};
use crate::sharing::ProviderLocation;

/// The number of steps after which matching gives up and leaves the decision to the search.
const STEPS_MAX: usize = 50_000;
/// The maximum length of an augmenting path.
const CHAIN_MAX: usize = 500;

impl Search {
    /// False if the remaining slots cannot all be filled.
    pub(super) fn is_feasible(&self, steps: &mut Steps) -> bool {
        let left = self.chosen.len()..self.order.len();
        if left.len() < 2 {
            return true;
        }
        if self.plan.isolate {
            let alone: Vec<usize> = left.clone().filter(|at| self.is_single_provider(*at)).collect();
            let is_used = |location| {
                (0..self.chosen.len()).any(|at| self.is_single_provider(at) && self.offer(at).location == location)
            };
            if alone.len() > 1 && !self.match_all(&alone, |location, _| usize::from(!is_used(location)), steps) {
                return false;
            }
        }
        let wants = |at: usize| &self.plan.slots[self.order[at].0].demands;
        let (mut seen, mut shared) = (BTreeSet::new(), BTreeSet::new());
        for want in left.clone().flat_map(wants) {
            if !seen.insert(want.class) {
                shared.insert(want.class);
            }
        }
        shared.into_iter().all(|class| {
            let competing: Vec<usize> =
                left.clone().filter(|at| wants(*at).iter().any(|want| want.class == class)).collect();
            let amounts = competing.iter().flat_map(|at| wants(*at)).filter(|want| want.class == class);
            let mut amounts: Vec<u64> = amounts.map(|want| want.amount).collect();
            amounts.sort_unstable();
            // Smallest first, to fit as many as possible.
            let capacity = |location, at: usize| {
                let mut free = self.available(at, location, class).saturating_sub(self.taken(location, class));
                let fits = |amount: &&u64| {
                    let fits = **amount <= free;
                    free = free.saturating_sub(**amount);
                    fits
                };
                amounts.iter().take_while(fits).count()
            };
            self.match_all(&competing, capacity, steps)
        })
    }

    /// The available amount of a class in an offer for the slot at `at`.
    fn available(&self, at: usize, location: ProviderLocation, class: Number) -> u64 {
        let (slot, offers) = &self.order[at];
        let wants = &self.plan.slots[*slot].demands;
        let offer = offers.offers.iter().position(|offer| offer.location == location);
        let want = wants.iter().position(|want| want.class == class);
        offer.zip(want).map_or(0, |(offer, want)| offers.available[offer * wants.len() + want])
    }

    /// Whether the slots at these positions can all be matched to providers, each accepting as many as `capacity`
    /// returns.
    fn match_all(
        &self,
        slots: &[usize],
        capacity: impl Fn(ProviderLocation, usize) -> usize,
        steps: &mut Steps,
    ) -> bool {
        let offers = |at: &usize| self.order[*at].1.offers.iter().map(|offer| offer.location);
        let mut locations: Vec<(ProviderLocation, usize)> =
            slots.iter().flat_map(|at| offers(at).map(|location| (location, *at))).collect();
        locations.sort_unstable();
        locations.dedup_by_key(|(location, _)| *location);
        let number =
            |location: ProviderLocation| locations.binary_search_by_key(&location, |(location, _)| *location).ok();
        let mut matching = Matching {
            options: slots.iter().map(|at| offers(at).filter_map(number).collect()).collect(),
            capacity: locations.iter().map(|(location, at)| capacity(*location, *at)).collect(),
            assigned: vec![Vec::new(); locations.len()],
            steps: 0,
        };
        let all = (0..slots.len()).all(|slot| matching.assign(slot, &mut vec![false; locations.len()], 0));
        steps.spend(matching.steps + locations.len());
        all
    }
}

/// A bipartite matching of slots to providers.
struct Matching {
    /// The possible providers of each slot.
    options: Vec<Vec<usize>>,
    /// How many slots each provider accepts.
    capacity: Vec<usize>,
    /// The slots assigned to each provider.
    assigned: Vec<Vec<usize>>,
    steps: usize,
}

impl Matching {
    /// Finds a provider for `slot`, reassigning others if needed. Also true if the search exceeds its limits.
    fn assign(&mut self, slot: usize, seen: &mut [bool], chain: usize) -> bool {
        for at in 0..self.options[slot].len() {
            let provider = self.options[slot][at];
            self.steps += 1;
            if self.steps > STEPS_MAX || chain > CHAIN_MAX {
                return true;
            }
            if std::mem::replace(&mut seen[provider], true) {
                continue;
            }
            if self.assigned[provider].len() < self.capacity[provider] {
                self.assigned[provider].push(slot);
                return true;
            }
            for index in 0..self.assigned[provider].len() {
                if self.assign(self.assigned[provider][index], seen, chain + 1) {
                    self.assigned[provider][index] = slot;
                    return true;
                }
            }
        }
        false
    }
}
