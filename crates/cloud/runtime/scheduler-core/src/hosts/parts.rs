//! Providers, each in a slot of its own, and their parents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::columns::Mark;

use crate::input::{ClassInventory, Id};

/// The maximum depth of a provider; deeper ones belong to no host.
const DEPTH_MAX: usize = 64;

/// A provider.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProviderEntry {
    /// Its id, once it exists.
    pub(crate) id: Id,
    /// Its inventories, by class number.
    pub(crate) inventories: Vec<(u32, ClassInventory)>,
    /// The marks of its traits and aggregates.
    pub(crate) facts: Arc<[Mark]>,
    /// How many of these are traits.
    pub(crate) traits: u32,
    /// The host that it belongs to.
    pub(crate) host: Option<u32>,
    parent: Option<Id>,
    /// Whether the provider exists; otherwise only its usage is known.
    exists: bool,
}

impl ProviderEntry {
    /// Its inventory of `class`.
    pub(crate) fn inventory(&self, class: u32) -> Option<&ClassInventory> {
        self.inventories.iter().find(|(of, _)| *of == class).map(|(_, inventory)| inventory)
    }

    /// Its inventory of `class`, created empty if missing.
    pub(crate) fn inventory_mut(&mut self, class: u32) -> &mut ClassInventory {
        let at = self.inventories.iter().position(|(of, _)| *of == class).unwrap_or_else(|| {
            self.inventories.push((class, ClassInventory::default()));
            self.inventories.len() - 1
        });
        &mut self.inventories[at].1
    }
}

/// All providers.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProviderTable {
    slots: Vec<ProviderEntry>,
    vacant: Vec<u32>,
    by_id: BTreeMap<Id, u32>,
    /// Pairs of parent and child.
    children: BTreeSet<(Id, Id)>,
}

impl ProviderTable {
    pub(crate) fn get(&self, slot: u32) -> &ProviderEntry {
        &self.slots[slot as usize]
    }

    pub(crate) fn get_mut(&mut self, slot: u32) -> &mut ProviderEntry {
        &mut self.slots[slot as usize]
    }

    /// The slot of a provider.
    pub(crate) fn find(&self, id: &Id) -> Option<u32> {
        self.by_id.get(id).copied()
    }

    /// The same, allocated on first use.
    pub(crate) fn slot(&mut self, id: Id) -> u32 {
        if let Some(slot) = self.by_id.get(&id) {
            return *slot;
        }
        let slot = self.vacant.pop().unwrap_or_else(|| {
            self.slots.push(ProviderEntry::default());
            u32::try_from(self.slots.len() - 1).expect("there are fewer providers than a u32 can count")
        });
        self.by_id.insert(id, slot);
        slot
    }

    /// Removes a provider. Its children stay linked, in case the id reappears.
    pub(crate) fn remove(&mut self, id: &Id) {
        let Some(slot) = self.find(id) else { return };
        let ProviderEntry { inventories, parent, .. } = std::mem::take(self.get_mut(slot));
        if let Some(parent) = parent {
            self.children.remove(&(parent, *id));
        }
        let claimed = inventories
            .into_iter()
            .map(|(class, inventory)| (class, ClassInventory { used: inventory.used, ..ClassInventory::default() }));
        self.get_mut(slot).inventories = claimed.collect();
        self.forget(id);
    }

    /// Frees the slot of a provider that does not exist and has no usage.
    pub(crate) fn forget(&mut self, id: &Id) {
        let Some(slot) = self.find(id) else { return };
        let part = self.get_mut(slot);
        if !part.exists && part.inventories.iter().all(|(_, inventory)| inventory.used == 0) {
            *part = ProviderEntry::default();
            self.by_id.remove(id);
            self.vacant.push(slot);
        }
    }

    /// Records that a provider exists, with `parent`.
    pub(crate) fn set_parent(&mut self, id: Id, slot: u32, parent: Option<Id>) {
        let part = self.get_mut(slot);
        part.exists = true;
        part.id = id;
        let before = std::mem::replace(&mut part.parent, parent);
        if before == parent {
            return;
        }
        if let Some(before) = before {
            self.children.remove(&(before, id));
        }
        if let Some(parent) = parent {
            self.children.insert((parent, id));
        }
    }

    /// The first result of `find` for a provider and its ancestors, nearest first.
    pub(crate) fn nearest<T>(&self, id: Id, find: impl Fn(&Id) -> Option<T>) -> Option<T> {
        let mut next = Some(id);
        for _ in 0..DEPTH_MAX {
            let id = next?;
            if let Some(found) = find(&id) {
                return Some(found);
            }
            next = self.get(self.find(&id)?).parent;
        }
        None
    }

    /// A provider and its descendants, except subtrees that `is_other` assigns to another host.
    pub(crate) fn tree(&self, id: Id, is_other: impl Fn(&Id) -> bool) -> Box<[u32]> {
        let Some(root) = self.find(&id).filter(|root| self.get(*root).exists) else { return Box::default() };
        let (mut slots, mut seen, mut pending) = (vec![root], BTreeSet::from([id]), vec![id]);
        while let Some(parent) = pending.pop() {
            for (_, part) in self.children.range((parent, [0; 16])..=(parent, [0xff; 16])) {
                // Records arrive in any order, so there may briefly be a cycle.
                if let Some(slot) = self.find(part).filter(|_| !is_other(part) && seen.insert(*part)) {
                    slots.push(slot);
                    pending.push(*part);
                }
            }
        }
        slots.into()
    }
}
