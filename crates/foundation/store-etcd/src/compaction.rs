//! When etcd's history is compacted.
//!
//! etcd keeps every value that was ever written until it is compacted. When a committer's commit passes a multiple of
//! [`HALF_REVISIONS`], it compacts everything older than another such span. Every committer computes the same numbers,
//! without state or communication; the second one learns that it is already done. So etcd holds between one and two
//! spans of history, an idle cell writes nothing, and restarts do not matter. (etcd has one history, so this also
//! affects other users of the same etcd.)
//!
//! A revision can be up to a megabyte of merged transactions, so a committer also counts bytes: history older than the last
//! [`HALF_BYTES`] that it wrote itself is compacted as well. With three busy committers that is at most some 400 MiB, a fifth
//! of etcd's default quota.
//!
//! A compaction reads every key, however little it removes. So both spans grow with the store, and the cost for each commit
//! stays the same.

use store::tally::Usage;

/// The minimum retained history, in revisions; the maximum is twice that. A few seconds of a cell at full speed.
const HALF_REVISIONS: u64 = 5_000;
/// The minimum retained history, in bytes written by this committer.
const HALF_BYTES: usize = 64 * 1024 * 1024;
/// From this many entries, the span of revisions doubles whenever their number does.
const DOUBLING_ENTRIES: u64 = 250_000;
/// In a large store, the span of bytes is this fraction of its size.
const SIZE_DIVISOR: u64 = 6;

/// The compaction state of one committer.
#[derive(Debug, Default)]
pub(crate) struct Compactor {
    /// The revision to which it compacted last.
    compacted: u64,
    bytes: usize,
    /// The revision from which the bytes are counted.
    mark: u64,
}

impl Compactor {
    /// Records that `bytes` were committed at `revision`, in a store with the `stored` entries. Returns the revision to
    /// compact to, if a compaction is due.
    pub(crate) fn committed(&mut self, revision: u64, bytes: usize, stored: Usage) -> Option<u64> {
        self.bytes += bytes;
        let span = HALF_REVISIONS * (stored.records / DOUBLING_ENTRIES + 1).next_power_of_two();
        let mut before = (revision / span).saturating_sub(1) * span;
        if self.bytes >= HALF_BYTES && self.bytes as u64 >= stored.bytes / SIZE_DIVISOR {
            before = before.max(self.mark);
            (self.bytes, self.mark) = (0, revision);
        }
        let is_due = before > self.compacted;
        self.compacted = self.compacted.max(before);
        is_due.then_some(before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: Usage = Usage { records: 100, bytes: 10_000, charged: 0 };

    #[test]
    fn retains_one_to_two_spans_and_compacts_once() {
        let mut compactor = Compactor::default();
        assert_eq!(compactor.committed(3, 10, SMALL), None, "there is nothing to compact yet");
        assert_eq!(compactor.committed(HALF_REVISIONS + 1, 10, SMALL), None);
        assert_eq!(compactor.committed(2 * HALF_REVISIONS + 700, 10, SMALL), Some(HALF_REVISIONS));
        assert_eq!(compactor.committed(2 * HALF_REVISIONS + 800, 10, SMALL), None, "once");
        // A newly started committer computes the same revision, and may be second.
        assert_eq!(Compactor::default().committed(2 * HALF_REVISIONS + 900, 10, SMALL), Some(HALF_REVISIONS));
    }

    #[test]
    fn large_commits_are_compacted_sooner() {
        let mut compactor = Compactor::default();
        assert_eq!(
            compactor.committed(10, HALF_BYTES, SMALL),
            None,
            "earlier history was not written by this committer"
        );
        assert_eq!(compactor.committed(11, HALF_BYTES / 2, SMALL), None);
        assert_eq!(compactor.committed(12, HALF_BYTES / 2, SMALL), Some(10));
    }

    #[test]
    fn large_store_is_compacted_less_often() {
        let compactions = |records: u64, bytes: usize| {
            let (mut compactor, stored) = (Compactor::default(), Usage { records, bytes: records * 300, charged: 0 });
            (1..=800_000).filter_map(|revision| compactor.committed(revision, bytes, stored)).count()
        };
        assert_eq!([compactions(200_000, 10), compactions(3_000_000, 10)], [159, 9]);
        assert_eq!(compactions(3_000_000, 15_000), 79, "after each 150 MB");
    }
}
