//! Decides when a committer is busy, and how long it then collects transactions. Pure.
//!
//! Each request costs etcd as much as dozens of changed keys. A busy committer therefore pauses between commits, which
//! makes them larger, and its commits [answer reads of the head](crate::head_waiters).

use std::time::Duration;

/// A commit of this many transactions shows that many callers are active.
const BUSY_TRANSACTIONS: usize = 8;
/// The committer is busy until this many commits in a row were smaller.
const SMALL_COMMITS_MAX: u32 = 3;
/// The successful commits after a failure before the committer is busy again. Reads would wait in vain for commits that
/// often lose a race.
const RECOVERY_COMMITS: u32 = 8;
/// The pause is half of a commit's duration, and at most this.
const PAUSE_MAX: Duration = Duration::from_millis(3);

/// A commit that has succeeded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitSample {
    pub(crate) transactions: usize,
    /// Whether another transaction did not fit.
    pub(crate) was_full: bool,
    pub(crate) took: Duration,
    /// The transactions that wait for the next commit.
    pub(crate) waiting: usize,
}

/// The recent load of one committer.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    busy_commits_left: u32,
    recovery_commits_left: u32,
}

impl Pacer {
    /// Whether another commit will probably follow at once, and succeed.
    pub(crate) fn is_busy(&self) -> bool {
        self.busy_commits_left > 0 && self.recovery_commits_left == 0
    }

    /// Returns the pause before the next commit.
    pub(crate) fn record_success(&mut self, commit: CommitSample) -> Option<Duration> {
        let is_large = commit.transactions >= BUSY_TRANSACTIONS;
        self.busy_commits_left = if is_large { SMALL_COMMITS_MAX } else { self.busy_commits_left.saturating_sub(1) };
        self.recovery_commits_left = self.recovery_commits_left.saturating_sub(1);
        let is_next_full = commit.was_full && commit.waiting >= commit.transactions;
        (self.is_busy() && !is_next_full).then(|| (commit.took / 2).min(PAUSE_MAX))
    }

    pub(crate) fn record_failure(&mut self) {
        self.recovery_commits_left = RECOVERY_COMMITS;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: CommitSample =
        CommitSample { transactions: 20, was_full: false, took: Duration::from_millis(2), waiting: 0 };
    const SINGLE: CommitSample = CommitSample { transactions: 1, ..LARGE };

    #[test]
    fn only_concurrent_callers_cause_a_pause() {
        let mut pacer = Pacer::default();
        let pauses = [SINGLE, LARGE, SINGLE, SINGLE, SINGLE].map(|commit| pacer.record_success(commit).is_some());
        assert_eq!(pauses, [false, true, true, true, false]);
        assert_eq!(pacer.record_success(CommitSample { took: Duration::from_secs(1), ..LARGE }), Some(PAUSE_MAX));
    }

    #[test]
    fn backlog_is_committed_without_a_pause() {
        let mut pacer = Pacer::default();
        assert_eq!(pacer.record_success(CommitSample { was_full: true, waiting: 20, ..LARGE }), None);
        assert!(pacer.is_busy());
    }

    #[test]
    fn committer_that_loses_races_is_not_busy() {
        let mut pacer = Pacer::default();
        pacer.record_failure();
        assert_eq!((1..100).find(|_| pacer.record_success(LARGE).is_some()), Some(RECOVERY_COMMITS));
    }
}
