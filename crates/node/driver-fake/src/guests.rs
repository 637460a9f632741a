//! The guests of a machine, by id and by node. A guest is on one node, or on two during a migration.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use driver::{GuestId, ObservedState, Run};

/// A guest on one node.
struct GuestCopy {
    node: Arc<str>,
    observed: ObservedState,
    /// The runs that were started.
    started: Vec<Run>,
}

/// The state of each guest on each node.
#[derive(Default)]
pub(crate) struct GuestTable {
    /// Sorted by node.
    copies: HashMap<GuestId, Vec<GuestCopy>>,
    by_node: BTreeMap<Arc<str>, BTreeSet<GuestId>>,
}

impl GuestTable {
    pub(crate) fn get(&self, node: &str, guest: GuestId) -> Option<ObservedState> {
        self.copies_of(guest).find(|(of, _)| *of == node).map(|(_, observed)| observed)
    }

    /// The nodes that have `guest`, in the order of their names.
    pub(crate) fn copies_of(&self, guest: GuestId) -> impl Iterator<Item = (&str, ObservedState)> {
        self.copies.get(&guest).into_iter().flatten().map(|copy| (&*copy.node, copy.observed))
    }

    pub(crate) fn on_node(&self, node: &str) -> BTreeMap<GuestId, ObservedState> {
        let guests = self.by_node.get(node).into_iter().flatten();
        guests.filter_map(|guest| Some((*guest, self.get(node, *guest)?))).collect()
    }

    pub(crate) fn set(&mut self, node: &str, guest: GuestId, observed: ObservedState) {
        let copies = self.copies.entry(guest).or_insert_with(|| Vec::with_capacity(1));
        match copies.binary_search_by(|copy| (*copy.node).cmp(node)) {
            Ok(index) => copies[index].observed = observed,
            Err(index) => {
                let node =
                    self.by_node.get_key_value(node).map_or_else(|| Arc::from(node), |(name, _)| Arc::clone(name));
                self.by_node.entry(Arc::clone(&node)).or_default().insert(guest);
                copies.insert(index, GuestCopy { node, observed, started: Vec::new() });
            }
        }
    }

    pub(crate) fn remove(&mut self, node: &str, guest: GuestId) {
        let Some(copies) = self.copies.get_mut(&guest) else { return };
        copies.retain(|copy| *copy.node != *node);
        if copies.is_empty() {
            self.copies.remove(&guest);
        }
        if let Some(guests) = self.by_node.get_mut(node) {
            guests.remove(&guest);
        }
    }

    /// Records the start of `run`. Returns whether that run was started before.
    pub(crate) fn start(&mut self, node: &str, guest: GuestId, run: Run) -> bool {
        let mut copies = self.copies.get_mut(&guest).into_iter().flatten();
        let Some(copy) = copies.find(|copy| *copy.node == *node) else { return false };
        let is_repeated = copy.started.contains(&run);
        if !is_repeated {
            copy.started.push(run);
        }
        is_repeated
    }
}
