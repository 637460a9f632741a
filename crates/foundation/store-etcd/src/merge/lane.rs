//! The committer's state machine: chooses the next request to etcd, and turns its response into results for the
//! callers.
//!
//! Only one etcd transaction is in flight at a time. It contains as many of ours as fit; the others wait, and are
//! decided with the state from its response. If its comparisons fail, the response contains the current values. That
//! identifies the conflicting transactions, and the others are resent with fresh values. A first attempt that is
//! planned with the view returns less: see [`Strategy`].
//!
//! Every commit compares and rewrites the committer's own key, the *fence*, which holds the number of the commit that
//! wrote it last. The outcome of a commit whose response was lost is resolved by another commit, which compares the old
//! number and writes a new one. If that succeeds, the lost one was not applied and never will be; otherwise the fence
//! shows that it was applied, and when.

mod forwarded;

use std::collections::VecDeque;
use std::sync::Arc;

use store::forward::SenderFence;
use store::{CommitError, Revision, Txn};
use world::Mono;

use super::decide::{Verdict, decide};
use super::facts::{Facts, KeyState, ValueKind, ViewState};
use super::hot_counters::{Group, HotCounters};
use super::plan::{Change, Plan, Strategy};
use super::streak::{LOADED_TRANSACTIONS, Streak};
use crate::events::{EngineEvent, EventCounts};
use crate::revision::Generation;

/// Transactions examined for one commit: more would hardly fit.
const EXAMINED_MAX: usize = 256;
/// The lost races in a row after which their counters are hot, and the committer backs off. After the first, the cache is
/// fresh and an immediate retry is worthwhile.
const LOST_RACES_MAX: u32 = 2;

/// A transaction that a caller wants to commit.
#[derive(Debug)]
pub(crate) struct Submission {
    pub(crate) txn: Txn,
    pub(crate) bytes: usize,
    /// Its deadline.
    pub(crate) until: Mono,
    /// The fence of the process that has forwarded it.
    pub(crate) sender: Option<Arc<SenderFence>>,
}

/// A waiting transaction.
#[derive(Debug)]
struct PendingTxn {
    /// Identifies it to the caller that waits for the answer.
    ticket: u64,
    txn: Txn,
    bytes: usize,
    until: Mono,
    sender: Option<Arc<SenderFence>>,
    /// The number of the newest request when it arrived.
    arrived_at: u64,
    /// Whether it was in a commit that failed because of others.
    delayed: bool,
}

/// The result for one caller, with its ticket.
pub(crate) type Answer = (u64, Result<Revision, CommitError>);

/// The next request to etcd.
#[derive(Debug)]
pub(crate) enum NextRequest {
    /// Nothing: no caller waits.
    Idle,
    /// Create the fence, with this number.
    Register(u64),
    /// Write the number `write` to the fence if it holds `expect`, else read it.
    Settle { expect: u64, write: u64 },
    /// Read the keys that the plan needs, without changing anything.
    Ask,
    /// Apply the plan if the fence holds `expect`, and write `write` to it.
    Commit { expect: u64, write: u64 },
}

/// The outcome of a request.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// etcd answered.
    Reply(Reply),
    /// The request had no effect: no member was reachable, or there is no leader.
    NotSent(String),
    /// etcd refused the request, and would again.
    Refused(String),
    /// The outcome is unknown.
    Lost(String),
}

/// etcd's answer.
#[derive(Debug, Default)]
pub(crate) struct Reply {
    /// Whether the comparisons held.
    pub(crate) succeeded: bool,
    /// etcd's revision; that of the commit, if it was one.
    pub(crate) revision: u64,
    /// The keys that were read.
    pub(crate) seen: Vec<(store::Key, KeyState)>,
    /// The fence's number and the revision that wrote it, if it was read and is there.
    pub(crate) fence: Option<(u64, u64)>,
    /// After a commit's failure: the process that has committed last, if it accepts forwarded transactions.
    pub(crate) last_writer: Option<String>,
    /// After a commit's failure: the compared fences of other processes that have changed.
    pub(crate) cancelled: Vec<SenderFence>,
}

/// The known state of the fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fence {
    /// It does not exist, or is not known to.
    Missing,
    /// It holds this number.
    At(u64),
    /// It held this number before a request whose response was lost.
    Doubtful(u64),
}

/// The commit that is in flight, or whose response was lost.
#[derive(Default)]
struct Flight {
    members: Vec<PendingTxn>,
    plan: Plan,
    number: u64,
    /// Whether it was planned with the view.
    has_view: bool,
    /// Whether another transaction did not fit.
    is_full: bool,
}

/// The state of a committer.
pub(crate) struct Lane {
    generation: Generation,
    waiting: VecDeque<PendingTxn>,
    facts: Facts,
    streak: Option<Streak>,
    may_nest: bool,
    fence: Fence,
    /// The number of fences that others have removed so far. Each new one has a key of its own, so that a late commit never
    /// finds its old number again.
    incarnation: u64,
    flight: Flight,
    /// Requests sent so far.
    asked: u64,
    /// The last number assigned to a commit; each is unique.
    numbers: u64,
    /// Commits in a row that failed because another committer was faster.
    lost_races: u32,
    hot_counters: HotCounters,
    /// The last reason why etcd was unavailable.
    last_error: String,
    events: EventCounts,
}

impl Lane {
    pub(crate) fn new(generation: Generation) -> Lane {
        Lane {
            generation,
            waiting: VecDeque::new(),
            facts: Facts::default(),
            streak: None,
            may_nest: false,
            fence: Fence::Missing,
            incarnation: 0,
            flight: Flight::default(),
            asked: 0,
            numbers: 0,
            lost_races: 0,
            hot_counters: HotCounters::default(),
            last_error: String::new(),
            events: EventCounts::default(),
        }
    }

    /// Counts its events in `events`.
    pub(crate) fn with_events(self, events: EventCounts) -> Lane {
        Lane { events, ..self }
    }

    /// Permits commits with more changes than one of etcd's lists holds.
    pub(crate) fn allow_nesting(&mut self) {
        self.may_nest = true;
    }

    /// Whether a transaction did not fit into the last plan.
    pub(crate) fn was_full(&self) -> bool {
        self.flight.is_full
    }

    /// Adds a transaction whose caller waits.
    pub(crate) fn arrive(&mut self, ticket: u64, Submission { txn, bytes, until, sender }: Submission) {
        let arrived_at = self.asked;
        self.waiting.push_back(PendingTxn { ticket, txn, bytes, until, sender, arrived_at, delayed: false });
    }

    /// Whether no caller waits and no outcome is unknown.
    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.flight.members.is_empty()
    }

    /// The fence's number, if the fence is there and nothing is in doubt.
    pub(crate) fn fence(&self) -> Option<u64> {
        match self.fence {
            Fence::At(number) => Some(number),
            Fence::Missing | Fence::Doubtful(_) => None,
        }
    }

    /// Which of the committer's fences is in use.
    pub(crate) fn incarnation(&self) -> u64 {
        self.incarnation
    }

    fn cleared(&mut self) {
        self.fence = Fence::Missing;
        self.incarnation += 1;
    }

    /// Whether further attempts would waste etcd writes.
    pub(crate) fn should_back_off(&self) -> bool {
        self.lost_races >= LOST_RACES_MAX
    }

    /// Whether a backoff would delay no transaction on other keys.
    pub(crate) fn has_only_hot_transactions(&self) -> bool {
        self.waiting.iter().all(|one| self.hot_counters.classify(&one.txn) == Group::Hot)
    }

    /// Invalidates the cached counters after a backoff, during which others have changed them.
    pub(crate) fn invalidate_counters(&mut self) {
        self.lost_races = 0;
        self.facts.invalidate_counters();
    }

    /// The commit that [`NextRequest`] refers to.
    pub(crate) fn plan(&self) -> &Plan {
        &self.flight.plan
    }

    /// The next request, and the callers that can be answered without it.
    pub(crate) fn next(&mut self, view: Option<ViewState<'_>>) -> (NextRequest, Vec<Answer>) {
        if self.is_idle() {
            return (NextRequest::Idle, Vec::new());
        }
        match self.fence {
            Fence::Missing => (NextRequest::Register(self.number()), Vec::new()),
            Fence::Doubtful(expect) => (NextRequest::Settle { expect, write: self.number() }, Vec::new()),
            Fence::At(expect) => self.plan_next(expect, view),
        }
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    fn plan_next(&mut self, expect: u64, view: Option<ViewState<'_>>) -> (NextRequest, Vec<Answer>) {
        let (mut members, mut answers) = (Vec::new(), Vec::new());
        let mut rest = VecDeque::with_capacity(self.waiting.len());
        let mut full = false;
        let group = self.hot_counters.take_turn(self.waiting.iter().map(|one| &one.txn));
        let has_turn = |one: &PendingTxn| self.hot_counters.classify(&one.txn) == group;
        // The cause of the failure is known for the delayed transactions. Newcomers might cause another one.
        let careful = self.waiting.iter().any(|one| one.delayed && has_turn(one));
        let streak = self.streak.filter(|streak| !careful && view.is_some_and(|view| streak.is_reliable(view.as_of)));
        let strategy = match streak {
            Some(streak) => Strategy::SoleWriter { head: streak.last },
            None if view.is_some() && !careful => Strategy::Optimistic,
            None => Strategy::Careful,
        };
        let trusted_view = view.filter(|_| self.waiting.len() >= LOADED_TRANSACTIONS);
        let mut plan = Plan::new(strategy, self.may_nest);
        let mut examined = 0;
        while examined < EXAMINED_MAX {
            let Some(one) = self.waiting.pop_front() else { break };
            if !has_turn(&one) || (careful && !one.delayed) {
                rest.push_back(one);
                continue;
            }
            examined += 1;
            match decide(&one.txn, one.arrived_at, (&self.facts, view), &plan, self.generation) {
                Verdict::Join(mut part) => {
                    part.bytes = one.bytes;
                    part.sender.clone_from(&one.sender);
                    if let Some(streak) = streak {
                        streak.reduce(&mut part, &self.facts, trusted_view);
                    }
                    full = !plan.join(part);
                    if full { rest.push_back(one) } else { members.push(one) }
                }
                Verdict::Refuse(error) => answers.push((one.ticket, Err(error))),
                Verdict::Ask(keys) => {
                    full = !plan.ask(keys);
                    rest.push_back(one);
                }
                Verdict::Later => rest.push_back(one),
            }
            if full {
                break;
            }
        }
        rest.append(&mut self.waiting);
        self.waiting = rest;
        let next = if plan.commits() || !members.is_empty() {
            NextRequest::Commit { expect, write: self.number() }
        } else if plan.asks_any() {
            NextRequest::Ask
        } else {
            NextRequest::Idle
        };
        self.flight = Flight { members, plan, number: self.numbers, has_view: view.is_some(), is_full: full };
        self.asked += 1;
        (next, answers)
    }

    /// Processes the outcome of `next`, and returns the results for callers.
    pub(crate) fn handle(&mut self, next: &NextRequest, outcome: Outcome) -> Vec<Answer> {
        match (next, outcome) {
            (NextRequest::Idle, _) => Vec::new(),
            (NextRequest::Register(number), Outcome::Reply(reply)) => {
                // An earlier attempt whose response was lost may have created it.
                let number = if reply.succeeded { Some(*number) } else { reply.fence.map(|(number, _)| number) };
                self.fence = number.map_or(Fence::Missing, Fence::At);
                Vec::new()
            }
            (NextRequest::Settle { write, .. }, Outcome::Reply(reply)) => self.settled(*write, &reply),
            (NextRequest::Ask, Outcome::Reply(reply)) => {
                self.learn(reply.seen, reply.revision);
                Vec::new()
            }
            (NextRequest::Commit { expect, write }, Outcome::Reply(reply)) => self.committed(*expect, *write, reply),
            (NextRequest::Commit { expect, .. }, Outcome::Lost(why)) => {
                self.fence = Fence::Doubtful(*expect);
                self.last_error = why;
                Vec::new()
            }
            (NextRequest::Register(_) | NextRequest::Settle { .. } | NextRequest::Ask, Outcome::Lost(why)) => {
                self.last_error = why;
                Vec::new()
            }
            (_, Outcome::NotSent(why)) => {
                self.last_error = why;
                if matches!(next, NextRequest::Commit { .. }) {
                    self.requeue();
                }
                Vec::new()
            }
            (_, Outcome::Refused(why)) => self.refused(next, &why),
        }
    }

    fn learn(&mut self, seen: Vec<(store::Key, KeyState)>, as_of: u64) {
        for (key, seen) in seen {
            self.facts.learn(key, seen, self.asked, as_of);
        }
        self.facts.trim(self.asked);
    }

    /// Requeues the members of the flight at the front.
    fn requeue(&mut self) {
        for one in self.flight.members.drain(..).rev() {
            self.waiting.push_front(one);
        }
    }

    fn committed(&mut self, expect: u64, write: u64, reply: Reply) -> Vec<Answer> {
        if reply.succeeded {
            self.fence = Fence::At(write);
            self.lost_races = 0;
            self.learn(reply.seen, reply.revision);
            return self.done(reply.revision);
        }
        self.streak = None;
        // Any commit changes the head, so that failure is no sign of a conflict. The next attempt counts as the first.
        let is_conflict = self.flight.plan.head().is_none();
        self.flight.members.iter_mut().for_each(|one| one.delayed |= is_conflict);
        self.requeue();
        if reply.fence.is_some_and(|(number, _)| number == expect) {
            self.lost_races += u32::from(is_conflict);
            self.events.count(if is_conflict { EngineEvent::LostRace } else { EngineEvent::StreakBroken });
        } else {
            self.cleared();
        }
        let is_starved = self.should_back_off();
        if is_starved {
            let lost = reply.seen.iter().filter(|(key, state)| self.flight.plan.has_outdated_counter(key, *state));
            self.hot_counters.add(lost.map(|(key, _)| key.clone()));
        }
        self.learn(reply.seen, reply.revision);
        // A batch is answered as a whole, so one starving transaction would delay all others of its sender.
        self.return_forwarded(|sender| is_starved || reply.cancelled.contains(sender))
    }

    fn count_applied_commit(&self) {
        let Flight { members, plan, has_view, .. } = &self.flight;
        self.events.count(EngineEvent::Commit);
        self.events.count_if(EngineEvent::Merged, members.len() > 1);
        self.events.count_if(EngineEvent::Nested, plan.is_nested());
        self.events.count_if(EngineEvent::PlannedWithView, *has_view);
        self.events.count_if(EngineEvent::ElidedCached, plan.elisions.has_cached);
        self.events.count_if(EngineEvent::ElidedAbsent, plan.elisions.has_absent);
    }

    /// The flight's commit was applied at `number`.
    fn done(&mut self, number: u64) -> Vec<Answer> {
        self.count_applied_commit();
        // The streak relies on the loop below to update or forget every changed key.
        self.streak = Some(Streak::extend(self.streak, number));
        for (key, change) in self.flight.plan.changes() {
            let state = match change {
                Change::Sum(sum) => {
                    self.hot_counters.remove(key);
                    KeyState::Present { modified: number, kind: ValueKind::Counter(*sum) }
                }
                // Without a view, nothing would correct it when another committer changes the record.
                Change::Put(_) | Change::Delete if !self.flight.has_view => {
                    self.facts.forget(key, number);
                    continue;
                }
                Change::Put(_) => KeyState::Present { modified: number, kind: ValueKind::Record },
                Change::Delete => KeyState::Absent,
            };
            self.facts.learn(key.clone(), state, self.asked, number);
        }
        let revision = self.generation.revision(number);
        self.flight.members.drain(..).map(|one| (one.ticket, Ok(revision))).collect()
    }

    fn settled(&mut self, write: u64, reply: &Reply) -> Vec<Answer> {
        let lost = self.flight.number;
        match reply.fence {
            _ if reply.succeeded => {
                self.events.count(EngineEvent::FenceCancelled);
                self.fence = Fence::At(write);
                self.requeue();
                Vec::new()
            }
            Some((number, modified)) => {
                self.fence = Fence::At(number);
                if number == lost {
                    self.events.count(EngineEvent::FenceApplied);
                    return self.done(modified);
                }
                // An earlier attempt settled it, and its response was lost too.
                self.events.count(EngineEvent::FenceCancelled);
                self.requeue();
                Vec::new()
            }
            None => {
                self.cleared();
                self.unknown("the committer's own key was removed while an answer was missing")
            }
        }
    }

    fn unknown(&mut self, why: &str) -> Vec<Answer> {
        let unknown = |one: PendingTxn| (one.ticket, Err(CommitError::Unknown { reason: why.to_owned() }));
        self.flight.members.drain(..).map(unknown).collect()
    }

    fn refused(&mut self, next: &NextRequest, why: &str) -> Vec<Answer> {
        self.last_error = why.to_owned();
        // The lost commit stays in doubt; no other caller can be served now.
        if matches!(next, NextRequest::Commit { .. }) {
            self.requeue();
        }
        let not_now = |one: PendingTxn| (one.ticket, Err(CommitError::NotNow { reason: why.to_owned() }));
        self.waiting.drain(..).map(not_now).collect()
    }

    /// Fails the transactions whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Mono) -> Vec<Answer> {
        let why = format!("etcd did not answer in time; last: {}", self.last_error);
        let over = |one: &PendingTxn| one.until <= now;
        let mut answers = Vec::new();
        if self.flight.members.iter().any(over) {
            // They share one outcome, which stays unknown.
            answers = self.unknown(&why);
        }
        if self.waiting.iter().any(over) {
            let (late, rest): (VecDeque<_>, _) = std::mem::take(&mut self.waiting).into_iter().partition(over);
            self.waiting = rest;
            answers.extend(late.into_iter().map(|one| (one.ticket, Err(CommitError::NotNow { reason: why.clone() }))));
        }
        answers
    }
}
