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

/// The minimum retained history, in revisions; the maximum is twice that. A few seconds of a cell at full speed.
const HALF_REVISIONS: u64 = 5_000;
/// The minimum retained history, in bytes written by this committer.
const HALF_BYTES: usize = 64 * 1024 * 1024;

/// The compaction state of one committer.
#[derive(Debug, Default)]
pub(crate) struct Compactor {
    /// The span of its last compaction.
    span: Option<u64>,
    bytes: usize,
    /// The revision from which the bytes are counted.
    mark: u64,
}

impl Compactor {
    /// Records that `bytes` were committed at `revision`. Returns the revision to compact to, if a compaction is due.
    pub(crate) fn committed(&mut self, revision: u64, bytes: usize) -> Option<u64> {
        self.bytes += bytes;
        let span = revision / HALF_REVISIONS;
        let mut before = 0;
        if self.span.is_none_or(|last| span > last) {
            self.span = Some(span);
            before = span.saturating_sub(1) * HALF_REVISIONS;
        }
        if self.bytes >= HALF_BYTES {
            before = before.max(self.mark);
            (self.bytes, self.mark) = (0, revision);
        }
        (before > 0).then_some(before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retains_one_to_two_spans_and_compacts_once() {
        let mut compactor = Compactor::default();
        assert_eq!(compactor.committed(3, 10), None, "there is nothing to compact yet");
        assert_eq!(compactor.committed(HALF_REVISIONS + 1, 10), None);
        assert_eq!(compactor.committed(2 * HALF_REVISIONS + 700, 10), Some(HALF_REVISIONS));
        assert_eq!(compactor.committed(2 * HALF_REVISIONS + 800, 10), None, "once");
        // A newly started committer computes the same revision, and may be second.
        assert_eq!(Compactor::default().committed(2 * HALF_REVISIONS + 900, 10), Some(HALF_REVISIONS));
    }

    #[test]
    fn large_commits_are_compacted_sooner() {
        let mut compactor = Compactor::default();
        assert_eq!(compactor.committed(10, HALF_BYTES), None, "earlier history was not written by this committer");
        assert_eq!(compactor.committed(11, HALF_BYTES / 2), None);
        assert_eq!(compactor.committed(12, HALF_BYTES / 2), Some(10));
    }
}
