//! Replaces comparisons while a committer is the only writer of its etcd.
//!
//! If its commits have consecutive revisions, no other write lies between them. Every key state that it has written or read
//! since the first of them is then current for as long as the head is unchanged. One comparison of the head thus covers them
//! all.
//!
//! States from the view are still compared one by one, as a defence against a faulty view. Only under load is the view
//! trusted that a key is absent: those comparisons would limit the size of commits, and its watch detects every lost put.

use planted::Bug;
use store::Key;

use super::facts::{Facts, KeyState, ViewState};
use super::plan::{Change, Part};

/// The length from which a streak is used. Its end may waste a commit, which must be rare among competing processes.
pub(super) const COMMITS_MIN: u64 = 16;
/// The number of waiting transactions from which the view's absent keys are not compared.
pub(super) const LOADED_TRANSACTIONS: usize = 16;

/// The etcd revisions of a committer's latest consecutive commits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Streak {
    first: u64,
    pub(super) last: u64,
}

impl Streak {
    /// The streak after a commit at `revision`.
    pub(super) fn extend(before: Option<Streak>, revision: u64) -> Streak {
        let continued = before.filter(|before| before.last + 1 == revision);
        Streak { first: continued.map_or(revision, |before| before.first), last: revision }
    }

    /// Whether the next commit will probably continue it. A view beyond its end has already seen another write.
    pub(super) fn is_reliable(self, view_revision: u64) -> bool {
        self.last - self.first + 1 >= COMMITS_MIN && view_revision <= self.last
    }

    /// Removes the comparisons of `part` that an unchanged head implies. `view` is given only under load.
    pub(super) fn reduce(self, part: &mut Part, facts: &Facts, view: Option<ViewState<'_>>) {
        // Such a view has all writes of others, and the cache has every own write that it lacks.
        let view = view.filter(|view| view.as_of >= self.first || planted::is(Bug::TrustsLaggingView));
        let view = view.filter(|view| facts.is_complete_after(view.as_of));
        let absence_of = |key: &Key| (view?.state_of)(key).filter(|state| *state == KeyState::Absent);
        let state_of = |key: &Key| facts.since(key, self.first).or_else(|| absence_of(key));
        part.comparisons.retain(|(key, comparison)| {
            let is_implied = state_of(key).is_some_and(|state| comparison.holds_for(state));
            let is_cached = facts.since(key, self.first).is_some();
            part.elisions.has_cached |= is_implied && is_cached;
            part.elisions.has_absent |= is_implied && !is_cached;
            !is_implied
        });
        let deleted = part.changes.iter().filter(|(_, change)| *change == Change::Delete).map(|(key, _)| key);
        part.existing =
            deleted.filter(|key| matches!(state_of(key), Some(KeyState::Present { .. }))).cloned().collect();
    }
}
