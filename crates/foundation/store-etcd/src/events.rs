//! Counts how often the committer takes each shortcut, and each path of recovery.
//!
//! Most of them need a particular load or fault. Tests read the counts to prove that they have reached them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// An event in the committer. Shortcuts of a commit count only if etcd has applied it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineEvent {
    /// Any commit.
    Commit,
    /// A commit of several transactions.
    Merged,
    /// A commit with nested etcd transactions.
    Nested,
    /// A commit that was planned with the view instead of a read.
    PlannedWithView,
    /// A commit without the comparisons of keys that its sole writer has cached.
    ElidedCached,
    /// A commit without the comparisons of keys that are absent from the view.
    ElidedAbsent,
    /// A sole writer's commit has failed, because another process has written.
    StreakBroken,
    /// A commit has failed, because another process has changed a compared key.
    LostRace,
    /// A pause after repeated lost races.
    BackOff,
    /// A pause that collects transactions for a larger commit.
    Paced,
    /// A read of the head that a commit has answered.
    ReadByCommit,
    /// The fence has shown that a commit without a response was applied.
    FenceApplied,
    /// The fence has cancelled a commit without a response.
    FenceCancelled,
    /// etcd has answered a commit with "no space", which leaves its outcome to the fence.
    NoSpace,
    /// A batch of transactions that another process has committed for this one.
    Forwarded,
    /// A forwarded batch with an unknown outcome, which the fence then cancels.
    ForwardLost,
}

impl EngineEvent {
    /// Every event.
    pub const ALL: [EngineEvent; 16] = [
        EngineEvent::Commit,
        EngineEvent::Merged,
        EngineEvent::Nested,
        EngineEvent::PlannedWithView,
        EngineEvent::ElidedCached,
        EngineEvent::ElidedAbsent,
        EngineEvent::StreakBroken,
        EngineEvent::LostRace,
        EngineEvent::BackOff,
        EngineEvent::Paced,
        EngineEvent::ReadByCommit,
        EngineEvent::FenceApplied,
        EngineEvent::FenceCancelled,
        EngineEvent::NoSpace,
        EngineEvent::Forwarded,
        EngineEvent::ForwardLost,
    ];

    /// Its label in metrics.
    pub fn name(self) -> &'static str {
        match self {
            EngineEvent::Commit => "commit",
            EngineEvent::Merged => "merged",
            EngineEvent::Nested => "nested",
            EngineEvent::PlannedWithView => "planned_with_view",
            EngineEvent::ElidedCached => "elided_cached",
            EngineEvent::ElidedAbsent => "elided_absent",
            EngineEvent::StreakBroken => "streak_broken",
            EngineEvent::LostRace => "lost_race",
            EngineEvent::BackOff => "back_off",
            EngineEvent::Paced => "paced",
            EngineEvent::ReadByCommit => "read_by_commit",
            EngineEvent::FenceApplied => "fence_applied",
            EngineEvent::FenceCancelled => "fence_cancelled",
            EngineEvent::NoSpace => "no_space",
            EngineEvent::Forwarded => "forwarded",
            EngineEvent::ForwardLost => "forward_lost",
        }
    }
}

/// The counts of one committer. Cloning shares them.
#[derive(Clone, Debug, Default)]
pub struct EventCounts(Arc<[AtomicU64; EngineEvent::ALL.len()]>);

impl EventCounts {
    /// How often `event` has occurred.
    pub fn get(&self, event: EngineEvent) -> u64 {
        self.0[event as usize].load(Ordering::Relaxed)
    }

    pub(crate) fn count(&self, event: EngineEvent) {
        self.count_if(event, true);
    }

    pub(crate) fn count_if(&self, event: EngineEvent, has_occurred: bool) {
        self.0[event as usize].fetch_add(u64::from(has_occurred), Ordering::Relaxed);
    }
}
