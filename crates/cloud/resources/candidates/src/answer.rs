//! The result of a candidate search.

use std::collections::BTreeSet;
use std::sync::Arc;

use placement::ProviderId;

use crate::facts::Traits;
use crate::plan::Plan;
use crate::sharing::ProviderLocation;
use crate::tree::{Member, Tree};
use crate::tree_table::TreeTable;

/// The candidates for a request, with a snapshot of their providers.
#[derive(Debug)]
pub struct CandidateSet {
    pub(crate) plan: Arc<Plan>,
    pub(crate) tree_table: TreeTable,
    pub(crate) found: Vec<Box<[ProviderLocation]>>,
}

/// One allocation candidate: a way to satisfy the whole request.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    set: &'a CandidateSet,
    locations: &'a [ProviderLocation],
}

/// A provider that appears in the result.
#[derive(Clone, Copy, Debug)]
pub struct ProviderSummary<'a> {
    tree: &'a Tree,
    member: &'a Member,
}

impl CandidateSet {
    /// An empty result.
    pub(crate) fn empty() -> CandidateSet {
        CandidateSet { plan: Arc::default(), tree_table: TreeTable::default(), found: Vec::new() }
    }

    /// The candidates, each once.
    pub fn candidates(&self) -> impl ExactSizeIterator<Item = Candidate<'_>> {
        self.found.iter().map(|locations| Candidate { set: self, locations })
    }

    /// The providers of the candidates: all members of the trees allocated from. Without nesting, only the providers
    /// allocated from.
    pub fn providers(&self) -> impl Iterator<Item = ProviderSummary<'_>> {
        let slots = self.found.iter().flat_map(|locations| self.plan.slots.iter().zip(locations.iter()));
        let takes = slots.filter(|(slot, _)| !slot.demands.is_empty()).map(|(_, location)| *location);
        let is_whole = self.plan.nested;
        let locations: BTreeSet<ProviderLocation> = takes
            .map(|location| if is_whole { ProviderLocation { member: 0, ..location } } else { location })
            .collect();
        locations.into_iter().flat_map(move |location| {
            let tree = self.tree(location);
            let members = if is_whole { &tree.members[..] } else { &tree.members[location.member as usize..][..1] };
            members.iter().map(|member| ProviderSummary { tree, member })
        })
    }

    fn tree(&self, location: ProviderLocation) -> &Tree {
        self.tree_table.get(location.row).expect("a row found in a snapshot exists in it")
    }

    fn summary(&self, location: ProviderLocation) -> ProviderSummary<'_> {
        let tree = self.tree(location);
        ProviderSummary { tree, member: &tree.members[location.member as usize] }
    }
}

impl<'a> Candidate<'a> {
    /// The amounts allocated from each provider, merged per provider and class.
    pub fn allocations(&self) -> Vec<(ProviderSummary<'a>, Vec<(&'a str, u64)>)> {
        let slots = self.set.plan.slots.iter().zip(self.locations);
        let wants =
            slots.flat_map(|(slot, location)| slot.demands.iter().map(|want| (*location, &*want.name, want.amount)));
        let mut wants: Vec<(ProviderLocation, &str, u64)> = wants.collect();
        wants.sort_unstable();
        let mut takes: Vec<(ProviderSummary<'a>, Vec<(&str, u64)>)> = Vec::new();
        let mut last = None;
        for (location, class, amount) in wants {
            if last.replace(location) != Some(location) {
                takes.push((self.set.summary(location), Vec::new()));
            }
            let Some((_, resources)) = takes.last_mut() else { continue };
            match resources.last_mut() {
                Some((same, sum)) if *same == class => *sum += amount,
                Some(_) | None => resources.push((class, amount)),
            }
        }
        takes
    }

    /// The distinct providers that satisfy a group. `group` is its index in the request.
    pub fn providers_of(&self, group: usize) -> impl Iterator<Item = ProviderSummary<'a>> {
        let slots = self.set.plan.slots.iter().zip(self.locations);
        let locations: BTreeSet<ProviderLocation> =
            slots.filter(|(slot, _)| slot.group == group).map(|(_, location)| *location).collect();
        let answer = self.set;
        locations.into_iter().map(move |location| answer.summary(location))
    }
}

impl<'a> ProviderSummary<'a> {
    /// Its id.
    pub fn id(&self) -> ProviderId {
        self.member.facts.id
    }

    /// Its parent.
    pub fn parent(&self) -> Option<ProviderId> {
        self.member.parent.map(|parent| self.tree.members[parent as usize].facts.id)
    }

    /// The root of its tree.
    pub fn root(&self) -> ProviderId {
        self.tree.root().facts.id
    }

    /// Its traits.
    pub fn traits(&self) -> &'a Traits {
        &self.member.facts.traits
    }

    /// For each class in its inventory: name, capacity and usage.
    pub fn inventories(&self) -> impl Iterator<Item = (&'a str, u64, u64)> {
        let inventories = self.member.facts.inventories.iter().zip(&self.member.used);
        inventories.map(|(inventory, used)| (&*inventory.name, inventory.capacity, *used))
    }
}
