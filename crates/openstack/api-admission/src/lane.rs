//! The state of one class of one flow: its requests in progress, its recent history, and the rules that depend on them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use world::Mono;

use crate::flow::{Class, Flow};

/// The most requests that wait in one lane.
pub(crate) const QUEUED_MAX: usize = 256;
/// The size of a burst that ordinary clients send: twice Terraform's largest common parallelism, and all streams of an
/// HTTP/2 connection.
pub(crate) const BURST_MAX: usize = 128;
/// The share of a burst, relative to sustained load.
const BURST_WEIGHT: u64 = 16;
/// Load that has competed with other lanes for this long is sustained, unless it all arrived in the first third.
const BURST_SPAN: Duration = Duration::from_secs(15);
/// The time after which a lane's queuing and refusals are forgotten.
const MEMORY: Duration = Duration::from_secs(10);
/// A client that pauses for this long between two requests is not sending as fast as it can.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// A client that disconnects while the queue takes this long has probably timed out.
const TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// The longest delay that a refused client is told to wait.
const RETRY_MAX: Duration = Duration::from_secs(20);

/// Identifies a lane.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LaneKey {
    pub(crate) class: Class,
    pub(crate) flow: Flow,
}

impl LaneKey {
    /// The project whose backlog its requests wait for.
    pub(crate) fn gated_project(&self) -> Option<&str> {
        self.flow.project().filter(|_| self.class == Class::Create)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Lane {
    /// The arrival of each queued request, by id. Ids increase.
    queue: BTreeMap<u64, Mono>,
    /// The requests that hold a slot.
    pub(crate) running: usize,
    /// The requests that run without a slot, because they wait for a client or a node.
    pub(crate) detached: usize,
    /// Whether a change was abandoned while it ran, and none has succeeded since.
    pub(crate) is_unanswered: bool,
    last_end: Option<Mono>,
    /// Since when the queue has not been empty.
    waiting_since: Mono,
    last_enqueue: Mono,
    last_dequeue: Option<Mono>,
    last_refusal: Option<Mono>,
    /// When a client last gave up while the queue was slow.
    last_timeout: Option<Mono>,
    /// The time by which the clients that were told to retry can have been served.
    promised: Mono,
    burst_start: Option<Mono>,
    burst_served: usize,
    typical_busy: Duration,
}

/// The order in which lanes lose requests when the queue is full; the greatest is first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Excess {
    /// Its demand is ordinary, and has been waiting since this time. A new burst is therefore dropped last.
    Ordinary(Reverse<Mono>),
    /// It was refused recently or exceeds a burst, and has this many queued requests.
    Flood(usize),
}

fn is_recent(moment: Option<Mono>, now: Mono) -> bool {
    moment.is_some_and(|moment| now.since(moment) < MEMORY)
}

impl Lane {
    pub(crate) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// The id of the request that has been queued longest, and its wait.
    pub(crate) fn oldest(&self, now: Mono) -> Option<(u64, Duration)> {
        self.queue.first_key_value().map(|(id, since)| (*id, now.since(*since)))
    }

    /// The requests that have waited for `span` or longer.
    pub(crate) fn expired(&self, now: Mono, span: Duration) -> impl Iterator<Item = u64> {
        self.queue.iter().take_while(move |(_, since)| now.since(**since) >= span).map(|(id, _)| *id)
    }

    pub(crate) fn newest(&self) -> Option<u64> {
        self.queue.last_key_value().map(|(id, _)| *id)
    }

    /// The request to start next: the oldest, unless clients time out. The oldest would then be abandoned while it runs, and
    /// its retry would keep the queue as slow as it is.
    pub(crate) fn next_to_start(&self, now: Mono) -> Option<u64> {
        if is_recent(self.last_timeout, now) { self.newest() } else { self.oldest(now).map(|(id, _)| id) }
    }

    /// Records that a request has ended without an answer.
    pub(crate) fn abandon(&mut self, now: Mono) {
        if self.oldest(now).is_some_and(|(_, waited)| waited >= TIMEOUT_MIN) {
            self.last_timeout = Some(now);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queued() + self.running + self.detached == 0
    }

    /// Whether it has no request and no history that matters.
    pub(crate) fn is_forgotten(&self, now: Mono) -> bool {
        self.is_empty() && !is_recent(self.last_end.max(self.last_dequeue).max(self.last_refusal), now)
    }

    /// Whether its client sends single requests with pauses. A retry after a timeout only looks like one: the abandoned
    /// commit may still be queued in the store.
    pub(crate) fn is_quiet(&self, now: Mono) -> bool {
        self.is_empty() && !self.is_unanswered && self.last_end.is_none_or(|end| now.since(end) >= PAUSE_MIN)
    }

    pub(crate) fn excess(&self, now: Mono) -> Excess {
        if self.queued() > BURST_MAX || is_recent(self.last_refusal, now) {
            Excess::Flood(self.queued())
        } else {
            Excess::Ordinary(Reverse(self.waiting_since))
        }
    }

    pub(crate) fn enqueue(&mut self, now: Mono, id: u64) {
        if self.queue.is_empty() {
            self.waiting_since = now;
            if !is_recent(self.last_dequeue, now) {
                (self.burst_start, self.burst_served) = (None, 0);
            }
        }
        self.last_enqueue = now;
        self.queue.insert(id, now);
    }

    /// Returns how long the request has waited.
    pub(crate) fn dequeue(&mut self, now: Mono, id: u64) -> Duration {
        self.last_dequeue = Some(now);
        self.queue.remove(&id).map_or(Duration::ZERO, |since| now.since(since))
    }

    /// The charge for a request that is served while other lanes wait. Every lane has the same discount on its first
    /// requests, so a burst overtakes sustained load, and floods that start together stay equal.
    pub(crate) fn discounted(&mut self, now: Mono, cost: u64) -> u64 {
        let start = *self.burst_start.get_or_insert(now);
        self.burst_served = self.burst_served.saturating_add(1);
        let is_burst = now.since(start) < BURST_SPAN || self.last_enqueue.since(start) < BURST_SPAN / 3;
        if is_burst && self.burst_served <= BURST_MAX { cost / BURST_WEIGHT } else { cost }
    }

    /// Records the end of a request, and returns the part of `busy` to charge. A single long measurement is more likely a
    /// preempted thread than an expensive request.
    pub(crate) fn end(&mut self, now: Mono, busy: Duration) -> Duration {
        self.last_end = Some(now);
        let busy = busy.min(self.typical_busy * 4 + Duration::from_millis(1));
        self.typical_busy = (self.typical_busy * 3 + busy) / 4;
        busy
    }

    /// Records a refusal, and returns the time until the request can be served: after the queued requests and those that
    /// were refused before it, each of which takes `interval`.
    pub(crate) fn refuse(&mut self, now: Mono, interval: Duration) -> Duration {
        self.last_refusal = Some(now);
        let queue = interval.saturating_mul(u32::try_from(self.queued()).unwrap_or(u32::MAX));
        let delay = self.promised.since(now).max(queue).saturating_add(interval).min(RETRY_MAX);
        self.promised = now + delay;
        delay
    }
}
