//! The `same_subtree` constraint: slots whose providers must all be in the subtree of one of them.

use super::{Offer, Offers, Search, Steps};

/// A set of such slots.
#[derive(Debug)]
pub(super) struct SubtreeConstraint {
    slots: Vec<usize>,
    /// Possible common ancestors: each has a provider for every slot below it.
    heads: Vec<Offer>,
    /// The slots' positions in the fill order, and the last position at which each head can be chosen.
    positions: Vec<usize>,
    last_positions: Vec<Option<usize>>,
}

impl SubtreeConstraint {
    /// `None`: there is no common ancestor. `order` is that of the slots.
    pub(super) fn new(slots: &[usize], order: &[(usize, Offers)], steps: &mut Steps) -> Option<SubtreeConstraint> {
        let offers = |slot: &usize| &order[*slot].1.offers;
        let mut heads: Vec<Offer> = slots.iter().flat_map(offers).copied().collect();
        heads.sort_unstable_by_key(|head| head.location);
        heads.dedup_by_key(|head| head.location);
        steps.spend(heads.len() * slots.iter().map(|slot| offers(slot).len()).sum::<usize>());
        heads.retain(|head| slots.iter().all(|slot| offers(slot).iter().any(|offer| head.contains(offer))));
        let found =
            SubtreeConstraint { slots: slots.to_vec(), heads, positions: Vec::new(), last_positions: Vec::new() };
        (!found.heads.is_empty()).then_some(found)
    }

    /// Whether an offer for one of the slots is under any possible common ancestor.
    pub(super) fn may_hold(&self, offer: &Offer) -> bool {
        self.heads.iter().any(|head| head.contains(offer))
    }

    /// Records the order in which the slots are filled.
    pub(super) fn arrange(&mut self, order: &[(usize, Offers)]) {
        self.positions = (0..order.len()).filter(|at| self.slots.contains(&order[*at].0)).collect();
        let chance = |head: &Offer, at: usize| order[at].1.offers.iter().any(|offer| offer.location == head.location);
        let last = |head: &Offer| self.positions.iter().copied().rfind(|at| chance(head, *at));
        self.last_positions = self.heads.iter().map(last).collect();
    }

    /// Whether `new` may serve the slot at `depth`, given the current choices.
    pub(super) fn allows(&self, search: &Search, depth: usize, new: &Offer) -> bool {
        if !self.positions.contains(&depth) {
            return true;
        }
        let chosen = || self.positions.iter().take_while(|at| **at < depth).map(|at| search.offer(*at));
        self.heads.iter().zip(&self.last_positions).any(|(head, last_position)| {
            let is_head = |offer: &Offer| offer.location == head.location;
            head.contains(new)
                && chosen().all(|offer| head.contains(offer))
                && (last_position.is_some_and(|last| last > depth) || is_head(new) || chosen().any(is_head))
        })
    }
}
