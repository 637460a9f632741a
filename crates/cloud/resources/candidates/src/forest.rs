//! All providers in the store: one tree per row, and columns by which rows are found.
//!
//! Fed by the process's view, entry by entry ([`Derived`]). A change to a provider's properties or parent rebuilds its
//! tree once the whole commit is applied; a change to its usage only updates a number.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use placement::provider::USED;
use placement::{Provider, ProviderId};
use scheduler_core::columns::{Columns, Mark, Number, Row};
use store::{Derived, Entry, Key, Record};
use world::ids::uuid::Uuid;

use crate::facts::{ClassInventory, Facts, Traits};
use crate::names::Names;
use crate::sharing::Sharing;
use crate::tree::{Member, Tree};
use crate::tree_table::TreeTable;

/// The data that a [`CandidateRequest`](crate::CandidateRequest) searches.
#[derive(Debug, Default)]
pub struct Forest {
    states: BTreeMap<ProviderId, ProviderState>,
    children: BTreeMap<ProviderId, BTreeSet<ProviderId>>,
    /// Providers whose trees must be rebuilt.
    changed: BTreeSet<ProviderId>,
    pub(crate) classes: Names<Arc<str>, Number>,
    pub(crate) traits: Names<Arc<str>, Mark>,
    pub(crate) aggregates: Names<Uuid, Mark>,
    /// Interned trait sets, with their reference counts.
    trait_sets: BTreeMap<Vec<String>, (Arc<Traits>, usize)>,
    /// A row for each tree: the largest amount of each class that one member can supply, and the union of the members'
    /// traits and aggregates.
    pub(crate) trees: Columns,
    pub(crate) tree_table: TreeTable,
    pub(crate) sharing: Arc<Sharing>,
}

/// The store's records of a provider. They may arrive in parts, in any order.
#[derive(Debug, Default)]
struct ProviderState {
    facts: Option<Arc<Facts>>,
    parent: Option<ProviderId>,
    used: Vec<(Arc<str>, u64)>,
    /// Its row, and its index among that tree's members.
    position: Option<(Row, u32)>,
    /// The row of the tree whose root it is.
    root_row: Option<Row>,
}

impl ProviderState {
    fn used(&self, class: &str) -> u64 {
        self.used.iter().find(|(name, _)| **name == *class).map_or(0, |(_, used)| *used)
    }
}

impl Derived for Forest {
    fn set_entry(&mut self, key: &Key, entry: Option<&Entry>) {
        let Ok(text) = std::str::from_utf8(key.as_bytes()) else { return };
        if let Some((id, class)) = text.strip_prefix(USED).and_then(|rest| rest.split_once('/')) {
            if let Ok(id) = id.parse() {
                self.set_usage(id, class, entry.map_or(0, Entry::counter));
            }
        } else if let Some(Ok(id)) = text.strip_prefix(Provider::TABLE).map(str::parse) {
            // A provider that this release cannot decode is treated as absent.
            self.set_provider(
                id,
                entry.and_then(|entry| Provider::decode_entry(entry).ok()).map(|(provider, _)| provider),
            );
        }
    }

    fn settle(&mut self) {
        if self.changed.is_empty() {
            return;
        }
        let changed = std::mem::take(&mut self.changed);
        let now = changed.iter().filter_map(|id| self.root_now(*id));
        let roots: BTreeSet<ProviderId> = now.chain(changed.iter().filter_map(|id| self.root_before(*id))).collect();
        roots.into_iter().for_each(|root| self.rebuild_tree(root));
        changed.into_iter().for_each(|id| self.remove_if_empty(id));
    }
}

impl Forest {
    /// The number of providers.
    pub(crate) fn count_providers(&self) -> usize {
        self.states.len()
    }

    /// The row of the tree that a provider is in.
    pub(crate) fn row_of(&self, id: ProviderId) -> Option<u32> {
        self.states.get(&id)?.position.map(|(row, _)| row_index(row))
    }

    fn set_usage(&mut self, id: ProviderId, class: &str, used: u64) {
        let state = self.states.entry(id).or_default();
        match state.used.iter().position(|(name, _)| **name == *class) {
            Some(at) if used == 0 => drop(state.used.swap_remove(at)),
            Some(at) => state.used[at].1 = used,
            None if used == 0 => {}
            None => state.used.push((Arc::from(class), used)),
        }
        let Some((row, member)) = state.position else { return self.remove_if_empty(id) };
        let Some(tree) = self.tree_table.slot_mut(row_index(row)) else { return };
        let member = &mut Arc::make_mut(tree).members[member as usize];
        let Some(at) = member.facts.inventories.iter().position(|inventory| *inventory.name == *class) else { return };
        member.used[at] = used;
        let number = member.facts.inventories[at].class;
        self.trees.set_amount(row, number, tree.greatest(number));
    }

    fn set_provider(&mut self, id: ProviderId, provider: Option<Provider>) {
        let parent = provider.as_ref().and_then(|provider| provider.parent);
        // Acquire the new names before releasing the old, so that unchanged names keep their columns.
        let facts = provider.map(|provider| Arc::new(self.facts(provider)));
        let state = self.states.entry(id).or_default();
        let before = std::mem::replace(&mut state.facts, facts);
        let old_parent = std::mem::replace(&mut state.parent, parent);
        if let Some(before) = before {
            self.release_names(&before);
        }
        if old_parent != parent {
            if let Some(old) = old_parent
                && let Some(parts) = self.children.get_mut(&old)
            {
                parts.remove(&id);
                if parts.is_empty() {
                    self.children.remove(&old);
                }
            }
            if let Some(new) = parent {
                self.children.entry(new).or_default().insert(id);
            }
        }
        self.changed.insert(id);
    }

    fn facts(&mut self, provider: Provider) -> Facts {
        let trees = &mut self.trees;
        let aggregates = provider.aggregates.into_iter().map(|id| {
            let (id, mark) = self.aggregates.acquire(id, || trees.mark());
            (mark, id)
        });
        let aggregates = aggregates.collect();
        let inventories = provider.inventories.into_iter().map(|(name, inventory)| {
            let (name, class) = self.classes.acquire(name.into(), || trees.number());
            ClassInventory { class, name, capacity: inventory.capacity(), inventory }
        });
        let inventories = inventories.collect();
        let mut traits = provider.traits;
        traits.sort_unstable();
        traits.dedup();
        let list = self.trait_sets.entry(traits).or_insert_with_key(|names| {
            let one = |name: &String| self.traits.acquire(name.as_str().into(), || trees.mark());
            (Arc::new(Traits::new(names.iter().map(one).collect())), 0)
        });
        list.1 += 1;
        Facts { id: provider.id, traits: Arc::clone(&list.0), aggregates, inventories }
    }

    fn release_names(&mut self, facts: &Facts) {
        facts.aggregates.iter().for_each(|(_, id)| self.aggregates.release(id));
        facts.inventories.iter().for_each(|inventory| self.classes.release(&*inventory.name));
        let mut names: Vec<String> = facts.traits.names().map(str::to_owned).collect();
        names.sort_unstable();
        if let Some((_, references)) = self.trait_sets.get_mut(&names) {
            *references -= 1;
            if *references == 0 {
                self.trait_sets.remove(&names);
                names.iter().for_each(|name| self.traits.release(name.as_str()));
            }
        }
    }

    fn remove_if_empty(&mut self, id: ProviderId) {
        let is_empty =
            |state: &ProviderState| state.facts.is_none() && state.used.is_empty() && state.root_row.is_none();
        if self.states.get(&id).is_some_and(is_empty) {
            self.states.remove(&id);
        }
    }

    /// The root of a provider's tree as last built.
    fn root_before(&self, id: ProviderId) -> Option<ProviderId> {
        let (row, _) = self.states.get(&id)?.position?;
        Some(self.tree_table.get(row_index(row))?.root().facts.id)
    }

    /// The current root of a provider. `None` if an ancestor is missing.
    fn root_now(&self, id: ProviderId) -> Option<ProviderId> {
        let mut root = id;
        // A cycle has no root; the API does not permit one.
        for _ in 0..=self.states.len() {
            let state = self.states.get(&root).filter(|state| state.facts.is_some())?;
            match state.parent {
                Some(parent) => root = parent,
                None => return Some(root),
            }
        }
        None
    }

    /// Rebuilds the tree of `root`, or removes it.
    fn rebuild_tree(&mut self, root: ProviderId) {
        let Some(state) = self.states.get(&root) else { return };
        let is_root = state.facts.is_some() && state.parent.is_none();
        let root_row = state.root_row;
        let before = root_row.and_then(|row| self.tree_table.get(row_index(row)).cloned());
        for member in before.iter().flat_map(|tree| &tree.members) {
            if let Some(state) = self.states.get_mut(&member.facts.id) {
                state.position = state.position.filter(|(row, _)| Some(*row) != root_row);
            }
        }
        let after = is_root.then(|| Arc::new(Tree::new(self.members(root))));
        let row = match (root_row, &after) {
            (Some(row), _) => row,
            (None, Some(_)) => self.trees.insert(),
            (None, None) => return,
        };
        self.mark(row, before.as_deref(), after.as_deref());
        if [&before, &after].into_iter().flatten().any(|tree| tree.shares) {
            Arc::make_mut(&mut self.sharing).replace(row_index(row), before.as_deref(), after.as_deref());
        }
        for (at, member) in (0..).zip(after.iter().flat_map(|tree| &tree.members)) {
            if let Some(state) = self.states.get_mut(&member.facts.id) {
                state.position = Some((row, at));
            }
        }
        if after.is_none() {
            self.trees.remove(row);
        }
        if let Some(state) = self.states.get_mut(&root) {
            state.root_row = after.is_some().then_some(row);
        }
        *self.tree_table.slot_mut(row_index(row)) = after;
    }

    fn members(&self, root: ProviderId) -> Vec<Member> {
        let mut members: Vec<Member> = Vec::new();
        let mut next = vec![(root, None)];
        while let Some((id, parent)) = next.pop() {
            let Some(state) = self.states.get(&id) else { continue };
            let Some(facts) = &state.facts else { continue };
            let at = u32::try_from(members.len()).expect("there are fewer providers than a u32 can count");
            let used = facts.inventories.iter().map(|inventory| state.used(&inventory.name)).collect();
            members.push(Member { facts: Arc::clone(facts), parent, end: at + 1, used });
            next.extend(self.children.get(&id).into_iter().flatten().map(|part| (*part, Some(at))));
        }
        for at in (1..members.len()).rev() {
            let end = members[at].end;
            if let Some(parent) = members[at].parent {
                let parent = &mut members[parent as usize];
                parent.end = parent.end.max(end);
            }
        }
        members
    }

    /// Brings the columns of a row up to date.
    fn mark(&mut self, row: Row, before: Option<&Tree>, after: Option<&Tree>) {
        let classes =
            facts(before).chain(facts(after)).flat_map(|facts| &facts.inventories).map(|inventory| inventory.class);
        for class in sorted(classes) {
            self.trees.set_amount(row, class, after.map_or(0, |tree| tree.greatest(class)));
        }
        let marks = |tree: Option<&Tree>| {
            let traits = facts(tree).flat_map(|facts| &facts.traits.marks);
            sorted(traits.chain(tree.into_iter().flat_map(|tree| &*tree.aggregates)).copied())
        };
        let (old, new) = (marks(before), marks(after));
        let lost = old.iter().filter(|mark| new.binary_search(mark).is_err());
        lost.for_each(|mark| self.trees.set_mark(row, *mark, false));
        let gained = new.iter().filter(|mark| old.binary_search(mark).is_err());
        gained.for_each(|mark| self.trees.set_mark(row, *mark, true));
    }
}

fn facts(tree: Option<&Tree>) -> impl Iterator<Item = &Facts> {
    tree.into_iter().flat_map(|tree| &tree.members).map(|member| &*member.facts)
}

fn sorted<T: Ord>(all: impl Iterator<Item = T>) -> Vec<T> {
    let mut all: Vec<T> = all.collect();
    all.sort_unstable();
    all.dedup();
    all
}

/// A row's index in [`TreeTable`].
pub(crate) fn row_index(row: Row) -> u32 {
    u32::try_from(row.index()).expect("rows are counted by a u32")
}
