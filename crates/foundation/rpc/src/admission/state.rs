//! The decisions of admission control: a pure state machine.

use std::collections::BTreeMap;
use std::time::Duration;

use throttle::{AdaptiveLimit, FairQueue, LimitSettings, Load, Ticket};
use world::Mono;

use super::class::{POOLS, Pool, Priority};

/// The minimum and the tolerance are generous because commits are batched: concurrency raises their throughput.
const POOL_LIMIT: LimitSettings = LimitSettings {
    min: 32,
    max: 4096,
    initial: 256,
    target: Duration::from_millis(50),
    tolerance: 3.0,
    window: Duration::from_millis(100),
    samples: 16,
    probe_every: 100,
};

/// A peer may hold this many calls for each one that is still free. Busy peers thus converge on equal shares, and leave
/// capacity for the next peer.
const HELD_PER_FREE: usize = 4;

/// In a queue, a peer with accepted work gets this many times the share of a peer with new work. Strict priority would let
/// one project's backlog block all requests of the others.
const NEW_WORK_COST: u64 = 4;

/// The bounds of the retry-after hint.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(100);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(5);

/// The facts about a call that admission depends on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    /// A hash of the caller's identity; `None` for an unauthenticated peer.
    pub(super) peer: Option<u64>,
    pub(super) priority: Priority,
    pub(super) pool: Option<Pool>,
}

impl Call {
    /// Critical calls are counted separately, so that a peer's own load never displaces its liveness calls.
    fn account(self) -> Account {
        (self.peer, self.priority == Priority::Critical)
    }
}

type Account = (Option<u64>, bool);

/// The reason for a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The part of the ceiling that the call's priority may use is full.
    Ceiling,
    /// The peer holds its full share.
    PeerShare,
    /// The call would not reach the front of its queue in time.
    Queue,
}

/// A call is refused before it has any effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) cause: Cause,
    pub(crate) retry_after: Duration,
}

/// All running and queued calls of a server. A `Waiter` wakes a queued call.
pub(super) struct State<Waiter> {
    pub(super) ceiling: usize,
    total: usize,
    accounts: Counts<Account>,
    pools: [PoolState<Waiter>; POOLS],
}

struct PoolState<Waiter> {
    limit: AdaptiveLimit,
    running: usize,
    peers: Counts<Option<u64>>,
    queue: FairQueue<Option<u64>, Waiter>,
}

/// Counters that take no memory at zero.
struct Counts<Key>(BTreeMap<Key, usize>);

impl<Key: Ord> Counts<Key> {
    fn get(&self, key: &Key) -> usize {
        self.0.get(key).copied().unwrap_or(0)
    }

    fn add(&mut self, key: Key) {
        *self.0.entry(key).or_default() += 1;
    }

    fn remove(&mut self, key: &Key) {
        match self.0.get_mut(key) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(self.0.remove(key)),
        }
    }
}

/// A peer without a running call may exceed the limit, so that one peer's stalled calls do not block the others. That
/// exception counts the `peers` with running calls, because calls that started under a higher limit may be far above this one.
fn may_start(running: usize, peers: usize, limit: usize, of_peer: usize) -> bool {
    running < limit || (of_peer == 0 && peers < limit * 2)
}

impl<Waiter> PoolState<Waiter> {
    fn start(&mut self, peer: Option<u64>) {
        self.running += 1;
        self.peers.add(peer);
    }

    /// The expected wait of another call of `peer`. At most one call of each other peer precedes each of its own.
    fn expected_wait(&self, peer: Option<u64>) -> Duration {
        let ahead = (self.queue.len_of(&peer) + 1).saturating_mul(self.queue.flows());
        self.limit.drain_time(ahead.min(self.queue.len()))
    }

    fn start_next(&mut self) -> Option<Waiter> {
        let (running, peers, limit) = (self.running, self.peers.0.len(), self.limit.limit());
        if !may_start(running, peers, limit, 0) {
            return None;
        }
        let (peer, waiter) = self.queue.pop_where(|peer, _| may_start(running, peers, limit, self.peers.get(peer)))?;
        self.start(peer);
        Some(waiter)
    }
}

impl<Waiter> State<Waiter> {
    pub(super) fn new(ceiling: usize) -> State<Waiter> {
        let pools = std::array::from_fn(|_| PoolState {
            limit: AdaptiveLimit::new(POOL_LIMIT),
            running: 0,
            peers: Counts(BTreeMap::new()),
            queue: FairQueue::default(),
        });
        State { ceiling, total: 0, accounts: Counts(BTreeMap::new()), pools }
    }

    /// The number of running and queued calls.
    pub(super) fn total(&self) -> usize {
        self.total
    }

    pub(super) fn load(&self) -> Load {
        let queued: usize = self.pools.iter().map(|pool| pool.queue.len()).sum();
        Load { limit: self.ceiling as u64, running: (self.total - queued) as u64, queued: queued as u64 }
    }

    /// Starts `call`, or queues it and returns its ticket. Either must be followed by one [`State::leave`].
    pub(super) fn enter(
        &mut self,
        call: Call,
        wait_max: Duration,
        waiter: impl FnOnce() -> Waiter,
    ) -> Result<Option<Ticket>, Refusal> {
        if let Some(cause) = self.exceeded(call) {
            return Err(self.refusal(call, cause));
        }
        let mut ticket = None;
        if let Some(pool) = call.pool.map(|pool| &mut self.pools[pool as usize]) {
            if may_start(pool.running, pool.peers.0.len(), pool.limit.limit(), pool.peers.get(&call.peer)) {
                pool.start(call.peer);
            } else if pool.expected_wait(call.peer) > wait_max {
                return Err(self.refusal(call, Cause::Queue));
            } else {
                let cost = if call.priority == Priority::New { NEW_WORK_COST } else { 1 };
                ticket = Some(pool.queue.push(call.peer, cost, waiter()));
            }
        }
        self.total += 1;
        self.accounts.add(call.account());
        Ok(ticket)
    }

    /// Removes a running or queued call, and passes each call that starts in its place to `wake`. A call that completed has
    /// a `sample`: its end and its latency.
    pub(super) fn leave(
        &mut self,
        call: Call,
        ticket: Option<Ticket>,
        sample: Option<(Mono, Duration)>,
        mut wake: impl FnMut(Waiter),
    ) {
        self.total -= 1;
        self.accounts.remove(&call.account());
        let Some(pool) = call.pool.map(|pool| &mut self.pools[pool as usize]) else { return };
        if ticket.and_then(|ticket| pool.queue.remove(ticket)).is_some() {
            return;
        }
        if let Some((now, latency)) = sample {
            pool.limit.record(now, latency, pool.running);
        }
        pool.running -= 1;
        pool.peers.remove(&call.peer);
        while let Some(waiter) = pool.start_next() {
            wake(waiter);
        }
    }

    /// The refusal of `call` for `cause`. Its hint is the time that the peer's queued calls need.
    pub(super) fn refusal(&self, call: Call, cause: Cause) -> Refusal {
        let wait = call.pool.map_or(Duration::ZERO, |pool| self.pools[pool as usize].expected_wait(call.peer));
        Refusal { cause, retry_after: wait.clamp(RETRY_AFTER_MIN, RETRY_AFTER_MAX) }
    }

    fn exceeded(&self, call: Call) -> Option<Cause> {
        // Each priority leaves a sixteenth of the ceiling to each higher one.
        let (higher, peer_divisor) = match call.priority {
            Priority::Critical => (0, 4),
            Priority::Operator => (1, 2),
            Priority::Accepted => (2, 2),
            Priority::New => (3, 2),
        };
        let free = (self.ceiling - self.ceiling / 16 * higher).saturating_sub(self.total);
        let share = free.saturating_mul(HELD_PER_FREE).min(self.ceiling.div_ceil(peer_divisor));
        if free == 0 {
            Some(Cause::Ceiling)
        } else if call.peer.is_some() && self.accounts.get(&call.account()) >= share {
            Some(Cause::PeerShare)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const WAIT_MAX: Duration = Duration::from_secs(5);

    fn long(peer: u64, priority: Priority) -> Call {
        Call { peer: Some(peer), priority, pool: None }
    }

    fn commit(peer: u64, priority: Priority) -> Call {
        Call { pool: Some(Pool::StoreCommits), ..long(peer, priority) }
    }

    fn enter(state: &mut State<Call>, call: Call) -> Result<Option<Ticket>, Refusal> {
        state.enter(call, WAIT_MAX, || call)
    }

    /// Enters `call` until it is refused, and returns the number admitted.
    fn fill(state: &mut State<Call>, call: Call) -> usize {
        std::iter::from_fn(|| enter(state, call).ok()).count()
    }

    #[test]
    fn each_priority_has_a_reserve_below_the_ceiling() {
        let (mut state, mut peers) = (State::new(64), 0..);
        let totals = [Priority::New, Priority::Accepted, Priority::Operator, Priority::Critical].map(|priority| {
            peers.find(|peer| fill(&mut state, long(*peer, priority)) == 0);
            state.total()
        });
        assert_eq!(totals, [52, 56, 60, 64]);
    }

    #[test]
    fn one_peer_cannot_displace_others_or_its_own_liveness() {
        let mut state = State::new(4096);
        assert_eq!(fill(&mut state, long(1, Priority::Accepted)), 2048);
        assert_eq!(enter(&mut state, long(1, Priority::Accepted)).unwrap_err().cause, Cause::PeerShare);
        assert_eq!(fill(&mut state, long(1, Priority::Critical)), 1024);
        assert!(fill(&mut state, long(2, Priority::New)) > 100);
    }

    #[test]
    fn busy_peers_converge_on_equal_shares() {
        let mut state = State::new(1024);
        let calls = [1, 2, 3].map(|peer| long(peer, Priority::Accepted));
        for _ in 0..1000 {
            for call in calls {
                fill(&mut state, call);
            }
            for call in calls {
                state.leave(call, None, None, drop);
            }
        }
        let held = calls.map(|call| state.accounts.get(&call.account()));
        assert!(held.iter().all(|held| (255..=295).contains(held)), "{held:?}");
    }

    #[test]
    fn stalled_commits_block_neither_reads_nor_other_peers() {
        let mut state = State::new(4096);
        for _ in 0..POOL_LIMIT.initial {
            assert_eq!(enter(&mut state, commit(1, Priority::Accepted)), Ok(None));
        }
        assert!(enter(&mut state, commit(1, Priority::Accepted)).unwrap().is_some());
        assert_eq!(enter(&mut state, commit(2, Priority::New)), Ok(None));
        assert_eq!(enter(&mut state, Call { pool: Some(Pool::StoreReads), ..long(1, Priority::Accepted) }), Ok(None));
    }

    #[test]
    fn stalled_peer_blocks_no_other_after_the_limit_falls() {
        let (mut state, other) = (State::new(4096), commit(2, Priority::Accepted));
        for _ in 0..POOL_LIMIT.initial {
            assert_eq!(enter(&mut state, commit(1, Priority::Accepted)), Ok(None));
        }
        let (mut now, latency) = (Mono::START, Duration::from_millis(200));
        while state.pools[Pool::StoreCommits as usize].limit.limit() > POOL_LIMIT.min {
            assert_eq!(enter(&mut state, other), Ok(None));
            now = now + latency;
            assert!(now.since(Mono::START) < Duration::from_secs(600), "the limit falls");
            state.leave(other, None, Some((now, latency)), drop);
        }
        let started = (2..200).filter(|peer| enter(&mut state, commit(*peer, Priority::Accepted)) == Ok(None)).count();
        assert_eq!(started, 2 * POOL_LIMIT.min - 1);
    }

    #[test]
    fn accepted_work_gets_four_times_the_share_of_new_work() {
        let (mut state, mut running) = (State::new(4096), VecDeque::new());
        for call in [commit(1, Priority::Accepted), commit(2, Priority::New)].repeat(1000) {
            if enter(&mut state, call) == Ok(None) {
                running.push_back(call);
            }
        }
        let mut new = 0;
        for _ in 0..500 {
            state.leave(running.pop_front().unwrap(), None, None, |call| {
                new += usize::from(call.priority == Priority::New);
                running.push_back(call);
            });
        }
        assert!((99..=101).contains(&new), "{new}");
    }

    #[test]
    fn hopeless_wait_is_refused_with_the_queue_time() {
        let (mut state, call) = (State::new(4096), commit(1, Priority::Accepted));
        enter(&mut state, call).unwrap();
        state.leave(call, None, Some((Mono::START, Duration::from_secs(2))), drop);
        // 256 calls end every 2 s, so 640 are served within 5 s.
        assert_eq!(fill(&mut state, call), 256 + 641);
        assert_eq!(enter(&mut state, call), Err(Refusal { cause: Cause::Queue, retry_after: WAIT_MAX }));
        assert!(enter(&mut state, commit(2, Priority::New)).is_ok());
        assert!(enter(&mut state, commit(2, Priority::New)).is_ok());
    }
}
