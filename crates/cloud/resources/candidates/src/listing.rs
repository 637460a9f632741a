//! Provider lists: each provider must satisfy the whole filter by itself, so nothing is combined.

use placement::find::{Filter, ProviderRoots};

use crate::forest::{Forest, row_index};
use crate::plan::Plan;
use crate::request::{CandidateRequest, Group};

/// A search never gives up before it has found this many providers.
const FOUND_MIN: usize = 100;
/// Above that it gives up at an eighth of all providers: looking up more takes longer than a full scan.
const PART: usize = 8;

impl Forest {
    /// Whether any provider has this trait.
    pub fn has_trait(&self, name: &str) -> bool {
        self.traits.find(name).is_some()
    }

    /// The providers with the traits, aggregates and free resources of `filter`, ignoring its other conditions. `None`
    /// if it names none of these, or a large share of all providers matches.
    pub fn providers(&self, filter: &Filter) -> Option<ProviderRoots> {
        self.at_most(FOUND_MIN.max(self.count_providers() / PART), filter)
    }

    /// The same; `None` also if there are more than `most`.
    pub(crate) fn at_most(&self, most: usize, filter: &Filter) -> Option<ProviderRoots> {
        if filter.required.is_empty() && filter.member_of.is_empty() && filter.resources.is_empty() {
            return None;
        }
        let group = Group {
            spread: false,
            resources: filter.resources.clone(),
            required: filter.required.clone(),
            forbidden: filter.forbidden.clone(),
            member_of: filter.member_of.clone(),
            not_member_of: filter.not_member_of.clone(),
            in_tree: None,
        };
        let mut found = ProviderRoots::new();
        // There is no plan if the filter names something that no provider has.
        let request = CandidateRequest { groups: vec![group], ..CandidateRequest::default() };
        let Some(plan) = Plan::new(self, &request) else { return Some(found) };
        let slot = plan.slots.first()?;
        let wanted = plan.row_filter_for(slot);
        for row in self.trees.find(&wanted, 0).map(row_index) {
            let Some(tree) = self.tree_table.get(row) else { continue };
            let matching = (0..tree.members.len()).filter(|member| plan.can_serve(slot, (row, tree), *member, true));
            found.extend(matching.map(|member| (tree.members[member].facts.id, tree.root().facts.id)));
            if found.len() > most {
                return None;
            }
        }
        Some(found)
    }
}
