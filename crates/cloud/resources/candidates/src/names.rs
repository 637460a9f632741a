//! Maps names to columns. A name keeps its column while in use; afterwards the column is reused.

use std::borrow::Borrow;
use std::collections::BTreeMap;

/// Names of one kind, with their columns.
#[derive(Debug)]
pub(crate) struct Names<K, C> {
    /// The column and the reference count of each name.
    columns: BTreeMap<K, (C, usize)>,
    vacant: Vec<C>,
}

impl<K, C> Default for Names<K, C> {
    fn default() -> Names<K, C> {
        Names { columns: BTreeMap::new(), vacant: Vec::new() }
    }
}

impl<K: Ord + Clone, C: Copy> Names<K, C> {
    /// The column of `name`, if it is in use.
    pub(crate) fn find<Q: Ord + ?Sized>(&self, name: &Q) -> Option<C>
    where
        K: Borrow<Q>,
    {
        self.columns.get(name).map(|(column, _)| *column)
    }

    /// The same, with the interned name.
    pub(crate) fn find_interned<Q: Ord + ?Sized>(&self, name: &Q) -> Option<(K, C)>
    where
        K: Borrow<Q>,
    {
        self.columns.get_key_value(name).map(|(interned, (column, _))| (interned.clone(), *column))
    }

    /// Adds a reference to `name`. Returns the interned name and its column.
    pub(crate) fn acquire(&mut self, name: K, make: impl FnOnce() -> C) -> (K, C) {
        let name = self.columns.get_key_value(&name).map_or(name, |(interned, _)| interned.clone());
        let vacant = &mut self.vacant;
        let new = || (vacant.pop().unwrap_or_else(make), 0);
        let (column, references) = self.columns.entry(name.clone()).or_insert_with(new);
        *references += 1;
        (name, *column)
    }

    /// Drops a reference to `name`.
    pub(crate) fn release<Q: Ord + ?Sized>(&mut self, name: &Q)
    where
        K: Borrow<Q>,
    {
        let Some((column, references)) = self.columns.get_mut(name) else { return };
        *references -= 1;
        if *references == 0 {
            self.vacant.push(*column);
            self.columns.remove(name);
        }
    }
}
