//! Which operations may use the CPU and the store now. Pure.
//!
//! More concurrency than the store can commit adds only latency, to every step of every project. So the number of turns
//! follows their measured duration. Waiting operations are in three lanes, each shared equally among flows.

use std::collections::BTreeMap;
use std::time::Duration;

use throttle::{AdaptiveLimit, FairQueue, LimitSettings, Load, Ticket};
use world::Mono;

use super::Flow;

/// A turn that has lasted this long waits for a peer that hangs, and no longer counts against the adaptive limit.
const OVERDUE: Duration = Duration::from_secs(1);
/// If all turns are slow, as with a slow store, replacing them would only lengthen its queue. A turn may therefore last this
/// many times the mean, up to [`OVERDUE_MAX`].
const OVERDUE_FACTOR: u32 = 4;
const OVERDUE_MAX: Duration = Duration::from_secs(8);

const LIMIT: LimitSettings = LimitSettings {
    min: 16,
    max: usize::MAX,
    initial: 32,
    target: Duration::from_millis(25),
    tolerance: 2.0,
    window: Duration::from_millis(100),
    samples: 16,
    probe_every: 20,
};

/// The priority of a waiting operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Deletes, aborts, undos, operators' work, and steps after the point of no return.
    Urgent,
    /// Operations that have run before. Finishing those first limits the resources that unfinished operations hold.
    Started,
    /// New operations, and retries of steps that keep failing.
    Normal,
}

/// The order in which lanes are served. With strict priority, one project's mass delete would stop all creates.
const ROTATION: [Lane; 8] =
    [Lane::Urgent, Lane::Started, Lane::Urgent, Lane::Started, Lane::Urgent, Lane::Started, Lane::Urgent, Lane::Normal];

/// Identifies a turn, from its request to its release.
#[derive(Clone, Copy, Debug)]
pub(super) struct TurnId {
    number: u64,
    queued: Option<(Lane, Ticket)>,
}

/// The turns in progress, and the waiters `W` for further ones.
pub(super) struct Turns<W> {
    limit: AdaptiveLimit,
    ceiling: usize,
    lanes: [FairQueue<Flow, (u64, W)>; 3],
    /// The next position in [`ROTATION`].
    cursor: usize,
    /// The start of each turn that counts against the limit.
    running: BTreeMap<u64, Mono>,
    overdue: BTreeMap<u64, Mono>,
    numbers: u64,
}

impl<W> Turns<W> {
    pub(super) fn new(ceiling: usize) -> Turns<W> {
        Turns {
            limit: AdaptiveLimit::new(LimitSettings { max: ceiling, ..LIMIT }),
            ceiling,
            lanes: Default::default(),
            cursor: 0,
            running: BTreeMap::new(),
            overdue: BTreeMap::new(),
            numbers: 0,
        }
    }

    pub(super) fn set_ceiling(&mut self, ceiling: usize) {
        self.ceiling = ceiling;
        self.limit.set_max(ceiling);
    }

    pub(super) fn set_min(&mut self, turns: usize) {
        self.limit.set_min(turns);
    }

    pub(super) fn load(&self) -> Load {
        let (running, queued) = (self.running.len() + self.overdue.len(), self.lanes.iter().map(FairQueue::len));
        Load { limit: self.limit.limit() as u64, running: running as u64, queued: queued.sum::<usize>() as u64 }
    }

    /// Starts a turn if one is free. It overtakes no waiter, provided that every change is followed by [`Turns::grant`].
    pub(super) fn try_start(&mut self, now: Mono, lane: Lane) -> Option<TurnId> {
        self.is_open(lane).then(|| {
            self.numbers += 1;
            self.running.insert(self.numbers, now);
            TurnId { number: self.numbers, queued: None }
        })
    }

    pub(super) fn enqueue(&mut self, lane: Lane, flow: Flow, waiter: W) -> TurnId {
        self.numbers += 1;
        let ticket = self.lanes[lane as usize].push(flow, 1, (self.numbers, waiter));
        TurnId { number: self.numbers, queued: Some((lane, ticket)) }
    }

    /// Starts the next waiter's turn, if one is free.
    pub(super) fn grant(&mut self, now: Mono) -> Option<W> {
        let mut positions = (self.cursor..self.cursor + ROTATION.len()).map(|position| position % ROTATION.len());
        let is_due = |lane: Lane| !self.lanes[lane as usize].is_empty() && self.is_open(lane);
        let position = positions.find(|position| is_due(ROTATION[*position]))?;
        self.cursor = position + 1;
        let (_, (number, waiter)) = self.lanes[ROTATION[position] as usize].pop()?;
        self.running.insert(number, now);
        Some(waiter)
    }

    /// Ends a turn, or the wait for it.
    pub(super) fn release(&mut self, now: Mono, id: TurnId) {
        let in_flight = self.running.len();
        if let Some(since) = self.running.remove(&id.number) {
            self.limit.record(now, now.since(since), in_flight);
        } else if let Some(since) = self.overdue.remove(&id.number) {
            self.limit.record(now, now.since(since).min(OVERDUE_MAX), in_flight + 1);
        } else if let Some((lane, ticket)) = id.queued {
            self.lanes[lane as usize].remove(ticket);
        }
    }

    /// Stops counting overdue turns. Returns the time of the next check, if operations wait.
    pub(super) fn mark_overdue(&mut self, now: Mono) -> Option<Mono> {
        if self.lanes.iter().all(FairQueue::is_empty) {
            return None;
        }
        let allowed = self.limit.latency().saturating_mul(OVERDUE_FACTOR).clamp(OVERDUE, OVERDUE_MAX);
        self.overdue.extend(self.running.extract_if(.., |_, since| *since + allowed <= now));
        Some(self.running.values().min().copied().unwrap_or(now) + allowed)
    }

    /// Overdue turns count against the ceiling, but never block urgent work.
    fn is_open(&self, lane: Lane) -> bool {
        self.running.len() < self.limit.limit()
            && (lane == Lane::Urgent || self.running.len() + self.overdue.len() < self.ceiling)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flow(name: &str) -> Flow {
        Flow::Project(name.into())
    }

    #[test]
    fn lanes_are_weighted_and_none_starves() {
        let mut turns = Turns::new(32);
        for lane in [Lane::Normal, Lane::Started, Lane::Urgent] {
            for _ in 0..100 {
                turns.enqueue(lane, flow("a"), lane);
            }
        }
        let granted: Vec<Lane> = std::iter::from_fn(|| turns.grant(Mono::START)).collect();
        let count = |lane| granted.iter().filter(|granted| **granted == lane).count();
        assert_eq!([Lane::Urgent, Lane::Started, Lane::Normal].map(count), [16, 12, 4]);
    }

    /// A turn waits for the store's sync in progress and for its own, or for the CPU if that is busy for longer.
    #[test]
    fn turns_grow_until_the_cpu_is_busy() {
        for (sync_ms, cpu_us) in [(1, 150), (10, 150), (10, 1000)] {
            let (mut turns, mut now) = (Turns::<()>::new(1024), Mono::START);
            let syncs = 2 * Duration::from_millis(sync_ms);
            let rounds = (0..200).map(|_| {
                let running: Vec<TurnId> = std::iter::from_fn(|| turns.try_start(now, Lane::Normal)).collect();
                let cpu = Duration::from_micros(cpu_us * running.len() as u64);
                now = now + cpu.max(syncs);
                running.into_iter().for_each(|id| turns.release(now, id));
                (cpu, cpu.max(syncs))
            });
            let (cpu, latencies): (Vec<Duration>, Vec<Duration>) = rounds.collect::<Vec<_>>().drain(100..).unzip();
            let (busy, elapsed) = (cpu.iter().sum::<Duration>(), latencies.iter().sum::<Duration>());
            assert!(busy > elapsed * 9 / 10, "{sync_ms} ms, {cpu_us} us: busy for {busy:?} of {elapsed:?}");
            assert!(elapsed / 100 < LIMIT.target.max(2 * syncs) * 5 / 4, "{sync_ms} ms, {cpu_us} us: {elapsed:?}");
        }
    }

    #[test]
    fn slow_turns_keep_the_minimum_within_the_ceiling() {
        for (ceiling, expected) in [(1024, 64), (10, 10)] {
            let mut turns = Turns::<()>::new(ceiling);
            turns.set_min(64);
            let mut now = Mono::START;
            let rounds = (1..100).map(|round| {
                let running: Vec<TurnId> = std::iter::from_fn(|| turns.try_start(now, Lane::Normal)).collect();
                let count = running.len();
                now = now + Duration::from_millis(10 * round);
                running.into_iter().for_each(|id| turns.release(now, id));
                count
            });
            assert_eq!(rounds.min(), Some(expected));
        }
    }

    #[test]
    fn cancelled_waiter_gets_no_turn() {
        let mut turns = Turns::new(1);
        let running = turns.try_start(Mono::START, Lane::Normal).unwrap();
        let cancelled = turns.enqueue(Lane::Normal, flow("a"), "cancelled");
        turns.enqueue(Lane::Normal, flow("a"), "next");
        turns.release(Mono::START, cancelled);
        assert_eq!(turns.grant(Mono::START), None);
        turns.release(Mono::START, running);
        assert_eq!(turns.grant(Mono::START), Some("next"));
    }

    #[test]
    fn uniformly_slow_turns_are_not_replaced() {
        let (mut turns, later) = (Turns::new(100), Mono::START + 3 * OVERDUE);
        let running: Vec<TurnId> = std::iter::from_fn(|| turns.try_start(Mono::START, Lane::Normal)).collect();
        for _ in 0..50 {
            turns.enqueue(Lane::Normal, flow("a"), ());
        }
        turns.release(later, running[0]);
        turns.mark_overdue(later);
        assert_eq!(std::iter::from_fn(|| turns.grant(later)).count(), 1);
    }

    #[test]
    fn hanging_turns_are_replaced_up_to_the_ceiling() {
        let (mut turns, mut now) = (Turns::new(100), Mono::START);
        assert_eq!(turns.mark_overdue(now), None, "no timer runs without waiters");
        for _ in 0..200 {
            turns.enqueue(Lane::Normal, flow("a"), ());
        }
        let granted = [(); 5].map(|()| {
            let next = turns.mark_overdue(now).unwrap();
            let granted = std::iter::from_fn(|| turns.grant(now)).count();
            now = next;
            granted
        });
        assert_eq!(granted, [32, 32, 32, 4, 0]);
        assert!(turns.try_start(now, Lane::Urgent).is_some());
    }
}
