//! Delays the replies to commits until one watch has applied them, so that the reads of its view need not wait.
//!
//! A linearizable read must reflect every commit that any caller knows of. A commit that is durable, but has not been
//! answered or read, is still concurrent with the read. So the view needs only the [`ExposedRevision`], not the head.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::port::{CommitError, ExposedRevision, Revision};

pub(super) type Reply = oneshot::Sender<Result<Revision, CommitError>>;

/// The outcomes of one group of transactions, each with its caller.
pub(super) type Outcomes = Vec<(Result<Revision, CommitError>, Reply)>;

/// The replies of an engine. Without a synchronous watch, none is delayed.
#[derive(Default)]
pub(super) struct Replies(Mutex<Option<Follower>>);

/// The state of the synchronous watch.
struct Follower {
    applied: Revision,
    exposed: ExposedRevision,
    /// In order, each with the revision on which it depends.
    delayed: VecDeque<(Revision, Outcomes)>,
}

impl Replies {
    /// Starts to delay replies for a watch that has `applied` a revision. `None`: another watch is synchronous.
    pub(super) fn attach(&self, applied: Revision, head: &AtomicU64) -> Option<ExposedRevision> {
        let mut follower = self.0.lock();
        if follower.is_some() {
            return None;
        }
        let exposed = ExposedRevision::default();
        // Read under the lock, so that it covers every reply and read that has found no follower.
        exposed.raise(Revision::from_u64(head.load(Ordering::Acquire)));
        *follower = Some(Follower { applied, exposed: exposed.clone(), delayed: VecDeque::new() });
        Some(exposed)
    }

    /// Sends all delayed replies, because the synchronous watch has ended.
    pub(super) fn detach(&self) {
        let mut attached = self.0.lock();
        let Some(follower) = attached.take() else { return };
        // Under the lock: the committer may send the next reply as soon as it is released.
        follower.exposed.invalidate();
        drop(attached);
        follower.delayed.into_iter().for_each(|(_, outcomes)| send(outcomes));
    }

    /// Records that a caller is about to see the state at `revision`.
    pub(super) fn expose(&self, revision: Revision) {
        if let Some(follower) = &*self.0.lock() {
            follower.exposed.raise(revision);
        }
    }

    /// Sends `outcomes` once `revision` is applied.
    pub(super) fn send_after(&self, revision: Revision, outcomes: Outcomes) {
        if let Some(follower) = self.0.lock().as_mut().filter(|follower| follower.applied < revision) {
            follower.delayed.push_back((revision, outcomes));
            return;
        }
        send(outcomes);
    }

    /// Sends the replies up to `applied`, which the synchronous watch has reached.
    pub(super) fn release(&self, applied: Revision) {
        let mut attached = self.0.lock();
        let Some(follower) = &mut *attached else { return };
        follower.applied = applied;
        let count = follower.delayed.partition_point(|(revision, _)| *revision <= applied);
        let released = Vec::from_iter(follower.delayed.drain(..count));
        drop(attached);
        released.into_iter().for_each(|(_, outcomes)| send(outcomes));
    }
}

fn send(outcomes: Outcomes) {
    outcomes.into_iter().for_each(|(result, reply)| drop(reply.send(result)));
}
