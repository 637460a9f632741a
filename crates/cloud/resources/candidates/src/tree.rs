//! A provider tree as searches see it: a flat list of members in pre-order.

use std::sync::Arc;

use scheduler_core::columns::{Mark, Number};

use crate::facts::{ClassInventory, Facts};

/// A root provider and its descendants.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    /// The root comes first. Each member is directly followed by its descendants.
    pub(crate) members: Vec<Member>,
    /// The aggregates that any of them is in, sorted.
    pub(crate) aggregates: Arc<[Mark]>,
    /// Whether any member is a sharing provider.
    pub(crate) shares: bool,
    /// Whether any sharing member is in no aggregate, so that only this tree can use it.
    pub(crate) stands_alone: bool,
}

impl Tree {
    pub(crate) fn new(members: Vec<Member>) -> Tree {
        let mut aggregates: Vec<Mark> =
            members.iter().flat_map(|member| member.facts.aggregates.iter().map(|(mark, _)| *mark)).collect();
        aggregates.sort_unstable();
        aggregates.dedup();
        let sharing = || members.iter().map(|member| &member.facts).filter(|facts| facts.traits.shares);
        let (shares, stands_alone) = (sharing().next().is_some(), sharing().any(|facts| facts.aggregates.is_empty()));
        Tree { members, aggregates: aggregates.into(), shares, stands_alone }
    }

    pub(crate) fn root(&self) -> &Member {
        &self.members[0]
    }

    /// The largest amount of `class` that one member can supply.
    pub(crate) fn greatest(&self, class: Number) -> u64 {
        let amounts = self.members.iter().filter_map(|member| Some(member.available(member.inventory_index(class)?)));
        amounts.max().unwrap_or(0)
    }
}

/// One provider of a tree.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) facts: Arc<Facts>,
    /// The index of its parent.
    pub(crate) parent: Option<u32>,
    /// The exclusive end index of its subtree.
    pub(crate) end: u32,
    /// The usage of each inventory.
    pub(crate) used: Box<[u64]>,
}

impl Member {
    /// The index of its inventory of `class`.
    pub(crate) fn inventory_index(&self, class: Number) -> Option<usize> {
        self.facts.inventories.iter().position(|inventory| inventory.class == class)
    }

    /// The largest single allocation that an inventory allows.
    pub(crate) fn available(&self, index: usize) -> u64 {
        let ClassInventory { capacity, inventory, .. } = &self.facts.inventories[index];
        capacity.saturating_sub(self.used[index]).min(inventory.max_unit)
    }

    /// The largest single allocation of `class`, if `amount` can be allocated.
    pub(crate) fn available_for(&self, class: Number, amount: u64) -> Option<u64> {
        let index = self.inventory_index(class)?;
        let free = self.available(index);
        (amount <= free && self.facts.inventories[index].inventory.allows(amount)).then_some(free)
    }
}
