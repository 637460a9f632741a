//! The search anchored at one tree: assigns each slot a provider, from the tree or sharing with it, so that all
//! constraints hold.
//!
//! A backtracking search: slots with the fewest offers are filled first, and hopeless branches are pruned as early as
//! possible. It can pause anywhere and resume later. It finds no candidate twice, since a candidate is defined by the
//! provider of each slot.

mod lookahead;
mod subtree;

use std::sync::Arc;

use scheduler_core::columns::Number;

use crate::plan::{Demand, Plan};
use crate::sharing::ProviderLocation;
use crate::tree::Tree;
use subtree::SubtreeConstraint;

/// Lookahead starts after this many steps per slot without a result.
const LOOKAHEAD_AFTER: u64 = 4;

/// The remaining step budget.
#[derive(Debug)]
pub(crate) struct Steps {
    pub(crate) left: u64,
}

impl Steps {
    /// Spends `count` steps, or the rest of the budget.
    pub(crate) fn spend(&mut self, count: usize) {
        self.left = self.left.saturating_sub(count as u64);
    }
}

/// A provider that can serve a slot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Offer {
    pub(crate) location: ProviderLocation,
    /// The member index at which its subtree ends.
    end: u32,
    /// Whether it is also available to other trees.
    pub(crate) shares: bool,
}

impl Offer {
    /// Whether `other` is this provider or a descendant.
    fn contains(&self, other: &Offer) -> bool {
        self.location.row == other.location.row && (self.location.member..self.end).contains(&other.location.member)
    }
}

/// All providers that can serve a slot.
#[derive(Clone, Debug, Default)]
pub(crate) struct Offers {
    offers: Vec<Offer>,
    /// The largest allocatable amounts: for each offer, one number per demand of the slot.
    available: Vec<u64>,
    /// A bitmap per offer, in whole words, of the spread group's traits that it has.
    traits: Vec<u64>,
}

impl Offers {
    /// The offers of one tree for a slot.
    pub(crate) fn add(
        &mut self,
        plan: &Plan,
        slot: usize,
        (row, tree): (u32, &Tree),
        members: impl Iterator<Item = u32>,
        is_own: bool,
    ) {
        let slot = &plan.slots[slot];
        let terms = &plan.groups[slot.group];
        for at in members.filter(|at| plan.can_serve(slot, (row, tree), *at as usize, is_own)) {
            let member = &tree.members[at as usize];
            let (location, shares) = (ProviderLocation { row, member: at }, member.facts.traits.shares);
            self.offers.push(Offer { location, end: member.end, shares });
            self.available.extend(slot.demands.iter().filter_map(|want| member.available_for(want.class, want.amount)));
            if terms.spread {
                self.traits.extend(terms.required.chunks(WORD).map(|sets| {
                    let has = sets.iter().enumerate().filter(|(_, any)| member.facts.traits.contains_any(any));
                    has.fold(0, |word, (bit, _)| word | 1 << bit)
                }));
            }
        }
    }

    fn append(&mut self, others: &Offers, wants: usize, words: usize, row: u32) {
        // A sharing provider may belong to the tree itself: then it is among its members.
        for at in (0..others.offers.len()).filter(|at| others.offers[*at].location.row != row) {
            self.offers.push(others.offers[at]);
            self.available.extend(&others.available[at * wants..(at + 1) * wants]);
            self.traits.extend(&others.traits[at * words..(at + 1) * words]);
        }
    }

    fn retain(&mut self, wants: usize, words: usize, predicate: impl Fn(&Offer) -> bool) {
        let retained: Vec<usize> = (0..self.offers.len()).filter(|at| predicate(&self.offers[*at])).collect();
        if retained.len() < self.offers.len() {
            self.available =
                retained.iter().flat_map(|at| &self.available[at * wants..(at + 1) * wants]).copied().collect();
            self.traits = retained.iter().flat_map(|at| &self.traits[at * words..(at + 1) * words]).copied().collect();
            self.offers = retained.iter().map(|at| self.offers[*at]).collect();
        }
    }
}

const WORD: usize = u64::BITS as usize;

/// A search anchored at one tree.
#[derive(Debug)]
pub(crate) struct Search {
    plan: Arc<Plan>,
    /// The slots in fill order, each with its offers.
    order: Vec<(usize, Offers)>,
    /// The offers currently chosen for the first slots.
    chosen: Vec<usize>,
    /// How many offers of each slot have been tried under the current choices.
    tried: Vec<usize>,
    subtrees: Vec<SubtreeConstraint>,
    /// The number of words in a trait bitmap, and the traits still available from each position on.
    words: usize,
    remaining_traits: Vec<u64>,
    /// Set if a non-sharing provider is required, because candidates without one were searched at another tree. Holds
    /// the position after the last slot that can have one.
    own_until: Option<usize>,
    failed_steps: u64,
}

/// The result of advancing a search.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// A candidate: the provider of each slot, and whether all of them are sharing providers.
    Found(Box<[ProviderLocation]>, bool),
    /// There are no more candidates.
    End,
    /// The step budget is used up.
    Paused,
}

impl Search {
    /// `others` serve the slots by sharing with the tree. `None`: some slot cannot be served.
    pub(crate) fn new(
        plan: &Arc<Plan>,
        (row, tree): (u32, &Tree),
        others: Option<&[Offers]>,
        needs_own: bool,
        steps: &mut Steps,
    ) -> Option<Search> {
        let members = u32::try_from(tree.members.len()).expect("members are counted by a u32");
        let words = |slot: usize| {
            let terms = &plan.groups[plan.slots[slot].group];
            if terms.spread { terms.required.len().div_ceil(WORD) } else { 0 }
        };
        let mut order = Vec::with_capacity(plan.slots.len());
        for slot in 0..plan.slots.len() {
            let mut offers = Offers::default();
            offers.add(plan, slot, (row, tree), 0..members, true);
            steps.spend(tree.members.len());
            if offers.offers.is_empty() && others.is_none_or(|others| others[slot].offers.is_empty()) {
                return None;
            }
            order.push((slot, offers));
        }
        if needs_own && order.iter().all(|(_, offers)| offers.offers.iter().all(|offer| offer.shares)) {
            return None;
        }
        for ((slot, offers), others) in order.iter_mut().zip(others.into_iter().flatten()) {
            offers.append(others, plan.slots[*slot].demands.len(), words(*slot), row);
            steps.spend(others.offers.len());
            if offers.offers.is_empty() {
                return None;
            }
        }
        let mut under = Vec::with_capacity(plan.same_subtree.len());
        for set in &plan.same_subtree {
            let found = SubtreeConstraint::new(set, &order, steps)?;
            for slot in set {
                let wants = plan.slots[*slot].demands.len();
                order[*slot].1.retain(wants, 0, |offer| found.may_hold(offer));
            }
            under.push(found);
        }
        order.sort_by_key(|(_, offers)| offers.offers.len());
        under.iter_mut().for_each(|under| under.arrange(&order));
        let own_until = needs_own.then(|| {
            let has_own = |(_, offers): &(usize, Offers)| offers.offers.iter().any(|offer| !offer.shares);
            order.iter().rposition(has_own).map_or(0, |last| last + 1)
        });
        if own_until == Some(0) {
            return None;
        }
        let words = (0..plan.slots.len()).map(words).max().unwrap_or(0);
        let mut search = Search {
            tried: vec![0; order.len()],
            chosen: Vec::with_capacity(order.len()),
            remaining_traits: Vec::new(),
            failed_steps: 0,
            plan: Arc::clone(plan),
            order,
            subtrees: under,
            words,
            own_until,
        };
        (search.index_traits() && search.is_feasible(steps)).then_some(search)
    }

    /// Whether the search is exhausted.
    pub(crate) fn is_over(&self) -> bool {
        self.order.iter().zip(&self.tried).all(|((_, offers), tried)| *tried == offers.offers.len())
    }

    /// Resumes after the last candidate.
    pub(crate) fn next(&mut self, steps: &mut Steps) -> Next {
        while steps.left > 0 {
            let depth = self.chosen.len();
            steps.spend(1 + depth);
            let offer = self.tried[depth];
            if offer == self.order[depth].1.offers.len() {
                if depth == 0 {
                    return Next::End;
                }
                self.tried[depth] = 0;
                self.chosen.pop();
                continue;
            }
            self.tried[depth] += 1;
            self.failed_steps += 1;
            if !self.fits(depth, offer) {
                continue;
            }
            self.chosen.push(offer);
            if self.chosen.len() == self.order.len() {
                let found = self.candidate();
                self.chosen.pop();
                self.failed_steps = 0;
                return found;
            }
            if self.failed_steps > LOOKAHEAD_AFTER * self.order.len() as u64 && !self.is_feasible(steps) {
                self.chosen.pop();
            }
        }
        Next::Paused
    }

    fn candidate(&self) -> Next {
        let mut locations = vec![ProviderLocation { row: 0, member: 0 }; self.order.len()];
        let mut all_share = true;
        for (at, (slot, _)) in self.order.iter().enumerate() {
            let offer = self.offer(at);
            locations[*slot] = offer.location;
            all_share &= offer.shares;
        }
        Next::Found(locations.into(), all_share)
    }

    /// The offer currently chosen at a position of the fill order.
    fn offer(&self, at: usize) -> &Offer {
        &self.order[at].1.offers[self.chosen[at]]
    }

    /// Whether the slot at a position belongs to a single-provider group.
    fn is_single_provider(&self, at: usize) -> bool {
        !self.plan.groups[self.plan.slots[self.order[at].0].group].spread
    }

    /// The amount of a class that the filled slots allocate from a provider.
    fn taken(&self, location: ProviderLocation, class: Number) -> u64 {
        let same = (0..self.chosen.len()).filter(|at| self.offer(*at).location == location);
        let taken = same.flat_map(|at| &self.plan.slots[self.order[at].0].demands).filter(|want| want.class == class);
        taken.map(|want| want.amount).fold(0, u64::saturating_add)
    }

    /// Whether an offer for the next slot is compatible with the current choices.
    fn fits(&self, depth: usize, offer: usize) -> bool {
        let (slot, offers) = &self.order[depth];
        let wants = &self.plan.slots[*slot].demands;
        let available = &offers.available[offer * wants.len()..];
        let new = &offers.offers[offer];
        for at in 0..depth {
            let location = self.offer(at).location;
            if location == new.location {
                if self.plan.isolate && self.is_single_provider(depth) && self.is_single_provider(at) {
                    return false;
                }
            } else if !self.plan.nested && location.row == new.location.row {
                return false;
            }
        }
        let has_capacity =
            |(want, free): (&Demand, &u64)| want.amount.saturating_add(self.taken(new.location, want.class)) <= *free;
        wants.iter().zip(available).all(has_capacity)
            && self.subtrees.iter().all(|under| under.allows(self, depth, new))
            && self.can_have_traits(depth, offer)
            && self
                .own_until
                .is_none_or(|until| depth + 1 < until || !new.shares || (0..depth).any(|at| !self.offer(at).shares))
    }

    /// Computes which of the spread group's traits are available from each position on; returns whether all are.
    fn index_traits(&mut self) -> bool {
        let sets =
            self.plan.groups.iter().filter(|terms| terms.spread).map(|terms| terms.required.len()).sum::<usize>();
        self.remaining_traits = vec![0; (self.order.len() + 1) * self.words];
        for at in (0..self.order.len()).rev() {
            for word in 0..self.words {
                let all = self.order[at].1.traits.iter().skip(word).step_by(self.words);
                let behind = self.remaining_traits[(at + 1) * self.words + word];
                self.remaining_traits[at * self.words + word] = all.fold(behind, |all, one| all | one);
            }
        }
        self.remaining_traits[..self.words].iter().map(|word| word.count_ones() as usize).sum::<usize>() == sets
    }

    fn can_have_traits(&self, depth: usize, offer: usize) -> bool {
        let traits = |at: usize, offer: usize, word: usize| {
            self.order[at].1.traits.get(offer * self.words + word).copied().unwrap_or(0)
        };
        (0..self.words).all(|word| {
            let chosen = (0..depth).map(|at| traits(at, self.chosen[at], word));
            let now = chosen.fold(traits(depth, offer, word), |all, one| all | one);
            let ahead = self.remaining_traits[(depth + 1) * self.words + word];
            // All required traits are available from the first position, or there would be no search.
            (now | ahead) == self.remaining_traits[word]
        })
    }
}
