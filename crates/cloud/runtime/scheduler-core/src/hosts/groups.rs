//! Matches request groups with the child providers of a host.

use super::parts::ProviderEntry;
use super::{HostAllocation, HostNo, Hosts};
use crate::groups::{RequestGroup, assign_providers};
use crate::input::Id;

/// Why the groups of a request do not fit on a host.
pub(crate) enum Shortage<'a> {
    /// No provider that is left has enough of this class.
    Class(&'a str),
    /// The providers with enough capacity lack this trait.
    Trait(&'a str),
}

impl Hosts {
    /// Allocates `groups` on a host, each from a different child provider. Like a claim, it prefers the least
    /// allocated ones.
    pub fn allocate_groups(&mut self, host: HostNo, groups: &[RequestGroup]) -> Option<HostAllocation> {
        let mut children = self.children(host.0).to_vec();
        children.sort_by_key(|slot| self.parts.get(*slot).inventories.iter().map(|(_, it)| it.used).sum::<u64>());
        let slots = self.match_among(&children, groups).ok()?;
        let mut from = Vec::new();
        for (group, slot) in groups.iter().zip(slots) {
            for (class, amount) in self.supply(self.parts.get(slot), group).ok()? {
                from.push((slot, self.class(class)?, amount));
            }
        }
        let taken = HostAllocation { host: host.0, from };
        self.reapply(&taken);
        Some(taken)
    }

    /// The provider of each group in a result of [`Hosts::allocate_groups`].
    pub(crate) fn providers_of(&self, allocation: &HostAllocation) -> Vec<Id> {
        let mut providers: Vec<Id> = allocation.from.iter().map(|(slot, ..)| self.parts.get(*slot).id).collect();
        // A group has one entry for each of its classes, and no two groups share a provider.
        providers.dedup();
        providers
    }

    /// The slot of the provider for each group.
    pub(crate) fn match_groups<'a>(&self, host: u32, groups: &'a [RequestGroup]) -> Result<Vec<u32>, Shortage<'a>> {
        self.match_among(self.children(host), groups)
    }

    fn children(&self, host: u32) -> &[u32] {
        // The first provider is the host's own.
        self.host(host).parts.get(1..).unwrap_or_default()
    }

    fn match_among<'a>(&self, children: &[u32], groups: &'a [RequestGroup]) -> Result<Vec<u32>, Shortage<'a>> {
        let mut candidates = Vec::with_capacity(groups.len());
        for group in groups {
            let (mut fitting, mut shortage) = (Vec::new(), Shortage::Class(group.main_amount().0));
            for (at, slot) in children.iter().enumerate() {
                let part = self.parts.get(*slot);
                let is_relevant =
                    || self.class(group.main_amount().0).and_then(|class| part.inventory(class)).is_some();
                match self.supply(part, group) {
                    Ok(_) => fitting.push(at),
                    Err(reason) if is_relevant() => shortage = reason,
                    Err(_) => {}
                }
            }
            if fitting.is_empty() {
                return Err(shortage);
            }
            candidates.push(fitting);
        }
        let has_trait = |at: usize, name: &str| self.part_has_trait(self.parts.get(children[at]), name);
        let chosen = assign_providers(groups, &candidates, has_trait)
            .map_err(|group| Shortage::Class(groups[group].main_amount().0))?;
        Ok(chosen.into_iter().map(|at| children[at]).collect())
    }

    fn part_has_trait(&self, part: &ProviderEntry, name: &str) -> bool {
        self.facts.traits.find(name).is_some_and(|mark| part.facts.contains(&mark))
    }

    /// The amounts that `part` supplies to `group`.
    fn supply<'a>(&self, part: &ProviderEntry, group: &'a RequestGroup) -> Result<Vec<(&'a str, u64)>, Shortage<'a>> {
        let has = |class: &str, amount| {
            self.class(class).and_then(|class| part.inventory(class)).is_some_and(|it| it.can_allocate(amount))
        };
        let amounts = group.amounts(has).map_err(|(class, _)| Shortage::Class(class))?;
        let lacks = |name: &&String| !self.part_has_trait(part, name);
        group.required.iter().find(lacks).map_or(Ok(amounts), |name| Err(Shortage::Trait(name)))
    }
}
