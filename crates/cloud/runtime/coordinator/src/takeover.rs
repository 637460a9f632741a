//! Which coordinator takes over operations without a live owner, and when: a pure state machine. Its inputs come from
//! liveness and the store; its output is the attempts to make.
//!
//! A running operation is not reassigned when the list of coordinators changes. It is taken only from an owner that
//! liveness reports as dead or unreachable ([`CoordinatorStatus`]), or that is not listed although the list has been
//! complete for longer than the grace period. Rendezvous hashing over the live coordinators decides which one takes it.
//! If that one does not, the next in order does, a [`STAGGER`] later.
//!
//! Liveness reports suspicions, and the store's evidence outweighs them: unless the owner is known to be dead, its
//! operation is left alone as long as its record or its journal changes. An attempt is a compare-and-swap that raises
//! the epoch, so a wrong suspicion only costs time. Two coordinators that suspect each other could take an operation
//! from each other forever, so the one that loses it backs off exponentially.
//!
//! Out of scope: the store, clocks, tasks. While every operation has a live owner, no timer is scheduled.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use names::{Directory, Purpose};
use pki::Role;
use store::Revision;
use world::Mono;

use crate::record::OperationId;
use crate::rendezvous;

/// Unless the owner is known to be dead, its operation must have been unchanged for this long.
pub const SETTLE: Duration = Duration::from_millis(500);
/// Each coordinator further behind in the order waits this much longer: those before it may be stuck themselves.
pub const STAGGER: Duration = Duration::from_secs(2);
/// A coordinator that lost an operation once waits this long before taking it again, then twice as long, and so on.
pub const BACKOFF_FIRST: Duration = Duration::from_secs(1);
/// The number of times that this backoff doubles.
const DOUBLINGS_MAX: u32 = 10;
/// How long to wait before an attempt that the store did not accept is repeated.
pub const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// Maximum number of concurrent attempts.
pub const CONCURRENT_MAX: usize = 32;

/// The status of a coordinator, the least alive first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CoordinatorStatus {
    /// It is dead or has left.
    Gone,
    /// Several processes could not reach it.
    Unreachable,
    /// It is alive or may be, but accepts no calls: it retains its operations, and takes over none.
    NotServing,
    /// It is alive, and takes over operations.
    Serving,
}

/// This process's list of the coordinators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CoordinatorList {
    /// Those that are listed.
    pub coordinators: BTreeMap<String, CoordinatorStatus>,
    /// From this time on, a coordinator that is not listed does not exist. With `None`, the list is not being updated,
    /// and nothing is taken over.
    pub complete_from: Option<Mono>,
}

impl CoordinatorList {
    /// The coordinators in `directory`.
    pub fn from_directory(directory: &Directory) -> CoordinatorList {
        let mut coordinators = BTreeMap::new();
        for listing in directory.of(Role::Coordinator) {
            let status = match (listing.status.is_final(), listing.status.permits(Purpose::TakeOver)) {
                (true, _) => CoordinatorStatus::Gone,
                (false, true) => CoordinatorStatus::Unreachable,
                (false, false) if listing.takes_calls() => CoordinatorStatus::Serving,
                (false, false) => CoordinatorStatus::NotServing,
            };
            // Two processes with certificates for different roles may have the same name.
            let known = coordinators.entry(listing.identity.name.clone()).or_insert(status);
            *known = status.max(*known);
        }
        CoordinatorList { coordinators, complete_from: directory.complete_from() }
    }
}

/// An operation's state as read from the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedOperation {
    /// The operation.
    pub operation: OperationId,
    /// Its owner.
    pub owner: String,
    /// The newest revision of its record and its journal.
    pub mark: Revision,
}

/// The result of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttemptResult {
    /// The operation is this coordinator's now.
    Taken,
    /// The operation has ended, or this coordinator cannot drive it.
    Nothing,
    /// The attempt was not made, because the operation has changed or has another owner; this is its present state.
    Moved(ObservedOperation),
    /// Another process wrote the operation first.
    Lost,
    /// The store does not answer, or the outcome is unknown.
    NotNow,
}

/// The attempts to make, and the next timer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TakeOverPlan {
    /// Operations to take, if they are still in this state. Report the result of each to [`TakeOver::attempted`].
    pub take: Vec<ObservedOperation>,
    /// When to poll again, if nothing happens before.
    pub again: Option<Mono>,
}

/// An operation without a live owner.
#[derive(Debug)]
struct Orphan {
    owner: String,
    mark: Revision,
    /// When this coordinator last saw it change.
    since: Mono,
    /// The earliest time of the next attempt, regardless of other inputs.
    not_before: Mono,
    due: Option<Mono>,
    /// Orphans that are due at the same time are taken in the order in which they were first observed.
    position: u64,
}

/// How often an operation was lost to another coordinator, and the end of the resulting backoff.
#[derive(Debug)]
struct Losses {
    times: u32,
    until: Mono,
}

/// The state of one coordinator's part in taking over.
#[derive(Debug)]
pub struct TakeOver {
    own: String,
    members: CoordinatorList,
    orphans: BTreeMap<OperationId, Orphan>,
    due: BTreeSet<(Mono, u64, OperationId)>,
    positions: u64,
    losses: BTreeMap<OperationId, Losses>,
    trying: BTreeSet<OperationId>,
}

impl TakeOver {
    /// For the coordinator `own`, which knows nothing of the others yet.
    pub fn new(own: &str) -> TakeOver {
        TakeOver {
            own: own.to_owned(),
            members: CoordinatorList::default(),
            orphans: BTreeMap::new(),
            due: BTreeSet::new(),
            positions: 0,
            losses: BTreeMap::new(),
            trying: BTreeSet::new(),
        }
    }

    /// Updates the list of coordinators. If it returns `true`, the list has changed, and the caller must pass all
    /// operations whose owners are [abandoned](Self::is_abandoned) to [`observed`](Self::observed).
    pub fn members(&mut self, members: CoordinatorList) -> bool {
        if members == self.members {
            return false;
        }
        self.members = members;
        let operations: Vec<OperationId> = self.orphans.keys().copied().collect();
        for operation in operations {
            if self.orphans.get(&operation).is_some_and(|orphan| !self.is_abandoned(&orphan.owner)) {
                self.forget(operation);
            }
            self.plan(operation);
        }
        true
    }

    /// Forgets everything, because some changes of operations were missed.
    pub fn reset(&mut self) {
        let trying = std::mem::take(&mut self.trying);
        *self = TakeOver { trying, ..TakeOver::new(&self.own) };
    }

    /// Whether operations of `owner` may be taken over, now or after they have been unchanged for long enough.
    pub fn is_abandoned(&self, owner: &str) -> bool {
        self.takeover_delay(owner).is_some()
    }

    /// Whether every operation has a live owner.
    pub fn is_idle(&self) -> bool {
        self.orphans.is_empty()
    }

    /// How long operations of `owner` must have been unchanged before they are taken, and the earliest time for it; `None`:
    /// never.
    fn takeover_delay(&self, owner: &str) -> Option<(Duration, Mono)> {
        let complete_from = self.members.complete_from?;
        if owner == self.own {
            return None;
        }
        match self.members.coordinators.get(owner) {
            Some(CoordinatorStatus::Serving | CoordinatorStatus::NotServing) => None,
            Some(CoordinatorStatus::Unreachable) => Some((SETTLE, Mono::default())),
            Some(CoordinatorStatus::Gone) => Some((Duration::ZERO, Mono::default())),
            None => Some((SETTLE, complete_from)),
        }
    }

    /// Records an operation's state in the store. Returns `true` if an attempt may be due.
    pub fn observed(&mut self, now: Mono, observed: ObservedOperation) -> bool {
        let ObservedOperation { operation, owner, mark } = observed;
        if !self.is_abandoned(&owner) {
            self.forget(operation);
            return false;
        }
        match self.orphans.get_mut(&operation) {
            // The list and the watch report the same operation, in any order.
            Some(known) if mark <= known.mark => return false,
            Some(known) => (known.owner, known.mark, known.since) = (owner, mark, now),
            None => {
                self.positions += 1;
                let orphan = Orphan { owner, mark, since: now, not_before: now, due: None, position: self.positions };
                self.orphans.insert(operation, orphan);
            }
        }
        self.plan(operation);
        true
    }

    /// Records a change of an operation's journal. Returns `true` if an attempt may be due.
    pub fn journal_changed(&mut self, now: Mono, operation: OperationId, mark: Revision) -> bool {
        let Some(orphan) = self.orphans.get_mut(&operation).filter(|orphan| orphan.mark < mark) else { return false };
        (orphan.mark, orphan.since) = (mark, now);
        self.plan(operation);
        true
    }

    /// Records that an operation has ended.
    pub fn ended(&mut self, operation: OperationId) {
        self.forget(operation);
        self.losses.remove(&operation);
    }

    /// Records that another coordinator took an operation from this one.
    pub fn lost(&mut self, now: Mono, operation: OperationId) {
        let losses = self.losses.entry(operation).or_insert(Losses { times: 0, until: now });
        losses.until = now + BACKOFF_FIRST * (1 << losses.times.min(DOUBLINGS_MAX));
        losses.times += 1;
        self.plan(operation);
    }

    /// Records the result of the attempt to take `operation`.
    pub fn attempted(&mut self, now: Mono, operation: OperationId, attempted: AttemptResult) {
        self.trying.remove(&operation);
        match attempted {
            AttemptResult::Taken | AttemptResult::Nothing => self.forget(operation),
            AttemptResult::Moved(observed) => {
                self.observed(now, observed);
            }
            AttemptResult::Lost => self.lost(now, operation),
            AttemptResult::NotNow => {
                if let Some(orphan) = self.orphans.get_mut(&operation) {
                    orphan.not_before = now + RETRY_BACKOFF;
                }
            }
        }
        self.plan(operation);
    }

    /// Returns the attempts that are due, and the next timer.
    pub fn poll(&mut self, now: Mono) -> TakeOverPlan {
        let mut look = TakeOverPlan::default();
        while self.trying.len() < CONCURRENT_MAX
            && let Some((due, _, operation)) = self.due.first().copied()
        {
            if due > now {
                look.again = Some(due);
                break;
            }
            self.due.pop_first();
            if let Some(orphan) = self.orphans.get_mut(&operation) {
                orphan.due = None;
                look.take.push(ObservedOperation { operation, owner: orphan.owner.clone(), mark: orphan.mark });
                self.trying.insert(operation);
            }
        }
        look
    }

    fn forget(&mut self, operation: OperationId) {
        if let Some(Orphan { due: Some(due), position, .. }) = self.orphans.remove(&operation) {
            self.due.remove(&(due, position, operation));
        }
    }

    /// Recomputes when `operation` is to be tried.
    fn plan(&mut self, operation: OperationId) {
        let due = self.due_of(operation);
        let Some(orphan) = self.orphans.get_mut(&operation) else { return };
        if let Some(earlier) = std::mem::replace(&mut orphan.due, due) {
            self.due.remove(&(earlier, orphan.position, operation));
        }
        self.due.extend(due.map(|due| (due, orphan.position, operation)));
    }

    fn due_of(&self, operation: OperationId) -> Option<Mono> {
        let orphan = self.orphans.get(&operation).filter(|_| !self.trying.contains(&operation))?;
        let (settle, from) = self.takeover_delay(&orphan.owner)?;
        let others = self.members.coordinators.iter().filter(|(_, status)| **status == CoordinatorStatus::Serving);
        let rank = rendezvous::rank(operation, &self.own, others.map(|(name, _)| name.as_str()));
        let lost = self.losses.get(&operation).map_or(Mono::default(), |losses| losses.until);
        Some((orphan.since + settle).max(from).max(lost).max(orphan.not_before) + STAGGER * rank)
    }
}
