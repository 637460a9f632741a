//! A copy of all entries, which is sorted while it is read: the core's lock is held only for the copy, and a reader that
//! pauses uses no CPU.

use crate::dictionary::{Id, Texts, sorted};
use crate::port::{Entry, Key};

/// All entries of a state, in the order of their keys.
pub struct SortedEntries {
    /// Each group is unsorted, and its keys precede those of the next.
    later: std::vec::IntoIter<Vec<Option<(Key, Entry)>>>,
    current: Group,
    order: std::vec::IntoIter<Id>,
}

struct Group(Vec<Option<(Key, Entry)>>);

impl Texts for Group {
    fn text(&self, id: Id) -> &[u8] {
        self.0[id as usize].as_ref().expect("a group is sorted before it is read").0.as_bytes()
    }
}

impl SortedEntries {
    pub(super) fn new(groups: Vec<Vec<Option<(Key, Entry)>>>) -> SortedEntries {
        SortedEntries { later: groups.into_iter(), current: Group(Vec::new()), order: Vec::new().into_iter() }
    }
}

impl Iterator for SortedEntries {
    type Item = (Key, Entry);

    fn next(&mut self) -> Option<(Key, Entry)> {
        loop {
            if let Some(id) = self.order.next() {
                return self.current.0[id as usize].take();
            }
            self.current = Group(self.later.next()?);
            self.order = sorted((0..).take(self.current.0.len()).collect(), &self.current).into_iter();
        }
    }
}
