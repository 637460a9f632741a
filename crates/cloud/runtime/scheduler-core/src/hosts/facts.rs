//! Yes-or-no properties of hosts: one mark each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::columns::{Columns, Mark};

use crate::input::Id;

/// The marks. Except for those of images, a mark is never reused.
#[derive(Clone, Debug)]
pub(crate) struct Facts {
    /// The host exists.
    pub(crate) exists: Mark,
    /// It is enabled, and its agent is alive.
    pub(crate) open: Mark,
    /// Its capacity is held for evacuations and drains.
    pub(crate) spare: Mark,
    /// It has allocations.
    pub(crate) in_use: Mark,
    /// It is not reserved for any project.
    pub(crate) shared: Mark,
    /// It has a minimum unit or step size, so not every amount can be claimed.
    pub(crate) constrained: Mark,
    /// It can tag frames on its physical networks.
    pub(crate) vlans: Mark,
    pub(crate) physical_networks: MarkMap<Arc<str>>,
    pub(crate) zones: MarkMap<Arc<str>>,
    pub(crate) traits: MarkMap<Arc<str>>,
    pub(crate) aggregates: MarkMap<Id>,
    /// It has an inventory of a class.
    pub(crate) classes: MarkMap<u32>,
    /// Interned mark lists, shared by equal hosts.
    lists: BTreeSet<Arc<[Mark]>>,
}

/// Marks by property.
#[derive(Clone, Debug)]
pub(crate) struct MarkMap<K>(BTreeMap<K, Mark>);

impl<K: Ord> MarkMap<K> {
    pub(crate) fn find<Q: Ord + ?Sized>(&self, fact: &Q) -> Option<Mark>
    where
        K: std::borrow::Borrow<Q>,
    {
        self.0.get(fact).copied()
    }

    /// The mark of `fact`, allocated on first use.
    pub(crate) fn mark(&mut self, columns: &mut Columns, fact: impl Into<K>) -> Mark {
        *self.0.entry(fact.into()).or_insert_with(|| columns.mark())
    }
}

impl Facts {
    pub(crate) fn new(columns: &mut Columns) -> Facts {
        Facts {
            exists: columns.mark(),
            open: columns.mark(),
            spare: columns.mark(),
            in_use: columns.mark(),
            shared: columns.mark(),
            constrained: columns.mark(),
            vlans: columns.mark(),
            physical_networks: MarkMap(BTreeMap::new()),
            zones: MarkMap(BTreeMap::new()),
            traits: MarkMap(BTreeMap::new()),
            aggregates: MarkMap(BTreeMap::new()),
            classes: MarkMap(BTreeMap::new()),
            lists: BTreeSet::new(),
        }
    }

    /// Interns `marks` as a sorted, deduplicated list.
    pub(crate) fn list(&mut self, mut marks: Vec<Mark>) -> Arc<[Mark]> {
        marks.sort_unstable();
        marks.dedup();
        if let Some(list) = self.lists.get(marks.as_slice()) {
            return Arc::clone(list);
        }
        let list: Arc<[Mark]> = marks.into();
        self.lists.insert(Arc::clone(&list));
        list
    }

    /// Drops `list` from the set if the caller holds the last other reference.
    pub(crate) fn release(&mut self, list: Arc<[Mark]>) {
        if Arc::strong_count(&list) == 2 {
            self.lists.remove(&list);
        }
    }
}
