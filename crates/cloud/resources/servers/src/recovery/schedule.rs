//! When the servers with an outage are due. Pure, and on one process's monotonic clock.

use std::collections::BTreeMap;
use std::time::Duration;

use world::Mono;

use crate::restart_policy::RestartPolicy;
use crate::server::ServerId;

/// A server that has run for this long is not in a crash loop.
pub(super) const STABLE_AFTER: Duration = Duration::from_secs(600);
/// How long a server waits for earlier ones that cannot start. A dead host must not hold a whole project down.
const ORDER_WAIT_MAX: Duration = Duration::from_secs(300);
const CRASH_BACKOFF_MIN: Duration = Duration::from_secs(10);
const CRASH_BACKOFF_MAX: Duration = Duration::from_secs(300);
const RETRY_BACKOFF_MIN: Duration = Duration::from_secs(2);
/// Short, because it delays the start once the storage or the network has returned.
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(15);
const PLACEMENT_BACKOFF_MIN: Duration = Duration::from_secs(5);
/// Long, because an attempt may write whole volumes before it fails.
const PLACEMENT_BACKOFF_MAX: Duration = Duration::from_secs(300);

/// The next step for a server with an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    /// None, until its operation has ended or its blocker is gone.
    Wait,
    Start,
    /// It has no host.
    Place,
    /// It was paused before its outage.
    Pause,
    /// Removes the outage of a server that runs again.
    Forget,
}

/// A server with an outage, at one moment.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) id: ServerId,
    /// Empty if it has none.
    pub(super) node: String,
    pub(super) step: NextStep,
    pub(super) policy: RestartPolicy,
    pub(super) crashes: u32,
    pub(super) attempts: u32,
    /// Whether a server before it in its project's order does not run yet.
    pub(super) awaits_earlier: bool,
}

impl Candidate {
    fn backoff(&self) -> Duration {
        let double = |min: Duration, times: u32| min.saturating_mul(2_u32.saturating_pow(times));
        match (self.attempts, self.crashes) {
            (attempts, _) if self.step == NextStep::Place => {
                double(PLACEMENT_BACKOFF_MIN, attempts).min(PLACEMENT_BACKOFF_MAX)
            }
            (0, 0 | 1) => Duration::ZERO,
            (0, crashes) => double(CRASH_BACKOFF_MIN, crashes - 2).min(CRASH_BACKOFF_MAX),
            (attempts, _) => double(RETRY_BACKOFF_MIN, attempts - 1).min(RETRY_BACKOFF_MAX),
        }
    }
}

struct Timer {
    candidate: Candidate,
    /// Since when it has had this step.
    since: Mono,
}

/// The timers of one coordinator. They begin again with its process.
#[derive(Default)]
pub(super) struct Schedule {
    timers: BTreeMap<ServerId, Timer>,
    /// When each node last had a start, by any coordinator.
    started: BTreeMap<String, Mono>,
}

impl Schedule {
    /// Replaces the candidates.
    pub(super) fn update(&mut self, candidates: Vec<Candidate>, now: Mono) {
        let mut earlier = std::mem::take(&mut self.timers);
        for candidate in candidates {
            let mut since = now;
            if let Some(timer) = earlier.remove(&candidate.id) {
                let progress = |it: &Candidate| (it.step, it.attempts, it.crashes, it.awaits_earlier);
                if progress(&timer.candidate) == progress(&candidate) {
                    since = timer.since;
                } else if candidate.attempts > timer.candidate.attempts {
                    self.record_start(&candidate.node, now);
                }
            }
            self.timers.insert(candidate.id, Timer { candidate, since });
        }
        // These have started between two updates.
        for timer in earlier.into_values().filter(|timer| timer.candidate.step == NextStep::Start) {
            self.record_start(&timer.candidate.node, now);
        }
    }

    pub(super) fn record_start(&mut self, node: &str, now: Mono) {
        self.started.insert(node.to_owned(), now);
    }

    /// Begins the backoff of a server again. A search that finds no host leaves no trace in its record.
    pub(super) fn postpone(&mut self, id: ServerId, now: Mono) {
        if let Some(timer) = self.timers.get_mut(&id) {
            timer.since = now;
        }
    }

    /// When the next step of a server is due. `interval` separates the starts of a node.
    pub(super) fn due(&self, id: ServerId, interval: Duration) -> Option<Mono> {
        let Timer { candidate, since } = self.timers.get(&id)?;
        let wait = match candidate.step {
            NextStep::Wait => return None,
            NextStep::Forget => return Some(*since + STABLE_AFTER),
            NextStep::Pause | NextStep::Place => return Some(*since + candidate.backoff()),
            // The order applies to the first start after a host's boot.
            NextStep::Start if candidate.attempts > 0 || candidate.crashes > 0 => candidate.backoff(),
            NextStep::Start if candidate.awaits_earlier => ORDER_WAIT_MAX.max(candidate.policy.delay),
            NextStep::Start => candidate.policy.delay,
        };
        let paced = self.started.get(&candidate.node).map(|started| *started + interval);
        paced.max(Some(*since + wait))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(1);

    fn candidate(number: u128) -> Candidate {
        let id = ServerId::from_uuid(world::ids::uuid::Uuid::from_u128(number));
        Candidate {
            id,
            node: "n1".into(),
            step: NextStep::Start,
            policy: RestartPolicy::default(),
            crashes: 0,
            attempts: 0,
            awaits_earlier: false,
        }
    }

    #[test]
    fn crashes_and_failed_starts_back_off_to_a_limit() {
        let after_crashes =
            [1, 2, 3, 7, u32::MAX].map(|crashes| Candidate { crashes, ..candidate(1) }.backoff().as_secs());
        assert_eq!(after_crashes, [0, 10, 20, 300, 300]);
        let after_attempts =
            [1, 3, u32::MAX].map(|attempts| Candidate { attempts, ..candidate(1) }.backoff().as_secs());
        assert_eq!(after_attempts, [2, 8, 15]);
    }

    #[test]
    fn starts_follow_the_order_the_delay_and_the_interval() {
        world_sim::run(async {
            let boot = world_sim::world().now();
            let policy = RestartPolicy { delay: Duration::from_secs(30), ..RestartPolicy::default() };
            let second = Candidate { policy, ..candidate(2) };
            let mut schedule = Schedule::default();
            schedule
                .update(vec![candidate(1), Candidate { awaits_earlier: true, ..second.clone() }, candidate(3)], boot);
            assert_eq!(schedule.due(candidate(1).id, INTERVAL), Some(boot));
            assert_eq!(schedule.due(second.id, INTERVAL), Some(boot + ORDER_WAIT_MAX));

            let first_runs = boot + Duration::from_secs(5);
            schedule.update(vec![second.clone(), candidate(3)], first_runs);
            assert_eq!(schedule.due(second.id, INTERVAL), Some(first_runs + policy.delay));
            assert_eq!(schedule.due(candidate(3).id, INTERVAL), Some(first_runs + INTERVAL));
        });
    }
}
