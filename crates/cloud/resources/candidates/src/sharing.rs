//! Sharing providers: their resources are available to every tree in one of their aggregates.

use std::collections::BTreeMap;

use scheduler_core::columns::Mark;

use crate::tree::Tree;

/// A provider's location: the row of its tree, and its index among the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProviderLocation {
    pub(crate) row: u32,
    pub(crate) member: u32,
}

/// The sharing providers, by aggregate.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sharing {
    by_aggregate: BTreeMap<Mark, Vec<ProviderLocation>>,
}

impl Sharing {
    /// Updates the index after the tree of `row` has changed.
    pub(crate) fn replace(&mut self, row: u32, before: Option<&Tree>, after: Option<&Tree>) {
        for mark in before.into_iter().flat_map(|tree| &*tree.aggregates) {
            if let Some(locations) = self.by_aggregate.get_mut(mark) {
                locations.retain(|location| location.row != row);
                if locations.is_empty() {
                    self.by_aggregate.remove(mark);
                }
            }
        }
        for (member, one) in (0..).zip(after.into_iter().flat_map(|tree| &tree.members)) {
            for (mark, _) in one.facts.aggregates.iter().filter(|_| one.facts.traits.shares) {
                self.by_aggregate.entry(*mark).or_default().push(ProviderLocation { row, member });
            }
        }
    }

    /// Those of `aggregates` that have a sharing provider.
    pub(crate) fn among(&self, aggregates: &[Mark]) -> Box<[Mark]> {
        if self.by_aggregate.is_empty() {
            return Box::default();
        }
        aggregates.iter().copied().filter(|mark| self.by_aggregate.contains_key(mark)).collect()
    }

    /// The providers that share in any of `aggregates`, each once and in order.
    pub(crate) fn within(&self, aggregates: &[Mark]) -> Vec<ProviderLocation> {
        let mut locations: Vec<ProviderLocation> =
            aggregates.iter().filter_map(|mark| self.by_aggregate.get(mark)).flatten().copied().collect();
        locations.sort_unstable();
        locations.dedup();
        locations
    }

    /// All sharing providers with their aggregates.
    pub(crate) fn all(&self) -> impl Iterator<Item = (Mark, ProviderLocation)> {
        self.by_aggregate.iter().flat_map(|(mark, locations)| locations.iter().map(move |location| (*mark, *location)))
    }
}
