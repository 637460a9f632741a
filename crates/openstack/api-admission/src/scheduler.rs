//! The decisions of admission control, as a pure state machine.
//!
//! A request is queued, running or detached. After every event, no pool has both a free slot and a request that may start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use throttle::Load;
use world::Mono;

use crate::backlog::Backlog;
use crate::cost::{self, Usage};
use crate::flow::Class;
use crate::lane::{BURST_MAX, Lane, LaneKey, QUEUED_MAX};
use crate::pool::{self, CHANGE_POOL, MinimumSlots, POOLS, Pool, RESERVE_SLOTS};
use crate::refusal::Cause;

/// The longest wait in the queue. It leaves a request a third of its deadline.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(40);
/// A pool that completes nothing for this long while requests wait has stalled.
const STALL_SPAN: Duration = Duration::from_secs(2);
/// A change that fails or is abandoned after this long has probably left a commit in the store's queue.
const UNANSWERED_MIN: Duration = Duration::from_millis(250);
/// The queue's size if there are very few connections, which HTTP/2 clients share.
const CAPACITY_MIN: usize = 32;
/// The detached requests of one lane, while all lanes together have more than half the queue's size.
const CROWDED_DETACHED_MAX: usize = 4;
/// Empty lanes retain their history while there are fewer lanes than this.
const LANES_RETAINED: usize = 4096;
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The result of a wait: its duration, or the reason why the request does not run.
pub(crate) type Decision = Result<Duration, Rejection>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rejection {
    pub(crate) cause: Cause,
    /// The estimated time until the request could be served.
    pub(crate) delay: Duration,
    /// The requests that wait in its lane.
    pub(crate) waiting: usize,
}

enum State<W> {
    Queued(W),
    Running {
        since: Mono,
        is_reserve: bool,
    },
    /// `timed_since`: it lost its slot for being slow, so its latency still measures the cell.
    Detached {
        timed_since: Option<Mono>,
    },
}

struct Request<W> {
    key: Arc<LaneKey>,
    state: State<W>,
}

/// The conditions besides a free slot under which a lane may start a request.
struct Gate {
    backlog: Option<Arc<dyn Backlog>>,
    /// The size of all queues together.
    capacity: usize,
    /// The detached requests of all lanes.
    detached: usize,
}

impl Gate {
    fn is_open(&self, key: &LaneKey, lane: &Lane) -> bool {
        let detached_max = if self.detached > self.capacity / 2 { CROWDED_DETACHED_MAX } else { BURST_MAX };
        // A detached login waits for a provider or a directory, which has its own limit. Local logins from the same address,
        // such as a dashboard's, must not wait for it.
        let is_within_limit = key.class == Class::Login || lane.detached < detached_max;
        is_within_limit && !self.is_backlog_full(key, lane.running + lane.detached)
    }

    /// Whether the project may start no more operations than `in_progress` requests are about to.
    fn is_backlog_full(&self, key: &LaneKey, in_progress: usize) -> bool {
        self.backlog.as_ref().zip(key.gated_project()).is_some_and(|(backlog, id)| backlog.room(id) <= in_progress)
    }
}

/// `W` is the handle through which a queued request learns its [`Decision`].
pub(crate) struct Scheduler<W> {
    pools: [Pool; POOLS],
    lanes: BTreeMap<Arc<LaneKey>, Lane>,
    requests: BTreeMap<u64, Request<W>>,
    gate: Gate,
    next_id: u64,
    /// The time and the number of lanes at which unused lanes are next removed.
    next_sweep: (Mono, usize),
    /// The decisions that the shell has yet to deliver.
    pub(crate) decided: Vec<(W, Decision)>,
}

impl<W> Scheduler<W> {
    pub(crate) fn new(backlog: Option<Arc<dyn Backlog>>) -> Scheduler<W> {
        Scheduler {
            pools: Pool::all(),
            lanes: BTreeMap::new(),
            requests: BTreeMap::new(),
            gate: Gate { backlog, capacity: 1024, detached: 0 },
            next_id: 0,
            next_sweep: (Mono::START, LANES_RETAINED),
            decided: Vec::new(),
        }
    }

    /// A queued request occupies a connection, so the queue takes only half of them.
    pub(crate) fn set_connections_max(&mut self, connections: usize) {
        self.gate.capacity = (connections / 2).max(CAPACITY_MIN);
    }

    pub(crate) fn set_changes_min(&mut self, now: Mono, min: MinimumSlots) {
        self.pools[CHANGE_POOL].min = min;
        self.dispatch(now, CHANGE_POOL);
    }

    pub(crate) fn queued(&self) -> usize {
        self.pools.iter().map(|pool| pool.queue.len()).sum()
    }

    pub(crate) fn load(&self, pool: usize) -> Load {
        self.pools[pool].load()
    }

    /// Adds a request, and returns its id. `handle` is called unless the request starts at once.
    pub(crate) fn arrive(&mut self, now: Mono, key: &Arc<LaneKey>, handle: impl FnOnce() -> W) -> u64 {
        self.sweep(now);
        let id = self.next_id;
        self.next_id += 1;
        let index = pool::index_of(key.class);
        let (pool, lane) = (&mut self.pools[index], self.lanes.entry(Arc::clone(key)).or_default());
        let is_reserve = !pool.has_slot();
        let has_slot = !is_reserve || (pool.reserved < RESERVE_SLOTS && lane.is_quiet(now));
        if has_slot && lane.queued() == 0 && self.gate.is_open(key, lane) {
            lane.running += 1;
            *(if is_reserve { &mut pool.reserved } else { &mut pool.running }) += 1;
            self.requests
                .insert(id, Request { key: Arc::clone(key), state: State::Running { since: now, is_reserve } });
        } else if lane.queued() >= QUEUED_MAX {
            self.reject(now, key, handle(), Cause::OverShare);
        } else {
            lane.enqueue(now, id);
            // The cost is charged when the request starts, at the weight that its lane has then.
            pool.queue.push(Arc::clone(key), 1, ());
            self.requests.insert(id, Request { key: Arc::clone(key), state: State::Queued(handle()) });
            self.dispatch(now, index);
            while self.queued() > self.gate.capacity && self.drop_excess(now).is_some() {}
        }
        id
    }

    /// Frees the slot of a request that goes on to wait for a client or a node.
    pub(crate) fn release_slot(&mut self, now: Mono, id: u64) {
        if let Some(index) = self.detach(id, false) {
            self.dispatch(now, index);
        }
    }

    /// Removes a request in any state. A request that was refused is unknown.
    pub(crate) fn leave(&mut self, now: Mono, id: u64, usage: Usage) {
        let Some(Request { key, state }) = self.requests.remove(&id) else { return };
        let index = pool::index_of(key.class);
        let (pool, Some(lane)) = (&mut self.pools[index], self.lanes.get_mut(&key)) else { return };
        if usage.succeeded || usage.rejected {
            pool.last_progress = now;
        } else {
            lane.abandon(now);
        }
        let timed_since = match state {
            State::Queued(_) => {
                pool.queue.pop_newest(&key);
                lane.dequeue(now, id);
                return;
            }
            State::Running { since, .. } => Some(since),
            State::Detached { timed_since } => timed_since,
        };
        if let Some(since) = timed_since.filter(|_| usage.succeeded && key.class != Class::Transfer) {
            pool.record(now, now.since(since));
        }
        if let State::Running { since, is_reserve } = state {
            if usage.succeeded {
                pool.unblock_one();
                lane.is_unanswered = false;
            } else if index == CHANGE_POOL && !usage.rejected && now.since(since) >= UNANSWERED_MIN {
                pool.unanswered += 1;
                lane.is_unanswered = true;
            }
            lane.running -= 1;
            *(if is_reserve { &mut pool.reserved } else { &mut pool.running }) -= 1;
        } else {
            if timed_since.is_some() && (usage.succeeded || usage.rejected) {
                pool.unblock_one();
            }
            lane.detached -= 1;
            self.gate.detached -= 1;
        }
        let usage = Usage { busy: lane.end(now, usage.busy), ..usage };
        pool.queue.charge(&key, cost::additional(&key.flow, key.class, usage));
        self.dispatch(now, index);
    }

    /// Starts the requests that have waited for the backlog.
    pub(crate) fn backlog_changed(&mut self, now: Mono) {
        self.dispatch(now, CHANGE_POOL);
    }

    /// Applies the passage of time. It is needed only while requests are queued.
    pub(crate) fn tick(&mut self, now: Mono) {
        let overdue = self.requests.iter().filter(|(_, Request { key, state })| {
            let after = self.pools[pool::index_of(key.class)].overdue_after();
            // More password checks at once would only overflow the queue of the threads that hash.
            key.class != Class::Login
                && matches!(state, State::Running { since, is_reserve: false } if now.since(*since) >= after)
        });
        for id in overdue.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.detach(id, true);
        }
        for index in 0..POOLS {
            self.pools[index].probe(now);
            self.dispatch(now, index);
        }
        for id in self.lanes.values().flat_map(|lane| lane.expired(now, WAIT_MAX)).collect::<Vec<_>>() {
            self.reject_queued(now, id, Cause::Overloaded);
        }
    }

    /// Returns the pool in which a slot was freed.
    fn detach(&mut self, id: u64, is_timed: bool) -> Option<usize> {
        let request = self.requests.get_mut(&id)?;
        let State::Running { since, is_reserve } = request.state else { return None };
        let index = pool::index_of(request.key.class);
        let (pool, lane) = (&mut self.pools[index], self.lanes.get_mut(&request.key)?);
        request.state = State::Detached { timed_since: is_timed.then_some(since) };
        *(if is_reserve { &mut pool.reserved } else { &mut pool.running }) -= 1;
        lane.running -= 1;
        pool.unanswered += usize::from(is_timed && index == CHANGE_POOL);
        lane.detached += 1;
        self.gate.detached += 1;
        Some(index)
    }

    /// Gives the free slots of a pool to queued requests.
    fn dispatch(&mut self, now: Mono, index: usize) {
        let pool = &mut self.pools[index];
        pool.update_min();
        while pool.has_slot() {
            let (lanes, gate) = (&self.lanes, &self.gate);
            let next = pool.queue.pop_where(|key, _| lanes.get(key).is_some_and(|lane| gate.is_open(key, lane)));
            let Some((key, ())) = next else { return };
            let lane = self.lanes.get_mut(&key).expect("only a request of a known lane is eligible");
            let id = lane.next_to_start(now).expect("a lane has a request for each of its items in the pool's queue");
            let waited = lane.dequeue(now, id);
            lane.running += 1;
            pool.running += 1;
            let cost = cost::initial(&key.flow, key.class);
            let is_contended = pool.queue.len() > lane.queued();
            // The queue has charged 1.
            pool.queue.charge(&key, if is_contended { lane.discounted(now, cost) } else { cost }.saturating_sub(1));
            let running = Request { key, state: State::Running { since: now, is_reserve: false } };
            if let Some(Request { state: State::Queued(handle), .. }) = self.requests.insert(id, running) {
                self.decided.push((handle, Ok(waited)));
            }
        }
    }

    /// Refuses the newest request of the lane with the most excess. Every lane retains half of an equal part of the queue,
    /// so that it can use its share of the slots.
    fn drop_excess(&mut self, now: Mono) -> Option<()> {
        let waiting_lanes: usize = self.pools.iter().map(|pool| pool.queue.flows()).sum();
        let retained = self.gate.capacity / (2 * waiting_lanes.max(1));
        let candidates = self.lanes.values().filter(|lane| lane.queued() > retained);
        let lane = candidates.max_by_key(|lane| (lane.queued() > 1, lane.excess(now)))?;
        let cause = if lane.queued() > 1 { Cause::OverShare } else { Cause::Overloaded };
        self.reject_queued(now, lane.newest()?, cause)
    }

    fn reject_queued(&mut self, now: Mono, id: u64, cause: Cause) -> Option<()> {
        let Request { key, state: State::Queued(handle) } = self.requests.remove(&id)? else { return None };
        self.pools[pool::index_of(key.class)].queue.pop_newest(&key);
        self.lanes.get_mut(&key)?.dequeue(now, id);
        self.reject(now, &key, handle, cause);
        Some(())
    }

    /// `cause` applies unless the lane waits for its backlog, or the pool has stalled.
    fn reject(&mut self, now: Mono, key: &Arc<LaneKey>, handle: W, cause: Cause) {
        let (pool, lane) = (&self.pools[pool::index_of(key.class)], self.lanes.entry(Arc::clone(key)).or_default());
        let waited = lane.oldest(now).map_or(Duration::ZERO, |(_, waited)| waited);
        let cause = if self.gate.is_backlog_full(key, 0) {
            Cause::Backlog
        } else if key.class != Class::Transfer && waited.min(now.since(pool.last_progress)) >= STALL_SPAN {
            Cause::Overloaded
        } else {
            cause
        };
        // The time between two starts in this lane: as its queue has shown, or as the pool's rate predicts.
        let observed = waited / u32::try_from(lane.queued().max(1)).unwrap_or(u32::MAX);
        let delay = lane.refuse(now, observed.max(pool.limit.drain_time(pool.queue.flows())));
        self.decided.push((handle, Err(Rejection { cause, delay, waiting: lane.queued() })));
    }

    fn sweep(&mut self, now: Mono) {
        let (due, lanes_max) = self.next_sweep;
        let is_full = self.lanes.len() >= lanes_max;
        if is_full || now >= due {
            self.lanes.retain(|_, lane| !if is_full { lane.is_empty() } else { lane.is_forgotten(now) });
            let in_use = self.lanes.values().filter(|lane| !lane.is_empty()).count();
            self.next_sweep = (now + SWEEP_INTERVAL, LANES_RETAINED + in_use);
        }
    }

    /// The number of requests and of lanes.
    #[cfg(test)]
    pub(crate) fn size(&self) -> (usize, usize) {
        (self.requests.len(), self.lanes.len())
    }
}
