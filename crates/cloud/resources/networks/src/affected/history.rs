//! The recent changes of one topic, from which differences are built.

use std::collections::VecDeque;

/// Entries beyond the size of the topic that are retained.
const SPARE_ENTRIES: usize = 64;

/// The keys that changed after a revision, oldest first.
#[derive(Debug)]
pub(super) struct History<K> {
    /// Every later change has an entry.
    start: u64,
    entries: VecDeque<(u64, K)>,
    /// No key was added or changed after this revision. If it precedes `start`, keys may have been removed in between.
    pub(super) last_write: u64,
}

impl<K: Ord> History<K> {
    /// The history of a topic that is tracked from `revision` on.
    pub(super) fn new(revision: u64) -> History<K> {
        History { start: revision, entries: VecDeque::new(), last_write: revision }
    }

    /// Adds a change to a topic with `size` keys. A difference that would exceed the complete state is not retained.
    pub(super) fn record(&mut self, revision: u64, key: K, size: usize) {
        self.last_write = self.last_write.max(revision);
        if revision > self.start {
            self.entries.push_back((revision, key));
        }
        self.drop_oldest(self.entries.len().saturating_sub(size + SPARE_ENTRIES));
    }

    /// Drops the changes up to `revision`. Returns whether any remain.
    pub(super) fn forget(&mut self, revision: u64) -> bool {
        self.drop_oldest(self.count_through(revision));
        if self.entries.is_empty() {
            self.entries = VecDeque::new();
        }
        !self.entries.is_empty()
    }

    /// The revision of the last change up to `revision`; 0: some later changes are not retained.
    pub(super) fn base(&self, revision: u64) -> u64 {
        if revision < self.start {
            return 0;
        }
        let last = self.count_through(revision).checked_sub(1).and_then(|position| self.entries.get(position));
        last.map_or(self.start, |(revision, _)| *revision)
    }

    /// The keys that changed after `base`, sorted and deduplicated.
    pub(super) fn after(&self, base: u64) -> Vec<&K> {
        let mut keys: Vec<&K> = self.entries.range(self.count_through(base)..).map(|(_, key)| key).collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    fn count_through(&self, revision: u64) -> usize {
        self.entries.partition_point(|(changed, _)| *changed <= revision)
    }

    fn drop_oldest(&mut self, count: usize) {
        if let Some((revision, _)) = self.entries.drain(..count).next_back() {
            self.start = revision;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn difference_starts_at_the_last_known_change() {
        let mut history = History::new(5);
        for (revision, key) in [(5, 'x'), (8, 'b'), (12, 'b'), (12, 'a')] {
            history.record(revision, key, 0);
        }
        assert_eq!([4, 5, 7, 8, 11, 20].map(|revision| history.base(revision)), [0, 5, 5, 8, 8, 12]);
        assert_eq!(history.after(5), [&'a', &'b']);
        assert!(history.forget(10));
        assert_eq!([7, 8].map(|revision| history.base(revision)), [0, 8]);
        assert!(!history.forget(12));
        assert_eq!([11, 30].map(|revision| history.base(revision)), [0, 12]);
    }

    #[test]
    fn history_is_no_longer_than_its_topic() {
        let mut history = History::new(1);
        (2..=1000).for_each(|revision| history.record(revision, revision, 36));
        assert_eq!((history.base(899), history.base(900), history.after(900).len()), (0, 900, 100));
    }
}
