//! The committer: sends the transactions that [`crate::merge`] decides on, and answers the callers.
//!
//! After a crash at any moment, etcd has only whole commits, and some callers have no answer. Only the fence, a key of
//! some hundred bytes, needs cleanup. A committer that ends normally removes its own. If it is killed, a committer that
//! registers later removes fences that were not written for [`FENCE_REVISIONS`]. Removing a live committer's fence is
//! safe: its next commit finds the fence missing, is not applied, and creates a new one.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use store::forward::{ForwardedBatch, Forwarder, SenderFence};
use store::tally::Tally;
use store::{CommitError, Key, Revision, Value, View};
use tokio::sync::{mpsc, oneshot};
use world::World;

use crate::cluster::CallError;
use crate::compaction::Compactor;
use crate::events::{EngineEvent, EventCounts};
use crate::forwarding::{FORWARD_WAIT_MAX, Route};
use crate::head_waiters::{HeadWaiters, Waiter};
use crate::keys;
use crate::merge::{Answer, KeyState, Lane, NextRequest, Outcome, Reply, Submission, ValueKind, ViewState};
use crate::pacing::{CommitSample, Pacer};
use crate::read::Reader;
use crate::wire::{self, Requester, pb};

/// How long a commit may wait for etcd before it fails as not applied, or with an unknown outcome.
pub(crate) const COMMIT_WAIT_MAX: Duration = Duration::from_secs(6);
/// The most transactions dequeued at a time: examining more than fit in one commit is wasted effort.
const DEQUEUED_MAX: usize = 512;
/// The pause before retrying while etcd is unavailable; jitter may double it.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// After losing two races in a row, a committer backs off for up to this many commit durations, capped by the next
/// limit.
const RACE_PAUSE_COMMITS: u32 = 2;
const RACE_PAUSE_MAX: Duration = Duration::from_millis(100);
/// A fence that was not written for this many revisions is removed.
const FENCE_REVISIONS: u64 = 100_000;
/// How many fences are listed, and how many of them are removed at a time.
const FENCES_SEEN_MAX: i64 = 1000;
const FENCES_CLEARED_MAX: usize = 100;

/// A queued transaction, and the channel for its result.
pub(crate) struct Request {
    pub(crate) submission: Submission,
    pub(crate) reply: oneshot::Sender<Result<Revision, CommitError>>,
}

/// The state that a committer shares with the handles of its store.
#[derive(Default)]
pub(crate) struct SharedState {
    pub(crate) waiting_bytes: AtomicUsize,
    /// The view of the process, once it has one.
    pub(crate) view: OnceLock<Weak<View>>,
    pub(crate) may_nest: AtomicBool,
    pub(crate) head_waiters: HeadWaiters,
    pub(crate) events: EventCounts,
    pub(crate) peers: OnceLock<Peers>,
}

/// The other processes with which this one shares a writer.
pub(crate) struct Peers {
    /// The name under which they reach this one.
    pub(crate) own: String,
    pub(crate) forwarder: Arc<dyn Forwarder>,
}

/// A commit or a forwarded batch whose callers are not answered yet.
#[derive(Clone, Copy)]
struct EndedCommit {
    /// `None`: nothing is known to be applied.
    revision: Option<Revision>,
    transactions: usize,
    took: Duration,
}

struct Caller {
    bytes: usize,
    reply: oneshot::Sender<Result<Revision, CommitError>>,
}

/// The single task that commits for a store.
pub(crate) struct Committer {
    world: World,
    reader: Reader,
    queue: mpsc::Receiver<Request>,
    shared: Arc<SharedState>,
    lane: Lane,
    pacer: Pacer,
    route: Route,
    /// Distinguishes this committer from all others, of this process and of every other.
    id: String,
    callers: BTreeMap<u64, Caller>,
    tickets: u64,
    compactor: Compactor,
    /// etcd's revision in its last answer.
    newest: u64,
}

impl Committer {
    pub(crate) fn new(
        world: &World,
        reader: Reader,
        queue: mpsc::Receiver<Request>,
        shared: Arc<SharedState>,
    ) -> Committer {
        Committer {
            id: format!("{:032x}", u128::from_le_bytes(world.random())),
            world: world.clone(),
            lane: Lane::new(reader.generation).with_events(shared.events.clone()),
            reader,
            queue,
            shared,
            pacer: Pacer::default(),
            route: Route::default(),
            callers: BTreeMap::new(),
            tickets: 0,
            compactor: Compactor::default(),
            newest: 0,
        }
    }

    /// Commits until every handle of the store is dropped.
    pub(crate) async fn run(mut self) {
        while self.gather().await {
            let late = self.lane.expire(self.world.now());
            self.answer(late);
            let writer = self.route.find_writer(self.world.now()).map(str::to_owned);
            let shared = Arc::clone(&self.shared);
            match (writer, shared.peers.get(), self.lane.fence()) {
                (Some(writer), Some(peers), Some(number)) => self.forward(peers, &writer, number).await,
                _ => self.request().await,
            }
        }
        self.remove_fence().await;
    }

    /// Sends one request to etcd.
    async fn request(&mut self) {
        let (next, refused) = self.next_request();
        self.answer(refused);
        let is_commit = matches!(next, NextRequest::Commit { .. });
        if !is_commit {
            self.shared.head_waiters.close();
        }
        // Before the commit is sent: a later read may have to see a write that follows this commit.
        let head_waiters = self.shared.head_waiters.take();
        let begun = self.world.now();
        let outcome = self.send(&next).await;
        let outcome = self.check_revision(outcome);
        let took = self.world.now() - begun;
        let mut pause = self.pause(&next, &outcome);
        let mut done = None;
        if is_commit && let Outcome::Reply(reply) = &outcome {
            done = reply.succeeded.then_some(reply.revision);
            self.record_race(reply);
        }
        let answers = self.lane.handle(&next, outcome);
        if is_commit {
            let revision = done.map(|revision| self.reader.generation.revision(revision));
            let ended = EndedCommit { revision, transactions: answers.len(), took };
            pause = self.end_commit(ended, head_waiters).or(pause);
        }
        self.answer(answers);
        if let Some(revision) = done {
            self.compact(revision);
        }
        if let Some(pause) = pause {
            self.world.sleep(pause).await;
        }
        if self.lane.should_back_off() {
            self.back_off(took).await;
        }
    }

    /// Sends one batch to the process `writer`, while the fence holds `number`.
    async fn forward(&mut self, peers: &Peers, writer: &str, number: u64) {
        let returned = self.lane.return_forwarded(|_| true);
        self.answer(returned);
        let txns = self.lane.begin_forwarding();
        let count = txns.len();
        if count == 0 {
            return;
        }
        // As for a commit of its own: the writer's commit is sent later still.
        let head_waiters = self.shared.head_waiters.take();
        let batch = ForwardedBatch { fence: SenderFence { name: self.name_fence(), number }, txns };
        let begun = self.world.now();
        let response = peers.forwarder.forward(writer, batch, begun + FORWARD_WAIT_MAX).await;
        let now = self.world.now();
        let is_undecided = |result: &Result<Revision, CommitError>| {
            matches!(result, Err(CommitError::NotNow { .. } | CommitError::Unknown { .. }))
        };
        match &response {
            Ok(results) if results.iter().any(is_undecided) => self.route.record_refusal(),
            Ok(_) => self.route.record_batch(now),
            Err(error) => {
                tracing::info!(writer, %error, "cannot forward transactions, so this process commits its own");
                self.route.record_failure(now);
            }
        }
        let results = response.unwrap_or_else(|error| vec![Err(error); count]);
        let revision = results.iter().flatten().copied().max();
        let answers = self.lane.end_forwarding(results);
        let ended = EndedCommit { revision, transactions: answers.len(), took: now - begun };
        let pause = self.end_commit(ended, head_waiters);
        self.answer(answers);
        if let Some(pause) = pause {
            self.world.sleep(pause).await;
        }
    }

    /// Tells the route about the response to a commit.
    fn record_race(&mut self, reply: &Reply) {
        let Some(peers) = self.shared.peers.get() else { return };
        if reply.succeeded {
            self.route.record_commit();
        // The end of a streak is no race.
        } else if self.lane.plan().head().is_none() {
            let winner = reply.last_writer.as_deref().filter(|winner| *winner != peers.own);
            self.route.record_lost_race(winner, self.world.now());
        }
    }

    /// Answers or releases the reads that have waited for a commit, and returns the pause before the next one.
    fn end_commit(&mut self, commit: EndedCommit, head_waiters: Vec<Waiter>) -> Option<Duration> {
        let Some(revision) = commit.revision else {
            self.pacer.record_failure();
            // Reads must not wait for the pauses that follow.
            self.shared.head_waiters.close();
            return None;
        };
        let pause = self.pace(commit.transactions, commit.took);
        for waiter in head_waiters {
            self.shared.events.count_if(EngineEvent::ReadByCommit, waiter.send(revision).is_ok());
        }
        pause
    }

    /// Pauses after lost races, unless a transaction on other keys waits or arrives.
    async fn back_off(&mut self, took: Duration) {
        self.shared.events.count(EngineEvent::BackOff);
        let until = self.world.now() + self.race_pause(took);
        while self.lane.has_only_hot_transactions() && self.callers.len() < DEQUEUED_MAX {
            let Ok(Some(request)) = self.world.timeout_at(until, self.queue.recv()).await else { break };
            self.accept(request);
        }
        self.lane.invalidate_counters();
    }

    /// Records a commit of `transactions` whose callers are not answered yet, and returns the pause before the next one.
    fn pace(&mut self, transactions: usize, took: Duration) -> Option<Duration> {
        let waiting = self.callers.len().saturating_sub(transactions) + self.queue.len();
        let sample = CommitSample { transactions, was_full: self.lane.was_full(), took, waiting };
        let pause = self.pacer.record_success(sample);
        self.shared.events.count_if(EngineEvent::Paced, pause.is_some());
        if self.pacer.is_busy() {
            self.shared.head_waiters.open();
        } else {
            self.shared.head_waiters.close();
        }
        pause
    }

    /// The lane's next request, planned with the view if that is loaded.
    fn next_request(&mut self) -> (NextRequest, Vec<Answer>) {
        if self.shared.may_nest.load(Ordering::Relaxed) {
            self.lane.allow_nesting();
        }
        let Some(view) = self.shared.view.get().and_then(Weak::upgrade).and_then(|view| view.try_complete().ok())
        else {
            return self.lane.next(None);
        };
        let generation = self.reader.generation;
        view.peek(|reader| {
            let state_of = |key: &Key| {
                let Some(entry) = reader.entry(key) else { return Some(KeyState::Absent) };
                let kind = match entry.value {
                    Value::Record(_) => ValueKind::Record,
                    Value::Counter(number) => ValueKind::Counter(number),
                };
                Some(KeyState::Present { modified: generation.of_etcd(entry.modified)?, kind })
            };
            let as_of = generation.of_etcd(reader.revision());
            self.lane.next(as_of.map(|as_of| ViewState { as_of, state_of: &state_of }))
        })
    }

    /// Dequeues the waiting transactions; if there are none, waits for one. False when the queue is closed.
    async fn gather(&mut self) -> bool {
        if self.lane.is_idle() {
            if self.queue.is_empty() {
                self.shared.head_waiters.close();
            }
            let Some(request) = self.queue.recv().await else { return false };
            self.accept(request);
        }
        while self.callers.len() < DEQUEUED_MAX {
            let Ok(request) = self.queue.try_recv() else { break };
            self.accept(request);
        }
        true
    }

    fn accept(&mut self, Request { submission, reply }: Request) {
        self.tickets += 1;
        self.callers.insert(self.tickets, Caller { bytes: submission.bytes, reply });
        if submission.until <= self.world.now() {
            // It timed out in the queue, behind slow predecessors.
            let reason = "etcd does not keep up: this commit timed out before it was sent".into();
            return self.answer(vec![(self.tickets, Err(CommitError::NotNow { reason }))]);
        }
        self.lane.arrive(self.tickets, submission);
    }

    fn answer(&mut self, answers: Vec<Answer>) {
        for (ticket, result) in answers {
            let Some(caller) = self.callers.remove(&ticket) else { continue };
            self.shared.waiting_bytes.fetch_sub(caller.bytes, Ordering::Relaxed);
            // The caller may have given up.
            let _gone = caller.reply.send(result);
        }
    }

    async fn send(&self, next: &NextRequest) -> Outcome {
        let fence = self.fence();
        let keys = &self.reader.keys;
        let requester = Requester { keys, fence: &fence, writer: self.shared.peers.get().map(|peers| &*peers.own) };
        let Some(mut question) = wire::question(next, self.lane.plan(), &requester) else {
            return Outcome::NotSent("there is no request to send".into());
        };
        if matches!(next, NextRequest::Register(_)) {
            match self.old_fences().await {
                Ok(old) => question.request.success.extend(old.into_iter().map(wire::delete)),
                Err(error) => return outcome(error),
            }
        }
        match self.reader.etcd.change(std::mem::take(&mut question.request)).await {
            Ok(response) => match wire::reply(&question, keys, response) {
                Ok(reply) => Outcome::Reply(reply),
                // It may have been applied all the same: only the data read along with it was damaged.
                Err(damaged) => Outcome::Lost(damaged.to_string()),
            },
            Err(CallError::Full) if let NextRequest::Commit { write, .. } = next => {
                self.shared.events.count(EngineEvent::NoSpace);
                self.resolve_when_full(*write, fence).await
            }
            Err(error) => outcome(error),
        }
    }

    /// Whether etcd applied the commit `write` although it reported being out of space. It has answered, so the commit
    /// cannot be applied later.
    async fn resolve_when_full(&self, write: u64, fence: Bytes) -> Outcome {
        let request = pb::TxnRequest { success: vec![wire::read(wire::range(fence))], ..pb::TxnRequest::default() };
        match self.reader.etcd.read(request).await.map(|response| wire::fence(&mut wire::ranges(response.responses))) {
            Ok(Some((number, revision))) if number == write => {
                Outcome::Reply(Reply { succeeded: true, revision, ..Reply::default() })
            }
            Ok(_) => Outcome::Refused(CallError::Full.to_string()),
            Err(error) => Outcome::Lost(error.to_string()),
        }
    }

    /// If etcd is behind its last response, its answers prove nothing: neither that a key is absent, nor that a commit
    /// was applied.
    fn check_revision(&mut self, outcome: Outcome) -> Outcome {
        match outcome {
            Outcome::Reply(Reply { revision, .. }) if revision < self.newest => Outcome::Lost(format!(
                "etcd is at revision {revision}, and was at {} before: it was emptied or set back. Stop all processes of the \
                 cell, and restore it from a backup",
                self.newest
            )),
            Outcome::Reply(reply) => {
                self.newest = reply.revision;
                Outcome::Reply(reply)
            }
            Outcome::NotSent(_) | Outcome::Refused(_) | Outcome::Lost(_) => outcome,
        }
    }

    fn name_fence(&self) -> String {
        format!("{}/{}", self.id, self.lane.incarnation())
    }

    fn fence(&self) -> Bytes {
        self.reader.keys.fence(&self.name_fence())
    }

    /// Fences of committers that ended long ago.
    async fn old_fences(&self) -> Result<Vec<Bytes>, CallError> {
        let (key, range_end) = self.reader.keys.fences();
        let all = pb::RangeRequest { range_end, keys_only: true, limit: FENCES_SEEN_MAX, ..wire::range(key) };
        let request = pb::TxnRequest { success: vec![wire::read(all)], ..pb::TxnRequest::default() };
        let response = self.reader.etcd.read(request).await?;
        let now = keys::number(response.header.map_or(0, |header| header.revision));
        let fences = wire::ranges(response.responses).flat_map(|range| range.kvs);
        let old = fences.filter(|kv| keys::number(kv.mod_revision) + FENCE_REVISIONS < now);
        Ok(old.map(|kv| kv.key).take(FENCES_CLEARED_MAX).collect())
    }

    /// How long to wait before the next request, if at all.
    fn pause(&self, next: &NextRequest, outcome: &Outcome) -> Option<Duration> {
        match (next, outcome) {
            // The waiting callers would otherwise repeat the same request in a tight loop.
            (NextRequest::Settle { .. }, Outcome::Refused(_)) => Some(self.reader.etcd.jitter(RETRY_PAUSE)),
            (NextRequest::Idle, _) | (_, Outcome::Refused(_)) => None,
            // The outcome of a lost commit is resolved at once; back off only if that response is lost too.
            (NextRequest::Commit { .. }, Outcome::Lost(_)) => None,
            (_, Outcome::NotSent(_) | Outcome::Lost(_)) => Some(self.reader.etcd.jitter(RETRY_PAUSE)),
            (_, Outcome::Reply(_)) => None,
        }
    }

    fn race_pause(&self, took: Duration) -> Duration {
        let most = (took * RACE_PAUSE_COMMITS).min(RACE_PAUSE_MAX);
        Duration::from_micros(self.world.random_below(u64::try_from(most.as_micros()).unwrap_or(0).max(1)))
    }

    fn compact(&mut self, revision: u64) {
        let view = self.shared.view.get().and_then(Weak::upgrade);
        // The retained history depends on the store's size, which a loading view does not know yet.
        if view.as_ref().is_some_and(|view| !view.is_complete()) {
            return;
        }
        let stored = view
            .and_then(|view| view.try_complete().ok()?.peek(|reader| reader.tally().map(Tally::total)))
            .unwrap_or_default();
        let Some(before) = self.compactor.committed(revision, self.lane.plan().bytes(), stored) else { return };
        let etcd = Arc::clone(&self.reader.etcd);
        self.world.spawn("etcd compaction", async move {
            match etcd.compact(before).await {
                // Another committer was quicker.
                Ok(()) | Err(CallError::Compacted) => {}
                // Newer etcd releases let only root compact, so auto-compaction must be configured.
                Err(CallError::Refused(why)) => {
                    tracing::info!(
                        "etcd denies compaction to this user; configure auto-compaction \
                     (--auto-compaction-retention): {why}"
                    )
                }
                Err(error) => tracing::warn!("etcd's history before {before} was not compacted: {error}"),
            }
        });
    }

    /// Deletes the fence if no commit is in doubt: commits compare its number, so no late one can be applied without
    /// it.
    async fn remove_fence(&self) {
        if self.lane.fence().is_some() {
            let request = pb::TxnRequest { success: vec![wire::delete(self.fence())], ..pb::TxnRequest::default() };
            // If it stays, another committer removes it later.
            let _may_stay = self.reader.etcd.change(request).await;
        }
    }
}

fn outcome(error: CallError) -> Outcome {
    match error {
        CallError::NotSent(why) => Outcome::NotSent(why),
        CallError::Refused(why) => Outcome::Refused(why),
        CallError::Lost(why) => Outcome::Lost(why),
        CallError::Compacted | CallError::Full => Outcome::Refused(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use store::tally::Usage;

    use super::*;
    use crate::Settings;
    use crate::revision::Generation;

    #[tokio::test]
    async fn history_is_not_compacted_while_the_view_loads() {
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        // The test observes the decision, so this member need not answer.
        let member = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoints = vec![format!("http://{}", member.local_addr().unwrap())];
        let settings = Settings { endpoints, tls: None, prefix: "/test/".into(), generation: 0, user: None };
        let (cluster, keys) = crate::open::cluster(&world, settings).unwrap();
        let reader = Reader { etcd: Arc::new(cluster), keys, generation: Generation(0), hints: Arc::default() };
        // This view loads only when a caller waits for it.
        let view = View::opening(&world, Arc::new(store::memory::open(&world)), Vec::new());
        let shared = Arc::new(SharedState { view: OnceLock::from(Arc::downgrade(&view)), ..SharedState::default() });
        let mut committer = Committer::new(&world, reader, mpsc::channel(1).1, shared);
        // A compaction that the committer has started is not due again.
        let mut compacts_at = |revision: u64| {
            committer.compact(revision);
            committer.compactor.committed(revision, 0, Usage::default()).is_none()
        };
        assert!(!compacts_at(1_000_000));
        view.complete().await;
        assert!(compacts_at(2_000_000));
    }
}
